//! The keys of the calls that apply once whoever repeats them, with their first responses.
//!
//! A group keeps whole commands until its log sets [`KeyLimits`]. From then on
//! it keeps hashes.

mod hashed;
mod index;
mod packed;
mod records;
#[cfg(test)]
mod tests;
mod whole;

use serde::{Deserialize, Serialize};

pub(crate) use self::hashed::KeyLimits;
use self::{
    hashed::{CallerTag, HashedKeyTotals, HashedKeys},
    records::KeyRecords,
    whole::{MAX_KEY_BYTES, MAX_KEYS, WholeKey},
};
use super::ScrubScope;
use crate::{
    groups::replica::{
        encoding::{
            key::{CallKey, KeyDigest},
            response::MachineResponse,
            run::CallsReader,
            verdict::CommandRefusal,
        },
        format::{DeclaredFormats, Format},
    },
    id::PeerId,
    schema::evolution::Layout,
};

/// The number of expired keys that a log entry removes beyond one for each of its commands.
const REMOVED_AT_ONCE: usize = 1024;
/// The number of whole keys, and their size, from which a group is to keep hashes.
const HASH_FROM_KEYS: usize = 100_000;
const HASH_FROM_BYTES: usize = 1024 * 1024;

/// A call with a key, as it is applied.
pub(super) struct KeyedCall<'a> {
    pub(super) key: CallKey,
    pub(super) commands: CallsReader<'a>,
    pub(super) format: &'a Format,
    pub(super) caller: PeerId,
    pub(super) now_us: u64,
}

impl KeyedCall<'_> {
    fn encoded(&self) -> &[u8] {
        { self.commands }.next_encoded().unwrap_or_default()
    }

    fn expires_us(&self) -> u64 {
        self.now_us.saturating_add(self.key.keep_us)
    }
}

/// The keys of a group. Cheap to clone.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct KeyTable {
    #[serde(serialize_with = "KeyRecords::serialize_by_digest")]
    whole: KeyRecords<WholeKey>,
    /// It is encoded after the parts that every layout with services has.
    #[serde(skip)]
    pub(super) hashed: Option<Box<HashedKeys>>,
}

impl KeyTable {
    pub(crate) fn len(&self) -> usize {
        self.whole.len() + self.hashed.as_ref().map_or(0, |hashed| hashed.keys.len())
    }

    pub(super) fn usage(&self) -> KeyUsage {
        let hashed = self.hashed.as_ref().map(|hashed| (hashed.limits, hashed.keys.totals.clone()));
        KeyUsage { count: self.len(), whole_bytes: self.whole.totals, hashed }
    }

    /// Returns true if these are the first limits.
    pub(super) fn set_limits(&mut self, limits: KeyLimits) -> bool {
        let is_first = self.hashed.is_none();
        self.hashed.get_or_insert_with(|| Box::new(HashedKeys::new(limits))).limits = limits;
        is_first
    }

    /// Returns the response to a call that must not be applied: a repetition, or one that the table refuses.
    pub(super) fn check(
        &self,
        call: &KeyedCall<'_>,
        declared: &DeclaredFormats,
    ) -> Option<MachineResponse> {
        let repeated = match (self.whole.get(&call.key.digest, call.now_us), &self.hashed) {
            (Some(first), _) => first.repeat(call.encoded(), call.format),
            (None, Some(hashed)) => match hashed.keys.get(&call.key.digest, call.now_us) {
                Some(first) => hashed.repeat(&first, call.commands, call.format, declared),
                None => return hashed.refusal(&call.key, &call.caller),
            },
            (None, None) => {
                let is_full = self.len() >= MAX_KEYS
                    || self.whole.totals + call.encoded().len() > MAX_KEY_BYTES;
                return is_full.then_some(MachineResponse::KeysFull);
            }
        };

        // A marker does not show whether only the order of a map differs.
        let may_be_same = matches!(call.commands.refusal(), Some(CommandRefusal::KeepsPanicking));
        repeated.or((!may_be_same).then_some(MachineResponse::KeyReused))
    }

    /// Keeps the key of a call, unless the call has changed nothing and so may be repeated.
    pub(super) fn record(&mut self, call: &KeyedCall<'_>, response: &MachineResponse) {
        #[cfg(any(test, feature = "faults"))]
        if crate::test_hooks::faults::is_present(crate::test_hooks::faults::Fault::ForgetsKeys) {
            return;
        }
        if !matches!(response, MachineResponse::Applied(_) | MachineResponse::Unencodable) {
            return;
        }

        let response = response.clone();
        match &mut self.hashed {
            Some(hashed) => hashed.insert(call, response),
            None => {
                let record = WholeKey {
                    expires_us: call.expires_us(),
                    call: call.encoded().to_vec().into(),
                    response,
                };
                self.whole.insert(call.key.digest, record);
            }
        }
    }

    /// Removes enough expired keys for a log entry of so many commands.
    pub(super) fn expire(&mut self, now_us: u64, commands: u32) {
        let at_most = commands as usize + REMOVED_AT_ONCE;
        self.whole.expire(now_us, at_most);
        if let Some(hashed) = &mut self.hashed {
            hashed.keys.expire(now_us, at_most);
        }
    }

    /// Takes the keys to another format. After a migration they stay, and their responses are lost.
    pub(crate) fn switch(&mut self, from: &Format, to: &Format, declared: &DeclaredFormats) {
        let translation = declared.command_translation(to, from);
        self.whole = self
            .whole
            .iter()
            .map(|(digest, key)| (digest, key.translate(translation.as_ref())))
            .collect();

        if let Some(hashed) = &mut self.hashed {
            hashed.on_switch(translation.map(|_| from));
        }
    }

    /// Removes the expired keys, and replaces the commands of the others with their hashes.
    pub(super) fn scrub(&mut self, scope: ScrubScope, format: &Format, now_us: u64) {
        self.expire(now_us, u32::try_from(self.len()).unwrap_or(u32::MAX));

        let hashed = self.hashed.get_or_insert_with(|| Box::new(HashedKeys::new(scope.limits)));
        for (digest, key) in std::mem::take(&mut self.whole).iter() {
            match CallsReader::one(&key.call) {
                Some(commands) => hashed.adopt(digest, &key, commands, format),
                // A migration has dropped its command and its response.
                None => self.whole.insert(digest, key),
            }
        }

        if scope.forgets_keys {
            hashed.forget_responses();
        }
    }

    /// Returns the responses of the whole keys.
    pub(super) fn responses(&self) -> impl Iterator<Item = MachineResponse> {
        self.whole.by_digest().map(|(_, record)| record.response)
    }

    /// Returns the part of the whole keys that members compare. Each encodes a hash map in a response
    /// differently.
    pub(super) fn expiries(&self) -> Vec<(u64, KeyDigest)> {
        self.whole.expiries().collect()
    }

    /// Returns the checksums of the hashed keys, without and with their responses.
    pub(super) fn checksums(&self) -> Option<[i64; 2]> {
        self.hashed.as_ref().map(|hashed| hashed.keys.totals.checksums)
    }
}

/// The size of a [`KeyTable`].
#[derive(Clone, Debug, Default)]
pub(crate) struct KeyUsage {
    pub(crate) count: usize,
    whole_bytes: usize,
    hashed: Option<(KeyLimits, HashedKeyTotals)>,
}

impl KeyUsage {
    pub(crate) fn limits(&self) -> Option<KeyLimits> {
        self.hashed.as_ref().map(|(limits, _)| *limits)
    }

    /// Returns true if the whole keys are so many, or so large, that the group is to keep hashes.
    pub(crate) fn is_large(&self) -> bool {
        self.count >= HASH_FROM_KEYS || self.whole_bytes >= HASH_FROM_BYTES + 100 * self.count
    }

    /// Returns the percentage at 100 of which keys are refused, and the caller that gets there first.
    pub(crate) fn fill(&self) -> (u64, Option<CallerTag>) {
        let Some((limits, totals)) = &self.hashed else {
            let by_count = self.count / (MAX_KEYS / 100);
            let by_bytes = self.whole_bytes / (MAX_KEY_BYTES / 100);
            return (by_count.max(by_bytes) as u64, None);
        };

        let largest = totals.callers.iter().max_by_key(|(_, bytes)| **bytes);
        let bytes = totals.bytes + largest.map_or(0, |(_, bytes)| *bytes);
        (bytes * 100 / limits.bytes.max(1), largest.map(|(caller, _)| *caller))
    }
}

/// Returns the layout of a state machine's commands. Those of a collection are compared as bytes.
fn command_layout(format: &Format) -> Option<&Layout> {
    let layout = format.parts.first().filter(|part| part.kind == "group")?.layouts.first()?;
    Some(layout)
}
