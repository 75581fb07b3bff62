//! A simple reference model of entry expiry.

use std::collections::BTreeMap;

use proptest::prelude::*;

use super::super::{
    fuzzing::origin,
    store::{CommandOrigin, EntryExpiry, ExpiryTrigger, Owner},
};

/// The lifetime that an entry is inserted with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::collections) enum EntryLifetime {
    /// A time to live, in microseconds.
    For(u64),
    /// As long as the caller's run with this start time lasts.
    WhileMember(u64),
}

/// The unit of the generated times, far longer than commands take.
const LONG: u64 = 1_000_000_000;

impl EntryLifetime {
    pub(in crate::collections) fn any() -> impl Strategy<Value = Self> {
        let time = prop_oneof![5 => (0..3_u64).prop_map(|time| time * LONG), 1 => Just(u64::MAX)];
        prop_oneof![3 => time.prop_map(Self::For), 2 => (0..2_u64).prop_map(Self::WhileMember)]
    }
}

/// Generates a trigger that expires some of the entries inserted with [`EntryLifetime::any`].
pub(in crate::collections) fn trigger() -> impl Strategy<Value = ExpiryTrigger> {
    let time =
        prop_oneof![5 => (0..3_u64).prop_map(|time| time * LONG + LONG / 2), 1 => Just(u64::MAX)];
    let owner = |life| ExpiryTrigger::Of(Owner { peer: origin().caller, life });
    prop_oneof![3 => time.prop_map(ExpiryTrigger::Until), 2 => (0..2_u64).prop_map(owner)]
}

/// The expected expiry of each key.
#[derive(Debug)]
pub(in crate::collections) struct ExpiryModel<K>(BTreeMap<K, EntryExpiry>);

impl<K> Default for ExpiryModel<K> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<K: Ord + Clone> ExpiryModel<K> {
    /// Records a write of `key`, replacing its earlier expiry.
    pub(in crate::collections) fn write(
        &mut self,
        key: &K,
        lifetime: Option<EntryLifetime>,
        at: &CommandOrigin,
    ) {
        let life = lifetime.map(|lifetime| match lifetime {
            EntryLifetime::For(time) => EntryExpiry::Until(at.time_us.saturating_add(time)),
            EntryLifetime::WhileMember(life) => EntryExpiry::Of(Owner { peer: at.caller, life }),
        });
        self.remove(key);
        self.0.extend(life.map(|life| (key.clone(), life)));
    }

    pub(in crate::collections) fn remove(&mut self, key: &K) {
        self.0.remove(key);
    }

    pub(in crate::collections) fn clear(&mut self) {
        self.0.clear();
    }

    /// Removes and returns the keys that this trigger expires.
    pub(in crate::collections) fn end(&mut self, trigger: &ExpiryTrigger) -> Vec<K> {
        let ends = |life: &EntryExpiry| match (life, trigger) {
            (EntryExpiry::Until(deadline), ExpiryTrigger::Until(now)) => deadline <= now,
            (EntryExpiry::Of(owner), ExpiryTrigger::Of(gone)) => owner == gone,
            _ => false,
        };
        self.0.extract_if(.., |_, life| ends(life)).map(|(key, _)| key).collect()
    }
}
