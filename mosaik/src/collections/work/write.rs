//! What changes a work queue.

use std::{pin::pin, sync::Arc, time::Duration};

use bytes::{BufMut, BytesMut};
use futures::future::join;
use tokio::{select, time::sleep};

use super::{
    Job, JobOptions, WorkCommand, WorkKind, WorkQueue, desk::Desk, state::WorkState, step::op,
};
use crate::{
    collections::{
        error::Error,
        extend::{Extending, extend_with},
        store::{Port, Published, Unanswered, ask},
        table::micros,
        value::Value,
        version::Version,
        when::When,
        wire::{put_number, put_value},
    },
    groups::Reply,
    id::PeerId,
    sealed::{self, ZoneLabel},
};

/// How long a job is kept for the next call when nobody waits for it.
const KEPT: Duration = Duration::from_secs(1);

/// The futures of `push` and its like resolve when the write is committed and to be seen here. The write
/// is handed over when the method is called, in the order of the calls; dropping the future gives up on
/// the answer, not on the write.
impl<T: Value> WorkQueue<T, true> {
    /// Adds a job, and returns its id.
    ///
    /// # Errors
    /// See [`Error`].
    pub fn push(
        &self,
        job: T,
    ) -> impl Future<Output = Result<u64, Error<T>>> + Send + Sync + 'static + use<T> {
        self.push_with(job, JobOptions::default())
    }

    /// Adds a job that is handed out as the options say: by its priority, later, so often at most.
    ///
    /// # Errors
    /// See [`Error`].
    pub fn push_with(
        &self,
        job: T,
        options: JobOptions,
    ) -> impl Future<Output = Result<u64, Error<T>>> + Send + Sync + 'static + use<T> {
        let command = self.port.command(&WorkCommand::Push(&job, options));
        let pushed = self.port.ask(job, command);
        async move { pushed.await.map(|(_, id)| id) }
    }

    /// Adds jobs in order. Up to 4 MiB are one write, all or nothing; more are several, one after the
    /// other, and the version is that of the last.
    ///
    /// # Errors
    /// See [`Error`]; the jobs that were not added are given back.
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

    /// Waits for a job that can be taken, and takes it: it is this caller's until it is done, given back
    /// or dropped, or the node is gone.
    ///
    /// Cancel safe, also if it is called again and again, as in `select!`: a job that comes when nobody
    /// waits is for the next call, or else put back after a second as if it had not been taken.
    ///
    /// # Errors
    /// [`Error::NetworkDown`] if the queue has ended on this node, and [`Error::Refused`] if the members
    /// cannot make anything of the call. While the queue is offline it waits.
    pub async fn take(&self) -> Result<Job<T>, Error<()>> {
        self.take_next(Duration::ZERO).await
    }

    /// As [`WorkQueue::take`], with a lease: when it has ended, the job is handed out again, unless its
    /// worker [prolongs](Job::prolong) it before. For work that may get stuck.
    ///
    /// # Errors
    /// As [`WorkQueue::take`].
    pub async fn take_for(&self, lease: Duration) -> Result<Job<T>, Error<()>> {
        self.take_next(lease.max(Duration::from_micros(1))).await
    }

    async fn take_next(&self, lease: Duration) -> Result<Job<T>, Error<()>> {
        let (store, desk) = (self.port.store(), self.port.shared::<Desk<T>>());
        let ended = store.core().tasks().token();
        let mut versions = store.published().watch();
        let place = desk.wait(micros(lease));
        loop {
            // What comes after this is not missed.
            let mut news = pin!(desk.news.notified());
            news.as_mut().enable();
            versions.borrow_and_update();
            match place.next() {
                Some(Ok(job)) => return Ok(job.seen()),
                Some(Err(Error::Offline(()))) => select! {
                    () = self.when().online() => continue,
                    () = ended.cancelled() => return Err(Error::NetworkDown),
                },
                Some(Err(error)) => return Err(error),
                None => {}
            }
            if self.port.read(WorkState::has_waiting) && place.asks() {
                self.ask_for(lease, &desk);
            }
            select! {
                () = news => {}
                changed = versions.changed() => changed.map_err(|_| Error::NetworkDown)?,
                () = ended.cancelled() => return Err(Error::NetworkDown),
            }
        }
    }

    /// Takes the next job for whoever waits at the desk. He may go at any time, and the job must not be
    /// lost with him: it is taken apart from him, and put back if nobody wants it.
    fn ask_for(&self, lease: Duration, desk: &Arc<Desk<T>>) {
        let (store, field) = (self.port.store().clone(), self.port.field());
        let turn = store.next_turn();
        let command = self.port.encode(|out| {
            out.extend_from_slice(&[op::TAKE]);
            put_number(out, store.life());
            put_number(out, turn);
            put_number(out, micros(lease));
            Ok(())
        });
        let answer = ask(store.core(), command);
        let turn = OwnTurn {
            number: turn,
            by: store.core().local(),
            field,
            when: store.when().clone(),
            published: store.published().clone(),
            zone: store.core().config().zone,
        };
        let desk = Arc::downgrade(desk);
        store.core().tasks().clone().spawn("collections.take", async move {
            let answer = answer.await;
            // What was taken can be given back only while the queue is open. During an outage nobody keeps
            // it open for this: once it is closed, the others take this node for gone.
            let weak_store = Arc::downgrade(&store);
            let kept = answer.is_ok().then_some(store);
            let taken = turn.taken(answer).await;
            let Some(store) = kept.or_else(|| weak_store.upgrade()) else { return };
            let job = |taken: (u64, u32, T)| Job::new(Port::new(store, field), turn.number, taken);
            let taken = taken.map(|taken| taken.map(job));
            let id = taken.as_ref().ok().and_then(|job| Some(job.as_ref()?.id()));
            let lease_us = micros(lease);
            // Without a desk the job is dropped, and so put back.
            let Some(()) = desk.upgrade().map(|desk| desk.put(lease_us, taken)) else { return };
            if let Some(id) = id {
                sleep(if lease.is_zero() { KEPT } else { KEPT.min(lease / 2) }).await;
                drop(desk.upgrade().and_then(|desk| desk.unwanted(lease_us, id)));
            }
        });
    }

    /// Has a job that was given up taken again, as often as a new one. False if it is none.
    ///
    /// # Errors
    /// See [`Error`].
    pub fn push_again(
        &self,
        id: u64,
    ) -> impl Future<Output = Result<bool, Error<()>>> + Send + Sync + 'static + use<T> {
        self.ask_of(&WorkCommand::PushAgain(id))
    }

    /// Removes a job, whoever has it. False if there is none.
    ///
    /// # Errors
    /// See [`Error`].
    pub fn remove(
        &self,
        id: u64,
    ) -> impl Future<Output = Result<bool, Error<()>>> + Send + Sync + 'static + use<T> {
        self.ask_of(&WorkCommand::Remove(id))
    }

    /// Removes all jobs.
    ///
    /// # Errors
    /// See [`Error`].
    pub fn clear(
        &self,
    ) -> impl Future<Output = Result<Version, Error<()>>> + Send + Sync + 'static + use<T> {
        self.port.write((), self.port.command(&WorkCommand::<T>::Clear))
    }

    fn ask_of(
        &self,
        command: &WorkCommand<T>,
    ) -> impl Future<Output = Result<bool, Error<()>>> + Send + Sync + 'static + use<T> {
        let asked = self.port.ask((), self.port.command(command));
        async move { asked.await.map(|(_, answer)| answer) }
    }
}

/// A turn that this node has asked for.
struct OwnTurn {
    number: u64,
    by: PeerId,
    field: u32,
    when: When,
    published: Arc<Published>,
    zone: Option<&'static ZoneLabel>,
}

impl OwnTurn {
    /// The job that was taken in it, if there was one: its id, its attempts and itself. A job that is
    /// taken must have a guard, whatever becomes of the answer.
    async fn taken<T: Value>(
        &self,
        mut answer: Result<Reply, Unanswered>,
    ) -> Result<Option<(u64, u32, T)>, Error<()>> {
        loop {
            match answer {
                Ok(reply) => {
                    let taken = sealed::within(self.zone, || reply.decode());
                    return taken.map_err(|_| Error::Refused(()));
                }
                Err(Unanswered::Pending(call)) => answer = call.wait().await,
                Err(Unanswered::Unknown(by)) => {
                    // The state knows it as well, once it is that of the group.
                    join(self.when.reaches(Version(by)), self.when.online()).await;
                    let root = self.published.look();
                    let found =
                        root.state::<WorkKind<T>>(self.field).find_turn(self.by, self.number);
                    return Ok(found.map(|(id, job)| (id, job.attempts, job.value.value.clone())));
                }
                Err(Unanswered::Failed(error)) => return Err(error),
            }
        }
    }
}
