//! A map of keys in the order of their expiry.

use std::fmt;

use serde::{
    Deserialize, Deserializer, Serialize, Serializer,
    de::{DeserializeOwned, SeqAccess, Visitor},
};

use super::{
    index::ExpiryIndex,
    packed::{PackedRecords, SortKey, sort_key},
};
use crate::{
    groups::replica::encoding::key::KeyDigest,
    schema::{self, varint},
    util::rope::RopeBuilder,
};

/// Its first field is its expiry: a `u64`, in microseconds since 1970.
pub(super) trait KeyRecord: Serialize + DeserializeOwned {
    /// What the map sums up over its records.
    type Totals: Clone + Default + fmt::Debug;

    /// Adds the record to the totals `times` times, which is 1 or -1.
    fn count(&self, digest: &KeyDigest, times: i64, totals: &mut Self::Totals);
}

/// Cheap to clone. Encoded as a list of digests with their records, in any order.
#[derive(Clone, Debug)]
pub(super) struct KeyRecords<R: KeyRecord> {
    /// It changes mostly at its ends, so clones share nearly all of it.
    records: PackedRecords,
    index: ExpiryIndex,
    pub(super) totals: R::Totals,
}

impl<R: KeyRecord> Default for KeyRecords<R> {
    fn default() -> Self {
        Self {
            records: PackedRecords::default(),
            index: ExpiryIndex::default(),
            totals: R::Totals::default(),
        }
    }
}

impl<R: KeyRecord> KeyRecords<R> {
    pub(super) fn len(&self) -> usize {
        self.records.len()
    }

    pub(super) fn get(&self, digest: &KeyDigest, now_us: u64) -> Option<R> {
        let encoded = self.find(digest)?;
        let (expires_us, _) = sort_key(encoded);
        (now_us < expires_us).then(|| decode_record(encoded).1)
    }

    pub(super) fn expiries(&self) -> impl Iterator<Item = SortKey> {
        self.records.iter().map(sort_key)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (KeyDigest, R)> {
        self.records.iter().map(decode_record)
    }

    pub(super) fn by_digest(&self) -> impl Iterator<Item = (KeyDigest, R)> {
        // Each begins with its digest.
        let mut encoded = Vec::from_iter(self.records.iter());
        encoded.sort_unstable();
        encoded.into_iter().map(decode_record)
    }

    pub(super) fn insert(&mut self, digest: KeyDigest, record: R) {
        self.remove(&digest);

        let encoded = schema::encode(&(digest, &record)).expect("a record is plain data");
        let (expires_us, _) = sort_key(&encoded);
        record.count(&digest, 1, &mut self.totals);
        self.index.insert(&digest, expires_us);
        self.records.insert(&encoded);
    }

    pub(super) fn expire(&mut self, now_us: u64, at_most: usize) {
        for _ in 0..at_most {
            match self.records.first().map(sort_key) {
                Some((expires_us, digest)) if expires_us <= now_us => self.remove(&digest),
                _ => return,
            }
        }
    }

    /// Appends the list without copying its records.
    pub(super) fn encode_into(&self, out: &mut RopeBuilder) {
        varint::put(out.buffer(), self.len() as u64);
        for bytes in self.records.shared_bytes() {
            out.share(bytes);
        }
    }

    /// Writes the records in the order that the disk format has for whole keys.
    pub(super) fn serialize_by_digest<S: Serializer>(
        &self,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.by_digest())
    }

    fn find(&self, digest: &KeyDigest) -> Option<&[u8]> {
        self.index.candidates(digest).find_map(|expires_us| self.records.get((expires_us, *digest)))
    }

    fn remove(&mut self, digest: &KeyDigest) {
        let Some(encoded) = self.find(digest) else { return };
        let (expires_us, _) = sort_key(encoded);
        let (_, record) = decode_record::<R>(encoded);

        record.count(digest, -1, &mut self.totals);
        self.index.remove(digest, expires_us);
        self.records.remove((expires_us, *digest));
    }
}

fn decode_record<R: KeyRecord>(encoded: &[u8]) -> (KeyDigest, R) {
    schema::decode(encoded).expect("the map holds only records that it has encoded")
}

impl<R: KeyRecord> FromIterator<(KeyDigest, R)> for KeyRecords<R> {
    fn from_iter<I: IntoIterator<Item = (KeyDigest, R)>>(records: I) -> Self {
        let mut all = Self::default();
        records.into_iter().for_each(|(digest, record)| all.insert(digest, record));
        all
    }
}

impl<'de, R: KeyRecord> Deserialize<'de> for KeyRecords<R> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_seq(RecordsVisitor(Self::default()))
    }
}

/// Packs each record as it is read. A list of decoded ones would be larger than the map.
struct RecordsVisitor<R: KeyRecord>(KeyRecords<R>);

impl<'de, R: KeyRecord> Visitor<'de> for RecordsVisitor<R> {
    type Value = KeyRecords<R>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a list of keys")
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut list: A) -> Result<Self::Value, A::Error> {
        while let Some((digest, record)) = list.next_element()? {
            self.0.insert(digest, record);
        }
        Ok(self.0)
    }
}
