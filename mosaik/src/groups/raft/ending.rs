//! The end of a node, in an order in which openraft has nothing to complain of: nobody waits for an
//! answer of its core any more when that stops, and its tasks, which end in any order, are not heard.

use std::{
    future::{Future, poll_fn},
    pin::{Pin, pin},
    sync::{
        Arc, PoisonError, RwLock,
        atomic::{AtomicBool, Ordering},
    },
    task::Poll,
    time::Duration,
};

use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tracing::{Dispatch, dispatcher};

use super::{errors::Stopped, node::Raft};

/// Openraft's core ends between two messages.
const SHUTDOWN: Duration = Duration::from_secs(2);

/// Whether a node has begun to end. Clones share it.
#[derive(Clone)]
pub(super) struct Ending {
    token: CancellationToken,
    /// Held for reading while a call of openraft is polled.
    calling: Arc<RwLock<()>>,
    silence: Silence,
}

impl Ending {
    /// `token` is cancelled when the node is to end.
    pub(super) fn new(token: CancellationToken, silence: Silence) -> Self {
        Self { token, calling: Arc::default(), silence }
    }

    /// A call of openraft, which is given up when the node ends. Calls do not nest.
    pub(super) async fn call<F: Future>(
        &self,
        mut call: Pin<&mut F>,
    ) -> Result<F::Output, Stopped> {
        let mut ended = pin!(self.token.cancelled());
        poll_fn(|cx| {
            let _calling = self.calling.read().unwrap_or_else(PoisonError::into_inner);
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

    /// Ends the node.
    pub(super) async fn end(&self, raft: &Raft) {
        self.token.cancel();
        // Calls that saw no end yet have got as far as they will.
        drop(self.calling.write().unwrap_or_else(PoisonError::into_inner));
        self.silence.begin();
        timeout(SHUTDOWN, raft.shutdown()).await.ok();
    }
}

/// Whether what tasks log is dropped. Clones share it.
#[derive(Clone, Debug, Default)]
pub(super) struct Silence(Arc<AtomicBool>);

impl Silence {
    fn begin(&self) {
        self.0.store(true, Ordering::Release);
    }

    /// Runs a task that is not heard once the silence has begun.
    pub(super) async fn over<F: Future>(self, task: F) -> F::Output {
        let mut task = pin!(task);
        poll_fn(|cx| match self.0.load(Ordering::Acquire) {
            true => dispatcher::with_default(&Dispatch::none(), || task.as_mut().poll(cx)),
            false => task.as_mut().poll(cx),
        })
        .await
    }
}
