//! A work queue within a transaction.

use super::{
    Job, JobOptions, WorkCommand, WorkCounts, WorkKind, WorkQueue,
    step::{op, status},
};
use crate::collections::{
    handles::collection::in_transactions,
    types::{value::Value, wire::put_number},
};

in_transactions! {
    /// A work queue within a transaction.
    WorkTx [T], [T: Value] WorkQueue [T] of WorkKind<T>, WorkCommand<T>
}

impl<T: Value> WorkTx<'_, T> {
    /// Adds a job.
    pub fn push(&self, job: T) {
        self.push_with(job, JobOptions::default());
    }

    /// Adds a job that is handed out as the options say.
    pub fn push_with(&self, job: T, options: JobOptions) {
        self.0.sending([&job]).run(&WorkCommand::Push(&job, options));
    }

    /// Completes the job atomically with the transaction's other writes. Returns false if this
    /// worker no longer holds it; abort the transaction with `require` in that case.
    ///
    /// ```no_run
    /// # mod example {
    /// use mosaik::collections::{Map, WorkQueue};
    ///
    /// #[mosaik::replicated("squares")]
    /// struct Squares {
    ///     jobs: WorkQueue<u64>,
    ///     results: Map<u64, u64>,
    /// }
    ///
    /// async fn work(squares: &SquaresWriter) -> anyhow::Result<()> {
    ///     let job = squares.jobs().take().await?;
    ///     let finished = squares.transaction(|tx| {
    ///         tx.require(tx.jobs().done(&job), "another worker has the job")?;
    ///         tx.results().insert(*job, job.pow(2));
    ///         Ok(())
    ///     });
    ///     finished.await?;
    ///     Ok(())
    /// }
    /// # }
    /// ```
    pub fn done(&self, job: &Job<T>) -> bool {
        let (id, assignment) = job.assignment();
        let response: u8 = self.0.query(op::DONE, |out| {
            put_number(out, id);
            put_number(out, assignment);
            Ok(())
        });
        response == status::DONE
    }

    /// The numbers of waiting, delayed, taken and dead jobs.
    #[must_use]
    pub fn counts(&self) -> WorkCounts {
        let (waiting, delayed, taken, dead) = self.0.query(op::COUNTS, |_| Ok(()));
        WorkCounts { waiting, delayed, taken, dead }
    }
}
