//! Keeps a member's previous log on disk while it catches up in another incarnation.
//!
//! Each method returns when its change is synced, or the node stops.

use std::collections::BTreeSet;

use super::{change::StoredChange, store::DiskStore};
use crate::id::GroupId;

pub(super) fn reserve_of(group: GroupId) -> GroupId {
    group.derive("retained")
}

impl DiskStore {
    pub(crate) fn has_reserve(&self, group: GroupId) -> bool {
        self.read(&reserve_of(group), |_| ()).is_some()
    }

    /// Returns true if the group has a log, or one in reserve.
    pub(crate) fn holds(&self, group: &GroupId) -> bool {
        self.read(group, |member| member.last_index()).flatten().is_some()
            || self.has_reserve(*group)
    }

    /// Like [`Self::groups`], without the ids under which logs are in reserve.
    pub(crate) fn held_groups(&self) -> BTreeSet<GroupId> {
        let mut groups = BTreeSet::from_iter(self.groups());
        for group in self.members() {
            if groups.remove(&reserve_of(group)) {
                groups.insert(group);
            }
        }
        groups
    }

    /// Sets the stored member aside, unless an earlier one is.
    pub(crate) async fn reserve(&self, group: GroupId) {
        if !self.has_reserve(group) {
            self.write(group, vec![StoredChange::MoveTo(reserve_of(group))]).await;
        }
    }

    /// Replaces the stored member with the one that was set aside, if there is one.
    pub(crate) async fn reinstate(&self, group: GroupId) {
        if self.has_reserve(group) {
            self.write(reserve_of(group), vec![StoredChange::MoveTo(group)]).await;
        }
    }

    pub(crate) async fn drop_reserve(&self, group: GroupId) {
        if self.has_reserve(group) {
            self.write(reserve_of(group), vec![StoredChange::Remove]).await;
        }
    }
}
