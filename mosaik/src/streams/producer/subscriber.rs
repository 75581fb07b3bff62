//! The task of one subscriber, from its request to its end.

use std::{sync::Arc, time::Duration};

use tokio::{
    sync::oneshot,
    time::{Instant, sleep_until, timeout},
};

use super::{
    OnLag,
    core::ProducerState,
    outlet::{OutletError, SubscriberOutlet},
    permit::{Attach, AttachResponse, ConsumerPermit, Join, PermitRefusal, SubscriberRequest},
    ring::{RingPosition, SubscriberProgress},
    stall::Stall,
};
use crate::{
    discovery::PeerInfo,
    streams::protocol::{
        self, ConsumerMessage, ProducerMessage, Subscribe, SubscribeRefusal, next_known,
    },
    transport::{CloseReason, Link, MessageError, MessageReader, MessageWriter, StreamError},
};

/// The time that a refused consumer is kept waiting for an invitation. After it the consumer
/// retries by itself.
const WAIT_FOR_CHANGE: Duration = Duration::from_secs(30);
/// The time for a consumer to accept a control message. After it the stream is reset with
/// `Timeout`.
const SEND_TIMEOUT: Duration = Duration::from_secs(5);
/// The time for a consumer to say if it reads the producer's version of the type. After it the
/// consumer is refused with `Timeout`.
const VERDICT_TIMEOUT: Duration = Duration::from_secs(10);
/// The time that a consumer may make no progress on data already sent, once the producer has ended.
/// After it the connection is no longer kept open for that consumer.
const UNREAD_TIMEOUT: Duration = Duration::from_secs(600);

/// The control stream of one subscription, at the producer.
pub(in crate::streams) struct Subscriber {
    pub(in crate::streams) link: Link,
    pub(in crate::streams) writer: MessageWriter,
    pub(in crate::streams) reader: MessageReader,
}

/// The way a subscription ended.
enum End {
    /// No more items will come, and all were written.
    Complete,
    /// The producer does not serve this consumer any more.
    Cut(CloseReason),
    /// The consumer has unsubscribed.
    Left,
    /// The connection broke: it may come back.
    Broken,
}

impl Subscriber {
    /// Sends a refusal and finishes the control stream.
    pub(in crate::streams) async fn refuse(mut self, refusal: SubscribeRefusal) {
        tracing::debug!(peer = %self.link.peer().fmt_short(), reason = %refusal.reason(), "refused");
        if self.send(&ProducerMessage::Refused(refusal)).await.is_ok() {
            self.writer.finish();
        }
    }

    async fn send(&mut self, message: &ProducerMessage) -> Result<(), End> {
        send(&mut self.writer, message).await
    }

    /// Checks that the consumer has the producer's type, or reads that version of it.
    pub(in crate::streams) async fn check_type(
        &mut self,
        core: &ProducerState,
        request: &Subscribe,
    ) -> Result<(), SubscribeRefusal> {
        let (Some(ours), Some(theirs)) = (&core.schema, request.fingerprint) else { return Ok(()) };
        if request.has_type(ours) {
            return Ok(());
        }
        let can_read = match request.layout.and_then(|_| ours.layout()) {
            Some(layout) => self.request_verdict(ProducerMessage::layout(layout)).await,
            None => Ok(false),
        };
        let refusal = match can_read {
            Ok(true) => return Ok(()),
            Ok(false) => {
                core.log_mismatch(&self.link.peer(), theirs);
                SubscribeRefusal::mismatch(ours, theirs)
            }
            Err(reason) => SubscribeRefusal::new(reason),
        };
        core.meter.rejected(refusal.reason());
        Err(refusal)
    }

    /// Sends the producer's layout. Returns true if the consumer reads it.
    async fn request_verdict(&mut self, layout: ProducerMessage) -> Result<bool, CloseReason> {
        let exchange = async {
            self.writer.send(&layout).await?;
            self.reader.next().await
        };
        match timeout(VERDICT_TIMEOUT, exchange).await.map_err(|_| CloseReason::Timeout)? {
            Ok(Some(ConsumerMessage::CanRead(can_read))) => Ok(can_read),
            Ok(None) | Err(MessageError::Stream(_)) => Err(CloseReason::Cancelled),
            _ => Err(CloseReason::ProtocolViolation),
        }
    }

    /// Serves the consumer until either side ends the subscription.
    pub(in crate::streams) async fn serve(
        mut self,
        core: Arc<ProducerState>,
        peer: PeerInfo,
        request: Subscribe,
    ) {
        let slot = request.slot;
        let is_member = request.group.is_some();
        let (reply, response) = oneshot::channel();
        let response = match core.requests.unbounded_send(SubscriberRequest::Join(Box::new(Join {
            peer,
            request,
            reply,
        }))) {
            Ok(()) => response.await.ok(),
            Err(_) => None,
        };
        let mut permit = match response {
            Some(Ok(permit)) => permit,
            Some(Err(denied)) => return self.wait_for_change(denied).await,
            None => return self.refuse(SubscribeRefusal::new(CloseReason::StreamNotFound)).await,
        };
        match self.attach(&core, &mut permit, slot).await {
            Ok(outlet) => {
                let end = self.run(&core, &mut permit, &outlet, is_member).await;
                permit.too_slow = matches!(end, End::Cut(CloseReason::TooSlow));
                // Keep the frames of a slow group member for members that may still join.
                permit.broken = matches!(end, End::Broken) || (permit.too_slow && is_member);
                self.end(&core, permit, &outlet, end).await;
            }
            Err(reason) => {
                drop(permit);
                core.meter.rejected(reason);
                self.refuse(SubscribeRefusal::new(reason)).await;
            }
        }
    }

    /// Sends a refusal, then an invitation to retry if the cause passes.
    async fn wait_for_change(mut self, denied: PermitRefusal) {
        let PermitRefusal { reason, invitation } = denied;
        let Some(invitation) = invitation else {
            return self.refuse(SubscribeRefusal::new(reason)).await;
        };
        tracing::debug!(peer = %self.link.peer().fmt_short(), %reason, "refused for now");
        if self.send(&ProducerMessage::Refused(SubscribeRefusal::new(reason))).await.is_err() {
            return;
        }
        let changed = tokio::select! {
            changed = timeout(WAIT_FOR_CHANGE, invitation) => matches!(changed, Ok(Ok(()))),
            // A refused consumer sends nothing, so any result means that it has left.
            _ = self.reader.next_bytes() => return,
        };
        if !changed || self.send(&ProducerMessage::AskAgain).await.is_ok() {
            self.writer.finish();
        }
    }

    /// Opens the data stream and adds the consumer to the ring.
    async fn attach(
        &mut self,
        core: &ProducerState,
        permit: &mut ConsumerPermit,
        slot: u64,
    ) -> Result<Arc<SubscriberOutlet>, CloseReason> {
        let stream = tokio::select! {
            opened = self.link.open_bulk(slot) => opened.map_err(|error| {
                tracing::debug!(
                    peer = %self.link.peer().fmt_short(), %error, "cannot open the data stream"
                );
                CloseReason::Timeout
            })?,
            _ = self.reader.next_bytes() => return Err(CloseReason::Cancelled),
            reason = &mut permit.ended => return Err(reason.unwrap_or(CloseReason::StreamNotFound)),
        };
        let (reply, attached) = oneshot::channel();
        let attach =
            SubscriberRequest::Attach(Box::new(Attach { number: permit.number, stream, reply }));
        let ended = CloseReason::StreamNotFound;
        core.requests.unbounded_send(attach).map_err(|_| ended)?;
        let AttachResponse { outlet, from: RingPosition { frames: next, .. } } =
            attached.await.map_err(|_| ended)?;
        let accepted =
            ProducerMessage::Accepted(protocol::StreamOffset { epoch: core.epoch, next });
        let sent = self.send(&accepted).await;
        permit.broken = matches!(sent, Err(End::Broken));
        permit.too_slow = matches!(sent, Err(End::Cut(_)));
        sent.map(|()| outlet).map_err(|_| CloseReason::Cancelled)
    }

    async fn run(
        &mut self,
        core: &ProducerState,
        permit: &mut ConsumerPermit,
        outlet: &SubscriberOutlet,
        is_member: bool,
    ) -> End {
        let receiving = receive_acknowledgements(&mut self.reader, core, outlet, u64::MAX);
        // After closing, only unsent frames count; `UNREAD_TIMEOUT` covers the rest.
        let ended = || core.closing.is_cancelled();
        let waiting = |progress: &SubscriberProgress| {
            if ended() { progress.unsent } else { progress.waiting }
        };
        let stalled = stalled(core, outlet, core.config.stall_timeout, waiting);
        let waits = core.config.on_lag == OnLag::Block || is_member;
        tokio::pin!(receiving, stalled);
        tokio::select! {
            undriven = outlet.drive(core) => {
                return undriven.map_or_else(End::from, |()| End::Complete);
            }
            end = &mut receiving => return end,
            () = &mut stalled, if waits => return End::Cut(CloseReason::TooSlow),
            reason = &mut permit.ended => if let Ok(reason) = reason {
                return End::Cut(reason);
            },
            () = core.closing.cancelled() => {}
        }
        if let Err(end) = send(&mut self.writer, &ProducerMessage::Closing).await {
            return end;
        }
        let unread = UNREAD_TIMEOUT.max(core.config.stall_timeout);
        let unread = self::stalled(core, outlet, unread, |progress| progress.waiting);
        // Deliver what was sent before the last handle was dropped or the worker ended, while the
        // consumer makes progress and stays eligible.
        tokio::select! {
            driven = outlet.drive_to_end(core) => driven.map_or_else(End::from, |()| End::Complete),
            end = &mut receiving => end,
            () = &mut stalled => End::Cut(CloseReason::TooSlow),
            // Reassign its unread frames to the other members, whose streams stay open for that.
            () = unread, if is_member => End::Cut(CloseReason::TooSlow),
            Ok(reason) = &mut permit.ended, if !permit.ended.is_terminated() => End::Cut(reason),
        }
    }

    async fn end(
        mut self,
        core: &ProducerState,
        mut permit: ConsumerPermit,
        outlet: &SubscriberOutlet,
        end: End,
    ) {
        match end {
            End::Complete => outlet.finish(),
            End::Cut(reason) => {
                outlet.reset(reason);
                // Release the permit first, so that the write below blocks no sender.
                drop(permit);
                if self.send(&ProducerMessage::Ended { code: reason.code() }).await.is_ok() {
                    self.writer.finish();
                }
                return;
            }
            End::Left | End::Broken => return outlet.reset(CloseReason::Cancelled),
        }
        let ended = ProducerMessage::Ended { code: CloseReason::StreamNotFound.code() };
        if self.send(&ended).await.is_err() {
            return;
        }
        self.writer.finish();
        // The link must not be closed as unused while the consumer has not read everything.
        tokio::select! {
            _ = receive_acknowledgements(&mut self.reader, core, outlet, core.sent()) => {}
            () = may_leave(core, outlet) => {}
            () = stalled(core, outlet, UNREAD_TIMEOUT, |_| true) => outlet.reset(CloseReason::TooSlow),
            Ok(reason) = &mut permit.ended, if !permit.ended.is_terminated() => outlet.reset(reason),
        }
    }
}

impl From<OutletError> for End {
    fn from(undriven: OutletError) -> Self {
        match undriven {
            OutletError::TooSlow => Self::Cut(CloseReason::TooSlow),
            OutletError::Failed(StreamError::Lost(reason)) => Self::of_lost(reason),
            OutletError::Failed(StreamError::Stopped(CloseReason::UnexpectedClose)) => Self::Broken,
            OutletError::Failed(_) => Self::Left,
        }
    }
}

impl End {
    /// Classifies a lost link: the consumer has left for good, or may resume.
    fn of_lost(reason: CloseReason) -> Self {
        match reason {
            CloseReason::GracefulShutdown
            | CloseReason::Superseded
            | CloseReason::ProtocolViolation
            | CloseReason::NoTicket
            | CloseReason::TicketsPending
            | CloseReason::DifferentNetwork => Self::Left,
            _ => Self::Broken,
        }
    }
}

/// Sends a control message within [`SEND_TIMEOUT`].
async fn send(writer: &mut MessageWriter, message: &ProducerMessage) -> Result<(), End> {
    match timeout(SEND_TIMEOUT, writer.send(message)).await {
        Ok(Ok(())) => Ok(()),
        Ok(Err(error)) if is_broken(&error) => Err(End::Broken),
        Ok(Err(_)) => Err(End::Left),
        Err(_) => {
            writer.reset(CloseReason::Timeout);
            Err(End::Cut(CloseReason::TooSlow))
        }
    }
}

fn is_broken(error: &MessageError) -> bool {
    match error {
        MessageError::Stream(StreamError::Lost(reason)) => {
            matches!(End::of_lost(*reason), End::Broken)
        }
        // The consumer has lost the data's lane, and says so.
        MessageError::Stream(StreamError::Reset(CloseReason::UnexpectedClose)) => true,
        _ => false,
    }
}

/// Reads acknowledgements until the consumer has taken `all` frames or ends the subscription.
async fn receive_acknowledgements(
    reader: &mut MessageReader,
    core: &ProducerState,
    outlet: &SubscriberOutlet,
    all: u64,
) -> End {
    loop {
        match next_known(reader, &core.meter.unknown).await {
            Ok(Some(message)) => {
                core.leaving.count_report();
                let next = match message {
                    ConsumerMessage::Taken(next) => next,
                    ConsumerMessage::CanRead(_) => continue,
                    ConsumerMessage::Held { complete } => {
                        if complete {
                            outlet.set_held();
                        }
                        0
                    }
                };
                core.acknowledge(outlet.cursor(), next);
                outlet.resume(core);
                if next >= all || (core.leaving.has_begun() && outlet.may_stop(core)) {
                    return End::Complete;
                }
            }
            Ok(None) => return End::Left,
            Err(error) if is_broken(&error) => return End::Broken,
            Err(error) if error.is_violation() => {
                core.meter.rejected(CloseReason::ProtocolViolation);
                return End::Left;
            }
            Err(_) => return End::Left,
        }
    }
}

/// Resolves when the node starts to leave, if it need not wait for the consumer. Later reports are
/// handled by [`receive_acknowledgements`].
async fn may_leave(core: &ProducerState, outlet: &SubscriberOutlet) {
    core.leaving.begun().await;
    if !outlet.may_stop(core) {
        std::future::pending().await
    }
}

/// Resolves when the consumer has made no progress for `limit` while `waiting` holds.
async fn stalled(
    core: &ProducerState,
    outlet: &SubscriberOutlet,
    limit: Duration,
    waiting: impl Fn(&SubscriberProgress) -> bool,
) {
    let mut stall = Stall::new(limit, Instant::now());
    loop {
        sleep_until(stall.next_check()).await;
        // A subscriber without a cursor was already cut.
        let Some(mut progress) = core.progress(outlet.cursor()) else { continue };
        progress.waiting = waiting(&progress);
        if stall.observe(progress, Instant::now()) {
            return;
        }
    }
}
