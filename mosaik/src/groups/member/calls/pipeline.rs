//! The loop that sends a follower's or a client's calls to the leader.

use std::{ops::ControlFlow, time::Duration};

use futures::{StreamExt, future::OptionFuture, stream::FuturesOrdered};
use tokio::time::{Instant, sleep_until};

use super::{Batch, Queue};

/// The most calls in one log entry or request. Further calls go into the next; the leader refuses a
/// request with more.
pub(crate) const MAX_BATCH_CALLS: u64 = 4096;
/// The most bytes of calls in one log entry. Further calls go into the next; a larger call gets an
/// entry of its own.
pub(crate) const MAX_ENTRY_BYTES: usize = 1024 * 1024;
/// The time for which the runtime waits for a commit before it repeats a request or a command of its own.
pub(crate) const SLOW_COMMIT: Duration = Duration::from_secs(10);
/// The most requests under way. A leader serves six of one member at a time.
const MAX_FORWARDS: u32 = 5;
/// A request counts as one more for each so many bytes, or the next would overtake it.
const OVERLAPPED_BYTES: usize = 32 * 1024;
/// Below this spacing, nothing overlaps with a larger request: it takes longer than its share.
const LARGE_SPACING: Duration = Duration::from_millis(4);

/// The bytes of calls in a request until the link has shown that it carries more in time.
const MIN_REQUEST_BYTES: usize = 64 * 1024;
/// The same for the number of its calls, each of which takes time to apply.
const MIN_REQUEST_CALLS: usize = 256;
/// The round trip of a request with fewer bytes and fewer calls than these counts as latency.
const SMALL_REQUEST_BYTES: usize = 8 * 1024;
const SMALL_REQUEST_CALLS: usize = 32;

/// Sizes requests to take half of the timeout at most, because the queued calls fail if none completes in that.
#[derive(Debug)]
pub(super) struct LinkEstimate {
    latency: Duration,
    pub(super) max_bytes: usize,
    pub(super) max_calls: usize,
}

impl LinkEstimate {
    pub(super) fn new() -> Self {
        Self { latency: Duration::ZERO, max_bytes: MIN_REQUEST_BYTES, max_calls: MIN_REQUEST_CALLS }
    }

    pub(super) fn on_response(
        &mut self,
        bytes: usize,
        calls: usize,
        round_trip: Duration,
        limit: Duration,
    ) {
        if bytes < SMALL_REQUEST_BYTES && calls < SMALL_REQUEST_CALLS {
            self.latency = round_trip;
            return;
        }

        // A larger request that is much faster shows that the sample was of a stall.
        if round_trip < self.latency / 2 {
            self.latency = Duration::ZERO;
        }

        let work = round_trip.saturating_sub(self.latency);
        let factor = limit.saturating_sub(self.latency).div_duration_f64(2 * work);
        let in_time = |size: usize| (size as f64 * factor) as usize;
        if bytes >= SMALL_REQUEST_BYTES {
            let most = MAX_ENTRY_BYTES.min(2 * self.max_bytes);
            self.max_bytes = in_time(bytes).clamp(MIN_REQUEST_BYTES, most);
        }
        if calls >= SMALL_REQUEST_CALLS {
            let most = (MAX_BATCH_CALLS as usize).min(2 * self.max_calls);
            self.max_calls = in_time(calls).clamp(MIN_REQUEST_CALLS, most);
        }
    }
}

/// Carries batches to one leader.
pub(crate) trait BatchSender {
    type Response;
    type Error;

    /// Returns false if the loop is to end after the requests that are under way.
    fn is_open(&self) -> bool;

    fn send(&mut self, batch: &Batch) -> impl Future<Output = Self::Response> + Send + use<Self>;

    /// Gets the responses in the order of their requests. After `Break` or an error, the outstanding
    /// calls have to be sent again.
    fn on_response(
        &mut self,
        batch: &Batch,
        response: Self::Response,
    ) -> Result<ControlFlow<()>, Self::Error>;

    /// Resolves when a response is no longer worth waiting for.
    fn abandoned(&self) -> impl Future<Output = Self::Error> + Send + use<Self> {
        std::future::pending()
    }
}

/// Sends calls until the session or the sender ends.
///
/// The first request goes alone. Later ones are spread evenly over a round trip: then a call waits for a
/// fifth of it at most, and they rarely overtake each other. The log skips the calls of one that does.
pub(crate) async fn send_batches<S: BatchSender>(
    queue: &Queue,
    limit: Duration,
    sender: &mut S,
) -> Result<(), S::Error> {
    let mut under_way = FuturesOrdered::new();
    let mut bytes_under_way = 0;
    let mut spacing: Option<Duration> = None;
    // The time from which the next request may overlap with the last.
    let mut next_at: Option<Instant> = None;
    // It outlasts the turns of the loop, which new calls cause too.
    let mut abandoned = std::pin::pin!(sender.abandoned());

    loop {
        queue.gather_if_busy().await;
        let is_open = sender.is_open();
        if queue.session().is_none() || !is_open && under_way.is_empty() {
            return Ok(());
        }

        let max_bytes = queue.max_batch_bytes();
        let has_capacity = under_way.len() < MAX_FORWARDS as usize
            && bytes_under_way < max_bytes.max(MAX_FORWARDS as usize * OVERLAPPED_BYTES);
        let overlaps_at = if is_open && has_capacity { next_at } else { None };
        let may_send = under_way.is_empty() || overlaps_at.is_some_and(|at| at <= Instant::now());
        if may_send && let Some(batch) = queue.take(queue.max_batch_calls(), max_bytes) {
            let sent_at = Instant::now();
            bytes_under_way += batch.run.bytes().len();

            let parts = batch.run.bytes().len().div_ceil(OVERLAPPED_BYTES);
            let overlapping = spacing.filter(|gap| parts == 1 || *gap >= LARGE_SPACING);
            next_at = overlapping.map(|spacing| sent_at + spacing * parts as u32);

            let response = sender.send(&batch);
            // Boxed, since the queue allocates one of its futures even while it is empty.
            under_way
                .push_back(Box::pin(async move { (batch, response.await, sent_at.elapsed()) }));
            continue;
        }

        // The queue may have refused all its calls, for the format that the sender knows.
        if under_way.is_empty() && !sender.is_open() {
            return Ok(());
        }

        // Without waiting calls, the timer of `overlaps_at` would wake a thread for nothing.
        let is_spaced = !may_send && queue.has_work();
        tokio::select! {
            biased;
            Some((batch, response, round_trip)) = under_way.next() => {
                if sender.on_response(&batch, response)?.is_break() {
                    return Ok(());
                }

                abandoned.set(sender.abandoned());
                spacing = Some(round_trip / MAX_FORWARDS);
                bytes_under_way -= batch.run.bytes().len();
                queue.on_round_trip(&batch, round_trip, limit);
            }
            () = queue.woken(), if !is_spaced => {}
            Some(()) = OptionFuture::from(overlaps_at.map(sleep_until)), if is_spaced => {}
            error = &mut abandoned, if !under_way.is_empty() => return Err(error),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn request_size_follows_the_bandwidth_and_not_the_latency() {
        let settled = |latency_ms: u64, bytes_per_ms: usize| {
            let mut link = LinkEstimate::new();
            for request in 0..10 {
                let bytes = if request == 0 { 1 } else { link.max_bytes };
                let round_trip = Duration::from_millis(latency_ms + (bytes / bytes_per_ms) as u64);
                link.on_response(bytes, 1, round_trip, Duration::from_secs(2));
            }
            link.max_bytes / 1024
        };
        assert_eq!([settled(1200, 100_000), settled(0, 200), settled(0, 10)], [1024, 195, 64]);

        let mut link = LinkEstimate::new();
        for (bytes, ms) in [(1, 5000), (MIN_REQUEST_BYTES, 10)] {
            link.on_response(bytes, 1, Duration::from_millis(ms), Duration::from_secs(2));
        }
        assert_eq!(link.max_bytes, 2 * MIN_REQUEST_BYTES);
    }

    #[test]
    fn calls_of_a_request_follow_the_time_that_a_command_takes() {
        let settled = |command_us: u64| {
            let mut link = LinkEstimate::new();
            for _ in 0..10 {
                let round_trip = Duration::from_micros(command_us * link.max_calls as u64);
                link.on_response(
                    link.max_calls,
                    link.max_calls,
                    round_trip,
                    Duration::from_secs(2),
                );
            }
            link.max_calls
        };
        assert_eq!([settled(10), settled(1300), settled(10_000)], [4096, 769, 256]);
    }
}
