//! The state of a member's scrubs and final backup.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use super::{condition::Content, state::MemberState};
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

impl MemberState {
    /// Returns true if a freeze may precede an entry that is appended by now. Its `feed`s must then wait.
    pub(crate) fn may_be_frozen(&self) -> bool {
        Arc::strong_count(&self.upkeep().proposals) > 1
            || self.condition().content == Content::Frozen
    }

    /// Makes the member await a restore until it has a state. Call it before the member starts.
    pub(crate) fn await_restore(&self) {
        self.condition.send_modify(|known| known.content = Content::AwaitsRestore);
    }

    pub(crate) fn awaits_restore(&self) -> bool {
        self.condition().content == Content::AwaitsRestore
    }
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
