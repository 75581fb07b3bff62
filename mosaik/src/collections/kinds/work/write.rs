//! The write methods of a work queue.

use std::{pin::pin, sync::Arc, time::Duration};

use bytes::{BufMut, BytesMut};
use futures::future::{OptionFuture, try_join};
use tokio::{
    select,
    time::{Instant, sleep, sleep_until},
};

use super::{
    Job, JobOptions, WorkCommand, WorkKind, WorkQueue, inbox::JobInbox, job::put_back_on_leaving,
    state::WorkState, step::op,
};
use crate::{
    collections::{
        handles::extend::{Extending, extend_with},
        store::{Port, PublishedStore, StoreCallError, submit, when::When, writing::Writing},
        table::micros,
        types::{
            error::Error,
            value::Value,
            version::Version,
            wire::{put_number, put_value},
        },
    },
    groups::{Reply, member::time::at_least},
    id::PeerId,
    lifecycle::WorkGuard,
    schema::sealed::{self, ZoneLabel},
    system::random::Random,
};

/// The time for which a taken job that no caller waits for is kept for the next `take`. After that,
/// it is put back.
const KEPT: Duration = Duration::from_secs(1);

/// The futures of `push` and similar methods resolve when the write is committed and visible on
/// this node. Writes are submitted when the method is called, in call order; dropping the future
/// discards the response and does not cancel the write.
impl<T: Value> WorkQueue<T, true> {
    /// Adds a job, and returns its id.
    ///
    /// # Errors
    /// See [`Error`].
    pub fn push(&self, job: T) -> Writing<u64, T> {
        self.push_with(job, JobOptions::default())
    }

    /// Adds a job with the given priority, delay and attempt limit, and returns its id.
    ///
    /// ```no_run
    /// use std::time::Duration;
    /// use mosaik::collections::JobOptions;
    ///
    /// # async fn example(jobs: mosaik::collections::WorkQueue<String>) -> anyhow::Result<()> {
    /// let options = JobOptions::default().with_delay(Duration::from_secs(60)).with_max_attempts(3);
    /// let id = jobs.push_with("cat.jpg".into(), options).await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// See [`Error`].
    pub fn push_with(&self, job: T, options: JobOptions) -> Writing<u64, T> {
        let command = self.port.command(&WorkCommand::Push(&job, options));
        self.port.request(job, command).map(|(_, id)| id)
    }

    /// Adds jobs in order. Up to 4 MiB form one atomic write. Larger input is split into
    /// consecutive writes, and the version of the last is returned.
    ///
    /// # Errors
    /// See [`Error`]; the jobs that were not added are returned in the error.
    pub fn extend<I>(&self, jobs: I) -> Extending<T>
    where
        I: IntoIterator<Item = T>,
    {
        let begin = |out: &mut BytesMut| {
            out.put_u8(op::EXTEND);
            JobOptions::default().put(out);
        };
        extend_with(&self.port, begin, jobs, put_value)
    }

    /// Waits for an available job and takes it. The caller holds it until it is done, given back or
    /// dropped, or the node is gone.
    ///
    /// Cancel safe, even when called repeatedly, as in `select!`. A job that arrives while no
    /// caller waits goes to the next call, or is put back after a second as if it had not been
    /// taken.
    ///
    /// # Errors
    /// [`Error::NetworkDown`] or [`Error::Failed`] if the queue has ended on this node,
    /// and [`Error::Refused`] if the
    /// members refuse the call as invalid. While the queue is offline or the node
    /// [drains](crate::Network::drain), the call waits.
    pub async fn take(&self) -> Result<Job<T>, Error<()>> {
        self.take_next(Duration::ZERO).await
    }

    /// Like [`WorkQueue::take`], with a lease, for work that may get stuck. When the lease expires
    /// the job is handed out again, unless its worker [prolongs](Job::prolong) it first.
    ///
    /// ```no_run
    /// # async fn example(jobs: mosaik::collections::WorkQueue<String>) -> anyhow::Result<()> {
    /// # async fn make_thumbnail(_: &str) {}
    /// let job = jobs.take_for(std::time::Duration::from_secs(60)).await?;
    /// make_thumbnail(&job).await;
    /// if !job.done().await? {
    ///     println!("the lease has expired, so the job may run twice");
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// As [`WorkQueue::take`].
    pub async fn take_for(&self, lease: Duration) -> Result<Job<T>, Error<()>> {
        self.take_next(lease.max(Duration::from_micros(1))).await
    }

    async fn take_next(&self, lease: Duration) -> Result<Job<T>, Error<()>> {
        let store = self.port.store();
        let inbox = self.port.shared::<JobInbox<T>>();
        let ended = store.core().tasks().token();
        let mut versions = store.published().watch();
        let waiter = inbox.wait(micros(lease));

        loop {
            // Register before checking, so that no notification is missed.
            let mut arrival = pin!(inbox.arrival.notified());
            arrival.as_mut().enable();
            versions.borrow_and_update();

            if store.core().shutdown().has_started() {
                ended.cancelled().await;
                return Err(Error::NetworkDown);
            }

            match waiter.next() {
                Some(Ok(job)) => return Ok(job.seen()),
                Some(Err(Error::Offline(..))) => {
                    self.when()
                        .online()
                        .or_ended()
                        .await
                        .map_err(|_| Error::ended(store.core()))?;
                    continue;
                }
                Some(Err(Error::NetworkDown)) => return Err(Error::ended(store.core())),
                Some(Err(error)) => return Err(error),
                None => {}
            }

            let jobs = self.port.read(WorkState::counts).waiting;
            let paused_until = inbox.paused_until(jobs);
            if jobs > 0
                && paused_until.is_none()
                && let Some(work) = store.core().shutdown().admit()
                && waiter.should_request(jobs)
            {
                self.request_job(lease, &inbox, work);
            }

            select! {
                () = arrival => {}
                Some(()) = OptionFuture::from(paused_until.map(sleep_until)) => {}
                changed = versions.changed() => changed.map_err(|_| Error::NetworkDown)?,
                () = ended.cancelled() => return Err(Error::ended(store.core())),
            }
        }
    }

    /// Requests the next job for the waiting callers. A caller can be cancelled at any time without
    /// losing the job: a separate task takes it, and puts it back if no caller claims it.
    fn request_job(&self, lease: Duration, inbox: &Arc<JobInbox<T>>, work: WorkGuard) {
        let store = self.port.store().clone();
        let field = self.port.field();
        let assignment = store.next_assignment();
        let requested_at = Instant::now();
        put_back_on_leaving(&self.port);

        let command = self.port.encode(|out| {
            out.extend_from_slice(&[op::TAKE]);
            put_number(out, store.life());
            put_number(out, assignment);
            put_number(out, micros(at_least(lease)));
            Ok(())
        });
        let response = submit(store.core(), command);

        let request = JobRequest {
            number: assignment,
            by: store.core().local(),
            field,
            when: store.when().clone(),
            published: store.published().clone(),
            zone: store.core().config().zone,
        };
        let inbox = Arc::downgrade(inbox);
        store.core().tasks().clone().spawn("collections.take", async move {
            let response = response.await;

            // A job can be given back only while the queue is open. This task does not keep it open
            // through an outage: once it closes, the group considers this node gone.
            let weak_store = Arc::downgrade(&store);
            let kept = response.is_ok().then_some(store);
            let taken = request.taken(response).await;
            let Some(store) = kept.or_else(|| weak_store.upgrade()) else { return };

            let random = store.core().random().clone();
            let job = |taken: (u64, u32, T)| {
                Job::new(Port::new(store, field), request.number, taken, work)
            };
            let taken = taken.map(|taken| taken.map(job));
            let id = match &taken {
                Ok(Some(job)) => Some(job.id()),
                _ => None,
            };

            let lease_us = micros(lease);
            let pause = match taken {
                Ok(None) => pause_after(requested_at.elapsed(), &random),
                _ => Duration::ZERO,
            };
            match inbox.upgrade() {
                Some(inbox) => {
                    inbox.set_pause(pause);
                    inbox.put(lease_us, taken);
                }
                // If the handles are gone, the job is dropped, which puts it back.
                None => return,
            }

            if let Some(id) = id {
                sleep(if lease.is_zero() { KEPT } else { KEPT.min(lease / 2) }).await;
                drop(inbox.upgrade().and_then(|inbox| inbox.take_unclaimed(lease_us, id)));
            }
        });
    }

    /// Requeues a dead job and resets its attempts. Returns false if no dead job has this id.
    ///
    /// # Errors
    /// See [`Error`].
    pub fn push_again(&self, id: u64) -> Writing<bool, ()> {
        self.request_flag(&WorkCommand::PushAgain(id))
    }

    /// Removes a job, even if a worker holds it. Returns false if it does not exist.
    ///
    /// # Errors
    /// See [`Error`].
    pub fn remove(&self, id: u64) -> Writing<bool, ()> {
        self.request_flag(&WorkCommand::Remove(id))
    }

    /// Removes all jobs.
    ///
    /// # Errors
    /// See [`Error`].
    pub fn clear(&self) -> Writing<Version, ()> {
        self.port.write((), self.port.command(&WorkCommand::<T>::Clear))
    }

    fn request_flag(&self, command: &WorkCommand<T>) -> Writing<bool, ()> {
        self.port.request((), self.port.command(command)).map(|(_, response)| response)
    }
}

/// Returns the pause of a node whose request got no job after `latency`: long enough to see another
/// node's request succeed, and different among the nodes.
fn pause_after(latency: Duration, random: &Random) -> Duration {
    random.jittered(latency.clamp(Duration::from_millis(1), Duration::from_millis(100)) * 7, 0.55)
}

/// A request by this node to be assigned a job.
struct JobRequest {
    number: u64,
    by: PeerId,
    field: u32,
    when: When,
    published: Arc<PublishedStore>,
    zone: Option<&'static ZoneLabel>,
}

impl JobRequest {
    /// Returns the id, attempts and value of the job that the request took, if any. Recovers from a
    /// late or lost response, since every taken job needs a guard.
    async fn taken<T: Value>(
        &self,
        mut response: Result<Reply, StoreCallError>,
    ) -> Result<Option<(u64, u32, T)>, Error<()>> {
        loop {
            match response {
                Ok(reply) => {
                    let taken = sealed::within(self.zone, || reply.decode());
                    return taken.map_err(|_| Error::Refused(()));
                }
                Err(StoreCallError::Pending(call)) => response = call.wait().await,
                Err(StoreCallError::Unknown(by)) => {
                    // Once the local state has caught up with the group, it shows the assignment.
                    let reached = self.when.reaches(Version(by));
                    let online = self.when.online();
                    let caught_up = try_join(reached.or_ended(), online.or_ended()).await;
                    caught_up.map_err(|_| Error::NetworkDown)?;

                    let root = self.published.load();
                    let found =
                        root.state::<WorkKind<T>>(self.field).find_assignment(self.by, self.number);
                    return Ok(found.map(|(id, job)| (id, job.attempts, job.value.copy())));
                }
                Err(StoreCallError::Failed(error)) => return Err(error),
            }
        }
    }
}
