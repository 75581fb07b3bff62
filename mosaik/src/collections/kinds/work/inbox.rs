//! Tracks the callers that wait for jobs of one queue on this node, and the jobs that have arrived for them.
//!
//! In `select!`, most calls of `take` are cancelled before a job arrives. The requested job is then
//! buffered briefly for the next call. A caller that calls `take` repeatedly thus gets jobs as fast
//! as any other, and takes none that it does not work on.
//!
//! Each request is a replicated write. A node therefore sends no more than there are jobs, and one
//! whose request came too late lets the others go first, until it gets a job again.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    time::Duration,
};

use tokio::{sync::Notify, time::Instant};

use super::Job;
use crate::{
    collections::types::{error::Error, value::Value},
    util::sync::Mutex,
};

pub(super) struct JobInbox<T: Value> {
    /// The waiters for each lease duration, in microseconds.
    by_lease: Mutex<BTreeMap<u64, LeaseWaiters<T>>>,
    backoff: Mutex<TakeBackoff>,
    /// Notified when a response arrives.
    pub(super) arrival: Notify,
}

#[derive(Default)]
struct TakeBackoff {
    /// The time for which jobs must have waited before this node requests one.
    pause: Duration,
    /// The time since which there have been waiting jobs.
    since: Option<Instant>,
}

struct LeaseWaiters<T: Value> {
    /// The number of callers now waiting.
    waiting: usize,
    /// The number of job requests that await a response.
    requested: usize,
    arrived: VecDeque<Result<Job<T>, Error<()>>>,
}

impl<T: Value> Default for LeaseWaiters<T> {
    fn default() -> Self {
        Self { waiting: 0, requested: 0, arrived: VecDeque::new() }
    }
}

impl<T: Value> Default for JobInbox<T> {
    fn default() -> Self {
        Self { by_lease: Mutex::default(), backoff: Mutex::default(), arrival: Notify::new() }
    }
}

/// Registers a waiting caller until it is dropped.
pub(super) struct JobWaiter<T: Value> {
    inbox: Arc<JobInbox<T>>,
    lease: u64,
}

impl<T: Value> JobInbox<T> {
    pub(super) fn set_pause(&self, pause: Duration) {
        *self.backoff.lock() = TakeBackoff { pause, since: None };
    }

    /// Returns the end of the pause before a request for one of `jobs` waiting jobs, while it lasts.
    pub(super) fn paused_until(&self, jobs: usize) -> Option<Instant> {
        let mut backoff = self.backoff.lock();
        if jobs == 0 || backoff.pause.is_zero() {
            backoff.since = None;
            return None;
        }

        let now = Instant::now();
        let until = *backoff.since.get_or_insert(now) + backoff.pause;
        (until > now).then_some(until)
    }

    /// Updates the waiters for a lease duration, and removes their record once it is empty.
    fn change<R>(&self, lease: u64, change: impl FnOnce(&mut LeaseWaiters<T>) -> R) -> R {
        let mut by_lease = self.by_lease.lock();
        let waiters = by_lease.entry(lease).or_default();
        let done = change(waiters);
        if waiters.waiting == 0 && waiters.requested == 0 && waiters.arrived.is_empty() {
            by_lease.remove(&lease);
        }
        done
    }

    /// Returns the number of job requests that await a response.
    pub(super) fn requests(&self) -> usize {
        self.by_lease.lock().values().map(|waiters| waiters.requested).sum()
    }

    pub(super) fn wait(self: &Arc<Self>, lease: u64) -> JobWaiter<T> {
        self.change(lease, |waiters| waiters.waiting += 1);
        JobWaiter { inbox: self.clone(), lease }
    }

    /// Delivers the response to a job request. An error is kept only if a caller is waiting.
    pub(super) fn put(&self, lease: u64, taken: Result<Option<Job<T>>, Error<()>>) {
        self.change(lease, |waiters| {
            waiters.requested -= 1;
            if taken.is_ok() || waiters.waiting > 0 {
                waiters.arrived.extend(taken.transpose());
            }
        });
        self.arrival.notify_waiters();
    }

    /// Removes and returns a buffered job that no caller has claimed.
    pub(super) fn take_unclaimed(&self, lease: u64, id: u64) -> Option<Job<T>> {
        self.change(lease, |waiters| {
            let position = waiters
                .arrived
                .iter()
                .position(|arrived| arrived.as_ref().is_ok_and(|job| job.id() == id))?;
            waiters.arrived.remove(position)?.ok()
        })
    }
}

impl<T: Value> JobWaiter<T> {
    pub(super) fn next(&self) -> Option<Result<Job<T>, Error<()>>> {
        self.inbox.change(self.lease, |waiters| waiters.arrived.pop_front())
    }

    /// Returns true if another request for one of `jobs` waiting jobs is needed, and counts it. The
    /// caller must then send it.
    pub(super) fn should_request(&self, jobs: usize) -> bool {
        let mut by_lease = self.inbox.by_lease.lock();
        let requested: usize = by_lease.values().map(|waiters| waiters.requested).sum();
        let Some(waiters) = by_lease.get_mut(&self.lease) else { return false };

        let is_needed = waiters.requested < waiters.waiting && requested < jobs;
        if is_needed {
            waiters.requested += 1;
        }
        is_needed
    }
}

impl<T: Value> Drop for JobWaiter<T> {
    fn drop(&mut self) {
        self.inbox.change(self.lease, |waiters| {
            waiters.waiting -= 1;
            if waiters.waiting == 0 {
                waiters.arrived.retain(Result::is_ok);
            }
        });
    }
}
