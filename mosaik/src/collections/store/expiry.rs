//! Entries that expire at a deadline or when the node that owns them is gone.

use bytes::BytesMut;
use imbl::{OrdMap, OrdSet};

use crate::{
    collections::types::wire::{CommandReader, Malformed, put_number},
    id::PeerId,
};

/// Selects the entries to expire.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExpiryTrigger {
    /// Entries whose deadline is at or before this time, in microseconds since 1970.
    Until(u64),
    /// Entries owned by this node, which is gone.
    Of(Owner),
}

/// One run of a node: its peer id and its start time (`life`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Owner {
    pub(crate) peer: PeerId,
    pub(crate) life: u64,
}

pub(crate) fn put_owner(out: &mut BytesMut, owner: &Owner) {
    out.extend_from_slice(owner.peer.as_bytes());
    put_number(out, owner.life);
}

pub(crate) fn take_owner(input: &mut CommandReader<'_>) -> Result<Owner, Malformed> {
    let (peer, rest) = input.0.split_first_chunk::<32>().ok_or(Malformed)?;
    input.0 = rest;
    let peer = PeerId::from_bytes(peer).map_err(|_| Malformed)?;
    Ok(Owner { peer, life: input.number()? })
}

/// The condition on which an entry expires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum EntryExpiry {
    /// Microseconds since 1970.
    Until(u64),
    Of(Owner),
}

/// The encoded keys of expiring entries, indexed by deadline and by owner.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ExpiryIndex {
    deadlines: OrdSet<(u64, Box<[u8]>)>,
    owned: OrdMap<Owner, OrdSet<Box<[u8]>>>,
}

impl ExpiryIndex {
    pub(crate) fn add(&mut self, expiry: EntryExpiry, key: &[u8]) {
        match expiry {
            EntryExpiry::Until(deadline) => {
                self.deadlines.insert((deadline, key.into()));
            }
            EntryExpiry::Of(owner) => {
                self.owned.entry(owner).or_default().insert(key.into());
            }
        }
    }

    pub(crate) fn remove(&mut self, expiry: EntryExpiry, key: &[u8]) {
        match expiry {
            EntryExpiry::Until(deadline) => {
                self.deadlines.remove(&(deadline, key.into()));
            }
            EntryExpiry::Of(owner) => {
                if let Some(keys) = self.owned.get_mut(&owner) {
                    keys.remove(key);
                    if keys.is_empty() {
                        self.owned.remove(&owner);
                    }
                }
            }
        }
    }

    /// Returns the keys that this trigger expires.
    pub(crate) fn expired_keys(&self, trigger: &ExpiryTrigger) -> Vec<Box<[u8]>> {
        self.due_from(0, trigger).map(Box::from).collect()
    }

    /// Like [`Self::expired_keys`], without the deadlines before `first`.
    pub(crate) fn due_from<'a>(
        &'a self,
        first: u64,
        trigger: &ExpiryTrigger,
    ) -> Box<dyn Iterator<Item = &'a [u8]> + 'a> {
        match *trigger {
            ExpiryTrigger::Until(now) => {
                let later = self.deadlines.range((first, Box::default())..);
                let due = later.take_while(move |(deadline, _)| *deadline <= now);
                Box::new(due.map(|(_, key)| &key[..]))
            }
            ExpiryTrigger::Of(owner) => {
                Box::new(self.owned.get(&owner).into_iter().flatten().map(|key| &key[..]))
            }
        }
    }

    /// Removes and returns the keys of an owner, in constant time.
    pub(crate) fn take_owned(&mut self, owner: &Owner) -> OrdSet<Box<[u8]>> {
        self.owned.remove(owner).unwrap_or_default()
    }

    /// Returns the keys that any run of this node owns.
    pub(crate) fn owned_by(&self, peer: PeerId) -> impl Iterator<Item = &[u8]> {
        let runs = Owner { peer, life: 0 }..=Owner { peer, life: u64::MAX };
        self.owned.range(runs).flat_map(|(_, keys)| keys).map(|key| &key[..])
    }

    pub(super) fn owns(&self, owner: &Owner, key: &[u8]) -> bool {
        self.owned.get(owner).is_some_and(|keys| keys.contains(key))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.deadlines.is_empty() && self.owned.is_empty()
    }

    /// Returns the earliest deadline, in microseconds since 1970.
    pub(crate) fn next_deadline(&self) -> Option<u64> {
        self.deadlines.get_min().map(|(deadline, _)| *deadline)
    }

    pub(crate) fn owners(&self) -> impl Iterator<Item = Owner> + '_ {
        self.owned.keys().copied()
    }
}
