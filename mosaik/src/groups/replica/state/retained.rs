//! The log that a member keeps between two incarnations.

use super::{FrozenReplica, LogPayload, Replica, RestoreError, Step};
use crate::{
    groups::types::{
        ids::IncarnationId,
        index::{Index, Term},
    },
    util::rope::Rope,
};

/// The last snapshot and the later entries of a stopped Raft node.
#[derive(Clone, Debug)]
pub(crate) struct RetainedLog {
    pub(crate) incarnation: IncarnationId,
    /// The term of the last entry.
    pub(crate) term: Term,
    pub(crate) snapshot: Option<Rope>,
    pub(crate) entries: Vec<(Term, LogPayload)>,
    /// The index of the last command that is known to be committed.
    pub(crate) committed: Index,
}

impl RetainedLog {
    pub(crate) fn apply_to(&self, replica: Replica) -> Result<FrozenReplica, RestoreError> {
        apply_log(replica, self.snapshot.as_ref().map(Rope::to_bytes).as_deref(), &self.entries)
    }
}

/// Applies a snapshot and the entries after it to a new replica. It runs the user's code, and may
/// block.
pub(crate) fn apply_log(
    mut replica: Replica,
    snapshot: Option<&[u8]>,
    entries: &[(Term, LogPayload)],
) -> Result<FrozenReplica, RestoreError> {
    let mut outcomes = Vec::new();
    if let Some(snapshot) = snapshot {
        replica.restore(snapshot, &mut outcomes)?;
    }

    for (at, (term, entry)) in entries.iter().enumerate() {
        outcomes.clear();
        match replica.apply(*term, entry, &mut outcomes) {
            Step::Done => {}
            Step::Begin | Step::Replace => drop(replica.begin()?),
            Step::Rebuild(panicked) => {
                replica.rebuild(panicked, snapshot, &entries[..=at], &mut outcomes)?;
            }
        }
    }

    replica.publish();
    Ok(replica.freeze())
}
