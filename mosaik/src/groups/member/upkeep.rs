//! The state of a member's scrubs, final backup and awaited restore.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use super::state::MemberState;
use crate::{
    groups::{replica::state::OperatorMarks, types::ids::MemberId},
    util::sync::Mutex,
};

#[derive(Default)]
pub(crate) struct MemberUpkeep {
    /// Written by the applier.
    pub(crate) marks: watch::Sender<OperatorMarks>,
    /// `None` on a node without a data directory.
    pub(crate) files: Mutex<Option<ScrubProgress>>,
    pub(crate) awaits_restore: AtomicBool,
    /// Shared with each entry of an operator that this leader has proposed, until it is applied.
    pub(crate) proposals: Arc<()>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct ScrubProgress {
    /// The last scrub that the member has completed.
    pub(crate) scrubbed_us: u64,
    /// The reason why it cannot complete a later one.
    pub(crate) error: Option<String>,
    #[serde(skip)]
    pub(crate) member: Option<MemberId>,
}

impl MemberUpkeep {
    /// Publishes the marks that scrubs and freezes have left in the state.
    pub(crate) fn set_marks(&self, marks: OperatorMarks) {
        self.marks.send_if_modified(|known| std::mem::replace(known, marks) != marks);
    }

    pub(crate) fn is_frozen(&self) -> bool {
        self.marks.borrow().is_frozen
    }

    /// Returns true if a freeze may precede an entry that is appended by now. Its `feed`s must then wait.
    pub(crate) fn may_be_frozen(&self) -> bool {
        Arc::strong_count(&self.proposals) > 1 || self.is_frozen()
    }

    pub(crate) fn awaits_restore(&self) -> bool {
        self.awaits_restore.load(Ordering::Relaxed)
    }
}

/// Returns true while the member's state is the empty one that a backup is to replace.
pub(crate) fn awaits_restore(core: &MemberState) -> bool {
    core.upkeep().awaits_restore() && core.origin().is_new()
}

impl ScrubProgress {
    /// Returns the progress of this node under its present member id.
    pub(crate) fn of(core: &MemberState) -> Self {
        let upkeep = core.upkeep();
        let member = core.node().map(|node| node.me());
        match upkeep.files.lock().clone() {
            Some(progress) if progress.member == member => progress,
            Some(_) => Self { member, ..Self::default() },
            None => Self { scrubbed_us: upkeep.marks.borrow().scrubbed_us, error: None, member },
        }
    }
}
