//! Keys with a hash of their commands, within limits that the log sets.

use std::sync::Arc;

use bytes::Bytes;
use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use super::{
    command_layout,
    records::{KeyRecord, KeyRecords},
    whole::WholeKey,
};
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
    schema::{self, EncodeError, evolution::Fidelity},
    util::rope::RopeBuilder,
};

/// The size that a key counts as, without its response.
const KEY_BYTES: u64 = 100;
/// Keys that are kept for more than a day have one share together, so callers that are gone cannot fill
/// the table for good.
const LONG_KEEP_US: u64 = 86_400_000_000;
/// The number of switches through which a response stays readable.
const KEPT_FORMATS: usize = 16;

/// The short id of a node, or zeros for the keys that are kept long.
pub(super) type CallerTag = [u8; 5];

/// Its encoding is part of the disk format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct KeyLimits {
    pub(crate) bytes: u64,
    pub(crate) keep_us: u64,
}

/// The first execution of a call. Its encoding is part of the disk format.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct HashedKey {
    expires_us: u64,
    call: [u8; 8],
    caller: CallerTag,
    /// The table's number of switches, which names the format of the call and the response.
    switches: u16,
    response: MachineResponse,
}

#[derive(Clone, Debug, Default)]
pub(super) struct HashedKeyTotals {
    pub(super) bytes: u64,
    pub(super) callers: OrdMap<CallerTag, u64>,
    /// The sums of a hash of each key, without and with its response. Members compare them.
    pub(super) checksums: [i64; 2],
}

impl KeyRecord for HashedKey {
    type Totals = HashedKeyTotals;

    fn count(&self, digest: &KeyDigest, times: i64, totals: &mut HashedKeyTotals) {
        let bytes = times * (KEY_BYTES + self.response.len() as u64) as i64;
        totals.bytes = totals.bytes.wrapping_add_signed(bytes);
        match totals.callers.get(&self.caller).unwrap_or(&0).wrapping_add_signed(bytes) {
            0 => totals.callers.remove(&self.caller),
            own => totals.callers.insert(self.caller, own),
        };

        // Plain data cannot fail to be encoded.
        let parts =
            [schema::encode(&(digest, self.expires_us)), schema::encode(&(digest, &self.response))];
        for (sum, part) in totals.checksums.iter_mut().zip(parts) {
            let hash =
                i64::from_le_bytes(prefix(blake3::hash(&part.unwrap_or_default()).as_bytes()));
            *sum = sum.wrapping_add(hash.wrapping_mul(times));
        }
    }
}

/// Its encoding is part of the disk format.
#[derive(Clone, Debug, Deserialize)]
pub(crate) struct HashedKeys {
    pub(super) limits: KeyLimits,
    /// It wraps around.
    switches: u16,
    /// The encoded formats before the latest switches, newest first, back to the last migration.
    formats: Vec<Bytes>,
    pub(super) keys: KeyRecords<HashedKey>,
}

impl HashedKeys {
    pub(super) fn new(limits: KeyLimits) -> Self {
        Self { limits, switches: 0, formats: Vec::new(), keys: KeyRecords::default() }
    }

    pub(crate) fn encode_into(&self, out: &mut RopeBuilder) -> Result<(), EncodeError> {
        let Self { limits, switches, formats, keys } = self;
        schema::encode_into(&(limits, switches, formats), out.buffer())?;
        keys.encode_into(out);
        Ok(())
    }

    /// Returns the refusal of a new key. A caller may hold as much as is still free, so it never takes all.
    pub(super) fn refusal(&self, key: &CallKey, caller: &PeerId) -> Option<MachineResponse> {
        if key.keep_us > self.limits.keep_us {
            return Some(CommandRefusal::KeptTooLong.response());
        }
        let totals = &self.keys.totals;
        let own = totals.callers.get(&share_of(key, caller)).unwrap_or(&0);
        (own + totals.bytes >= self.limits.bytes).then_some(MachineResponse::KeysFull)
    }

    pub(super) fn insert(&mut self, call: &super::KeyedCall<'_>, response: MachineResponse) {
        let record = HashedKey {
            expires_us: call.expires_us(),
            call: hash_call(call.commands.flatten(), call.format),
            caller: share_of(&call.key, &call.caller),
            switches: self.switches,
            response,
        };
        self.keys.insert(call.key.digest, record);
    }

    /// Takes over a key with these commands. Its caller is not known, so it counts as one that is kept long.
    pub(super) fn adopt(
        &mut self,
        digest: KeyDigest,
        key: &WholeKey,
        commands: CallsReader<'_>,
        format: &Format,
    ) {
        let record = HashedKey {
            expires_us: key.expires_us,
            call: hash_call(commands.flatten(), format),
            caller: CallerTag::default(),
            switches: self.switches,
            response: key.response.clone(),
        };
        self.keys.insert(digest, record);
    }

    pub(super) fn forget_responses(&mut self) {
        let bare = |(digest, key): (KeyDigest, HashedKey)| {
            (digest, HashedKey { response: MachineResponse::Unencodable, ..key })
        };
        self.keys = self.keys.iter().map(bare).collect();
    }

    /// Records a switch from this format, or else a migration. A hash cannot be converted, so the keys stay
    /// as they are.
    pub(super) fn on_switch(&mut self, from: Option<&Format>) {
        self.switches = self.switches.wrapping_add(1);
        match from {
            Some(from) => self.formats.insert(0, from.encode()),
            None => self.formats.clear(),
        }
        self.formats.truncate(KEPT_FORMATS);
    }

    /// Returns the response to a repetition, or `None` for another call. It converts the call back to the
    /// format of the first, and that one's response forwards.
    pub(super) fn repeat(
        &self,
        first: &HashedKey,
        call: CallsReader<'_>,
        format: &Format,
        declared: &DeclaredFormats,
    ) -> Option<MachineResponse> {
        let lost = Some(MachineResponse::Unencodable);
        let age = usize::from(self.switches.wrapping_sub(first.switches));
        let Some(earlier) = self.latest_formats(age) else { return lost };
        if age > 0 && call.refusal().is_some() {
            return lost;
        }

        let mut commands = Vec::from_iter(call.flatten().map(Bytes::copy_from_slice));
        let mut steps = Vec::new();
        let mut newer = format;
        for older in &earlier {
            let Some((up, down)) = declared
                .command_translation(newer, older)
                .zip(declared.command_translation(older, newer))
            else {
                return lost;
            };
            let converted = down.commands(&commands, Fidelity::Lossless).ok()?;
            steps.push((up, std::mem::replace(&mut commands, converted)));
            newer = older;
        }

        if hash_call(commands.iter().map(AsRef::as_ref), newer) != first.call {
            return None;
        }
        Some(steps.iter().rfold(first.response.clone(), |response, (up, commands)| {
            up.kept_response(commands, &response)
        }))
    }

    /// Returns the formats before the last `count` switches, newest first, if all are kept.
    fn latest_formats(&self, count: usize) -> Option<Vec<Arc<Format>>> {
        self.formats.get(..count)?.iter().map(|encoded| Format::decode(encoded)).collect()
    }
}

fn share_of(key: &CallKey, caller: &PeerId) -> CallerTag {
    if key.keep_us > LONG_KEEP_US { CallerTag::default() } else { prefix(caller.as_bytes()) }
}

/// The hash ignores the order of maps. A command that needs no sorting has the same as its refusal's marker.
fn hash_call<'a>(commands: impl Iterator<Item = &'a [u8]>, format: &Format) -> [u8; 8] {
    let mut hasher = blake3::Hasher::new();
    for command in commands {
        let sorted = command_layout(format).and_then(|layout| layout.sorted(command).ok());
        hasher.update(&CommandRefusal::command_hash(sorted.as_deref().unwrap_or(command)));
    }
    prefix(hasher.finalize().as_bytes())
}

fn prefix<const N: usize>(bytes: &[u8; 32]) -> [u8; N] {
    std::array::from_fn(|at| bytes[at])
}
