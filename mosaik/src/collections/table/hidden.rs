//! Entries that have expired, and are still stored.
//!
//! One command expires all that are due. Removing many would
//! delay the writes behind it, so it hides them from reads, commands and snapshots, and removes only
//! a batch. The leader sends further commands until the rest are gone.

use imbl::OrdSet;

use crate::collections::store::{EntryExpiry, ExpiryIndex, ExpiryTrigger, Owner};

/// Selects the hidden entries of a table.
#[derive(Clone, Default)]
pub(super) struct HiddenEntries {
    /// Entries with a deadline up to this one are hidden. They are still in the [`ExpiryIndex`].
    until: Option<u64>,
    /// The keys that an owner had when it was gone. It may return and insert others.
    owned: Vec<(Owner, OrdSet<Box<[u8]>>)>,
    count: usize,
}

impl HiddenEntries {
    pub(super) fn count(&self) -> usize {
        self.count
    }

    #[inline]
    pub(super) fn covers(&self, expiry: Option<EntryExpiry>, key: &[u8]) -> bool {
        expiry.is_some_and(|expiry| match expiry {
            EntryExpiry::Until(deadline) => self.covers_deadline(deadline),
            EntryExpiry::Of(owner) => {
                self.owned.iter().any(|(other, keys)| *other == owner && keys.contains(key))
            }
        })
    }

    pub(super) fn covers_deadline(&self, deadline: u64) -> bool {
        Some(deadline) <= self.until
    }

    /// Returns the keys that a trigger expires, without the hidden ones.
    pub(super) fn due<'a>(
        &self,
        index: &'a ExpiryIndex,
        trigger: &ExpiryTrigger,
    ) -> impl Iterator<Item = &'a [u8]> + use<'a> {
        let first = self.until.map_or(0, |until| until.saturating_add(1));
        let is_hidden = matches!(*trigger, ExpiryTrigger::Until(now) if self.covers_deadline(now));
        (!is_hidden).then(|| index.due_from(first, trigger)).into_iter().flatten()
    }

    /// Hides the `count` entries that are [due](Self::due).
    pub(super) fn add(&mut self, index: &mut ExpiryIndex, trigger: &ExpiryTrigger, count: usize) {
        self.count += count;
        match *trigger {
            _ if count == 0 => {}
            ExpiryTrigger::Until(now) => self.until = Some(now),
            ExpiryTrigger::Of(owner) => self.owned.push((owner, index.take_owned(&owner))),
        }
    }

    pub(super) fn keys<'a>(&'a self, index: &'a ExpiryIndex) -> impl Iterator<Item = &'a [u8]> {
        let owned = self.owned.iter().flat_map(|(_, keys)| keys).map(|key| &key[..]);
        let until = self.until.into_iter().map(ExpiryTrigger::Until);
        owned.chain(until.flat_map(|trigger| index.due_from(0, &trigger)))
    }

    /// Notes that an entry has left the table. Returns true if it was hidden.
    pub(super) fn forget(&mut self, expiry: Option<EntryExpiry>, key: &[u8]) -> bool {
        if !self.covers(expiry, key) {
            return false;
        }

        self.owned.retain_mut(|(owner, keys)| {
            if expiry == Some(EntryExpiry::Of(*owner)) {
                keys.remove(key);
            }
            !keys.is_empty()
        });

        self.count -= 1;
        if self.count == 0 {
            self.until = None;
        }
        true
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
        let found = table.get(&key).is_some();
        let first = events.len();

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

    fn insert(table: &mut Table, key: u8, expiry: Option<EntryExpiry>) {
        table.set(Arc::new(entry(&[key], &[0], expiry).unwrap()));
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
                let keys = |table: &Table| -> Vec<u8> { table.clone().into_iter().map(|entry| entry.key).collect() };
                prop_assert_eq!(keys(&hiding), keys(&removing));
            }
        }
    }

    #[test]
    fn repeated_commands_or_new_entries_free_the_hidden_ones() {
        let mut table = Table::default();
        (0..100).for_each(|key| insert(&mut table, key, Some(EntryExpiry::Until(1))));
        table.expire(&ExpiryTrigger::Until(1), 10, &mut drop);
        assert_eq!((table.len(), table.entries.len()), (0, 90));
        let mut written = table.clone();
        (0..9).for_each(|_| table.expire(&ExpiryTrigger::Until(2), 10, &mut drop));
        assert!(table.entries.len() == 0 && table.expiries().is_empty());
        (100..145).for_each(|key| insert(&mut written, key, None));
        assert_eq!(written.entries.len(), 45);
    }

    #[test]
    fn insertion_by_an_owner_that_returns_frees_only_two() {
        let mut table = Table::default();
        let expiry = Some(EntryExpiry::Of(owner(0)));
        (0..100).for_each(|key| insert(&mut table, key, expiry));
        table.expire(&ExpiryTrigger::Of(owner(0)), 10, &mut drop);
        insert(&mut table, 99, expiry);
        assert_eq!((table.len(), table.entries.len()), (1, 88));
        assert!(table.get(&99).is_some() && table.get(&98).is_none());
    }
}
