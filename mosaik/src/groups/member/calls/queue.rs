//! The queue that passes calls from group handles to the proposer.

use std::{
    mem::DropGuard,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};

use tokio::{
    runtime::Handle,
    sync::{Notify, oneshot},
    time::{Instant, sleep, sleep_until, timeout_at},
};

use super::{
    call::{Batch, CallOutcome, EncodedCall, Kind},
    pipeline::LinkEstimate,
    table::{CallNotifications, CallTable, ResumeError},
    throttle::PanicThrottle,
};
use crate::{
    groups::{replica::encoding::session_id::SessionId, types::index::Index},
    util::sync::Mutex,
};

/// The most outstanding calls of this node in one group. Beyond it, the next call waits.
pub(crate) const MAX_CALLS: usize = 65_536;
/// The most bytes of commands in outstanding calls. Beyond it, the next call waits. An empty queue
/// accepts a call of any size.
pub(crate) const MAX_CALL_BYTES: usize = 256 * 1024 * 1024;

/// The most times that [`Queue::gather`] yields.
const GATHER_ROUNDS: usize = 8;

pub(crate) type Waiter = oneshot::Sender<CallOutcome>;

/// A call that the queue has accepted. Dropping this discards the outcome.
#[derive(Debug)]
pub(crate) struct SubmittedCall {
    queue: Arc<Queue>,
    id: u64,
    outcome: oneshot::Receiver<CallOutcome>,
    is_resolved: bool,
}

impl SubmittedCall {
    /// Waits for the outcome and returns it with the call's id, or `None` if the group has ended.
    ///
    /// After a timeout, the caller must pass the id to [`Queue::resume`] or [`Queue::forget`].
    pub(crate) async fn outcome(mut self) -> Option<(u64, CallOutcome)> {
        let started = Instant::now();
        let outcome = (&mut self.outcome).await;
        self.is_resolved = true;
        let outcome = outcome.ok()?;

        if matches!(outcome, CallOutcome::Panicked { .. }) {
            let pause = self.queue.panics.lock().on_panic(started.elapsed(), Instant::now());
            // Callers may run outside of tokio, where a timer panics.
            if !pause.is_zero() && Handle::try_current().is_ok() {
                Box::pin(sleep(pause)).await;
            }
        }

        Some((self.id, outcome))
    }
}

impl Drop for SubmittedCall {
    fn drop(&mut self) {
        if !self.is_resolved {
            self.queue.forget(self.id);
        }
    }
}

/// The calls of this node, shared by its handles, the proposer that sends them, and the apply task
/// that completes them.
#[derive(derive_more::Debug)]
#[debug("Queue({} calls)", calls.lock().len())]
pub(crate) struct Queue {
    calls: Mutex<CallTable<Waiter>>,
    /// Wakes the proposer when there is something to send.
    wake: Notify,
    /// Wakes [`Queue::next_expiry`] when a deadline is added.
    deadline_added: Notify,
    /// Wakes [`Queue::own_expiry`] when a call with a timeout of its own is the first to expire.
    own_deadline_added: Notify,
    /// Wakes the first waiting caller when capacity is freed.
    capacity_freed: Notify,
    /// Orders the callers that wait for capacity, so that small calls do not overtake a large one.
    admission_order: tokio::sync::Mutex<()>,
    /// The number of callers that wait for capacity. New calls wait behind them.
    waiting: AtomicUsize,
    closed: AtomicBool,
    /// True if the last batch had several calls.
    is_busy: AtomicBool,
    panics: Mutex<PanicThrottle>,
    /// The last time at which the group has completed a call.
    progressed_at: Mutex<Option<Instant>>,
    /// The commands that were applied since then, of a log entry with calls of this node. Those complete only
    /// with the whole entry.
    pub(crate) applied: std::sync::Arc<std::sync::atomic::AtomicU64>,
    link: Mutex<LinkEstimate>,
}

impl Queue {
    pub(crate) fn new() -> Self {
        Self {
            calls: Mutex::default(),
            wake: Notify::new(),
            deadline_added: Notify::new(),
            own_deadline_added: Notify::new(),
            capacity_freed: Notify::new(),
            admission_order: tokio::sync::Mutex::default(),
            waiting: AtomicUsize::new(0),
            closed: AtomicBool::new(false),
            is_busy: AtomicBool::new(false),
            panics: Mutex::default(),
            progressed_at: Mutex::default(),
            applied: Default::default(),
            link: Mutex::new(LinkEstimate::new()),
        }
    }

    /// Enqueues a call. Returns it as the error if the queue is full or others wait for capacity.
    pub(crate) fn submit(
        self: &Arc<Self>,
        call: EncodedCall,
        kind: Kind,
        limit: Duration,
    ) -> Result<SubmittedCall, EncodedCall> {
        if self.waiting.load(Ordering::Relaxed) > 0 && !kind.is_unbounded() {
            return Err(call);
        }
        let until = deadline(call.timeout().unwrap_or(limit));
        self.enqueue(call, kind, until)
    }

    fn enqueue(
        self: &Arc<Self>,
        call: EncodedCall,
        kind: Kind,
        until: Instant,
    ) -> Result<SubmittedCall, EncodedCall> {
        let (waiter, outcome) = oneshot::channel();
        let mut calls = self.calls.lock();

        let is_full = calls.len() >= MAX_CALLS || calls.bytes() + call.bytes() > MAX_CALL_BYTES;
        if is_full && calls.len() > 0 && !kind.is_unbounded() {
            return Err(call);
        }
        if self.closed.load(Ordering::Relaxed) {
            // The waiter is dropped: the group has ended.
            return Ok(SubmittedCall { queue: self.clone(), id: 0, outcome, is_resolved: true });
        }

        let is_first = kind.has_deadline() && calls.next_expiry().is_none();
        let is_news = !calls.has_work();
        let id = calls.push(call, kind, waiter, until);
        let is_first_own = calls.next_own_expiry() == Some(until);
        drop(calls);

        if is_first_own {
            self.own_deadline_added.notify_one();
        }
        if is_first {
            self.deadline_added.notify_one();
        }
        if is_news {
            self.wake.notify_one();
        }

        Ok(SubmittedCall { queue: self.clone(), id, outcome, is_resolved: false })
    }

    /// Like [`Queue::submit`], but waits for capacity. Drops the call and returns `None` if there
    /// is none within `limit`. Cancel safe: a cancelled call is not enqueued.
    pub(crate) async fn submit_later(
        self: &Arc<Self>,
        mut call: EncodedCall,
        kind: Kind,
        limit: Duration,
    ) -> Option<SubmittedCall> {
        let until = deadline(call.timeout().unwrap_or(limit));
        self.waiting.fetch_add(1, Ordering::Relaxed);
        let _waiting = DropGuard::new(&self.waiting, |waiting| {
            waiting.fetch_sub(1, Ordering::Relaxed);
        });
        let _head = timeout_at(until, self.admission_order.lock()).await.ok()?;

        loop {
            let capacity_freed = self.capacity_freed.notified();
            match self.enqueue(call, kind, until) {
                Ok(submitted) => return Some(submitted),
                Err(back) => call = back,
            }
            timeout_at(until, capacity_freed).await.ok()?;
        }
    }

    /// Resumes waiting for a call that timed out. Returns `None` if the id is unknown.
    pub(crate) fn resume(
        self: &Arc<Self>,
        id: u64,
        kind: Kind,
        limit: Duration,
    ) -> Option<SubmittedCall> {
        let (waiter, outcome) = oneshot::channel();
        let mut calls = self.calls.lock();
        let until = deadline(calls.timeout_of(id).unwrap_or(limit));
        let resumed = calls.resume(id, kind, waiter, until);
        drop(calls);

        match resumed {
            Ok(()) => {}
            // Cannot fail: `outcome` is the receiver.
            Err(ResumeError::Completed(waiter, outcome)) => drop(waiter.send(outcome)),
            Err(ResumeError::Unknown(_)) => return None,
        }

        self.deadline_added.notify_one();
        self.own_deadline_added.notify_one();
        Some(SubmittedCall { queue: self.clone(), id, outcome, is_resolved: false })
    }

    /// Returns the number of all calls so far, and of the outstanding ones.
    pub(crate) fn counts(&self) -> (u64, usize) {
        let calls = self.calls.lock();
        (calls.pushed(), calls.len())
    }

    pub(crate) fn unrepeated(&self) -> usize {
        self.calls.lock().unrepeated()
    }

    /// Returns true if no call is outstanding.
    pub(crate) fn is_empty(&self) -> bool {
        self.calls.lock().len() == 0
    }

    /// Returns true if calls wait to be sent.
    pub(super) fn has_work(&self) -> bool {
        self.calls.lock().has_work()
    }

    /// Returns true if the group has ended on this node.
    pub(crate) fn is_closed(&self) -> bool {
        self.closed.load(Ordering::Relaxed)
    }

    pub(crate) fn forget(&self, id: u64) {
        self.calls.lock().forget(id);
    }

    pub(crate) fn wake(&self) {
        self.wake.notify_one();
    }

    /// Waits until there may be something to send. Cancel safe.
    pub(crate) async fn woken(&self) {
        self.wake.notified().await;
    }

    /// Lets the callers that are ready to run add their calls, as long as more keep coming.
    pub(crate) async fn gather(&self) {
        for _ in 0..GATHER_ROUNDS {
            let before = {
                let calls = self.calls.lock();
                if !calls.has_work() {
                    return;
                }
                calls.len()
            };

            tokio::task::yield_now().await;
            if self.calls.lock().len() == before {
                return;
            }
        }
    }

    /// Like [`Self::gather`], if the last batch had several calls: a lone caller would only be delayed.
    pub(crate) async fn gather_if_busy(&self) {
        if self.is_busy.load(Ordering::Relaxed) {
            self.gather().await;
        }
    }

    pub(crate) fn take(&self, max_calls: u64, max_bytes: usize) -> Option<Batch> {
        let mut calls = self.calls.lock();
        let batch = calls.take(max_calls, max_bytes);
        let refused = calls.take_refused();
        drop(calls);

        if let Some(batch) = &batch {
            self.is_busy.store(batch.calls > 1, Ordering::Relaxed);
        }
        if !refused.is_empty() {
            self.update(|_, notifications| *notifications = refused);
        }

        batch
    }

    pub(crate) fn max_batch_bytes(&self) -> usize {
        self.link.lock().max_bytes
    }

    pub(super) fn max_batch_calls(&self) -> u64 {
        self.link.lock().max_calls as u64
    }

    /// Sizes the next batches by the time that this one took. `limit` is the timeout of a call.
    pub(crate) fn on_round_trip(&self, batch: &Batch, time: Duration, limit: Duration) {
        self.link.lock().on_response(batch.run.bytes().len(), batch.calls as usize, time, limit);
    }

    pub(crate) fn rewind(&self) {
        self.calls.lock().rewind();
        self.wake.notify_one();
    }

    pub(crate) fn session(&self) -> Option<SessionId> {
        self.calls.lock().session()
    }

    /// Returns true if a call that was sent in this session is outstanding.
    pub(crate) fn is_under_way(&self) -> bool {
        self.calls.lock().is_under_way()
    }

    pub(crate) fn open(&self, session: SessionId) {
        self.calls.lock().open(session);
        self.wake.notify_one();
    }

    /// Returns the lowest sequence number that is outstanding.
    pub(crate) fn lowest(&self) -> u64 {
        self.calls.lock().lowest()
    }

    pub(crate) fn close_session(&self) {
        self.calls.lock().close();
    }

    /// Records that the leader has appended the batch, with its first command at `index`.
    pub(crate) fn appended(&self, batch: &Batch, index: Index) {
        let mut notifications = Vec::new();
        self.calls.lock().appended(batch, index, &mut notifications);
        notify(notifications);
    }

    /// Runs `change` under the lock, then delivers the outcomes that it has collected.
    pub(crate) fn update<T>(
        &self,
        change: impl FnOnce(&mut CallTable<Waiter>, &mut CallNotifications<Waiter>) -> T,
    ) -> T {
        let mut notifications = Vec::new();
        let mut calls = self.calls.lock();

        let lowest = calls.lowest();
        let changed = change(&mut calls, &mut notifications);
        if calls.lowest() > lowest {
            *self.progressed_at.lock() = Some(Instant::now());
            self.applied.store(0, Ordering::Relaxed);
        }

        let has_work = calls.has_work();
        let has_capacity = calls.len() < MAX_CALLS;
        drop(calls);

        notify(notifications);
        if has_capacity && self.waiting.load(Ordering::Relaxed) > 0 {
            self.capacity_freed.notify_one();
        }
        if has_work {
            self.wake.notify_one();
        }

        changed
    }

    /// Returns `deadline`, or else `limit` after the last progress: a call that only waits behind
    /// earlier ones does not time out.
    pub(crate) fn extend_deadline(&self, deadline: Instant, limit: Duration) -> Instant {
        let mut progressed_at = self.progressed_at.lock();
        if self.applied.swap(0, Ordering::Relaxed) > 0 {
            *progressed_at = Some(Instant::now());
        }
        progressed_at.map_or(deadline, |at| deadline.max(at + limit))
    }

    /// Returns the earliest deadline of a call; waits while there is none.
    pub(crate) async fn next_expiry(&self) -> Instant {
        loop {
            if let Some(at) = self.calls.lock().next_expiry() {
                return at;
            }
            self.deadline_added.notified().await;
        }
    }

    /// Waits until the deadline of a call with a timeout of its own has passed. Nothing extends those.
    pub(crate) async fn own_expiry(&self) {
        loop {
            let earlier = self.own_deadline_added.notified();
            let next = self.calls.lock().next_own_expiry();
            match next {
                Some(at) => tokio::select! {
                    biased;
                    () = sleep_until(at) => return,
                    () = earlier => {}
                },
                None => earlier.await,
            }
        }
    }

    /// Closes the queue when the group ends. Waiting callers wake up without an outcome.
    pub(crate) fn end(&self) {
        let mut calls = self.calls.lock();
        self.closed.store(true, Ordering::Relaxed);
        let waiting = calls.drain();
        drop(calls);

        drop(waiting);
        self.capacity_freed.notify_waiters();
    }
}

fn notify(notifications: CallNotifications<Waiter>) {
    for (waiter, outcome) in notifications {
        // Fails only if the caller has dropped its future.
        let _ = waiter.send(outcome);
    }
}

/// Returns the deadline for `limit`, capped at one year so that the addition cannot overflow.
fn deadline(limit: Duration) -> Instant {
    let far = Duration::from_secs(86_400 * 365);
    Instant::now() + limit.min(far)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::groups::replica::state::MAX_RESPONSES;

    #[test]
    fn unbounded_calls_enter_a_full_queue_and_are_sent_as_far_as_responses_are_kept() {
        let queue = Arc::new(Queue::new());
        let submit =
            |kind| queue.submit(EncodedCall::One("call".into()), kind, Duration::ZERO).is_ok();
        assert!((0..=MAX_CALLS).all(|_| submit(Kind::Unbounded)));
        assert!(!submit(Kind::Execute));
        assert_eq!(queue.calls.lock().next_expiry(), None);

        queue.open(SessionId(1));
        assert_eq!(queue.take(u64::MAX, usize::MAX).unwrap().calls, MAX_RESPONSES as u64);
    }
}
