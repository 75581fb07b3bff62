//! The task that admits, queues and evicts a producer's consumers.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures::{StreamExt, channel::mpsc::UnboundedReceiver, future::OptionFuture};
use tokio::{
    sync::oneshot,
    time::{Instant, sleep_until},
};

use super::{
    OnLag, after,
    core::ProducerState,
    losses::{LossCause, Recipient},
    member::AdmittedConsumer,
    outlet::{ReadingState, SubscriberOutlet},
    permit::{
        Attach, AttachResponse, ConsumerKey, ConsumerPermit, Join, PermitRefusal,
        SubscriberRequest, reason_of,
    },
    reservations::{ResumeReservations, ResumeTarget},
    ring::{CursorId, CursorStart},
    slow::SlowPeers,
    wait_list::WaitList,
};
use crate::{
    discovery::{Discovery, PeerEntry, PeerInfo, credential::Expiration},
    eligibility::ReviewTimer,
    id::{PeerId, UniqueId},
    streams::{
        absence::PeerAbsenceLog,
        protocol::{From, Subscribe},
        status::{Channel, ChannelInfo, State, Stats},
    },
    transport::{CloseReason, SendStream},
};

/// The permits of one peer at a producer, including cursors and share groups kept for resumption.
/// Beyond it the oldest kept one is released; if there is none, the request is refused with
/// `NoCapacity`.
const MAX_PERMITS: usize = 64;

#[cfg(test)]
mod tests;

#[derive(Debug)]
pub(in crate::streams) struct Worker {
    pub(super) core: Arc<ProducerState>,
    pub(super) requests: UnboundedReceiver<SubscriberRequest>,
    discovery: Discovery,
    local: PeerId,
    /// Boxed, since most producers have few and a map node allocates space for many.
    members: BTreeMap<u64, Box<AdmittedConsumer>>,
    reservations: ResumeReservations,
    waiting: WaitList,
    slow: SlowPeers,
    next_number: u64,
    absence: PeerAbsenceLog,
}

impl Worker {
    pub(super) fn new(
        core: Arc<ProducerState>,
        requests: UnboundedReceiver<SubscriberRequest>,
        discovery: Discovery,
        local: PeerId,
    ) -> Self {
        let absence = PeerAbsenceLog::new(core.config.name.clone(), "consumer");
        let mut worker = Self {
            core,
            requests,
            discovery,
            local,
            members: BTreeMap::new(),
            reservations: ResumeReservations::default(),
            waiting: WaitList::default(),
            slow: SlowPeers::default(),
            next_number: 0,
            absence,
        };
        worker.publish();
        worker
    }

    /// Runs until the last handle and the last subscriber are gone.
    pub(in crate::streams) async fn run(mut self) {
        let mut catalog = self.discovery.catalog_watch();
        let closing = self.core.closing.clone();
        let mut reviews = ReviewTimer::default();
        let has_validators = !self.core.config.ticket_validators.is_empty();

        loop {
            if closing.is_cancelled() && self.members.is_empty() {
                return;
            }

            let next_release = self.reservations.next_expiry();
            let watched = !(self.members.is_empty() && self.waiting.is_empty());
            let served = self.members.values().filter(|member| member.end.is_some());
            let earliest = served.map(|member| member.until).min();
            tokio::select! {
                () = closing.cancelled(), if !closing.is_cancelled() => {}
                () = self.core.losses.keep_logging() => {}
                Some(request) = self.requests.next() => self.handle(request),
                changed = catalog.changed(), if watched || next_release.is_some() => match changed {
                    Ok(()) => self.review(),
                    Err(_) => return,
                },
                by = reviews.tick(earliest, has_validators && watched, || self.discovery.date()) => {
                    self.reauthorize_expiring(by);
                }
                Some(()) = OptionFuture::from(self.absence.due().map(sleep_until)) => {
                    self.log_absence();
                }
                Some(()) = OptionFuture::from(next_release.map(sleep_until)) => self.release_expired(),
            }

            if closing.is_cancelled() {
                self.core.close();
                self.waiting.clear();
                // The stream is no longer announced, so no consumer can resume.
                release(&self.core, self.reservations.take_all(), LossCause::ProducerEnded);
            }
        }
    }

    fn handle(&mut self, request: SubscriberRequest) {
        match request {
            SubscriberRequest::Join(join) => {
                let Join { peer, run, request, reply } = *join;
                // If the task is gone, dropping the permit releases it.
                let _ = reply.send(self.join(peer, run, request));
            }
            SubscriberRequest::Attach(attach) => {
                let Attach { number, stream, reply } = *attach;
                if let Some(attached) = self.attach(number, stream) {
                    let _ = reply.send(attached);
                }
            }
            SubscriberRequest::Leave { number, cause } => self.leave(number, cause),
        }
    }

    fn release_expired(&mut self) {
        let now = Instant::now();
        let limit = self.core.config.successor_window;
        let may_keep = |group: &UniqueId| self.core.may_keep_group(group);
        for group in self.reservations.prolong_groups(now, limit, may_keep) {
            let stream = &self.core.config.name;
            tracing::warn!(
                share_group = %group.fmt_short(),
                "\"{stream}\" has a share group without a member; start one. Its items are kept for up to {limit:?}, while they fit into the buffer"
            );
        }

        let catalog = self.discovery.catalog();
        self.reservations.prolong_cursors(now, |peer, cursor| {
            catalog.get_signed(peer).is_some() && self.core.keep_overdue(cursor)
        });

        release(&self.core, self.reservations.take_expired(now), LossCause::Disconnected);
    }

    /// Logs that the producer has had no consumer for a while, and why.
    fn log_absence(&mut self) {
        let refused = self.waiting.describe();
        if refused.is_none() && self.core.has_mismatch() && !self.absence.has_connected() {
            return self.absence.close();
        }

        let reason = refused.map(|who| {
            format!(
                "refused {who}; see the conditions and tickets that this producer was built with"
            )
        });
        self.absence.log(&self.discovery, reason.as_deref());
    }

    fn join(
        &mut self,
        peer: PeerInfo,
        run: u64,
        request: Subscribe,
    ) -> Result<ConsumerPermit, PermitRefusal> {
        let config = &self.core.config;
        let key = (*peer.id(), request.consumer);
        if self.core.closing.is_cancelled() {
            return Err(PermitRefusal { reason: CloseReason::StreamNotFound, invitation: None });
        }
        let until = match config.requirements().authorize(&peer, None, &self.discovery) {
            Ok(until) => until,
            Err(denial) => return Err(self.deny(reason_of(denial), peer)),
        };

        // A consumer that returns before its old connection is found broken counts once.
        let others = self.members.values().filter(|member| member.key != key).count();
        if others >= config.max_consumers {
            return Err(self.deny(CloseReason::NoCapacity, peer));
        }
        if !self.has_permit_for(key, request.group) {
            let reason = CloseReason::NoCapacity;
            self.core.meter.rejected(reason);
            return Err(PermitRefusal { reason, invitation: None });
        }

        let config = &self.core.config;
        let channel = Arc::new(Channel {
            stream: config.stream_id,
            name: config.name.clone(),
            producer: self.local,
            consumer: *peer.id(),
            stats: Stats::new(),
        });
        let (info, state) = ChannelInfo::new(channel.clone(), peer.as_ref().clone());
        let (end, ended) = oneshot::channel();

        let number = self.next_number;
        self.next_number += 1;
        let start = match request.from {
            From::At(offset) if offset.epoch == self.core.epoch => CursorStart::At(offset.next),
            From::At(_) | From::Retained => CursorStart::Retained,
            From::Live => CursorStart::Live,
        };
        let group = request.group;
        let member = AdmittedConsumer {
            key,
            start,
            group,
            channel,
            info,
            peer,
            run,
            until,
            state,
            end: Some(end),
            outlet: None,
            suspect: false,
        };

        self.members.insert(number, Box::new(member));
        self.publish();
        let requests = self.core.requests.clone();
        Ok(ConsumerPermit { number, ended, cause: LossCause::ConsumerLeft, requests })
    }

    /// Returns true if the peer may have one more permit. At the limit, releases its oldest
    /// reservation.
    fn has_permit_for(&mut self, key: ConsumerKey, group: Option<UniqueId>) -> bool {
        let (peer, consumer) = key;
        // Do not count consumers that are being cut, or the one that this request replaces.
        let served =
            self.members.values().filter(|member| member.key.0 == peer && member.end.is_some());
        let (own, served): (Vec<_>, Vec<_>) = served.partition(|member| member.key.1 == consumer);
        let served = served.len() + own.len().saturating_sub(1);
        if served + self.reservations.count_competing(key, group) < MAX_PERMITS {
            return true;
        }

        let Some(oldest) = self.reservations.take_competing(key, group) else { return false };
        release(&self.core, [oldest], LossCause::Disconnected);
        true
    }

    /// Returns true if this peer was cut as too slow and has taken nothing since.
    fn is_suspect(&mut self, peer: &PeerId) -> bool {
        if !self.slow.contains(peer) {
            return false;
        }

        let mut members = self.members.values().filter(|member| member.key.0 == *peer);
        let caught_up = members.any(|member| member.has_caught_up(&self.core));
        if caught_up {
            self.slow.forget(peer);
        }
        !caught_up
    }

    fn deny(&mut self, reason: CloseReason, peer: PeerInfo) -> PermitRefusal {
        self.core.meter.rejected(reason);
        PermitRefusal { reason, invitation: self.waiting.push(peer) }
    }

    fn attach(&mut self, number: u64, stream: SendStream) -> Option<AttachResponse> {
        let AdmittedConsumer { key, start, .. } = **self.members.get(&number)?;
        self.release_unresumed(key, start);

        let suspect = self.is_suspect(&key.0);
        let member = self.members.get_mut(&number)?;
        member.suspect = suspect;

        let mut attached = None;
        let channel = member.channel.clone();
        let from = self.core.join(member.start, member.recipient(), suspect, |cursor| {
            let outlet = Arc::new(SubscriberOutlet::new(cursor, channel, stream));
            attached = Some(outlet.clone());
            outlet
        });
        member.outlet.clone_from(&attached);

        member.channel.stats.start();
        member.state.send_replace(State::Connected);
        self.core.meter.accepted();
        tracing::debug!(stream = %self.core.config.name, peer = %member.key.0.fmt_short(), "subscribed");

        let group = member.group;
        self.supersede(key, number);
        if let Some(group) = group {
            self.reservations.resume_group(&group);
        }
        self.publish();
        attached.map(|outlet| AttachResponse { outlet, from })
    }

    /// Counts the loss of a returning consumer that names no position, or whose items have ceased to fit.
    fn release_unresumed(&mut self, key: ConsumerKey, start: CursorStart) {
        let resumes = matches!(start, CursorStart::At(_));
        let is_lost = |cursor| !resumes || self.core.progress(cursor).is_none();
        release(&self.core, self.reservations.take_cursors(key, is_lost), LossCause::Disconnected);
    }

    /// Releases the reservation and the stale subscriptions of a consumer that has returned.
    fn supersede(&mut self, key: ConsumerKey, number: u64) {
        let core = &self.core;
        for target in self.reservations.take_cursors(key, |_| true) {
            if let ResumeTarget::Cursor(_, cursor, _) = target {
                core.remove_without_loss(cursor);
            }
        }

        for (other, member) in &mut self.members {
            if member.key == key
                && *other != number
                && let Some(end) = member.end.take()
            {
                // Remove the cursor now, so that senders do not wait for its task to notice.
                if let Some(outlet) = &member.outlet {
                    core.remove_without_loss(outlet.cursor());
                }
                member.state.send_replace(State::Terminated);
                let _ = end.send(CloseReason::Duplicate);
            }
        }
    }

    fn leave(&mut self, number: u64, cause: LossCause) {
        let Some(member) = self.members.remove(&number) else { return };
        if cause == LossCause::TooSlow && self.core.config.on_lag == OnLag::Block {
            self.slow.remember(member.key.0);
        } else if member.has_caught_up(&self.core) {
            self.slow.forget(&member.key.0);
        }

        // Go offline first: a sender that the removal wakes would otherwise send to nobody.
        self.core.set_online(self.core.when.would_be_online(&self.connected()));
        if let Some(outlet) = &member.outlet {
            self.keep_or_release(&member, outlet.cursor(), cause);
        }

        member.state.send_replace(State::Terminated);
        tracing::debug!(stream = %self.core.config.name, peer = %member.key.0.fmt_short(), "left");
        self.publish();
        self.invite();
    }

    /// Keeps a departed consumer's unread items if it may resume, or may have a successor in its
    /// share group. Gives them up otherwise.
    fn keep_or_release(&mut self, member: &AdmittedConsumer, cursor: CursorId, cause: LossCause) {
        let window = self.core.config.resume_window;
        let may_go_on = member.group.is_some() || cause == LossCause::Disconnected;
        let keeps = may_go_on && !window.is_zero() && !self.core.closing.is_cancelled();

        // A consumer that is back already has no such cursor any more.
        if keeps && self.core.hold(cursor) {
            let target = match member.group {
                Some(group) => {
                    ResumeTarget::Group { group, by: member.key.0, prolonged: Duration::ZERO }
                }
                None => ResumeTarget::Cursor(member.key, cursor, member.run),
            };
            self.reservations.insert(target, after(window));
            return self.release_restarted();
        }

        let is_handed_over = member
            .outlet
            .as_ref()
            .is_some_and(|outlet| outlet.consumer().reading == ReadingState::HoldsAll);
        let cause = match cause {
            // The consumer itself counts the items that it holds of an ended producer, and never reads.
            LossCause::ConsumerLeft | LossCause::TooSlow if is_handed_over => {
                return self.core.remove_without_loss(cursor);
            }
            LossCause::ConsumerLeft if member.group.is_some() => LossCause::NoMember,
            LossCause::Disconnected if self.core.closing.is_cancelled() => LossCause::ProducerEnded,
            cause => cause,
        };
        self.core.leave(cursor, member.recipient(), cause);
    }

    fn release_restarted(&mut self) {
        let restarted = self.reservations.take_restarted(&self.discovery.catalog());
        release(&self.core, restarted, LossCause::ConsumerRestarted);
    }

    /// Checks consumers again after a catalog change, and invites those that are now eligible.
    fn review(&mut self) {
        self.release_restarted();

        let catalog = self.discovery.catalog();
        let rtt = |peer: &PeerInfo| self.discovery.rtt(peer.id()).or(peer.rtt());
        let mut changed = false;
        for member in self.members.values_mut() {
            // A peer that has left the catalog stays as long as its connection does.
            let Some(entry) = catalog.get(member.peer.id()) else { continue };
            if entry.shows_the_same_as(&member.peer) {
                continue;
            }
            changed = true;
            member.peer = PeerInfo::new(entry.clone(), rtt(&member.peer));
            member.info.set_peer(entry.clone());
            member.reauthorize(&self.core.config, &self.discovery);
        }

        for peer in self.waiting.peers_mut() {
            if let Some(entry) = catalog.get(peer.id()) {
                *peer = PeerInfo::new(entry.clone(), rtt(peer));
            }
        }

        if changed {
            self.publish();
        }
        self.invite();
    }

    /// Checks again the consumers whose access ends by this date.
    fn reauthorize_expiring(&mut self, by: Expiration) {
        // Renewed tickets may be in the catalog already.
        self.review();
        for member in self.members.values_mut().filter(|member| member.until <= by) {
            member.reauthorize(&self.core.config, &self.discovery);
        }
    }

    /// Invites the waiting consumers that would now be admitted.
    fn invite(&mut self) {
        let mut free = self.core.config.max_consumers.saturating_sub(self.members.len());
        let requirements = self.core.config.requirements();
        self.waiting.invite(|peer| {
            if free == 0 {
                requirements.request_tickets(peer, &self.discovery);
                return false;
            }
            let is_admitted = requirements.authorize(peer, None, &self.discovery).is_ok();
            free -= usize::from(is_admitted);
            is_admitted
        });
    }

    fn connected(&self) -> Vec<PeerEntry> {
        let connected =
            self.members.values().filter(|member| *member.state.borrow() == State::Connected);
        connected.map(|member| member.info.peer().clone()).collect()
    }

    /// Publishes the connected consumers. The send state changes before the roster, so that a task
    /// woken by `online()` can send.
    fn publish(&mut self) {
        let peers = self.connected();
        let core = &self.core;
        self.absence.set_peers(peers.len());
        core.meter.consumers(peers.len());
        core.channels.set(self.members.values().map(|member| member.info.clone()).collect());
        core.set_online(core.when.would_be_online(&peers));
        core.roster.publish(peers);
    }
}

/// Frees the frames that reservations have kept. `cause` applies to consumers outside groups.
fn release(
    core: &ProducerState,
    targets: impl IntoIterator<Item = ResumeTarget>,
    cause: LossCause,
) {
    for target in targets {
        match target {
            ResumeTarget::Cursor(key, cursor, _) => {
                core.leave(cursor, Recipient::Consumer(key), cause)
            }
            ResumeTarget::Group { group, .. } => core.end_empty_group(&group),
        }
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        self.core.end();
        self.core.close();
        self.core.clear();
        self.core.channels.set(Vec::new());
        self.core.roster.close();
    }
}
