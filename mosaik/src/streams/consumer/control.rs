//! The control stream of one subscription, at the consumer.

use std::{future::poll_fn, sync::Arc, time::Duration};

use futures::FutureExt;
use tokio::{
    sync::oneshot,
    time::{Instant, sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use super::{
    ConsumerState,
    drain::MemberDrain,
    inflow::BufferingStatus,
    source::{SourceEnd, SourceOutcome, TakenSignal},
};
use crate::{
    streams::{
        meter::ConsumerMeter,
        protocol::{ConsumerMessage, ProducerMessage, RESPONSE_LIMIT, next_known},
    },
    transport::{
        BulkSlot, CloseReason, MessageError, MessageReader, MessageWriter, RecvStream, SendStream,
    },
};

/// The time for a producer to respond, and to open the data stream. After it the consumer pauses
/// and retries.
pub(super) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
/// The interval between checks for the end of unread data.
pub(super) const END_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The delay by which acknowledgements are batched. One is sent earlier if much data was taken.
const ACKNOWLEDGE_AFTER: Duration = Duration::from_millis(10);

/// The interval at which a member checks if it is busy with another producer's item. A producer takes
/// a member that is idle, and leaves items unread for a second, for one that only polls.
const BUSY_CHECK_INTERVAL: Duration = Duration::from_millis(400);

/// The interval between reports to a closing producer while its data are being buffered.
const HOLD_REPORTED_EVERY: Duration = Duration::from_millis(100);

/// The time to wait for the data stream after the producer has announced its end; then the data
/// count as lost. It is at least `ROUND_TRIPS_AFTER_END` round trips, so that a lost first packet
/// can be retransmitted.
const DATA_AFTER_END: Duration = Duration::from_secs(1);
const ROUND_TRIPS_AFTER_END: u32 = 8;

/// An open control stream. Dropped, it ends the subscription.
#[derive(Debug)]
pub(super) struct SubscriptionControl {
    pub(super) writer: MessageWriter,
    pub(super) reader: MessageReader,
    /// A message that arrived while waiting for the data stream.
    pub(super) pending: Option<ProducerMessage>,
    pub(super) taken: Arc<TakenSignal>,
    meter: Arc<ConsumerMeter>,
}

impl SubscriptionControl {
    pub(super) fn new(send: SendStream, recv: RecvStream, meter: Arc<ConsumerMeter>) -> Self {
        let reader = MessageReader::new(recv, RESPONSE_LIMIT);
        let writer = MessageWriter::new(send);
        let taken = Arc::default();
        Self { writer, reader, pending: None, taken, meter }
    }

    /// Receives the producer's next message. Cancel safe.
    pub(super) async fn next(&mut self) -> Result<Option<ProducerMessage>, MessageError> {
        Self::next_of(&mut self.reader, &mut self.pending, &self.taken, &self.meter).await
    }

    /// Like `next`, but borrows single fields so that the writer can be used meanwhile.
    pub(super) async fn next_of(
        reader: &mut MessageReader,
        pending: &mut Option<ProducerMessage>,
        taken: &TakenSignal,
        meter: &ConsumerMeter,
    ) -> Result<Option<ProducerMessage>, MessageError> {
        if pending.is_some() {
            return Ok(pending.take());
        }

        loop {
            match next_known(reader, &meter.unknown).await? {
                Some(ProducerMessage::Closing) => taken.close(),
                Some(ProducerMessage::Probe) => taken.probed.notify_one(),
                Some(ProducerMessage::ReportIdle) => taken.report_idle(),
                Some(ProducerMessage::Recall(sent)) => taken.recall(sent),
                message => return Ok(message),
            }
        }
    }
}

/// Resolves when the producer invites a retry; never if it does not.
pub(super) async fn invited(control: Option<Box<SubscriptionControl>>) {
    if let Some(mut control) = control
        && let Ok(Some(ProducerMessage::AskAgain)) = control.next().await
    {
        return;
    }
    std::future::pending().await
}

/// The stream of data, if it comes while the producer keeps the subscription up.
pub(super) async fn arrival(
    slot: &mut BulkSlot,
    control: &mut SubscriptionControl,
) -> Option<RecvStream> {
    let watched = async {
        tokio::select! {
            biased;
            stream = slot.stream() => return stream.ok(),
            next = control.next(), if control.pending.is_none() => match next {
                Ok(Some(message)) => control.pending = Some(message),
                Ok(None) | Err(_) => return None,
            },
        }

        // The data may still be in flight on the bulk lane, unless they were abandoned.
        let limit = DATA_AFTER_END.max(slot.rtt().unwrap_or_default() * ROUND_TRIPS_AFTER_END);
        timeout(limit, slot.stream()).await.ok()?.ok()
    };
    timeout(RESPONSE_TIMEOUT, watched).await.ok().flatten()
}

/// Acknowledges the application's progress and responds to the producer, until a write fails.
///
/// Once the producer is closing, this also buffers its data. It reports them complete only if the
/// subscription `has_ended`, so that no control message is lost when the producer's node stops.
pub(super) async fn acknowledge(
    core: &ConsumerState,
    number: u64,
    writer: &mut MessageWriter,
    taken: &Arc<TakenSignal>,
    has_ended: bool,
    consumer_ended: &CancellationToken,
) {
    let last = LastAcknowledgement { core, number, writer, taken, consumer_ended };
    let mut may_hold = true;

    loop {
        let message = tokio::select! {
            () = taken.some() => {
                let _ = timeout(ACKNOWLEDGE_AFTER, taken.much()).await;
                core.reader.lock().acknowledge(number, taken)
            }
            () = sleep(BUSY_CHECK_INTERVAL), if core.drain.is_some() && !has_ended => {
                if core.drain.as_ref().is_some_and(MemberDrain::is_busy) {
                    core.reader.lock().set_busy(number);
                }
                None
            }
            () = taken.probed.notified() => Some(ConsumerMessage::Alive),
            sent = taken.recalled() => {
                let count = core.reader.lock().return_unread(number, taken, sent);
                Some(ConsumerMessage::Returned(count))
            }
            held = hold(core, number, taken), if may_hold => {
                may_hold = held == BufferingStatus::More;
                let complete = held == BufferingStatus::All;
                (may_hold || (complete && has_ended)).then_some(ConsumerMessage::Held { complete })
            }
        };

        if let Some(message) = message
            && last.writer.send(&message).await.is_err()
        {
            return;
        }
    }
}

/// Sends the application's final position when the task is cancelled. Without it, the producer
/// would count the items that were read last as lost, or give them to another member.
struct LastAcknowledgement<'a> {
    core: &'a ConsumerState,
    number: u64,
    writer: &'a mut MessageWriter,
    taken: &'a Arc<TakenSignal>,
    consumer_ended: &'a CancellationToken,
}

impl Drop for LastAcknowledgement<'_> {
    fn drop(&mut self) {
        if self.consumer_ended.is_cancelled() {
            let message = self.core.reader.lock().acknowledge(self.number, self.taken);
            finish_with(self.writer, message);
        }
    }
}

/// Ends the control stream with `message`, if the transport takes that at once.
pub(super) fn finish_with(writer: &mut MessageWriter, message: Option<ConsumerMessage>) {
    if let Some(message) = message
        && let Some(Ok(())) = writer.send(&message).now_or_never()
    {
        writer.finish();
    }
}

/// Once the producer is closing, takes its data into memory; returns when there is something to
/// report. Cancel safe.
async fn hold(core: &ConsumerState, number: u64, taken: &Arc<TakenSignal>) -> BufferingStatus {
    taken.closing().await;
    let begun = Instant::now();
    loop {
        let held = poll_fn(|cx| core.reader.lock().poll_hold(number, taken, cx)).await;
        if held != BufferingStatus::More || begun.elapsed() >= HOLD_REPORTED_EVERY {
            return held;
        }
    }
}

/// The end of a subscription's data. Unlike a bare oneshot, which panics, it can be awaited again:
/// first by the subscription, then by [`linger`].
pub(super) struct DataEnd {
    outcome: oneshot::Receiver<SourceOutcome>,
    taken: Option<u64>,
    is_lost: bool,
}

impl DataEnd {
    pub(super) fn new(outcome: oneshot::Receiver<SourceOutcome>) -> Self {
        Self { outcome, taken: None, is_lost: false }
    }

    /// Waits for the end; `None` if it was returned before or the source was dropped. Cancel safe.
    pub(super) async fn end(&mut self) -> Option<SourceEnd> {
        if self.outcome.is_terminated() {
            return None;
        }
        let SourceOutcome { end, taken } = (&mut self.outcome).await.ok()?;
        self.taken = Some(taken);
        self.is_lost = matches!(end, SourceEnd::Lost(_));
        Some(end)
    }

    /// Waits for the end, and returns the application's final position. Cancel safe.
    async fn taken(&mut self) -> Option<u64> {
        self.end().await;
        self.taken
    }
}

/// Waits until the data of an ended subscription have been read. Acknowledges them while the
/// control stream is open, so that the link is not closed with data unread.
pub(super) async fn linger(
    core: Arc<ConsumerState>,
    number: u64,
    control: Option<SubscriptionControl>,
    mut ended: DataEnd,
    taken: Arc<TakenSignal>,
    consumer_ended: CancellationToken,
) {
    let Some(SubscriptionControl { mut writer, .. }) = control else {
        ended.taken().await;
        return;
    };

    let next = {
        let acknowledging = acknowledge(&core, number, &mut writer, &taken, true, &consumer_ended);
        tokio::pin!(acknowledging);
        let mut has_failed = false;
        loop {
            tokio::select! {
                next = ended.taken() => break next,
                () = &mut acknowledging, if !has_failed => has_failed = true,
                () = sleep(END_CHECK_INTERVAL) => core.reader.lock().poll_ended(number),
            }
        }
    };

    if ended.is_lost {
        // A finished stream would tell the producer that the consumer has left.
        return writer.reset(CloseReason::UnexpectedClose);
    }
    if let Some(next) = next
        && writer.send(&ConsumerMessage::Taken(next)).await.is_ok()
    {
        writer.finish();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn data_end_can_be_awaited_twice() {
        let (sender, outcome) = oneshot::channel();
        let mut ended = DataEnd::new(outcome);
        assert!(sender.send(SourceOutcome { end: SourceEnd::Complete, taken: 7 }).is_ok());
        assert!(ended.end().await.is_some());
        assert!(ended.end().await.is_none());
        assert_eq!(ended.taken().await, Some(7));
        let mut never = DataEnd::new(oneshot::channel().1);
        assert!(never.end().await.is_none());
        assert_eq!(never.taken().await, None);
    }
}
