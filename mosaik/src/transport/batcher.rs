//! Packs requests that are ready together into one packet.
//!
//! A tokio worker next runs the task that was woken last. After a write that is the task that sends
//! the connection's packets, so each request would leave in its own packet. The batcher wakes a
//! no-op task after the write: the connection then runs after the tasks that are already ready, and
//! sends all their writes together. If tokio changes its scheduling order, only this optimisation
//! is lost.

use std::{future::poll_fn, sync::OnceLock, task::Poll, task::Waker};

/// Delays the packets of one connection until the tasks that are ready now have run.
#[derive(Debug, Default)]
pub(super) struct PacketBatcher {
    /// Wakes the no-op task.
    idler: OnceLock<Waker>,
}

impl PacketBatcher {
    /// Runs the no-op task. Never completes.
    pub(super) async fn run(&self) {
        poll_fn(|cx| {
            self.idler.get_or_init(|| cx.waker().clone());
            Poll::Pending
        })
        .await
    }

    /// Lets the tasks that are ready write before the connection sends; call it after a write.
    pub(super) fn yield_to_writers(&self) {
        if let Some(idler) = self.idler.get() {
            idler.wake_by_ref();
        }
    }
}
