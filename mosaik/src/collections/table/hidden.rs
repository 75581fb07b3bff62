//! Entries that have expired, and are still stored.
//!
//! One command expires all that are due, as members of earlier releases do. Removing many would delay
//! the writes behind it, so it hides them from reads, commands and snapshots, and removes only a batch.
//! The leader sends further commands until the rest are gone.

use crate::collections::store::{EntryExpiry, ExpiryIndex, ExpiryTrigger, Owner};

/// Selects the hidden entries of a table by their expiry.
#[derive(Clone, Default)]
pub(super) struct HiddenEntries {
    until: Option<u64>,
    owners: Vec<Owner>,
    count: usize,
}

impl HiddenEntries {
    pub(super) fn count(&self) -> usize {
        self.count
    }

    #[inline]
    pub(super) fn covers(&self, expiry: Option<EntryExpiry>) -> bool {
        expiry.is_some_and(|expiry| match expiry {
            EntryExpiry::Until(deadline) => Some(deadline) <= self.until,
            EntryExpiry::Of(owner) => self.owners.contains(&owner),
        })
    }

    /// Returns the keys that a trigger expires, without the hidden ones.
    pub(super) fn due<'a>(
        &self,
        index: &'a ExpiryIndex,
        trigger: &ExpiryTrigger,
    ) -> impl Iterator<Item = &'a [u8]> + use<'a> {
        let first = match trigger {
            ExpiryTrigger::Until(_) => self.until.map_or(Some(0), |until| until.checked_add(1)),
            ExpiryTrigger::Of(owner) => (!self.owners.contains(owner)).then_some(0),
        };
        first.map(|first| index.due_from(first, trigger)).into_iter().flatten()
    }

    /// Hides the `count` entries that are [due](Self::due).
    pub(super) fn add(&mut self, trigger: &ExpiryTrigger, count: usize) {
        self.count += count;
        match *trigger {
            _ if count == 0 => {}
            ExpiryTrigger::Until(now) => self.until = Some(now),
            ExpiryTrigger::Of(owner) => self.owners.push(owner),
        }
    }

    pub(super) fn keys<'a>(&'a self, index: &'a ExpiryIndex) -> impl Iterator<Item = &'a [u8]> {
        let owners = self.owners.iter().copied().map(ExpiryTrigger::Of);
        let triggers = self.until.map(ExpiryTrigger::Until).into_iter().chain(owners);
        triggers.flat_map(|trigger| index.due_from(0, &trigger))
    }

    /// Notes that an entry has left the table. Returns true if it was hidden.
    pub(super) fn forget(&mut self, expiry: Option<EntryExpiry>) -> bool {
        let was_hidden = self.covers(expiry);
        match self.count {
            _ if !was_hidden => {}
            1 => *self = Self::default(),
            _ => self.count -= 1,
        }
        was_hidden
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use proptest::prelude::*;

    use super::*;
    use crate::collections::{
        fuzzing::origin,
        table::{EntryTable, TableEvent, entry::entry},
    };

    type Table = EntryTable<u8, u8>;

    fn owner(life: u64) -> Owner {
        Owner { peer: origin().caller, life }
    }

    /// Applies a step. Returns whether it has found its key, and the keys that its events name as gone.
    fn apply(
        table: &mut Table,
        (action, key, time): (u8, u8, u64),
        purged: usize,
        events: &mut Vec<TableEvent<u8, u8>>,
    ) -> (bool, Vec<u8>) {
        let (found, first) = (table.get(&key).is_some(), events.len());
        let emit = &mut |event| events.push(event);
        let expiry = match action {
            0..=3 => Some(EntryExpiry::Of(owner(time % 2))),
            4 => None,
            _ => Some(EntryExpiry::Until(time)),
        };
        match action {
            20 => table.take(&[key], emit),
            21 => table.expire(&ExpiryTrigger::Until(time), purged, emit),
            22 => table.expire(&ExpiryTrigger::Of(owner(time % 2)), purged, emit),
            _ => table.put(entry(&[key], &[action], expiry).unwrap(), emit),
        }
        let gone = events[first..].iter().filter_map(|event| match event {
            TableEvent::Inserted { before, .. } => before.as_ref(),
            TableEvent::Removed(entry) | TableEvent::Expired(entry) => Some(entry),
            _ => None,
        });
        (found, gone.map(|entry| entry.0.key).collect())
    }

    fn encoded(table: &Table) -> bytes::BytesMut {
        let mut out = bytes::BytesMut::new();
        table.encode(&mut out);
        assert_eq!((out.len(), table.iter().count()), (table.size(), table.len()));
        table.encode_owned(origin().caller, &mut out);
        out
    }

    proptest! {
        #[test]
        fn hiding_entries_equals_removing_them(
            steps in prop::collection::vec((0..23_u8, 0..40_u8, 0..30_u64), 0..200),
        ) {
            let [mut hiding, mut removing, mut redone] = [(); 3].map(|()| Table::default());
            for step in steps {
                let mut events = Vec::new();
                let expected = apply(&mut removing, step, usize::MAX, &mut Vec::new());
                prop_assert_eq!(apply(&mut hiding, step, 1, &mut events), expected);
                redone.redo(&events);
                prop_assert_eq!(encoded(&hiding), encoded(&removing));
                prop_assert_eq!(redone.expiries(), hiding.expiries());
                prop_assert!(redone == removing);
                let keys = |table: &Table| -> Vec<u8> { table.clone().into_iter().map(|it| it.key).collect() };
                prop_assert_eq!(keys(&hiding), keys(&removing));
            }
        }
    }

    #[test]
    fn repeated_commands_or_new_entries_free_the_hidden_ones() {
        let insert = |table: &mut Table, key: u8, deadline| {
            let entry = Arc::new(entry(&[key], &[0], Some(EntryExpiry::Until(deadline))).unwrap());
            table.set(entry);
        };
        let mut table = Table::default();
        (0..100).for_each(|key| insert(&mut table, key, 1));
        table.expire(&ExpiryTrigger::Until(1), 10, &mut drop);
        assert_eq!((table.len(), table.entries.len()), (0, 90));
        let mut written = table.clone();
        (0..9).for_each(|_| table.expire(&ExpiryTrigger::Until(2), 10, &mut drop));
        assert!(table.entries.len() == 0 && table.expiries().is_empty());
        (100..145).for_each(|key| insert(&mut written, key, 2));
        assert_eq!(written.entries.len(), 45);
    }
}
