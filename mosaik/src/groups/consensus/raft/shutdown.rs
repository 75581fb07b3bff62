//! Shuts a Raft node down without spurious errors from openraft. Pending calls are cancelled before
//! its core stops, and the log output of its tasks, which end in any order, is dropped.

use std::{
    future::{Future, poll_fn},
    pin::{Pin, pin},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::Poll,
    time::Duration,
};

use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tracing::{Dispatch, dispatcher};

use super::{errors::Stopped, log_filter::filtered, node::Raft};
use crate::util::sync::RwLock;

/// The longest wait for openraft's core, which stops between two messages.
const SHUTDOWN: Duration = Duration::from_secs(2);

/// Coordinates the shutdown of a Raft node. Clones share their state.
#[derive(Clone)]
pub(super) struct RaftShutdown {
    token: CancellationToken,
    /// Read-locked while a call into openraft is polled.
    calling: Arc<RwLock<()>>,
    silence: LogSilencer,
}

impl RaftShutdown {
    /// Cancelling `token` begins the shutdown.
    pub(super) fn new(token: CancellationToken, silence: LogSilencer) -> Self {
        Self { token, calling: Arc::default(), silence }
    }

    /// Runs a call into openraft, and cancels it on shutdown. Calls must not nest.
    pub(super) async fn call<F: Future>(&self, call: Pin<&mut F>) -> Result<F::Output, Stopped> {
        let mut call = pin!(filtered(call));
        let mut ended = pin!(self.token.cancelled());
        poll_fn(|cx| {
            let _calling = self.calling.read();
            match ended.as_mut().poll(cx) {
                Poll::Ready(()) => Poll::Ready(Err(Stopped)),
                Poll::Pending => call.as_mut().poll(cx).map(Ok),
            }
        })
        .await
    }

    /// Drops what openraft logs from now on.
    pub(super) fn silence(&self) {
        self.silence.begin();
    }

    /// Cancels pending calls, then stops openraft.
    pub(super) async fn end(&self, raft: &Raft) {
        self.token.cancel();
        // Waits for polls that began before the cancellation.
        drop(self.calling.write());
        self.silence.begin();
        timeout(SHUTDOWN, filtered(raft.shutdown())).await.ok();
    }
}

/// A switch that drops the log output of tasks. Clones share it.
#[derive(Clone, Debug, Default)]
pub(super) struct LogSilencer(Arc<AtomicBool>);

impl LogSilencer {
    fn begin(&self) {
        self.0.store(true, Ordering::Release);
    }

    /// Runs a task, and drops its log output once the switch is set.
    pub(super) async fn over<F: Future>(self, task: F) -> F::Output {
        let mut task = pin!(task);
        poll_fn(|cx| match self.0.load(Ordering::Acquire) {
            true => dispatcher::with_default(&Dispatch::none(), || task.as_mut().poll(cx)),
            false => task.as_mut().poll(cx),
        })
        .await
    }
}
