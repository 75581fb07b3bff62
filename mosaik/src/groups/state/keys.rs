//! The keys of the calls that apply once whoever repeats them, with their first responses.

use std::sync::Arc;

use bytes::Bytes;
use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};

use super::{CallsReader, CommandRefusal, MachineResponse, encode_call, encode_commands};
use crate::{
    groups::format::{Format, Translation},
    schema::evolution::Fidelity,
};

/// The most keys of a group. A call with a further one is refused until one expires.
pub(crate) const MAX_KEYS: usize = 1_000_000;
/// The size of the kept commands and responses from which new keys are refused.
pub(crate) const MAX_KEY_BYTES: usize = 256 * 1024 * 1024;
/// The number of expired keys that a log entry removes beyond one for each of its commands.
const REMOVED_AT_ONCE: usize = 1024;

type KeyDigest = [u8; 16];

/// The key of a call, as it is logged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct CallKey {
    pub(crate) digest: KeyDigest,
    /// The time for which the group keeps it, in microseconds.
    pub(crate) keep_us: u64,
}

impl CallKey {
    pub(crate) fn encode(&self) -> Vec<u8> {
        [&self.digest[..], &self.keep_us.to_le_bytes()].concat()
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let (digest, keep) = bytes.split_first_chunk()?;
        Some(Self { digest: *digest, keep_us: u64::from_le_bytes(keep.try_into().ok()?) })
    }
}

/// The first execution of a call. Its encoding is part of the disk format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct KeyRecord {
    /// In microseconds since 1970.
    expires_us: u64,
    /// The encoded call in the agreed format; empty after a migration.
    call: Bytes,
    response: MachineResponse,
}

impl KeyRecord {
    fn bytes(&self) -> usize {
        self.call.len() + self.response.len()
    }

    fn translate(&self, translation: &Translation) -> Option<Self> {
        let commands = CallsReader::one(&self.call)?.next()?;
        let commands = translation.commands(commands, Fidelity::Lossless).ok()?;
        let reply = match &self.response {
            MachineResponse::Applied(reply) => translation.reply(&commands, reply.as_bytes()).ok(),
            _ => None,
        };
        Some(Self {
            expires_us: self.expires_us,
            call: encode_commands(&commands).into(),
            response: reply.map_or(MachineResponse::Unencodable, MachineResponse::Applied),
        })
    }
}

type KeyRecords = OrdMap<KeyDigest, Arc<KeyRecord>>;

/// The keys of a group. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct KeyTable {
    records: KeyRecords,
    expiries: OrdSet<(u64, KeyDigest)>,
    bytes: usize,
}

impl KeyTable {
    pub(crate) fn len(&self) -> usize {
        self.records.len()
    }

    /// Returns the response to a call that must not be applied: a repetition, or one that the table refuses.
    pub(super) fn check(
        &self,
        key: &CallKey,
        call: &[u8],
        format: &Format,
        now_us: u64,
    ) -> Option<MachineResponse> {
        match self.records.get(&key.digest).filter(|record| now_us < record.expires_us) {
            Some(first) if first.call.is_empty() || is_same_call(&first.call, call, format) => {
                Some(first.response.clone())
            }
            // A marker does not show whether only the order of a hash map differs.
            Some(_)
                if matches!(
                    CallsReader::one(call).and_then(CallsReader::refusal),
                    Some(CommandRefusal::KeepsPanicking)
                ) =>
            {
                None
            }
            Some(_) => Some(MachineResponse::KeyReused),
            None if self.len() >= MAX_KEYS || self.bytes + call.len() > MAX_KEY_BYTES => {
                Some(MachineResponse::KeysFull)
            }
            None => None,
        }
    }

    /// Keeps the key of a call, unless the call has changed nothing and so may be repeated.
    pub(super) fn record(
        &mut self,
        key: &CallKey,
        call: &[u8],
        response: &MachineResponse,
        now_us: u64,
    ) {
        #[cfg(any(test, feature = "faults"))]
        if crate::test_hooks::faults::is_present(crate::test_hooks::faults::Fault::ForgetsKeys) {
            return;
        }
        if matches!(response, MachineResponse::Applied(_) | MachineResponse::Unencodable) {
            let (expires_us, call) = (now_us.saturating_add(key.keep_us), call.to_vec().into());
            self.insert(key.digest, KeyRecord { expires_us, call, response: response.clone() });
        }
    }

    fn insert(&mut self, digest: KeyDigest, record: KeyRecord) {
        self.remove(&digest);
        self.bytes += record.bytes();
        self.expiries.insert((record.expires_us, digest));
        self.records.insert(digest, Arc::new(record));
    }

    fn remove(&mut self, digest: &KeyDigest) {
        if let Some(record) = self.records.remove(digest) {
            self.bytes -= record.bytes();
            self.expiries.remove(&(record.expires_us, *digest));
        }
    }

    /// Removes enough expired keys for a log entry of so many commands.
    pub(super) fn expire(&mut self, now_us: u64, commands: u32) {
        for _ in 0..commands as usize + REMOVED_AT_ONCE {
            match self.expiries.get_min().copied() {
                Some((expires_us, digest)) if expires_us <= now_us => self.remove(&digest),
                _ => return,
            }
        }
    }

    /// Returns the table in another format. Without a translation, the keys stay and lose their calls
    /// and responses.
    pub(crate) fn translate(&self, translation: Option<&Translation>) -> Self {
        let mut table = Self::default();
        for (digest, record) in &self.records {
            let bare = || KeyRecord {
                expires_us: record.expires_us,
                call: Bytes::new(),
                response: MachineResponse::Unencodable,
            };
            let translated = translation.and_then(|translation| record.translate(translation));
            table.insert(*digest, translated.unwrap_or_else(bare));
        }
        table
    }

    pub(super) fn responses(&self) -> impl Iterator<Item = &MachineResponse> {
        self.records.values().map(|record| &record.response)
    }

    /// Returns the part that members compare. Each encodes a hash map in a response differently.
    pub(super) fn expiries(&self) -> &OrdSet<(u64, KeyDigest)> {
        &self.expiries
    }
}

impl Serialize for KeyTable {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.records.iter().map(|(digest, record)| (digest, &**record)))
    }
}

impl<'de> Deserialize<'de> for KeyTable {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut table = Self::default();
        let records = Vec::<(KeyDigest, KeyRecord)>::deserialize(deserializer)?;
        records.into_iter().for_each(|(digest, record)| table.insert(digest, record));
        Ok(table)
    }
}

/// Each caller encodes a hash map in a different order.
fn is_same_call(one: &[u8], other: &[u8], format: &Format) -> bool {
    let sorted = |call| {
        let layout = format.parts.first().filter(|part| part.kind == "group")?.layouts.first()?;
        let commands = CallsReader::one(call)?.next()?;
        commands.map(|command| layout.sorted(command).ok()).collect::<Option<Vec<_>>>()
    };
    // A leader refuses a command without looking whether it is a repetition.
    let as_refused = || {
        let refusal = CallsReader::one(other)?.refusal()?;
        Some(encode_call(&refusal.marker(CallsReader::one(one)?.next()?.next()?)))
    };
    one == other
        || as_refused().is_some_and(|one| one == other)
        || sorted(one).is_some_and(|one| Some(one) == sorted(other))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::groups::{format::DeclaredFormats, machine::Reply, state::encode_call};

    fn key(number: u32) -> CallKey {
        let mut digest = [0; 16];
        digest[..4].copy_from_slice(&number.to_le_bytes());
        CallKey { digest, keep_us: 100 }
    }

    fn check(table: &KeyTable, number: u32, call: &[u8], now_us: u64) -> Option<MachineResponse> {
        table.check(&key(number), &encode_call(call), &DeclaredFormats::unknown().own, now_us)
    }

    fn applied(bytes: usize) -> MachineResponse {
        MachineResponse::Applied(Reply::new(&vec![7; bytes]))
    }

    #[test]
    fn key_returns_its_first_response_until_it_expires() {
        let mut table = KeyTable::default();
        assert_eq!(check(&table, 1, b"a", 0), None);
        table.record(&key(1), &encode_call(b"a"), &applied(1), 0);
        assert_eq!(check(&table, 1, b"a", 99), Some(applied(1)));
        assert_eq!(check(&table, 1, b"b", 99), Some(MachineResponse::KeyReused));
        assert_eq!(check(&table, 1, b"b", 100), None);
        table.expire(99, 1);
        assert_eq!(table.len(), 1);
        table.expire(100, 1);
        assert_eq!((table.len(), table.bytes), (0, 0));
    }

    #[test]
    fn call_that_changed_nothing_may_be_repeated() {
        let mut table = KeyTable::default();
        table.record(&key(1), &encode_call(b"a"), &MachineResponse::Panicked("no".into()), 0);
        table.record(&key(1), &encode_call(b"a"), &MachineResponse::Undecodable, 0);
        assert_eq!(check(&table, 1, b"a", 0), None);
    }

    #[test]
    fn full_table_refuses_new_keys_and_keeps_the_old() {
        let mut table = KeyTable::default();
        table.record(&key(1), &encode_call(b"a"), &applied(1), 0);
        table.record(&key(2), &encode_call(b"b"), &applied(MAX_KEY_BYTES), 50);
        assert_eq!(check(&table, 3, b"c", 60), Some(MachineResponse::KeysFull));
        assert_eq!(check(&table, 1, b"a", 60), Some(applied(1)));
        table.expire(150, 1);
        assert_eq!(check(&table, 3, b"c", 150), None);
    }

    #[test]
    fn migration_keeps_the_keys_without_their_responses() {
        let mut table = KeyTable::default();
        table.record(&key(1), &encode_call(b"a"), &applied(1), 0);
        let table = table.translate(None);
        assert_eq!(check(&table, 1, b"other types", 99), Some(MachineResponse::Unencodable));
    }
}
