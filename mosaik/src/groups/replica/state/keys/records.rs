//! A map of keys in the order of their expiry.

use serde::{Serialize, Serializer, ser::SerializeSeq};

use super::packed::{PackedSet, SortKey};
use crate::groups::replica::encoding::key::KeyDigest;

pub(super) trait KeyRecord: Clone + Serialize {
    /// What the map sums up over its records.
    type Totals: Clone + Default + std::fmt::Debug;

    /// In microseconds since 1970.
    fn expires_us(&self) -> u64;

    /// Adds the record to the totals `times` times, which is 1 or -1.
    fn count(&self, digest: &KeyDigest, times: i64, totals: &mut Self::Totals);
}

impl<R: KeyRecord> SortKey for (KeyDigest, R) {
    type Key = (u64, KeyDigest);

    fn key(&self) -> Self::Key {
        (self.1.expires_us(), self.0)
    }
}

#[derive(Clone, Debug)]
struct KeyExpiry {
    digest: KeyDigest,
    expires_us: u64,
}

impl SortKey for KeyExpiry {
    type Key = KeyDigest;

    fn key(&self) -> KeyDigest {
        self.digest
    }
}

/// Cheap to clone. Encoded as a list of digests with their records, in any order.
#[derive(Clone, Debug)]
pub(super) struct KeyRecords<R: KeyRecord> {
    /// It changes mostly at its ends, so clones share nearly all of it.
    pub(super) records: PackedSet<(KeyDigest, R)>,
    /// Digests are random, so a clone that lasts ends up with its own copy.
    index: PackedSet<KeyExpiry>,
    pub(super) totals: R::Totals,
}

impl<R: KeyRecord> Default for KeyRecords<R> {
    fn default() -> Self {
        Self { records: PackedSet::new(), index: PackedSet::new(), totals: R::Totals::default() }
    }
}

impl<R: KeyRecord> KeyRecords<R> {
    pub(super) fn get(&self, digest: &KeyDigest, now_us: u64) -> Option<&R> {
        let found = self.index.get(*digest).filter(|it| now_us < it.expires_us)?;
        self.records.get((found.expires_us, *digest)).map(|(_, record)| record)
    }

    pub(super) fn by_digest(&self) -> impl Iterator<Item = &(KeyDigest, R)> {
        self.index.iter().filter_map(|it| self.records.get((it.expires_us, it.digest)))
    }

    pub(super) fn insert(&mut self, digest: KeyDigest, record: R) {
        self.remove(digest);
        record.count(&digest, 1, &mut self.totals);
        self.index.insert(KeyExpiry { digest, expires_us: record.expires_us() });
        self.records.insert((digest, record));
    }

    fn remove(&mut self, digest: KeyDigest) {
        if let Some(found) = self.index.remove(digest)
            && let Some((_, record)) = self.records.remove((found.expires_us, digest))
        {
            record.count(&digest, -1, &mut self.totals);
        }
    }

    pub(super) fn expire(&mut self, now_us: u64, at_most: usize) {
        for _ in 0..at_most {
            match self.records.first().map(SortKey::key) {
                Some((expires_us, digest)) if expires_us <= now_us => self.remove(digest),
                _ => return,
            }
        }
    }

    /// Writes the records in the order that the disk format has for whole keys.
    pub(super) fn serialize_by_digest<S: Serializer>(
        &self,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        Vec::from_iter(self.by_digest()).serialize(serializer)
    }
}

impl<R: KeyRecord> FromIterator<(KeyDigest, R)> for KeyRecords<R> {
    fn from_iter<I: IntoIterator<Item = (KeyDigest, R)>>(records: I) -> Self {
        let mut all = Self::default();
        records.into_iter().for_each(|(digest, record)| all.insert(digest, record));
        all
    }
}

impl<R: KeyRecord> Serialize for KeyRecords<R> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut list = serializer.serialize_seq(Some(self.records.len()))?;
        self.records.iter().try_for_each(|it| list.serialize_element(it))?;
        list.end()
    }
}

impl<'de, R: KeyRecord + serde::Deserialize<'de>> serde::Deserialize<'de> for KeyRecords<R> {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Vec::<(KeyDigest, R)>::deserialize(deserializer).map(Self::from_iter)
    }
}
