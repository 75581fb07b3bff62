//! The task of one consumer for one producer: reaches it, subscribes, and does so again whenever
//! that ends, as long as the producer is in the catalog.

use std::sync::Arc;

use futures::future::OptionFuture;
use tokio::{
    sync::{oneshot, watch},
    time::timeout,
};

use super::{
    ConsumerState,
    context::{ProducerDialRace, Report, SubscriptionContext},
    control::{
        DataEnd, END_CHECK_INTERVAL, RESPONSE_TIMEOUT, SubscriptionControl, acknowledge, arrival,
        linger,
    },
    conversion::{ItemConverter, TypeRefusal},
    drain::hand_back,
    events::Event,
    retry::{ResubscribeTrigger, SubscriptionRetry},
    source::{ItemSource, ItemSourceParts, SourceEnd, TakenSignal},
};
use crate::{
    discovery::PeerEntry,
    id::{PeerId, UniqueId},
    streams::{
        config::Pauses,
        error::SubscribeError,
        protocol::{
            ConsumerMessage, From, PROTOCOL, ProducerMessage, StreamOffset, Subscribe, VERSION,
        },
        status::{Channel, ChannelInfo, State, Stats},
    },
    transport::{
        BulkSlot, CloseReason, Link, MessageError, OpenError, StreamKind, log_version_refusal,
    },
};

#[derive(Debug)]
pub(super) struct Subscription {
    number: u64,
    core: Arc<ConsumerState>,
    context: SubscriptionContext,
    /// The producer's record; `None` once it does not announce the stream any more.
    peer: watch::Receiver<Option<PeerEntry>>,
    dial: ProducerDialRace,
    retry: SubscriptionRetry,
    /// The data of the subscription before, which may not have been read to the end.
    draining: Option<oneshot::Receiver<()>>,
    /// The producer to which the application's position belongs, unless that has sent everything.
    unfinished: Option<PeerId>,
    /// True if the last accepted subscription has broken, without a goodbye of the producer.
    is_broken: bool,
    /// A digest of the producer and the layout that were last logged as compatible.
    logged_layout: Option<UniqueId>,
    /// The change that would work, if the last attempt ended with incompatible types.
    advice: Option<&'static str>,
}

/// The consumer's verdict on the producer's version of the type.
type TypeVerdict = Result<Option<ItemConverter>, TypeRefusal>;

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

impl Subscription {
    pub(super) fn new(
        number: u64,
        core: Arc<ConsumerState>,
        context: SubscriptionContext,
        peer: watch::Receiver<Option<PeerEntry>>,
        dial: ProducerDialRace,
    ) -> Self {
        let pauses = Pauses::new(core.config.backoff.clone(), context.random.clone());
        let retry = SubscriptionRetry::new(pauses);
        Self {
            number,
            core,
            context,
            peer,
            dial,
            retry,
            draining: None,
            unfinished: None,
            is_broken: false,
            logged_layout: None,
            advice: None,
        }
    }

    pub(super) async fn run(mut self) {
        // Stop when the worker, which sends the producer's records, is gone.
        while self.peer.has_changed().is_ok() {
            let Some(entry) = self.peer.borrow_and_update().clone() else {
                if self.is_read().await {
                    self.report_lost_producer();
                    break;
                }
                continue;
            };
            if let Some(drain) = &self.core.drain {
                drain.subscription_due(*entry.id()).await;
            }

            let version = entry.update_version();
            let peer = *entry.id();
            let (until, error) = self.attempt(entry).await;
            tracing::debug!(
                stream = %self.core.config.name, peer = %peer.fmt_short(), %error, "not subscribed"
            );

            self.retry.on_error(&error);
            let is_own_choice =
                error == SubscribeError::OtherPreferred || self.core.is_draining_member();
            self.report_refusal(peer, if is_own_choice { None } else { Some(error) });

            self.retry.wait(until, &mut self.peer, version, &self.context.transport).await;
        }

        self.save_position();
        self.context.report(Report::Ended { number: self.number });
    }

    fn report_lost_producer(&self) {
        if let Some(producer) = self.unfinished
            && self.is_broken
        {
            self.core.events.producer_lost(&self.core.config.name, producer);
        }
    }

    /// Leaves the application's position to a later subscription, if the stream was interrupted.
    fn save_position(&self) {
        let offset = self.core.reader.lock().offset(self.number);
        if let (Some(producer), Some(offset)) = (self.unfinished, offset) {
            self.core.interrupted.insert(producer, offset);
        }
    }

    /// Takes over the position that an earlier subscription has left.
    fn restore_position(&mut self, producer: PeerId) {
        let follows_one = self.core.config.preferences.is_some();
        if let Some(offset) = self.core.interrupted.take(producer, follows_one) {
            self.core.reader.lock().expect(self.number, offset);
            self.unfinished = Some(producer);
        }
    }

    /// Waits until the remaining data of a producer that withdrew the stream are read; it is still
    /// checked meanwhile. Returns false if it announces the stream again first.
    async fn is_read(&mut self) -> bool {
        let Some(mut draining) = self.draining.take() else { return true };
        loop {
            tokio::select! {
                _ = &mut draining => return true,
                _ = self.peer.wait_for(Option::is_some) => break,
                () = tokio::time::sleep(END_CHECK_INTERVAL) => self.core.reader.lock().poll_ended(self.number),
            }
        }

        self.draining = Some(draining);
        false
    }

    /// Runs one subscription to its end. Returns when to retry, and why it ended.
    async fn attempt(&mut self, entry: PeerEntry) -> (ResubscribeTrigger, SubscribeError) {
        let connecting = self.context.transport.reach(entry.address().clone());
        let link = tokio::select! {
            link = connecting => link,
            () = self.other_preferred(*entry.id()) => {
                return (ResubscribeTrigger::Now, SubscribeError::OtherPreferred);
            }
        };
        let link = match link {
            Ok(link) => link,
            Err(error) => {
                let number = self.number;
                let peer = *entry.id();
                self.context.report(Report::Unreached { number, peer });
                return (ResubscribeTrigger::Pause, error.into());
            }
        };
        if !self.dial.reach() {
            // This task is being cancelled.
            return lost(CloseReason::Cancelled);
        }

        self.restore_position(*entry.id());
        let slot = link.reserve_bulk();
        let mut control = match self.send_request(&link, &slot).await {
            Ok(control) => control,
            Err(error) => return (ResubscribeTrigger::Pause, error),
        };

        let response = self.receive_response(*entry.id(), &mut control);
        let (offset, converter) = match timeout(RESPONSE_TIMEOUT, response).await {
            Ok(Ok((Some(ProducerMessage::Accepted(offset)), Ok(converter)))) => (offset, converter),
            Ok(Ok((Some(ProducerMessage::Refused(refusal)), verdict))) => {
                log_version_refusal(&link, refusal.reason(), PROTOCOL, VERSION);
                self.advice = verdict.as_ref().err().map(|mismatch| mismatch.advice);
                let difference = verdict.err().and_then(|mismatch| mismatch.difference);
                let ours = self.core.schema.as_deref();
                let error = SubscribeError::from_refusal(&refusal, ours, difference);

                let control = Some(Box::new(control));
                let discovery = &self.context.discovery;
                return (self.retry.after_refusal(&entry, &error, control, discovery).await, error);
            }
            Ok(Ok(_)) => return lost(CloseReason::ProtocolViolation),
            Ok(Err(error)) => return lost(reason_of(&error)),
            Err(_) => return lost(CloseReason::Timeout),
        };

        self.subscribed(entry, control, slot, offset, converter).await
    }

    /// Receives the response to the request. A producer with another version of the type first gets
    /// the verdict on it.
    async fn receive_response(
        &mut self,
        producer: PeerId,
        control: &mut SubscriptionControl,
    ) -> Result<(Option<ProducerMessage>, TypeVerdict), MessageError> {
        let layout = match control.next().await? {
            Some(ProducerMessage::Layout(layout)) => layout,
            response => return Ok((response, Ok(None))),
        };

        let verdict = ItemConverter::plan(self.core.schema.as_deref(), layout.as_deref());
        control.writer.send(&ConsumerMessage::CanRead(verdict.is_ok())).await?;
        if let (Ok(_), Some(layout)) = (&verdict, &layout) {
            self.log_compatible(producer, layout);
        }

        Ok((control.next().await?, verdict))
    }

    /// Logs that a producer has a compatible version of the type, but not at each new attempt.
    fn log_compatible(&mut self, producer: PeerId, layout: &[u8]) {
        let digest = UniqueId::hash(layout).derive(producer.as_bytes());
        if self.logged_layout.replace(digest) != Some(digest) {
            let stream = &self.core.config.name;
            let producer = producer.fmt_short();
            tracing::info!(
                "\"{stream}\" has another, compatible version of its type at {producer}"
            );
        }
    }

    #[expect(clippy::result_large_err, reason = "it is returned once for each attempt")]
    async fn send_request(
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
        let from = match self.core.reader.lock().offset(self.number) {
            Some(_) if self.retry.skips_backlog() => From::Live,
            Some(offset) => From::At(offset),
            None => From::Retained,
        };
        let request = Subscribe {
            version: VERSION,
            stream: config.stream_id,
            fingerprint: self.core.schema.as_ref().map(|schema| schema.fingerprint()),
            slot: slot.id(),
            consumer: self.core.id,
            from,
            group: config.group,
            layout: self.core.schema.as_ref().map(|schema| schema.layout_id()),
            reads_requests: true,
        };

        let sent = control.writer.send(&request).await;
        sent.map_err(|error| SubscribeError::Lost(reason_of(&error)))?;
        Ok(control)
    }

    /// The producer has accepted: data flow until one of the two ends it.
    async fn subscribed(
        &mut self,
        entry: PeerEntry,
        mut control: SubscriptionControl,
        mut slot: BulkSlot,
        offset: StreamOffset,
        converter: Option<ItemConverter>,
    ) -> (ResubscribeTrigger, SubscribeError) {
        let channel = Arc::new(Channel {
            stream: self.core.config.stream_id,
            name: self.core.config.name.clone(),
            producer: *entry.id(),
            consumer: self.context.transport.id(),
            stats: Stats::new(),
        });
        let offset = self.core.config.group.is_none().then_some(offset);
        if let Some(offset) = offset {
            self.core.reader.lock().expect(self.number, offset);
            self.unfinished = Some(channel.producer);
        }

        let (info, state) = ChannelInfo::new(channel.clone(), entry.clone());
        self.report_channel(Some(info.clone()));

        let Some(stream) = arrival(&mut slot, &mut control).await else {
            state.send_replace(State::Terminated);
            self.report_channel(None);
            let ended_by = match control.pending.take() {
                Some(message) => self.handle_end(entry, Ok(Some(message))).await,
                None => broken(CloseReason::Timeout),
            };
            self.close(control, ended_by.ending);
            return (ended_by.until, ended_by.error);
        };

        let taken = control.taken.clone();
        let parts = ItemSourceParts {
            stream,
            slot,
            channel: channel.clone(),
            offset,
            taken: taken.clone(),
            converter,
        };
        let (source, outcome) = ItemSource::new(parts);
        let mut ended = DataEnd::new(outcome);

        channel.stats.start();
        state.send_replace(State::Connected);
        self.report_refusal(*entry.id(), None);
        // The event precedes the first item, which may have another type than the producer's last.
        self.core.events.emit(Event::Connected { producer: channel.producer });
        self.core.add_source(self.number, source);
        self.retry.on_connected();
        self.report_channel(Some(info));

        let ended_by = self.until_ended(entry, &mut control, &mut ended, &taken).await;
        self.retry.on_disconnected(channel.stats.uptime());
        self.is_broken = ended_by.ending == SubscriptionEndKind::Broken
            && ended_by.error != SubscribeError::Lost(CloseReason::GracefulShutdown);

        state.send_replace(State::Terminated);
        self.report_channel(None);
        let error = ended_by.error.clone();
        self.core.events.emit(Event::Disconnected { producer: channel.producer, error });

        let complete = self.close(control, ended_by.ending);
        self.drain(complete, ended, taken).await;
        (ended_by.until, ended_by.error)
    }

    /// Ends the subscription. Returns the control stream if it is still needed for
    /// acknowledgements.
    fn close(
        &mut self,
        mut control: SubscriptionControl,
        ending: SubscriptionEndKind,
    ) -> Option<SubscriptionControl> {
        if ending == SubscriptionEndKind::Complete {
            self.unfinished = None;
            return Some(control);
        }

        if self.core.config.group.is_some() {
            // Others in the group get what has not been acknowledged.
            self.core.reader.lock().abandon(self.number, &control.taken);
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
        self.core.reader.lock().poll_ended(self.number);

        let (done, drained) = oneshot::channel();
        let consumer_ended = self.context.tasks.token().clone();
        let lingering =
            linger(self.core.clone(), self.number, control, ended, taken, consumer_ended);
        self.context.tasks.spawn("streams.unread", async move {
            lingering.await;
            // The subscription may have ended for good.
            let _ = done.send(());
        });

        let Some(mut earlier) = self.draining.replace(drained) else { return };
        while timeout(END_CHECK_INTERVAL, &mut earlier).await.is_err() {
            self.core.reader.lock().poll_ended(self.number);
        }
    }

    async fn until_ended(
        &mut self,
        entry: PeerEntry,
        control: &mut SubscriptionControl,
        ended: &mut DataEnd,
        taken: &Arc<TakenSignal>,
    ) -> SubscriptionEnd {
        let core = self.core.clone();
        let number = self.number;
        let other_preferred = self.other_preferred(*entry.id());
        let consumer_ended = self.context.tasks.token().clone();
        let drain = core.drain.as_ref().map(|drain| drain.hand_back_due(*entry.id()));

        let SubscriptionControl { writer, reader, pending, .. } = control;
        let end = tokio::select! {
            message = SubscriptionControl::next_of(reader, pending, taken, &core.meter) => {
                return self.handle_end(entry, message).await;
            }
            // This ends only when a write fails; the control stream then gives the reason.
            () = acknowledge(&core, number, writer, taken, false, &consumer_ended) => None,
            end = ended.end() => end,
            Some(_guard) = OptionFuture::from(drain) => {
                hand_back(&core, number, control).await;
                let until = ResubscribeTrigger::Now;
                let error = SubscribeError::Lost(CloseReason::GracefulShutdown);
                return SubscriptionEnd { ending: SubscriptionEndKind::Cut, until, error };
            }
            () = other_preferred => {
                let until = ResubscribeTrigger::Now;
                let error = SubscribeError::OtherPreferred;
                return SubscriptionEnd { ending: SubscriptionEndKind::Cut, until, error };
            }
        };

        let error = match end {
            Some(SourceEnd::Undecodable(error)) => SubscribeError::Undecodable(error.to_string()),
            Some(SourceEnd::Malformed(error)) => SubscribeError::Undecodable(error.to_string()),
            Some(SourceEnd::Lost(reason)) => return broken(reason),
            // The control stream says why, or is gone as well.
            Some(SourceEnd::Complete | SourceEnd::Cut(_)) | None => {
                let message = timeout(RESPONSE_TIMEOUT, control.next()).await;
                return match message {
                    Ok(message) => self.handle_end(entry, message).await,
                    Err(_) => broken(CloseReason::Timeout),
                };
            }
        };

        let until = self.retry.after_refusal(&entry, &error, None, &self.context.discovery).await;
        SubscriptionEnd { ending: SubscriptionEndKind::Cut, until, error }
    }

    /// Resolves when another producer is chosen instead of `followed`. If that has withdrawn the
    /// stream, it first gets time to send its last data.
    fn other_preferred(&self, followed: PeerId) -> impl Future<Output = ()> + use<> {
        let mut peer = self.peer.clone();
        let discovery = self.context.discovery.clone();
        let stream = self.core.config.stream_id;
        let prefers = self.core.config.preferences.is_some();
        async move {
            let is_other = |entry: &Option<PeerEntry>| {
                entry.as_ref().is_some_and(|entry| *entry.id() != followed)
            };
            if !prefers || peer.wait_for(is_other).await.is_err() {
                return std::future::pending().await;
            }

            let catalog = discovery.catalog();
            if !catalog.get(&followed).is_some_and(|entry| entry.streams().contains(&stream)) {
                tokio::time::sleep(RESPONSE_TIMEOUT).await;
            }
        }
    }

    /// Interprets the control message or error that ended the subscription.
    async fn handle_end(
        &mut self,
        entry: PeerEntry,
        message: Result<Option<ProducerMessage>, MessageError>,
    ) -> SubscriptionEnd {
        let reason = match message {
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
        let until = match error {
            // After a new request the producer will send an invitation when this changes.
            SubscribeError::NotAllowed | SubscribeError::TicketsPending => {
                ResubscribeTrigger::Pause
            }
            _ => self.retry.after_refusal(&entry, &error, None, &self.context.discovery).await,
        };
        SubscriptionEnd { ending, until, error }
    }

    /// Reports the subscription's channel to the worker.
    fn report_channel(&self, channel: Option<ChannelInfo>) {
        self.context.report(Report::Channel { number: self.number, channel });
    }

    /// Reports why the producer is not subscribed to, or that it is.
    fn report_refusal(&mut self, peer: PeerId, error: Option<SubscribeError>) {
        let refused =
            Report::Refused { number: self.number, peer, error, advice: self.advice.take() };
        self.context.report(refused);
    }
}

fn broken(reason: CloseReason) -> SubscriptionEnd {
    let (until, error) = lost(reason);
    SubscriptionEnd { ending: SubscriptionEndKind::Broken, until, error }
}

fn lost(reason: CloseReason) -> (ResubscribeTrigger, SubscribeError) {
    (ResubscribeTrigger::Pause, SubscribeError::Lost(reason))
}

fn reason_of(error: &MessageError) -> CloseReason {
    match error {
        MessageError::Stream(error) => error.reason().unwrap_or(CloseReason::Cancelled),
        _ => CloseReason::ProtocolViolation,
    }
}
