//! A map of keys in the order of their expiry.

use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use serde::Serialize;

use super::KeyDigest;

pub(super) trait KeyRecord: Clone + Serialize {
    /// What the map sums up over its records.
    type Totals: Clone + Default + std::fmt::Debug;

    /// In microseconds since 1970.
    fn expires_us(&self) -> u64;

    /// Adds the record to the totals `times` times, which is 1 or -1.
    fn count(&self, digest: &KeyDigest, times: i64, totals: &mut Self::Totals);
}

/// Cheap to clone. Encoded as a list of digests with their records.
#[derive(Clone, Debug)]
pub(super) struct KeyRecords<R: KeyRecord> {
    /// Digests are random, so a clone soon has its own copy of each node. It shares the records.
    pub(super) records: OrdMap<KeyDigest, Arc<R>>,
    pub(super) expiries: OrdSet<(u64, KeyDigest)>,
    pub(super) totals: R::Totals,
}

impl<R: KeyRecord> Default for KeyRecords<R> {
    fn default() -> Self {
        Self { records: OrdMap::new(), expiries: OrdSet::new(), totals: R::Totals::default() }
    }
}

impl<R: KeyRecord> KeyRecords<R> {
    pub(super) fn get(&self, digest: &KeyDigest, now_us: u64) -> Option<&R> {
        self.records.get(digest).map(Arc::as_ref).filter(|record| now_us < record.expires_us())
    }

    pub(super) fn insert(&mut self, digest: KeyDigest, record: R) {
        self.remove(&digest);
        record.count(&digest, 1, &mut self.totals);
        self.expiries.insert((record.expires_us(), digest));
        self.records.insert(digest, Arc::new(record));
    }

    fn remove(&mut self, digest: &KeyDigest) {
        if let Some(record) = self.records.remove(digest) {
            record.count(digest, -1, &mut self.totals);
            self.expiries.remove(&(record.expires_us(), *digest));
        }
    }

    pub(super) fn expire(&mut self, now_us: u64, at_most: usize) {
        for _ in 0..at_most {
            match self.expiries.get_min().copied() {
                Some((expires_us, digest)) if expires_us <= now_us => self.remove(&digest),
                _ => return,
            }
        }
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
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.records.iter().map(|(digest, record)| (digest, &**record)))
    }
}

impl<'de, R: KeyRecord + serde::Deserialize<'de>> serde::Deserialize<'de> for KeyRecords<R> {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Vec::<(KeyDigest, R)>::deserialize(deserializer).map(Self::from_iter)
    }
}
