//! The task of one consumer for one producer: reaches it, subscribes, and does so again whenever
//! that ends, as long as the producer is in the catalog.

use std::{sync::Arc, time::Duration};

use futures::channel::mpsc::UnboundedSender;
use tokio::{
    sync::{broadcast::error::RecvError, oneshot, watch},
    time::timeout,
};

use super::{
    ConsumerState,
    control::{DataEnd, SubscriptionControl, acknowledge, arrival, invited, linger},
    events::Event,
    source::{DatumSource, DatumSourceParts, SourceEnd, TakenSignal},
    worker::{ProducerDialRace, Report},
};
use crate::{
    discovery::{Discovery, PeerEntry, PeerEntryVersion},
    id::PeerId,
    streams::{
        config::{LONGEST_PAUSE, Pauses},
        error::SubscribeError,
        protocol::{From, PROTOCOL, ProducerMessage, StreamOffset, Subscribe, VERSION},
        status::{Channel, ChannelInfo, State, Stats},
    },
    system::{random::Random, tasks::Tasks},
    transport::{
        BulkSlot, CloseReason, Link, LinkEvent, MessageError, OpenError, StreamKind, Transport,
        tell_refused,
    },
};

/// The time for a producer to respond, and to open the data stream. After it the consumer pauses
/// and retries.
pub(super) const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);
/// A subscription that lasts this long resets the backoff.
const STABLE_AFTER: Duration = Duration::from_secs(5);
/// The interval between checks for the end of unread data.
pub(super) const SETTLE_INTERVAL: Duration = Duration::from_secs(1);
/// The longest pause before retrying a producer that had no capacity.
const CAPACITY_PAUSE: Duration = Duration::from_secs(1);

/// The dependencies shared by all subscriptions of a consumer.
#[derive(Clone, Debug)]
pub(super) struct SubscriptionContext {
    pub(super) transport: Transport,
    pub(super) discovery: Discovery,
    pub(super) random: Random,
    pub(super) reports: UnboundedSender<Report>,
    pub(super) tasks: Tasks,
}

#[derive(Debug)]
pub(super) struct Subscription {
    number: u64,
    core: Arc<ConsumerState>,
    means: SubscriptionContext,
    /// The producer's record; `None` once it does not announce the stream any more.
    peer: watch::Receiver<Option<PeerEntry>>,
    claim: ProducerDialRace,
    pauses: Pauses,
    /// The data of the subscription before, which may not have been read to the end.
    draining: Option<oneshot::Receiver<()>>,
    /// Catalogs were exchanged with this producer because it did not know us.
    introduced: Option<PeerId>,
    /// True if the next subscription skips the backlog, which was too large or undecodable.
    live: bool,
}

/// The way a subscription ended, which decides what happens to its control stream and unread data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SubscriptionEndKind {
    /// The producer has sent everything.
    Complete,
    /// The connection broke; the consumer will resume.
    Broken,
    /// One side ended the subscription on purpose.
    Cut,
}

/// An ended subscription: the cause, and when to retry.
struct SubscriptionEnd {
    ending: SubscriptionEndKind,
    until: ResubscribeTrigger,
    error: SubscribeError,
}

/// The event to wait for before the next attempt.
enum ResubscribeTrigger {
    /// Nothing.
    Now,
    /// A pause of the backoff.
    Pause,
    /// An invitation on this control stream, a change of the producer's record, or this timeout.
    Change(Option<Box<SubscriptionControl>>, Duration),
}

impl Subscription {
    pub(super) fn new(
        number: u64,
        core: Arc<ConsumerState>,
        means: SubscriptionContext,
        peer: watch::Receiver<Option<PeerEntry>>,
        claim: ProducerDialRace,
    ) -> Self {
        let pauses = Pauses::new(core.config.backoff.clone(), means.random.clone());
        let (draining, introduced, live) = (None, None, false);
        Self { number, core, means, peer, claim, pauses, draining, introduced, live }
    }

    pub(super) async fn run(mut self) {
        // Stop when the worker, which sends the producer's records, is gone.
        while self.peer.has_changed().is_ok() {
            let Some(entry) = self.peer.borrow_and_update().clone() else {
                if self.is_read().await {
                    break;
                }
                continue;
            };
            let version = entry.update_version();
            let peer = *entry.id();
            let (until, error) = self.attempt(entry).await;
            tracing::debug!(
                stream = %self.core.config.name, peer = %peer.fmt_short(), %error, "not subscribed"
            );
            self.live |= matches!(error, SubscribeError::TooSlow | SubscribeError::Undecodable(_));
            self.tell_refusal(peer, Some(error).filter(|it| *it != SubscribeError::OtherPreferred));
            self.wait(until, version).await;
        }
        let _ = self.means.reports.unbounded_send(Report::Ended { number: self.number });
    }

    /// Waits until the remaining data of a producer that withdrew the stream are read; it is still
    /// judged meanwhile. Returns false if it announces the stream again first.
    async fn is_read(&mut self) -> bool {
        let Some(mut draining) = self.draining.take() else { return true };
        loop {
            tokio::select! {
                _ = &mut draining => return true,
                _ = self.peer.wait_for(Option::is_some) => break,
                () = tokio::time::sleep(SETTLE_INTERVAL) => self.core.reader().settle(self.number),
            }
        }
        self.draining = Some(draining);
        false
    }

    /// Runs one subscription to its end. Returns when to retry, and why it ended.
    async fn attempt(&mut self, entry: PeerEntry) -> (ResubscribeTrigger, SubscribeError) {
        let connecting = self.means.transport.reach(entry.address().clone());
        let link = tokio::select! {
            link = connecting => link,
            () = self.other_preferred(*entry.id()) => {
                return (ResubscribeTrigger::Now, SubscribeError::OtherPreferred);
            }
        };
        let link = match link {
            Ok(link) => link,
            Err(error) => {
                let (number, peer) = (self.number, *entry.id());
                let _ = self.means.reports.unbounded_send(Report::Unreached { number, peer });
                return (ResubscribeTrigger::Pause, error.into());
            }
        };
        if !self.claim.reach() {
            // This task is being cancelled.
            return lost(CloseReason::Cancelled);
        }
        let slot = link.reserve_bulk();
        let mut control = match self.ask(&link, &slot).await {
            Ok(control) => control,
            Err(error) => return (ResubscribeTrigger::Pause, error),
        };
        let place = match timeout(ANSWER_TIMEOUT, control.next()).await {
            Ok(Ok(Some(ProducerMessage::Accepted(place)))) => place,
            Ok(Ok(Some(ProducerMessage::Refused(refusal)))) => {
                tell_refused(&link, refusal.reason(), PROTOCOL, VERSION);
                let error = SubscribeError::from_refusal(&refusal, self.core.schema.as_deref());
                return self.refused(entry, error, Some(Box::new(control))).await;
            }
            Ok(Ok(_)) => return lost(CloseReason::ProtocolViolation),
            Ok(Err(error)) => return lost(reason_of(&error)),
            Err(_) => return lost(CloseReason::Timeout),
        };
        self.subscribed(entry, control, slot, place).await
    }

    async fn ask(
        &self,
        link: &Link,
        slot: &BulkSlot,
    ) -> Result<SubscriptionControl, SubscribeError> {
        let opened = link.open(StreamKind::Subscribe).await;
        let (send, recv) = opened.map_err(|error| match error {
            OpenError::Lost(reason) => SubscribeError::Lost(reason),
            OpenError::NoCapacity => SubscribeError::TooManySubscriptions,
            OpenError::NoLane(_) => SubscribeError::Lost(CloseReason::Timeout),
        })?;
        let mut control = SubscriptionControl::new(send, recv, self.core.meter.clone());
        let config = &self.core.config;
        let from = match self.core.reader().place(self.number) {
            Some(_) if self.live => From::Live,
            Some(place) => From::At(place),
            None => From::Retained,
        };
        let request = Subscribe {
            version: VERSION,
            stream: config.stream_id,
            fingerprint: self.core.schema.as_ref().map(|schema| schema.fingerprint()),
            criteria: config.criteria.clone(),
            slot: slot.id(),
            consumer: self.core.id,
            from,
            group: config.group,
        };
        let sent = control.writer.send(&request).await;
        sent.map_err(|error| SubscribeError::Lost(reason_of(&error)))?;
        Ok(control)
    }

    async fn refused(
        &mut self,
        entry: PeerEntry,
        error: SubscribeError,
        control: Option<Box<SubscriptionControl>>,
    ) -> (ResubscribeTrigger, SubscribeError) {
        let until = match &error {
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
                match self.means.discovery.sync_with(entry.address().clone()).await {
                    Ok(()) => ResubscribeTrigger::Now,
                    Err(_) => ResubscribeTrigger::Pause,
                }
            }
            _ => ResubscribeTrigger::Pause,
        };
        (until, error)
    }

    /// The producer has accepted: data flow until one of the two ends it.
    async fn subscribed(
        &mut self,
        entry: PeerEntry,
        mut control: SubscriptionControl,
        mut slot: BulkSlot,
        place: StreamOffset,
    ) -> (ResubscribeTrigger, SubscribeError) {
        let channel = Arc::new(Channel {
            stream: self.core.config.stream_id,
            name: self.core.config.name.clone(),
            criteria: self.core.config.criteria.clone(),
            producer: *entry.id(),
            consumer: self.means.transport.id(),
            stats: Stats::new(),
        });
        let place = self.core.config.group.is_none().then_some(place);
        if let Some(place) = place {
            self.core.reader().expect(self.number, place);
        }
        let (info, state) = ChannelInfo::new(channel.clone(), entry.clone());
        self.tell(Some(info.clone()));
        let Some(stream) = arrival(&mut slot, &mut control).await else {
            state.send_replace(State::Terminated);
            self.tell(None);
            let over = match control.said.take() {
                Some(said) => self.heard(entry, Ok(Some(said))).await,
                None => broken(CloseReason::Timeout),
            };
            self.part(control, over.ending);
            return (over.until, over.error);
        };
        let taken = control.taken.clone();
        let parts = DatumSourceParts {
            stream,
            slot,
            channel: channel.clone(),
            place,
            taken: taken.clone(),
        };
        let (source, told) = DatumSource::new(parts);
        let mut ended = DataEnd::new(told);
        channel.stats.start();
        state.send_replace(State::Connected);
        self.core.add_source(self.number, source);
        self.tell_refusal(*entry.id(), None);
        self.core.events.tell(Event::Connected { producer: channel.producer });
        self.introduced = None;
        self.live = false;
        self.tell(Some(info));
        let over = self.until_ended(entry, &mut control, &mut ended, &taken).await;
        if channel.stats.uptime() >= Some(STABLE_AFTER) {
            self.pauses.reset();
        }
        state.send_replace(State::Terminated);
        self.tell(None);
        let error = over.error.clone();
        self.core.events.tell(Event::Disconnected { producer: channel.producer, error });
        let complete = self.part(control, over.ending);
        self.drain(complete, ended, taken).await;
        (over.until, over.error)
    }

    /// Ends the subscription. Returns the control stream if it is still needed for
    /// acknowledgements.
    fn part(
        &self,
        mut control: SubscriptionControl,
        ending: SubscriptionEndKind,
    ) -> Option<SubscriptionControl> {
        if ending == SubscriptionEndKind::Complete {
            return Some(control);
        }
        if self.core.config.group.is_some() {
            // Others in the group get what has not been acknowledged.
            self.core.reader().abandon(self.number);
        }
        if ending == SubscriptionEndKind::Broken {
            control.writer.reset(CloseReason::UnexpectedClose);
        }
        None
    }

    /// Leaves the unread data to a background task, then waits until those of the previous
    /// subscription are read. So at most one ended subscription has unread data while the next one
    /// runs.
    async fn drain(
        &mut self,
        control: Option<SubscriptionControl>,
        ended: DataEnd,
        taken: Arc<TakenSignal>,
    ) {
        self.core.reader().settle(self.number);
        let (done, drained) = oneshot::channel();
        let lingering = linger(self.core.clone(), self.number, control, ended, taken);
        self.means.tasks.spawn("streams.unread", async move {
            lingering.await;
            // The subscription may have ended for good.
            let _ = done.send(());
        });
        let Some(mut earlier) = self.draining.replace(drained) else { return };
        while timeout(SETTLE_INTERVAL, &mut earlier).await.is_err() {
            self.core.reader().settle(self.number);
        }
    }

    async fn until_ended(
        &mut self,
        entry: PeerEntry,
        control: &mut SubscriptionControl,
        ended: &mut DataEnd,
        taken: &Arc<TakenSignal>,
    ) -> SubscriptionEnd {
        let (core, number) = (self.core.clone(), self.number);
        let other_preferred = self.other_preferred(*entry.id());
        let SubscriptionControl { writer, reader, said, .. } = control;
        let end = tokio::select! {
            said = SubscriptionControl::next_of(reader, said, taken, &core.meter) => {
                return self.heard(entry, said).await;
            }
            // This ends only when a write fails; the control stream then gives the reason.
            () = acknowledge(&core, number, writer, taken, false) => None,
            end = ended.end() => end,
            () = other_preferred => {
                let (until, error) = (ResubscribeTrigger::Now, SubscribeError::OtherPreferred);
                return SubscriptionEnd { ending: SubscriptionEndKind::Cut, until, error };
            }
        };
        let error = match end {
            Some(SourceEnd::Undecodable(error)) => SubscribeError::Undecodable(error.to_string()),
            Some(SourceEnd::Malformed(error)) => SubscribeError::Undecodable(error.to_string()),
            Some(SourceEnd::Lost(reason)) => return broken(reason),
            // The control stream says why, or is gone as well.
            Some(SourceEnd::Complete | SourceEnd::Cut(_)) | None => {
                let said = timeout(ANSWER_TIMEOUT, control.next()).await;
                return match said {
                    Ok(said) => self.heard(entry, said).await,
                    Err(_) => broken(CloseReason::Timeout),
                };
            }
        };
        let (until, error) = self.refused(entry, error, None).await;
        SubscriptionEnd { ending: SubscriptionEndKind::Cut, until, error }
    }

    /// Resolves when another producer is chosen instead of `followed`. If that has withdrawn the
    /// stream, it first gets time to send its last data.
    fn other_preferred(&self, followed: PeerId) -> impl Future<Output = ()> + use<> {
        let (mut peer, discovery) = (self.peer.clone(), self.means.discovery.clone());
        let (stream, prefers) =
            (self.core.config.stream_id, self.core.config.preferences.is_some());
        async move {
            let is_other = |entry: &Option<PeerEntry>| {
                entry.as_ref().is_some_and(|entry| *entry.id() != followed)
            };
            if !prefers || peer.wait_for(is_other).await.is_err() {
                return std::future::pending().await;
            }
            let catalog = discovery.catalog();
            if !catalog.get(&followed).is_some_and(|entry| entry.streams().contains(&stream)) {
                tokio::time::sleep(ANSWER_TIMEOUT).await;
            }
        }
    }

    /// Interprets the control message or error that ended the subscription.
    async fn heard(
        &mut self,
        entry: PeerEntry,
        said: Result<Option<ProducerMessage>, MessageError>,
    ) -> SubscriptionEnd {
        let reason = match said {
            Ok(Some(ProducerMessage::Ended { code })) => CloseReason::from_code(code),
            Ok(None) => return broken(CloseReason::UnexpectedClose),
            Ok(Some(_)) => return broken(CloseReason::ProtocolViolation),
            Err(error) => return broken(reason_of(&error)),
        };
        let error = SubscribeError::from_reason(reason);
        let ending = if reason == CloseReason::StreamNotFound {
            SubscriptionEndKind::Complete
        } else {
            SubscriptionEndKind::Cut
        };
        let (until, error) = match error {
            // After a new request the producer will send an invitation when this changes.
            SubscribeError::NotAllowed | SubscribeError::TicketsPending => {
                (ResubscribeTrigger::Pause, error)
            }
            error => self.refused(entry, error, None).await,
        };
        SubscriptionEnd { ending, until, error }
    }

    /// Tells the worker about the channel.
    fn tell(&self, channel: Option<ChannelInfo>) {
        let _ = self.means.reports.unbounded_send(Report::Channel { number: self.number, channel });
    }

    /// Tells the worker why the producer is not subscribed to, or that it is.
    fn tell_refusal(&self, peer: PeerId, error: Option<SubscribeError>) {
        let refused = Report::Refused { number: self.number, peer, error };
        let _ = self.means.reports.unbounded_send(refused);
    }

    /// Waits for the time of the next attempt; at most until the producer announces the stream no
    /// more.
    async fn wait(&mut self, until: ResubscribeTrigger, version: PeerEntryVersion) {
        let newer = |entry: &Option<PeerEntry>| {
            entry.as_ref().is_none_or(|entry| entry.update_version() != version)
        };
        match until {
            ResubscribeTrigger::Now => {}
            ResubscribeTrigger::Pause => {
                // A restarted producer may have a new address, or be healthy again.
                let restarted = |entry: &Option<PeerEntry>| {
                    let start = entry.as_ref().map(|entry| entry.update_version().started_at());
                    start != Some(version.started_at())
                };
                let pause = self.pauses.next();
                let peer = self.peer.borrow().as_ref().map(|entry| *entry.id());
                tokio::select! {
                    _ = self.peer.wait_for(restarted) => self.pauses.reset(),
                    // Another subscription has reached the peer: all go on with its link.
                    () = linked(&self.means.transport, peer) => {}
                    () = tokio::time::sleep(pause) => {}
                }
            }
            ResubscribeTrigger::Change(control, at_most) => {
                tokio::select! {
                    _ = self.peer.wait_for(newer) => {}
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
    let Some(peer) = peer.filter(|peer| transport.link(peer).is_none()) else {
        return std::future::pending().await;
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

fn broken(reason: CloseReason) -> SubscriptionEnd {
    let (until, error) = lost(reason);
    SubscriptionEnd { ending: SubscriptionEndKind::Broken, until, error }
}

fn lost(reason: CloseReason) -> (ResubscribeTrigger, SubscribeError) {
    (ResubscribeTrigger::Pause, SubscribeError::Lost(reason))
}

pub(super) fn reason_of(error: &MessageError) -> CloseReason {
    match error {
        MessageError::Stream(error) => error.reason().unwrap_or(CloseReason::Cancelled),
        _ => CloseReason::ProtocolViolation,
    }
}

/// The latest error for each producer, for [`Consumer::refusals`](super::Consumer::refusals).
pub(super) type ProducerRefusals = std::collections::BTreeMap<PeerId, SubscribeError>;
