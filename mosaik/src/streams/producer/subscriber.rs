//! The task of one subscriber, from its request to its end.

use std::{sync::Arc, time::Duration};

use tokio::{
    sync::oneshot,
    time::{Instant, sleep_until, timeout},
};

use super::{
    OnLag,
    core::ProducerState,
    losses::LossCause,
    outlet::{OutletError, ReadingState, SubscriberOutlet},
    permit::{Attach, AttachResponse, ConsumerPermit, Join, PermitRefusal, SubscriberRequest},
    ring::{RingPosition, SubscriberProgress},
    stall::Stall,
    supervisor::{Intervention, SubscriberSupervisor, UNREAD_TIMEOUT},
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
/// The time to wait for the last acknowledgement of a consumer that has stopped its streams.
const LAST_REPORT_TIMEOUT: Duration = Duration::from_millis(250);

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
    /// The consumer's node has started again.
    Restarted,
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

        let can_read = if request.layout.is_some()
            && let Some(layout) = ours.layout()
        {
            self.request_verdict(ProducerMessage::layout(layout)).await
        } else {
            Ok(false)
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
        let run = self.link.peer_start();
        let join = SubscriberRequest::Join(Box::new(Join { peer, run, request, reply }));
        let response = match core.requests.unbounded_send(join) {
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
                permit.cause = end.cause();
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
        if let Err(end) = self.send(&accepted).await {
            permit.cause = end.cause();
            return Err(CloseReason::Cancelled);
        }
        Ok(outlet)
    }

    async fn run(
        &mut self,
        core: &ProducerState,
        permit: &mut ConsumerPermit,
        outlet: &SubscriberOutlet,
        is_member: bool,
    ) -> End {
        let Self { link, writer, reader } = self;
        let receiving = receive_acknowledgements(reader, core, outlet, u64::MAX);
        tokio::pin!(receiving);
        let end = tokio::select! {
            end = &mut receiving => return end,
            end = transmit(writer, link, core, permit, outlet, is_member) => end,
        };

        if matches!(end, End::Left) {
            let _ = timeout(LAST_REPORT_TIMEOUT, receiving).await;
        }
        end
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
            End::Left | End::Restarted | End::Broken => {
                return outlet.reset(CloseReason::Cancelled);
            }
        }

        let ended = ProducerMessage::Ended { code: CloseReason::StreamNotFound.code() };
        // If this fails, the acknowledgements end as well.
        if self.send(&ended).await.is_ok() {
            self.writer.finish();
        }

        // The link must not be closed as unused while the consumer has not read everything.
        let all = core.progress(outlet.cursor()).map_or(0, |progress| progress.written);
        let end = tokio::select! {
            end = receive_acknowledgements(&mut self.reader, core, outlet, all) => end,
            () = may_leave(core, outlet) => End::Complete,
            () = stalled(core, outlet) => End::Cut(CloseReason::TooSlow),
            Ok(reason) = &mut permit.ended, if !permit.ended.is_terminated() => End::Cut(reason),
        };

        permit.cause = end.cause();
        if let End::Cut(reason) = end {
            outlet.reset(reason);
        }
    }
}

/// Sends items and control messages until the stream or the subscription ends.
async fn transmit(
    writer: &mut MessageWriter,
    link: &Link,
    core: &ProducerState,
    permit: &mut ConsumerPermit,
    outlet: &SubscriberOutlet,
    is_member: bool,
) -> End {
    if is_member {
        core.change_group(outlet.cursor(), |group| group.allow_recalls(outlet.cursor()));
        if let Err(end) = send(writer, &ProducerMessage::ReportIdle).await {
            return end;
        }
    }

    let mut supervisor = SubscriberSupervisor::new(core, outlet, link, is_member);
    let waits = core.config.on_lag == OnLag::Block || is_member;
    tokio::select! {
        driven = outlet.drive(core) => return driven.map_or_else(End::from, |()| End::Complete),
        end = intervene(&mut supervisor, writer), if waits => return end,
        reason = &mut permit.ended => if let Ok(reason) = reason {
            return End::Cut(reason);
        },
        () = core.closing.cancelled() => {}
    }

    if let Err(end) = send(writer, &ProducerMessage::Closing).await {
        return end;
    }
    // Deliver what was sent before the last handle was dropped or the worker ended, while the
    // consumer makes progress and stays eligible.
    tokio::select! {
        driven = outlet.drive_to_end(core) => driven.map_or_else(End::from, |()| End::Complete),
        end = intervene(&mut supervisor, writer) => end,
        Ok(reason) = &mut permit.ended, if !permit.ended.is_terminated() => End::Cut(reason),
    }
}

/// Carries out the supervisor's interventions until one ends the subscription. Cancel safe.
async fn intervene(supervisor: &mut SubscriberSupervisor<'_>, writer: &mut MessageWriter) -> End {
    while let Intervention::Send(message) = supervisor.next().await {
        if let Err(end) = send(writer, &message).await {
            return end;
        }
    }
    End::Cut(CloseReason::TooSlow)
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
    fn cause(&self) -> LossCause {
        match self {
            Self::Complete => LossCause::ProducerEnded,
            Self::Cut(CloseReason::TooSlow) => LossCause::TooSlow,
            Self::Cut(_) => LossCause::NotAllowed,
            Self::Left => LossCause::ConsumerLeft,
            Self::Restarted => LossCause::ConsumerRestarted,
            Self::Broken => LossCause::Disconnected,
        }
    }

    /// Classifies a failure of the control stream.
    fn of_error(error: &MessageError) -> Self {
        match error {
            MessageError::Stream(StreamError::Lost(reason)) => Self::of_lost(*reason),
            // The consumer has lost the data's lane, and says so.
            MessageError::Stream(StreamError::Reset(CloseReason::UnexpectedClose)) => Self::Broken,
            _ => Self::Left,
        }
    }

    /// Classifies a lost link: the consumer has left for good, or may resume.
    fn of_lost(reason: CloseReason) -> Self {
        match reason {
            CloseReason::GracefulShutdown
            | CloseReason::ProtocolViolation
            | CloseReason::NoTicket
            | CloseReason::TicketsPending
            | CloseReason::DifferentNetwork => Self::Left,
            CloseReason::Superseded => Self::Restarted,
            _ => Self::Broken,
        }
    }
}

/// Sends a control message within [`SEND_TIMEOUT`].
async fn send(writer: &mut MessageWriter, message: &ProducerMessage) -> Result<(), End> {
    match timeout(SEND_TIMEOUT, writer.send(message)).await {
        Ok(Ok(())) => Ok(()),
        Ok(Err(error)) => Err(End::of_error(&error)),
        Err(_) => {
            writer.reset(CloseReason::Timeout);
            Err(End::Cut(CloseReason::TooSlow))
        }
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
        let message = match next_known(reader, &core.meter.unknown).await {
            Ok(Some(message)) => message,
            Ok(None) => return End::Left,
            Err(error) => {
                if error.is_violation() {
                    core.meter.rejected(CloseReason::ProtocolViolation);
                }
                return End::of_error(&error);
            }
        };

        let cursor = outlet.cursor();
        let mut taken = 0;
        match message {
            ConsumerMessage::Taken(next) | ConsumerMessage::Idle(next) => {
                core.acknowledge(cursor, next, matches!(message, ConsumerMessage::Idle(_)));
                taken = next;
            }
            ConsumerMessage::Held { complete: true } => outlet.set_reading(ReadingState::HoldsAll),
            ConsumerMessage::Held { complete: false } => {}
            ConsumerMessage::Returned(count) => {
                core.change_group(cursor, |group| group.end_recall(cursor, count));
            }
            ConsumerMessage::Alive => {
                core.on_alive(outlet);
                continue;
            }
            ConsumerMessage::CanRead(_) => continue,
        }

        core.leaving.count_report();
        outlet.resume(core);
        if taken >= all || (core.leaving.has_begun() && outlet.may_stop(core)) {
            return End::Complete;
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

/// Resolves when the consumer has made no progress for [`UNREAD_TIMEOUT`].
async fn stalled(core: &ProducerState, outlet: &SubscriberOutlet) {
    let mut stall = Stall::new(UNREAD_TIMEOUT, Instant::now());
    loop {
        sleep_until(stall.next_check()).await;
        // A subscriber without a cursor was already cut.
        let Some(progress) = core.progress(outlet.cursor()) else { continue };
        if stall.observe(SubscriberProgress { waiting: true, ..progress }, Instant::now()) {
            return;
        }
    }
}
