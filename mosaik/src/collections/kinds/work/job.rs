//! A job held by a worker.

use std::{ops::Deref, sync::Arc, thread, time::Duration};

use futures::future::join_all;

use super::{
    WorkKind,
    inbox::JobInbox,
    step::{op, status},
};
use crate::{
    collections::{
        store::{EncodedWrite, PendingCall, Port, StoreCallError, submit, submit_until_applied},
        table::micros,
        types::{error::Error, value::Value, wire::put_number},
    },
    groups::member::time::at_least,
    lifecycle::WorkGuard,
};

/// A taken job. No other worker gets it while this value is held, the node is alive, and the lease,
/// if any, has not expired.
///
/// Dropping it gives the job back, at once or as soon as the group is reachable. That counts as an
/// attempt, unless the node has begun to [drain](crate::Network::drain) or shut down. It keeps the queue open.
#[derive(derive_more::Debug)]
#[must_use = "a job that is dropped is given back"]
#[debug("Job {{ id: {id}, attempt: {attempt}, .. }}")]
pub struct Job<T: Value> {
    value: T,
    id: u64,
    attempt: u32,
    /// The number of the assignment by which this node holds the job.
    assignment: u64,
    port: Port<WorkKind<T>>,
    /// True if the job must be given back on drop.
    is_held: bool,
    /// True once the caller has received the job.
    is_seen: bool,
    /// The opcode and call of a command that timed out.
    timed_out: Option<(u8, PendingCall)>,
    /// True if a `DONE` command was sent and its response was lost.
    may_be_done: bool,
    /// Makes a draining node wait until the job is done or given back.
    work: WorkGuard,
}

#[expect(clippy::result_large_err, reason = "the error hands the job back")]
impl<T: Value> Job<T> {
    pub(super) fn new(
        port: Port<WorkKind<T>>,
        assignment: u64,
        (id, attempt, value): (u64, u32, T),
        work: WorkGuard,
    ) -> Self {
        Self {
            value,
            id,
            attempt,
            assignment,
            port,
            is_held: true,
            is_seen: false,
            timed_out: None,
            may_be_done: false,
            work,
        }
    }

    /// Returns the job's id, which is the same for every attempt.
    #[must_use]
    pub fn id(&self) -> u64 {
        self.id
    }

    /// Returns the number of times the job was taken, including this one.
    #[must_use]
    pub fn attempt(&self) -> u32 {
        self.attempt
    }

    /// Marks the job as received by the caller, after which it counts as an attempt.
    pub(super) fn seen(mut self) -> Self {
        self.is_seen = true;
        self
    }

    /// Returns the job id and the assignment number.
    pub(super) fn assignment(&self) -> (u64, u64) {
        (self.id, self.assignment)
    }

    fn command(&self, op: u8, more: Option<Duration>) -> EncodedWrite {
        command(&self.port, op, self.assignment(), more)
    }

    /// Sends a command for this job. If the same operation timed out before, resumes waiting for it
    /// instead.
    async fn send(&mut self, op: u8, more: Option<Duration>) -> Result<u8, Error<()>> {
        let response = match self.timed_out.take_if(|(sent, _)| *sent == op) {
            Some((_, call)) => call.wait().await,
            None => submit(self.port.store().core(), self.command(op, more)).await,
        };

        match response {
            Ok(reply) => reply.decode().map_err(|_| Error::Refused(())),
            Err(StoreCallError::Pending(call)) => {
                self.timed_out = Some((op, call));
                Err(Error::Timeout(()))
            }
            Err(StoreCallError::Unknown(_)) => Err(Error::Lost(())),
            Err(StoreCallError::Failed(error)) => Err(error),
        }
    }

    /// Marks the job as done and removes it. Returns false if this worker no longer held it,
    /// because its lease had expired or the group had lost this node. Another worker then has it or
    /// has done it.
    ///
    /// # Errors
    /// See [`Error`]. The error contains the job, so the caller can try again.
    pub async fn done(mut self) -> Result<bool, Error<Self>> {
        match self.send(op::DONE, None).await {
            Ok(response) => {
                self.is_held = false;
                Ok(response == status::DONE || response == status::UNKNOWN && self.may_be_done)
            }
            Err(error) => {
                self.may_be_done |= matches!(error, Error::Lost(()));
                Err(error.map(|()| self))
            }
        }
    }

    /// Gives the job back, to be handed out again after `delay`. Returns false if this worker no
    /// longer held it.
    ///
    /// ```no_run
    /// # async fn example(jobs: mosaik::collections::WorkQueue<String>) -> anyhow::Result<()> {
    /// # async fn send_mail(_: &str) -> anyhow::Result<()> { Ok(()) }
    /// let job = jobs.take().await?;
    /// let pause = std::time::Duration::from_secs(10) * job.attempt();
    /// match send_mail(&job).await {
    ///     Ok(()) => job.done().await?,
    ///     Err(_) => job.retry_in(pause).await?,
    /// };
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// See [`Error`]. The error contains the job, so the caller can try again.
    pub async fn retry_in(self, delay: Duration) -> Result<bool, Error<Self>> {
        self.release(op::GIVE_BACK, Some(delay)).await
    }

    /// Gives the job back as if it had not been taken: it does not count as an attempt. Returns false
    /// if this worker no longer held it.
    ///
    /// ```no_run
    /// # async fn example(jobs: mosaik::collections::WorkQueue<String>, is_overloaded: bool) -> anyhow::Result<()> {
    /// let job = jobs.take().await?;
    /// if is_overloaded {
    ///     job.put_back().await?;
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// See [`Error`]. The error contains the job, so the caller can try again.
    pub async fn put_back(self) -> Result<bool, Error<Self>> {
        self.release(op::PUT_BACK, None).await
    }

    async fn release(mut self, op: u8, delay: Option<Duration>) -> Result<bool, Error<Self>> {
        match self.send(op, delay).await {
            Ok(response) => {
                self.is_held = false;
                Ok(response == status::DONE)
            }
            Err(error) => Err(error.map(|()| self)),
        }
    }

    /// Sets the lease to expire `lease` from now, even if the job had none. Returns false if this
    /// worker no longer held the job.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn prolong(&self, lease: Duration) -> Result<bool, Error<()>> {
        // Zero would mean a job without a lease.
        let lease = lease.max(Duration::from_micros(1));
        let prolonged =
            self.port.request((), self.command(op::PROLONG, Some(at_least(lease)))).await;
        prolonged.map(|(_, is_prolonged)| is_prolonged)
    }
}

/// Encodes a worker's command for the job with this id and assignment number.
fn command<T: Value>(
    port: &Port<WorkKind<T>>,
    op: u8,
    (id, assignment): (u64, u64),
    more: Option<Duration>,
) -> EncodedWrite {
    port.encode(|out| {
        out.extend_from_slice(&[op]);
        put_number(out, id);
        put_number(out, assignment);
        if let Some(span) = more {
            put_number(out, micros(span));
        }
        Ok(())
    })
}

/// Makes the node put back the jobs of this queue that it still holds when it leaves. The group would
/// count an attempt for each, as after a crash.
pub(super) fn put_back_on_leaving<T: Value>(port: &Port<WorkKind<T>>) {
    let core = port.store().core();
    let field = port.field();
    if !port.store().is_first_take(field) {
        return;
    }

    let store = Arc::downgrade(port.store());
    let leaving = core.shutdown().leaving();
    core.tasks().spawn("collections.put-back", async move {
        let _last_work = leaving.await;
        let Some(store) = store.upgrade() else { return };
        let port = Port::<WorkKind<T>>::new(store.clone(), field);
        let put_back = |job| port.write((), command(&port, op::PUT_BACK, job, None));

        if port.shared::<JobInbox<T>>().requests() > 0 {
            // This changes nothing, and is applied after the requests that are under way.
            let _ = put_back((u64::MAX, u64::MAX)).await;
        }

        let held = port.read(|state| state.held_by(store.core().local()));
        // After an error the group frees the job, once this node is gone.
        join_all(held.into_iter().map(put_back)).await;
    });
}

impl<T: Value> Deref for Job<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.value
    }
}

impl<T: Value> Drop for Job<T> {
    fn drop(&mut self) {
        if !self.is_held {
            return;
        }

        let store = self.port.store();
        let work = self.work.clone();
        let is_interrupted = store.core().shutdown().has_started() && !thread::panicking();
        let command = match self.is_seen && !is_interrupted {
            true => self.command(op::GIVE_BACK, Some(Duration::ZERO)),
            false => self.command(op::PUT_BACK, None),
        };

        // Retry until it is applied: while this node is alive, no other worker gets the job before
        // that.
        let given_back = submit_until_applied(store.clone(), command);
        store.core().tasks().spawn("collections.give-back", async move {
            given_back.await;
            drop(work);
        });
    }
}
