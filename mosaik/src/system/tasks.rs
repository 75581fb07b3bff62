//! Every task of a node is spawned here: tied to its owner, named for tracing, its panic reported.

use std::{
    any::Any,
    future::{Future, poll_fn},
    panic::{AssertUnwindSafe, catch_unwind},
    pin::{Pin, pin},
    task::{Context, Poll, Waker},
    time::Duration,
};

use futures::{FutureExt, future::BoxFuture};
use tokio::{
    runtime::Handle,
    time::{Instant, error::Elapsed},
};
use tokio_util::{
    sync::{CancellationToken, DropGuard},
    task::TaskTracker,
};
use tracing::Instrument;

use crate::{
    id::{GroupId, NetworkId, PeerId, StreamId},
    system::{
        panics::{confidential_future, confidentially, panic_text},
        spans::{self, SpanIds},
    },
};

/// The tasks of one owner: they end when it is cancelled, and can be waited for.
///
/// A child is cancelled with its parent, never the other way round; all of a node's tasks are
/// counted by one tracker, so that a shutdown can detect when the last one has ended.
///
/// Tasks always run on the runtime in which the node was built. Users open and drop handles on
/// threads without a runtime, and in other runtimes, which may end earlier.
///
/// Work is boxed before it reaches tokio, whose task code would otherwise be compiled again for each
/// kind of work. An unboxed future would also be stored twice by each future around it.
#[derive(Clone, Debug)]
pub(crate) struct Tasks {
    token: CancellationToken,
    tracker: TaskTracker,
    /// `None` if created outside a runtime; each task then runs on the runtime that spawns it.
    runtime: Option<Handle>,
    /// The fields of the tasks' spans.
    ids: SpanIds,
    /// True if they run [`confidentially`].
    is_in_zone: bool,
}

impl Tasks {
    /// Tasks of the runtime in which this is called.
    pub(crate) fn new() -> Self {
        let token = CancellationToken::new();
        let tracker = TaskTracker::new();
        let runtime = Handle::try_current().ok();
        Self { token, tracker, runtime, ids: SpanIds::default(), is_in_zone: false }
    }

    /// Like [`Tasks::new`], for tasks whose spans name their node.
    pub(crate) fn of_node(network: &NetworkId, node: &PeerId) -> Self {
        Self { ids: SpanIds::of_node(network, node), ..Self::new() }
    }

    /// Returns the same set; the spans of tasks that are spawned through it name the peer.
    pub(crate) fn for_peer(&self, peer: &PeerId) -> Self {
        Self { ids: self.ids.with_peer(peer), ..self.clone() }
    }

    /// Like [`Tasks::for_peer`], for a stream.
    pub(crate) fn for_stream(&self, stream: &StreamId) -> Self {
        Self { ids: self.ids.with_stream(stream), ..self.clone() }
    }

    /// Like [`Tasks::for_peer`], for a group.
    pub(crate) fn for_group(&self, group: &GroupId) -> Self {
        Self { ids: self.ids.with_group(group), ..self.clone() }
    }

    /// Returns the same set; work that is started through it runs [`confidentially`].
    pub(crate) fn in_zone(self, is_in_zone: bool) -> Self {
        Self { is_in_zone, ..self }
    }

    pub(crate) fn ids(&self) -> &SpanIds {
        &self.ids
    }

    /// Returns a child set, which is cancelled with this one or on its own.
    pub(crate) fn child(&self) -> Self {
        let tracker = self.tracker.clone();
        let runtime = self.runtime.clone();
        Self { token: self.token.child_token(), tracker, runtime, ..*self }
    }

    /// Runs `future` until it ends or the owner is cancelled, whichever comes first. `name` is
    /// `subsystem.task`; see [`spans::task`].
    pub(crate) fn spawn<F>(&self, name: &'static str, future: F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.spawn_boxed(name, Box::pin(future));
    }

    fn spawn_boxed(&self, name: &'static str, future: BoxFuture<'static, ()>) {
        let cancellable = self.token.clone().run_until_cancelled_owned(future);
        self.spawn_uncancelled(name, cancellable.map(drop));
    }

    /// Polls `future` once in the calling task, and spawns it only if it is pending.
    pub(crate) fn begin<F>(&self, name: &'static str, future: F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.begin_boxed(name, Box::pin(future));
    }

    fn begin_boxed(&self, name: &'static str, mut future: BoxFuture<'static, ()>) {
        // A no-op waker is enough: the spawned task polls again with its own.
        let poll = || future.as_mut().poll(&mut Context::from_waker(Waker::noop()));
        match catch_unwind(AssertUnwindSafe(|| confidentially(self.is_in_zone, poll))) {
            Ok(Poll::Pending) => self.spawn_boxed(name, future),
            polled => report(name, polled.map(drop)),
        }
    }

    /// Runs `future` to completion. It must watch [`Tasks::token`] itself, which lets it send final
    /// messages or clean up when the owner is cancelled.
    pub(crate) fn spawn_uncancelled<F>(&self, name: &'static str, future: F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.spawn_tracked(name, Box::pin(future));
    }

    fn spawn_tracked(&self, name: &'static str, future: BoxFuture<'static, ()>) {
        let span = spans::task(name, &self.ids);
        let future = confidential_future(self.is_in_zone, future);
        let task = async move {
            report(name, AssertUnwindSafe(future).catch_unwind().await);
        };
        let task = task.instrument(span);

        match &self.runtime {
            Some(runtime) => self.tracker.spawn_on(task, runtime),
            None => self.tracker.spawn(task),
        };
    }

    /// Runs work that may block, such as that of file systems, on a thread of its own. It is not cut
    /// short when the owner is cancelled. `None` if it panicked, or never ran because the runtime is
    /// ending.
    pub(crate) async fn blocking<T: Send + 'static>(
        &self,
        name: &'static str,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        let output = self.blocking_boxed(name, Box::new(|| Box::new(work()))).await?;
        output.downcast().ok().map(|output| *output)
    }

    /// Drops a large value on a thread that may block.
    pub(crate) fn drop_elsewhere(&self, value: impl Send + 'static) {
        let tasks = self.clone();
        self.spawn_uncancelled("drop", async move {
            tasks.blocking("drop", move || drop(value)).await;
        });
    }

    async fn blocking_boxed(
        &self,
        name: &'static str,
        work: Box<dyn FnOnce() -> Box<dyn Any + Send> + Send>,
    ) -> Option<Box<dyn Any + Send>> {
        let is_in_zone = self.is_in_zone;
        let work = move || confidentially(is_in_zone, work);
        let running = match &self.runtime {
            Some(runtime) => self.tracker.spawn_blocking_on(work, runtime),
            None => self.tracker.spawn_blocking(work),
        };

        match running.await {
            Ok(done) => Some(done),
            Err(error) => {
                if error.is_panic() {
                    tracing::error!(
                        task = name,
                        "blocking work panicked; report the bug with this line, and restart the node"
                    );
                }
                None
            }
        }
    }

    /// Sleeps on the node's runtime, even after the node has ended. Returns early if the runtime has.
    pub(crate) async fn pause(&self, time: Duration) {
        if let Some(runtime) = &self.runtime {
            let _ = runtime.spawn(async move { tokio::time::sleep(time).await }).await;
        }
    }

    /// Polls `future` in the context of the node's runtime, so that timers work on any executor.
    pub(crate) async fn entered<F: Future>(&self, future: F) -> F::Output {
        let mut future = pin!(future);
        poll_fn(|cx| {
            let _entered = self.runtime.as_ref().map(Handle::enter);
            future.as_mut().poll(cx)
        })
        .await
    }

    /// Like [`Tasks::entered`], but returns `None` once the owner is cancelled: the runtime may have
    /// ended, and its timers would panic.
    pub(crate) async fn until_cancelled<F: Future>(&self, future: F) -> Option<F::Output> {
        tokio::select! {
            biased;
            () = self.token.cancelled() => None,
            output = self.entered(future) => Some(output),
        }
    }

    pub(crate) fn token(&self) -> &CancellationToken {
        &self.token
    }

    pub(crate) fn cancel(&self) {
        self.token.cancel();
    }

    /// Cancels these tasks when the guard is dropped.
    pub(crate) fn cancel_on_drop(&self) -> DropGuard {
        self.token.clone().drop_guard()
    }

    /// Returns the number of the node's running tasks.
    pub(crate) fn running(&self) -> usize {
        self.tracker.len()
    }

    /// Waits until no task of the node is left; call [`Tasks::cancel`] first.
    pub(crate) async fn ended(&self) {
        self.tracker.close();
        self.tracker.wait().await;
    }
}

/// Like tokio's `timeout`, but creates a timer only if the first poll is pending. It takes `work`
/// by reference because the returned future would otherwise store it twice.
pub(crate) async fn timeout<F: Future>(
    time: Duration,
    mut work: Pin<&mut F>,
) -> Result<F::Output, Elapsed> {
    match poll_fn(|cx| Poll::Ready(work.as_mut().poll(cx))).await {
        Poll::Ready(done) => Ok(done),
        Poll::Pending => tokio::time::timeout(time, work).await,
    }
}

/// Like `timeout`, with a deadline.
pub(crate) async fn timeout_at<F: Future>(
    end: Instant,
    mut work: Pin<&mut F>,
) -> Result<F::Output, Elapsed> {
    match poll_fn(|cx| Poll::Ready(work.as_mut().poll(cx))).await {
        Poll::Ready(done) => Ok(done),
        Poll::Pending => tokio::time::timeout_at(end, work).await,
    }
}

fn report(task: &'static str, outcome: Result<(), Box<dyn Any + Send>>) {
    if let Err(panic) = outcome {
        tracing::error!(
            task,
            panic = panic_text(&*panic),
            "a task panicked; report the bug with this line, and restart the node"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn panic_ends_one_task_only() {
        let tasks = Tasks::new();
        tasks.spawn("bad", async { panic!("on purpose") });
        tasks.spawn("idle", std::future::pending());
        while tasks.running() > 1 {
            tokio::task::yield_now().await;
        }
        tasks.cancel();
        tasks.ended().await;
        assert_eq!(tasks.running(), 0);
    }

    #[tokio::test]
    async fn begin_polls_once_and_spawns_if_pending() {
        let tasks = Tasks::new();
        let (sender, mut receiver) = tokio::sync::mpsc::unbounded_channel();
        let first_sender = sender.clone();
        tasks.begin("short", async move { first_sender.send(1).unwrap() });
        assert_eq!(receiver.try_recv(), Ok(1));
        tasks.begin("bad", async { panic!("on purpose") });
        assert_eq!(tasks.running(), 0);
        tasks.begin("long", async move {
            tokio::task::yield_now().await;
            sender.send(2).unwrap();
        });
        assert_eq!((receiver.try_recv().ok(), tasks.running()), (None, 1));
        assert_eq!(receiver.recv().await, Some(2));
    }

    #[test]
    fn tasks_run_on_the_runtime_of_their_node() {
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        let tasks = runtime.block_on(async { Tasks::new() });
        let (sender, mut receiver) = tokio::sync::mpsc::unbounded_channel();
        let spawn = |tasks: &Tasks, number| {
            let sender = sender.clone();
            tasks.child().spawn("late", async move {
                let _ = sender.send(number);
            });
        };
        spawn(&tasks, 1);
        assert_eq!(runtime.block_on(receiver.recv()), Some(1));
        drop(runtime);
        spawn(&tasks, 2);
        assert!(receiver.try_recv().is_err(), "there is nowhere to run");
        assert_eq!(tasks.running(), 0);
    }

    #[tokio::test]
    async fn child_ends_with_its_parent_and_not_the_other_way_round() {
        let parent = Tasks::new();
        let child = parent.child();
        child.cancel();
        assert!(!parent.token().is_cancelled());
        let child = parent.child();
        parent.cancel();
        assert!(child.token().is_cancelled());
    }
}
