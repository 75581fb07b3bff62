//! The log that a member keeps between two incarnations.

use super::{FrozenReplica, LogPayload, Replica, RestoreError, Step};
use crate::{
    groups::types::{
        ids::IncarnationId,
        index::{Index, Term},
    },
    util::blob::{Blob, BlobSlice},
};

/// The last snapshot and the later entries of a stopped Raft node.
#[derive(Clone, Debug)]
pub(crate) struct RetainedLog {
    pub(crate) incarnation: IncarnationId,
    /// The term of the last entry.
    pub(crate) term: Term,
    pub(crate) snapshot: Option<Blob>,
    pub(crate) entries: Vec<(Term, LogPayload)>,
    /// The reason why the entries could not be read from the disk.
    pub(crate) error: Option<String>,
    /// The index of the last command that is known to be committed.
    pub(crate) committed: Index,
}

impl RetainedLog {
    pub(crate) fn apply_to(&self, replica: Replica) -> Result<FrozenReplica, RestoreError> {
        match &self.error {
            Some(error) => Err(RestoreError::Storage(error.clone())),
            None => apply_log(replica, self.snapshot.as_ref().map(Into::into), &self.entries),
        }
    }
}

/// Applies a snapshot and the entries after it to a new replica. It runs the user's code, and may
/// block.
pub(crate) fn apply_log(
    mut replica: Replica,
    snapshot: Option<BlobSlice<'_>>,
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
