//! The requests of a reader's handles to its task.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;

use crate::{groups::consensus::raft::SnapshotSource, util::sync::Mutex};

type FreezeRequest = oneshot::Sender<Box<dyn SnapshotSource>>;

/// Makes a reader an observer, or copies its state. Only a reader's task serves it.
#[derive(Default)]
pub(crate) struct ReaderControl {
    is_observer: AtomicBool,
    raft_required: CancellationToken,
    freezes: Mutex<Option<mpsc::Sender<FreezeRequest>>>,
}

impl ReaderControl {
    pub(crate) fn new(is_observer: bool) -> Self {
        Self { is_observer: is_observer.into(), ..Self::default() }
    }

    pub(crate) fn is_observer(&self) -> bool {
        self.is_observer.load(Relaxed)
    }

    /// Returns false if it was no observer.
    pub(crate) fn enlist(&self) -> bool {
        self.require_raft();
        self.is_observer.swap(false, Relaxed)
    }

    /// Makes a reader that tails a member, or may do so later, an observer until it leaves.
    pub(crate) fn require_raft(&self) {
        if self.is_observer() {
            self.raft_required.cancel();
        }
    }

    pub(crate) fn requires_raft(&self) -> bool {
        self.raft_required.is_cancelled()
    }

    pub(crate) async fn raft_required(&self) {
        self.raft_required.cancelled().await;
    }

    /// Returns the state of a tailing reader, if this is one and it has a state.
    pub(crate) async fn freeze(&self) -> Option<Box<dyn SnapshotSource>> {
        let freezes = self.freezes.lock().clone()?;
        let (request, frozen) = oneshot::channel();
        freezes.send(request).await.ok()?;
        frozen.await.ok()
    }

    /// Returns the requests of [`Self::freeze`].
    pub(crate) fn serve_freezes(&self) -> mpsc::Receiver<FreezeRequest> {
        let (freezes, requests) = mpsc::channel(1);
        *self.freezes.lock() = Some(freezes);
        requests
    }
}
