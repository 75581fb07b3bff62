//! Remembers the founding of a group that this node has seen, so that an empty copy does not pass for it.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{groups::types::ids::IncarnationId, util::sync::Mutex};

/// The most merged foundings that a member names. Beyond it, the oldest is forgotten.
const MAX_MERGED: usize = 8;
/// The time after which a reader reports a refused founding. Before it, the news of a merge may be on its way.
pub(crate) const REFUSAL_DELAY: Duration = Duration::from_secs(5);

/// The cause and the remedy of a refused founding. It follows the group's name.
pub(crate) const FOUNDED_ANEW: &str = "was founded anew, without the stored state that this node has seen; start its members with their \
    data directories, or restore a backup. After a deliberate reset, restart this node";

/// The beginning of a member's state, as that member reports it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct GroupFounding {
    /// The incarnation that was founded. Reforming and recovering keep it.
    pub(crate) root: IncarnationId,
    pub(crate) is_restored: bool,
    pub(crate) is_on_disk: bool,
    /// The roots of the logs that this member has handed over since it started.
    #[serde(deserialize_with = "crate::schema::at_most::<MAX_MERGED, _, _>")]
    pub(crate) merged: Vec<IncarnationId>,
}

/// The founding that has last served a member, a reader or a client in this process.
#[derive(Debug, Default)]
pub(crate) struct SeenFounding(Mutex<SeenFoundingState>);

#[derive(Debug, Default)]
struct SeenFoundingState {
    founding: Option<GroupFounding>,
    /// The root into which that founding was merged, by the word of one of its members.
    successor: Option<IncarnationId>,
    /// See [`GroupFounding::merged`].
    merged: Vec<IncarnationId>,
}

impl SeenFounding {
    /// Returns what this node reports as a member.
    pub(crate) fn own(&self) -> Option<GroupFounding> {
        let state = self.0.lock();
        Some(GroupFounding { merged: state.merged.clone(), ..state.founding.clone()? })
    }

    pub(crate) fn merged(&self) -> Vec<IncarnationId> {
        self.0.lock().merged.clone()
    }

    pub(crate) fn is_on_disk(&self) -> bool {
        self.0.lock().founding.as_ref().is_some_and(|seen| seen.is_on_disk)
    }

    pub(crate) fn record(&self, founding: GroupFounding) {
        let mut state = self.0.lock();
        state.successor.take_if(|successor| *successor == founding.root);
        state.founding = Some(founding);
    }

    /// Records that this member leaves an incarnation with its log, which it hands to the next.
    pub(crate) fn on_log_retained(&self, root: IncarnationId) {
        let merged = &mut self.0.lock().merged;
        merged.retain(|other| *other != root);
        merged.truncate(MAX_MERGED - 1);
        merged.insert(0, root);
    }

    /// Records that a member of `root` has handed over the logs of `merged`.
    pub(crate) fn on_merged(&self, root: IncarnationId, merged: &[IncarnationId]) {
        let mut state = self.0.lock();
        if state
            .founding
            .as_ref()
            .is_some_and(|seen| seen.root != root && merged.contains(&seen.root))
        {
            state.successor = Some(root);
        }
    }

    /// Returns false for a founding that does not continue the stored state which this node has seen.
    pub(crate) fn accepts(&self, root: IncarnationId, is_restored: bool) -> bool {
        let state = self.0.lock();
        let Some(seen) = state.founding.as_ref().filter(|seen| seen.is_on_disk) else {
            return true;
        };

        // Of two restored groups, the later has replaced the earlier.
        let replaces = is_restored && (root > seen.root || !seen.is_restored);
        root == seen.root || state.successor == Some(root) || replaces
    }

    /// Records a member's founding, if it is accepted.
    pub(crate) fn admit(&self, founding: &GroupFounding) -> bool {
        self.on_merged(founding.root, &founding.merged);
        let is_accepted = self.accepts(founding.root, founding.is_restored);
        if is_accepted {
            self.record(founding.clone());
        }
        is_accepted
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stored(number: u64, is_restored: bool) -> GroupFounding {
        let root = IncarnationId::new(number, [0; 16]);
        GroupFounding { root, is_restored, is_on_disk: true, merged: Vec::new() }
    }

    #[test]
    fn stored_founding_gives_way_only_to_a_merge_or_a_later_restore() {
        let seen = SeenFounding::default();
        assert!(seen.admit(&GroupFounding { is_on_disk: false, ..stored(1, false) }));
        assert!(seen.admit(&stored(2, false)));
        assert!(!seen.admit(&stored(3, false)) && !seen.admit(&stored(1, false)));

        assert!(
            seen.admit(&GroupFounding { merged: vec![stored(2, false).root], ..stored(3, false) })
        );
        assert!(seen.admit(&stored(3, false)) && !seen.admit(&stored(2, false)));

        assert!(seen.admit(&stored(5, true)));
        assert!(!seen.admit(&stored(4, true)) && seen.admit(&stored(6, true)));
    }
}
