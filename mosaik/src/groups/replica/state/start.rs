//! Replicates a group's start state, or a backup, through the log in parts.

use bytes::{Buf, BufMut, Bytes, BytesMut};

use super::{LogPayload, ServiceState};
use crate::{
    groups::{
        replica::machine::FrozenMachine,
        types::{config::MAX_TRANSFER_BYTES, index::Index},
    },
    id::Digest,
    schema::EncodeError,
    util::rope::RopeBuilder,
};

/// The most bytes of the start state in one log entry; the rest go in further entries.
const PART_BYTES: usize = 1024 * 1024;
/// The most parts of a start state, as for a snapshot. A larger state is not replicated; a
/// member with a different start state then keeps its own, which is logged.
const MAX_PARTS: u32 = (MAX_TRANSFER_BYTES / PART_BYTES as u64) as u32;
/// The size of a part's header: the digest, the part's number, the number of parts, the machine's
/// version, the number of indices that the entry consumes (7 bytes), and the generation.
const HEAD_BYTES: usize = 32 + 4 + 4 + 4 + 8;
/// A part that claims more indices is malformed, so that it cannot exhaust them.
pub(super) const MAX_INDICES: u64 = 1 << 48;

/// The bit above the generation which says that the state of the services precedes the machine's.
const HAS_SERVICES: u8 = 0x80;
/// Precedes a state of the services that has hashed keys. It reads as an empty one, which is never logged.
const HAS_HASHED_KEYS: &[u8] = &[0, 0];

/// Puts the generation of a format into the highest byte of a number of indices.
pub(super) fn join_generation(indices: u64, generation: u8) -> u64 {
    indices | u64::from(generation) << 56
}

pub(super) fn split_generation(word: u64) -> (u64, u8) {
    (word & u64::MAX >> 8, (word >> 56) as u8)
}

/// The encoded state that a group starts with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct StartState {
    digest: Digest,
    pub(super) bytes: Bytes,
    /// The version of the machine.
    pub(crate) version: u32,
    /// The number of indices that the last part consumes, so that none in a backup is used again.
    indices: u64,
    generation: u8,
    has_services: bool,
}

impl StartState {
    /// Encodes a machine's state. It runs the user's code, so call it on a blocking thread.
    pub(crate) fn of(machine: &dyn FrozenMachine) -> Result<Self, EncodeError> {
        let bytes = machine.encode()?;
        let digest = machine.digest().unwrap_or_else(|_| Digest::hash(&bytes));
        Ok(Self { digest, bytes, version: 0, indices: 0, generation: 0, has_services: false })
    }

    /// Hashes the state of a backup whose last command is `index`. Call it on a blocking thread.
    pub(crate) fn of_backup(
        (index, state, services): (Index, Bytes, ServiceState),
        version: u32,
        generation: u8,
    ) -> Self {
        let has_services = !services.is_empty();
        let indices = index.next().0;
        let bytes = if has_services { with_services(&services, state) } else { state };
        Self { digest: Digest::hash(&bytes), bytes, version, indices, generation, has_services }
    }

    /// Returns the state of a backup's services, if it has one, and the machine's state.
    pub(super) fn split(&self) -> Option<(Option<ServiceState>, &[u8])> {
        if !self.has_services {
            return Some((None, &self.bytes));
        }

        let has_hashed_keys = self.bytes.starts_with(HAS_HASHED_KEYS);
        let bytes = self.bytes.strip_prefix(HAS_HASHED_KEYS).unwrap_or(&self.bytes);
        let (services, state) = ServiceState::take(bytes, has_hashed_keys).ok()?;
        Some((Some(services), state))
    }

    pub(crate) fn size(&self) -> usize {
        self.bytes.len()
    }

    /// Returns the digest by which members compare this state with their own.
    pub(crate) fn digest(&self) -> Digest {
        self.digest
    }

    /// Returns the log entries that carry the state; none if it exceeds [`MAX_PARTS`].
    pub(crate) fn items(&self, time_us: u64) -> impl Iterator<Item = LogPayload> + '_ {
        self.parts().map(move |part| LogPayload::start(time_us, &part))
    }

    /// Returns the encoded parts.
    pub(crate) fn parts(&self) -> impl Iterator<Item = Bytes> + '_ {
        let parts = self.bytes.len().div_ceil(PART_BYTES).max(1);
        let parts = u32::try_from(parts).ok().filter(|parts| *parts <= MAX_PARTS).unwrap_or(0);

        (0..parts).map(move |number| {
            let begin = number as usize * PART_BYTES;
            let end = self.bytes.len().min(begin + PART_BYTES);
            let part = &self.bytes[begin..end];

            let mut body = BytesMut::with_capacity(HEAD_BYTES + part.len());
            body.put_slice(self.digest.as_bytes());
            body.put_u32_le(number);
            body.put_u32_le(parts);
            body.put_u32_le(self.version);
            let flag = if self.has_services { HAS_SERVICES } else { 0 };
            let indices = if number + 1 == parts { self.indices } else { 0 };
            body.put_u64_le(join_generation(indices, self.generation | flag));
            body.put_slice(part);
            body.freeze()
        })
    }
}

/// Puts the state of the services before that of the machine.
fn with_services(services: &ServiceState, state: Bytes) -> Bytes {
    let mut out = RopeBuilder::default();
    if services.has_hashed_keys() {
        out.buffer().put(HAS_HASHED_KEYS);
    }
    // Plain data cannot fail to be encoded.
    let encoded = services.encode_into(&mut out);
    debug_assert_eq!(encoded, Ok(()));

    out.share(state);
    out.finish().to_bytes()
}

/// The part of a start state in one log entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct StartPart<'a> {
    digest: Digest,
    number: u32,
    parts: u32,
    version: u32,
    pub(super) indices: u64,
    pub(super) generation: u8,
    has_services: bool,
    bytes: &'a [u8],
}

impl<'a> StartPart<'a> {
    /// Decodes a part; `None` if it is malformed or exceeds the limits.
    pub(super) fn parse(body: &'a [u8]) -> Option<Self> {
        let (digest, mut bytes) = body.split_first_chunk::<32>()?;
        let number = bytes.try_get_u32_le().ok()?;
        let parts = bytes.try_get_u32_le().ok()?;
        let version = bytes.try_get_u32_le().ok()?;
        let indices = bytes.try_get_u64_le().ok()?;
        let (indices, generation) = split_generation(indices);
        let has_services = generation & HAS_SERVICES != 0;
        let generation = generation & !HAS_SERVICES;

        let is_possible = number < parts
            && parts <= MAX_PARTS
            && bytes.len() <= PART_BYTES
            && indices <= MAX_INDICES;
        let digest = Digest::from_bytes(*digest);
        is_possible.then_some(Self {
            digest,
            number,
            parts,
            version,
            indices,
            generation,
            has_services,
            bytes,
        })
    }
}

/// Reassembles a start state. If a leader fails midway, its parts are discarded when the next
/// leader starts again with the first part.
#[derive(Debug, Default)]
pub(super) struct StartStateAssembler {
    digest: Option<Digest>,
    next: u32,
    bytes: BytesMut,
}

impl StartStateAssembler {
    /// Adds the next part, and returns the state once it is complete.
    pub(super) fn add(&mut self, part: StartPart<'_>) -> Option<StartState> {
        if part.number == 0 {
            *self = Self { digest: Some(part.digest), ..Self::default() };
        }
        if part.number != self.next || self.digest != Some(part.digest) {
            *self = Self::default();
            return None;
        }

        self.bytes.extend_from_slice(part.bytes);
        self.next += 1;
        if self.next < part.parts {
            return None;
        }

        let bytes = std::mem::take(self).bytes.freeze();
        Some(StartState {
            digest: part.digest,
            bytes,
            version: part.version,
            indices: part.indices,
            generation: part.generation,
            has_services: part.has_services,
        })
    }

    /// Returns true if this part has been added already.
    pub(super) fn has(&self, part: &StartPart<'_>) -> bool {
        self.digest == Some(part.digest) && part.number < self.next
    }

    /// Returns true if some parts have arrived, but not all.
    pub(super) fn is_partial(&self) -> bool {
        self.next > 0
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use super::*;
    use crate::{
        groups::{
            replica::{
                machine::{ErasedMachine, MachineHost},
                state::{
                    Control, Replica, Step,
                    fuzzing::{Journal, Line, SESSION, peer, run},
                },
            },
            types::index::Term,
        },
        id::{GroupId, NetworkId},
    };

    fn begun_with(start: &Journal) -> Replica {
        Replica::new(Box::new(MachineHost::new(start.clone())), GroupId::zero(), NetworkId::zero())
    }

    fn journal(lines: u32) -> Journal {
        let lines = (0..lines).map(|line| (0, line)).collect();
        let counts: HashMap<u32, u64> = (0..50).map(|number| (number, 7)).collect();
        Journal { lines, counts, batches: 0 }
    }

    fn start(journal: &Journal) -> Vec<LogPayload> {
        StartState::of(&*MachineHost::new(journal.clone()).freeze()).unwrap().items(5).collect()
    }

    /// Applies `items`; returns for each complete start state if it differed from the replica's.
    fn apply(replica: &mut Replica, items: &[LogPayload]) -> Vec<bool> {
        let mut begun = Vec::new();
        for item in items {
            if replica.apply(Term(1), item, &mut Vec::new()) == Step::Begin {
                begun.push(replica.begin().unwrap());
            }
        }
        begun
    }

    #[test]
    fn large_start_state_is_split_and_blocks_snapshots_until_complete() {
        let (large, small) = (journal(700_000), journal(1));
        let parts = start(&large);
        assert!(parts.len() > 2, "{}", parts.len());
        let mut other = begun_with(&small);
        assert!(apply(&mut other, &parts[..1]).is_empty());
        assert!(other.is_beginning());
        assert_eq!(apply(&mut other, &parts[1..]), [true]);
        assert!(!other.is_beginning());
        let mut founder = begun_with(&large);
        assert_eq!(apply(&mut founder, &parts), [false]);
        assert_eq!(other.freeze().digest(), founder.freeze().digest());
        assert_eq!(
            (other.start_digest(), other.start_digest().is_some()),
            (founder.start_digest(), true)
        );
        // Restoring a snapshot discards a partial start state.
        let mut late = begun_with(&small);
        assert!(apply(&mut late, &parts[..1]).is_empty() && late.is_beginning());
        late.restore(&founder.freeze().encode().unwrap().to_bytes(), &mut Vec::new()).unwrap();
        assert!(!late.is_beginning());
    }

    #[test]
    fn partial_start_state_of_a_lost_leader_is_discarded() {
        let (lost, next) = (start(&journal(700_000)), start(&journal(400_000)));
        let mut replica = begun_with(&journal(0));
        assert!(apply(&mut replica, &lost[..2]).is_empty());
        assert_eq!(apply(&mut replica, &next), [true]);
        assert!(apply(&mut replica, &lost[2..]).is_empty());
        let mut expected = begun_with(&journal(400_000));
        assert_eq!(apply(&mut expected, &next), [false]);
        assert_eq!(replica.freeze().digest(), expected.freeze().digest());
    }

    #[test]
    fn start_state_comparison_ignores_hash_map_order() {
        let rebuilt = || Journal { counts: journal(1).counts.into_iter().collect(), ..journal(1) };
        let mut replica = begun_with(&rebuilt());
        assert_eq!(apply(&mut replica, &start(&rebuilt())), [false]);
        assert_eq!(apply(&mut replica, &start(&journal(2))), [true]);
    }

    #[test]
    fn start_state_is_final_once_commands_are_allowed() {
        let mut replica = begun_with(&journal(1));
        let open = [
            LogPayload::control(1, &Control::Open),
            LogPayload::control(2, &Control::OpenSession { session: SESSION, peer: peer() }),
        ];
        apply(&mut replica, &open);
        assert!(apply(&mut replica, &start(&journal(2))).is_empty());
        apply(&mut replica, &[LogPayload::of_runs(3, &[run(1, &[&[Line::Write(9)]])])]);
        let before = replica.freeze().digest();
        assert!(apply(&mut replica, &start(&journal(2))).is_empty());
        assert_eq!(replica.freeze().digest(), before);
    }
}
