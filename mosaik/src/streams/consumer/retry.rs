//! Decides when a consumer subscribes to a producer again, and waits for that.

use std::time::Duration;

use tokio::sync::{broadcast::error::RecvError, watch};

use super::control::{SubscriptionControl, invited};
use crate::{
    discovery::{Discovery, PeerEntry, PeerEntryVersion},
    id::PeerId,
    streams::{
        config::{LONGEST_PAUSE, Pauses},
        error::SubscribeError,
    },
    transport::{CloseReason, LinkEvent, Transport},
};

/// A subscription that lasts this long resets the backoff.
const STABLE_AFTER: Duration = Duration::from_secs(5);
/// The longest pause before retrying a producer that had no capacity.
const CAPACITY_PAUSE: Duration = Duration::from_secs(1);

/// The event to wait for before the next attempt.
pub(super) enum ResubscribeTrigger {
    /// Nothing.
    Now,
    /// A pause of the backoff.
    Pause,
    /// An invitation on this control stream, a change of the producer's record, or this timeout.
    Change(Option<Box<SubscriptionControl>>, Duration),
}

/// The state that one subscription keeps between its attempts.
#[derive(Debug)]
pub(super) struct SubscriptionRetry {
    pauses: Pauses,
    /// The producer with which catalogs were exchanged because it did not know this node.
    introduced: Option<PeerId>,
    /// True if the next attempt skips the backlog, which was too large or undecodable.
    skips_backlog: bool,
}

impl SubscriptionRetry {
    pub(super) fn new(pauses: Pauses) -> Self {
        Self { pauses, introduced: None, skips_backlog: false }
    }

    pub(super) fn skips_backlog(&self) -> bool {
        self.skips_backlog
    }

    pub(super) fn on_connected(&mut self) {
        self.introduced = None;
        self.skips_backlog = false;
    }

    pub(super) fn on_disconnected(&mut self, uptime: Option<Duration>) {
        if uptime >= Some(STABLE_AFTER) {
            self.pauses.reset();
        }
    }

    /// Records the error with which an attempt ended.
    pub(super) fn on_error(&mut self, error: &SubscribeError) {
        self.skips_backlog |=
            matches!(error, SubscribeError::TooSlow | SubscribeError::Undecodable(_));
    }

    /// Returns when to retry after a refusal. If the producer does not know this node, exchanges
    /// catalogs with it first, once.
    pub(super) async fn after_refusal(
        &mut self,
        entry: &PeerEntry,
        error: &SubscribeError,
        control: Option<Box<SubscriptionControl>>,
        discovery: &Discovery,
    ) -> ResubscribeTrigger {
        match error {
            SubscribeError::NoCapacity => ResubscribeTrigger::Change(control, CAPACITY_PAUSE),
            SubscribeError::StreamNotFound
            | SubscribeError::NotAllowed
            | SubscribeError::TicketsPending
            | SubscribeError::SchemaMismatch { .. }
            | SubscribeError::Undecodable(_) => ResubscribeTrigger::Change(control, LONGEST_PAUSE),
            SubscribeError::Refused(CloseReason::UnknownPeer)
                if self.introduced != Some(*entry.id()) =>
            {
                self.introduced = Some(*entry.id());
                match discovery.sync_with(entry.address().clone()).await {
                    Ok(()) => ResubscribeTrigger::Now,
                    Err(_) => ResubscribeTrigger::Pause,
                }
            }
            _ => ResubscribeTrigger::Pause,
        }
    }

    /// Waits for the time of the next attempt; at most until the producer withdraws the stream.
    /// `version` is that of its `record` at the last attempt.
    pub(super) async fn wait(
        &mut self,
        until: ResubscribeTrigger,
        record: &mut watch::Receiver<Option<PeerEntry>>,
        version: PeerEntryVersion,
        transport: &Transport,
    ) {
        match until {
            ResubscribeTrigger::Now => {}
            ResubscribeTrigger::Pause => {
                // A restarted producer may have a new address, or be healthy again.
                let restarted = |entry: &Option<PeerEntry>| {
                    let start = entry.as_ref().map(|entry| entry.update_version().started_at());
                    start != Some(version.started_at())
                };
                let pause = self.pauses.next();
                let peer = record.borrow().as_ref().map(|entry| *entry.id());

                tokio::select! {
                    _ = record.wait_for(restarted) => self.pauses.reset(),
                    // Another subscription has reached the peer: all go on with its link.
                    () = linked(transport, peer) => {}
                    () = tokio::time::sleep(pause) => {}
                }
            }
            ResubscribeTrigger::Change(control, at_most) => {
                let newer = |entry: &Option<PeerEntry>| {
                    entry.as_ref().is_none_or(|entry| entry.update_version() != version)
                };
                tokio::select! {
                    _ = record.wait_for(newer) => {}
                    () = invited(control) => {}
                    () = tokio::time::sleep(at_most) => {}
                }
            }
        }
    }
}

/// Resolves when a link to the peer goes up; never if there is one.
async fn linked(transport: &Transport, peer: Option<PeerId>) {
    let mut events = transport.events();
    let peer = match peer {
        Some(peer) if transport.link(&peer).is_none() => peer,
        _ => return std::future::pending().await,
    };

    loop {
        match events.recv().await {
            Ok(LinkEvent::Up(link)) if link.peer() == peer => return,
            Ok(_) => {}
            Err(RecvError::Lagged(_)) if transport.link(&peer).is_some() => return,
            Err(RecvError::Lagged(_)) => {}
            Err(RecvError::Closed) => return std::future::pending().await,
        }
    }
}
