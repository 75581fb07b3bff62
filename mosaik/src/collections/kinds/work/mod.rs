//! A replicated work queue.

mod change;
mod command;
pub(crate) mod encoding;
mod entry;
#[cfg(any(test, feature = "fuzzing"))]
pub(super) mod fuzzing;
mod inbox;
mod job;
mod options;
mod replay;
mod state;
mod step;
#[cfg(test)]
mod tests;
mod tx;
mod write;

pub use self::{
    change::WorkChange,
    command::WorkCommand,
    job::Job,
    options::JobOptions,
    state::{WorkKind, WorkState},
    tx::WorkTx,
};
pub(super) use self::{entry::skip_job_head, step::op};
pub use crate::collections::store::WorkCounts;
use crate::collections::{
    handles::handle::handle,
    store::Port,
    types::{value::Value, version::Version},
};

/// Jobs that are pushed by any node, and each taken by one worker at a time.
///
/// A worker [takes](WorkQueue::take) the next job and holds it until it marks it [done](Job::done).
/// A job is handed out again if its worker drops it or is gone, or if its lease expires. So either
/// make the work idempotent, or write its result and complete the job in one
/// [transaction](WorkTx::done). A job that has used all the attempts its
/// [options](JobOptions::with_max_attempts) allow is given up. Such a dead job can be inspected and
/// pushed again.
///
/// ```
/// use mosaik::{Network, collections::WorkQueue};
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> anyhow::Result<()> {
/// # let network = Network::builder("work-docs").offline().build().await?;
/// let jobs = WorkQueue::<String>::new(&network, "thumbnails");
/// jobs.when().online().await;
/// jobs.push("cat.jpg".into()).await?;
///
/// // Here or on any other node:
/// let job = jobs.take().await?;
/// assert_eq!(*job, "cat.jpg");
/// assert!(job.done().await?, "it was this worker's to the end");
/// assert!(jobs.is_empty());
/// # Ok(())
/// # }
/// ```
pub struct WorkQueue<T: Value, const IS_WRITER: bool = true> {
    pub(super) port: Port<WorkKind<T>>,
}

handle!([T: Value] WorkQueue [T] of WorkKind<T>, WorkCommand<T>);

impl<T: Value, const IS_WRITER: bool> WorkQueue<T, IS_WRITER> {
    /// Returns the number of jobs, including dead ones.
    #[must_use]
    pub fn len(&self) -> usize {
        self.port.read(WorkState::len)
    }

    /// Returns true if there are no jobs, not even dead ones.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The numbers of waiting, delayed, taken and dead jobs. They are metrics as well.
    #[must_use]
    pub fn counts(&self) -> WorkCounts {
        self.port.read(WorkState::counts)
    }

    /// The jobs that were given up, with their ids, the oldest first.
    ///
    /// ```no_run
    /// # async fn example(jobs: mosaik::collections::WorkQueue<String>) -> anyhow::Result<()> {
    /// for (id, job) in jobs.dead_letters() {
    ///     println!("trying {job} again");
    ///     jobs.push_again(id).await?;
    /// }
    /// # Ok(()) }
    /// ```
    #[must_use]
    pub fn dead_letters(&self) -> std::vec::Vec<(u64, T)> {
        self.port
            .read(|state| state.dead_letters().map(|(id, value)| (id, value.clone())).collect())
    }

    /// Returns the current state as a plain value, with its version.
    #[must_use]
    pub fn snapshot(&self) -> (WorkState<T>, Version) {
        self.port.keep()
    }
}
