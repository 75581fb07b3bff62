//! Families: many groups of one name and key, whose ids, members and leaders an upper layer chooses.

use std::sync::Arc;

use bytes::Bytes;

use super::{builder::log_failed_join, group::Group};
use crate::{
    groups::{
        AwaitedBackup, FailureCause, GroupConfig, Groups, MemberState, NoOp, StorageError, worker,
    },
    id::{GroupId, PeerId},
};

/// One group of a family.
#[derive(Clone, Debug)]
pub(crate) struct GroupInstance {
    pub(crate) id: GroupId,
    /// The name by which an operator's settings apply to all instances.
    pub(crate) family: Arc<str>,
    pub(crate) backup: Option<AwaitedBackup>,
}

/// A member of a group, as another one knows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ListedMember {
    pub(crate) peer: PeerId,
    pub(crate) votes: bool,
    /// Only a leader knows that of others.
    pub(crate) is_caught_up: bool,
}

impl MemberState {
    /// Returns true if this member hears from a leader, even if it has not caught up.
    pub(crate) fn has_leader(&self) -> bool {
        self.node().is_some_and(|node| node.is_in_touch())
    }

    /// Returns the members, unless this node knows none, or a membership change is under way.
    pub(crate) fn member_list(&self) -> Option<Vec<ListedMember>> {
        let node = self.node()?;
        let view = node.current_view().clone();
        if view.changing || view.members.joint {
            return None;
        }

        let settings = worker::autopilot_settings(self.config());
        let mut caught_up = node.progress();
        caught_up.retain(|other| {
            other.matched.is_some()
                && other.behind <= settings.lag
                && other.acknowledged.is_some_and(|age| age < settings.fresh)
        });

        let listed = view.members.iter().map(|member| {
            Some(ListedMember {
                peer: self.peer_of(member)?,
                votes: view.members.voters.contains(member),
                is_caught_up: *member == node.me()
                    || caught_up.iter().any(|other| other.member == *member),
            })
        });
        listed.collect()
    }
}

impl Groups {
    /// Tells the node's start-up that the program knows these groups, whether it opens them or not.
    pub(crate) fn add_instances(&self, instances: impl IntoIterator<Item = GroupId>) {
        self.0.instances.lock().extend(instances);
    }

    /// Returns true if the node is to await the restore of a family. Its owner then keeps the node unready.
    pub(crate) fn take_over_restore(&self, family: &GroupConfig) -> bool {
        self.named().on_opened(family)
    }

    /// Returns true if the disk holds a log of this group.
    pub(crate) fn is_stored(&self, group: &GroupId) -> bool {
        self.0.store_with_log(group).is_some()
    }

    /// Returns true if the disk holds a group that is not open, and whose name begins so.
    pub(crate) fn stores_closed_group(&self, prefix: &str) -> bool {
        let Some(store) = &self.0.node.store else { return false };
        let title = format!("group {prefix}");
        let me = self.0.node.discovery.me();

        let mut closed = store.groups().into_iter().filter(|group| !me.groups().contains(group));
        closed.any(|group| store.name_of(&group).is_some_and(|name| name.starts_with(&title)))
    }

    /// Returns the note that the owner of a family has stored; no bytes if there is none. It blocks.
    pub(crate) fn family_note(&self, family: &GroupId) -> Result<Bytes, StorageError> {
        self.0.node.store.as_ref().ok_or(StorageError::NoDataDir)?.family_note(family)
    }

    pub(crate) async fn store_family_note(
        &self,
        family: &GroupId,
        note: Bytes,
    ) -> Result<(), StorageError> {
        let store = self.0.node.store.as_ref().ok_or(StorageError::NoDataDir)?;
        store.store_family_note(family, note).await
    }

    /// Returns a handle that reports the failure of a whole family, as that of one group would.
    pub(crate) fn failed_family(&self, config: GroupConfig, cause: FailureCause) -> Group<NoOp> {
        log_failed_join(&config, &cause);
        self.0.ended(config, cause, NoOp)
    }
}
