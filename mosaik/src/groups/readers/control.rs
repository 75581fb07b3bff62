//! The requests of a reader's handles to its task.

use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;

use crate::{groups::raft::SnapshotSource, util::sync::Mutex};

type FreezeRequest = oneshot::Sender<Box<dyn SnapshotSource>>;

/// Makes a reader an observer, or copies its state. Only a reader's task serves it.
#[derive(Default)]
pub(crate) struct ReaderControl {
    raft_required: CancellationToken,
    freezes: Mutex<Option<mpsc::Sender<FreezeRequest>>>,
}

impl ReaderControl {
    pub(crate) fn require_raft(&self) {
        self.raft_required.cancel();
    }

    pub(crate) fn requires_raft(&self) -> bool {
        self.raft_required.is_cancelled()
    }

    pub(super) async fn raft_required(&self) {
        self.raft_required.cancelled().await;
    }

    /// Returns the state of a tailing reader, if this is one and it has a state.
    pub(crate) async fn freeze(&self) -> Option<Box<dyn SnapshotSource>> {
        let (freezes, (request, frozen)) = (self.freezes.lock().clone()?, oneshot::channel());
        freezes.send(request).await.ok()?;
        frozen.await.ok()
    }

    /// Returns the requests of [`Self::freeze`].
    pub(super) fn serve_freezes(&self) -> mpsc::Receiver<FreezeRequest> {
        let (freezes, requests) = mpsc::channel(1);
        *self.freezes.lock() = Some(freezes);
        requests
    }
}
