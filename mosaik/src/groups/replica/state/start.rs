//! Replicates a group's start state, or a backup, through the log in parts.

use std::{io, sync::Arc};

use bytes::{Buf, BufMut, Bytes, BytesMut};

use super::{LogPayload, ServiceState};
use crate::{
    groups::{
        replica::machine::FrozenMachine,
        types::{config::MAX_TRANSFER_BYTES, index::Index},
    },
    id::Digest,
    schema::EncodeError,
    util::{
        blob::{Blob, BlobReader, BlobSlice, Concatenation, PartSource},
        rope::RopeBuilder,
    },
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
#[derive(Clone, Debug)]
pub(crate) struct StartState {
    digest: Digest,
    pub(super) bytes: Concatenation,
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
        let bytes = bytes.into();
        Ok(Self { digest, bytes, version: 0, indices: 0, generation: 0, has_services: false })
    }

    /// Hashes the state of a backup whose last command is `index`. Call it on a blocking thread.
    pub(crate) fn of_backup(
        (index, state, services): (Index, Concatenation, ServiceState),
        version: u32,
        generation: u8,
    ) -> io::Result<Self> {
        let has_services = !services.is_empty();
        let indices = index.next().0;
        let bytes = if has_services { with_services(&services, state) } else { state };

        let mut hasher = blake3::Hasher::new();
        let mut reader = BlobReader::new(bytes.slice());
        while let part @ [_, ..] = reader.peek(1)? {
            hasher.update(part);
            let used = part.len();
            reader.consume(used);
        }

        let digest = Digest::from_bytes(hasher.finalize().into());
        Ok(Self { digest, bytes, version, indices, generation, has_services })
    }

    /// Returns the state of a backup's services, if it has one, and the machine's state. It may block.
    pub(super) fn split(&self) -> Option<(Option<ServiceState>, BlobSlice<'_>)> {
        let bytes = self.bytes.slice();
        if !self.has_services {
            return Some((None, bytes));
        }

        let mut reader = BlobReader::new(bytes);
        let has_hashed_keys = reader.peek(HAS_HASHED_KEYS.len()).ok()?.starts_with(HAS_HASHED_KEYS);
        if has_hashed_keys {
            reader.consume(HAS_HASHED_KEYS.len());
        }
        let services =
            reader.parse(|bytes| ServiceState::take(bytes, has_hashed_keys)).ok()?.ok()?;
        Some((Some(services), bytes.split_at(bytes.len() - reader.len()).1))
    }

    /// Returns true if it is the encoding of this machine.
    pub(super) fn is_encoding_of(&self, machine: &dyn FrozenMachine) -> bool {
        machine
            .encode()
            .is_ok_and(|own| self.bytes.slice().to_cow().is_ok_and(|bytes| own == *bytes))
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
        (0..self.part_count()).map(move |number| {
            LogPayload::start(time_us, &self.part(number).expect("a start state is in memory"))
        })
    }

    pub(crate) fn part_count(&self) -> u32 {
        let parts = self.bytes.len().div_ceil(PART_BYTES).max(1);
        u32::try_from(parts).ok().filter(|parts| *parts <= MAX_PARTS).unwrap_or(0)
    }

    /// Returns an encoded part. It blocks if the state is in a file.
    pub(crate) fn part(&self, number: u32) -> io::Result<Bytes> {
        let parts = self.part_count();
        let begin = number as usize * PART_BYTES;
        let part = self.bytes.slice().range(begin..begin + PART_BYTES).to_cow()?;

        let mut body = BytesMut::with_capacity(HEAD_BYTES + part.len());
        body.put_slice(self.digest.as_bytes());
        body.put_u32_le(number);
        body.put_u32_le(parts);
        body.put_u32_le(self.version);
        let flag = if self.has_services { HAS_SERVICES } else { 0 };
        let indices = if number + 1 == parts { self.indices } else { 0 };
        body.put_u64_le(join_generation(indices, self.generation | flag));
        body.put_slice(&part);
        Ok(body.freeze())
    }
}

/// Puts the state of the services before that of the machine.
fn with_services(services: &ServiceState, state: Concatenation) -> Concatenation {
    let mut out = RopeBuilder::default();
    if services.has_hashed_keys() {
        out.buffer().put(HAS_HASHED_KEYS);
    }
    // Plain data cannot fail to be encoded.
    let encoded = services.encode_into(&mut out);
    debug_assert_eq!(encoded, Ok(()));

    let mut whole = Concatenation::from(Blob::Memory(out.finish()));
    let range = 0..state.len();
    whole.push(Arc::new(state), range);
    whole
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
    /// It shares the log entries.
    bytes: Concatenation,
    /// The entry of the last part.
    last: Bytes,
}

impl StartStateAssembler {
    /// Adds the next part, which ends this entry. Returns the state once it is complete.
    pub(super) fn add(
        &mut self,
        part: StartPart<'_>,
        LogPayload(entry): &LogPayload,
    ) -> Option<StartState> {
        if part.number == 0 {
            *self = Self { digest: Some(part.digest), ..Self::default() };
        }
        if part.number != self.next || self.digest != Some(part.digest) {
            *self = Self::default();
            return None;
        }

        self.bytes
            .push(Arc::new(Blob::from(entry.clone())), entry.len() - part.bytes.len()..entry.len());
        self.last = entry.clone();
        self.next += 1;
        if self.next < part.parts {
            return None;
        }

        let bytes = std::mem::take(self).bytes;
        Some(StartState {
            digest: part.digest,
            bytes,
            version: part.version,
            indices: part.indices,
            generation: part.generation,
            has_services: part.has_services,
        })
    }

    /// Frees an entry if it has the last part, and reads it from `stored` instead.
    pub(super) fn evict(&mut self, entry: &LogPayload, stored: Arc<dyn PartSource>) {
        if self.last == entry.0 {
            self.bytes.replace_last(stored);
        }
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

    struct Unreadable;

    impl PartSource for Unreadable {
        fn read_part(&self, _: std::ops::Range<usize>) -> io::Result<Bytes> {
            Err(io::Error::other("the disk has failed"))
        }

        fn is_stored(&self) -> bool {
            true
        }
    }

    /// A refusal would leave this member with another state than the others.
    #[test]
    fn backup_whose_evicted_part_cannot_be_read_fails_the_replica() {
        let state = MachineHost::new(journal(300_000)).freeze().encode().unwrap();
        let backup =
            StartState::of_backup((Index(5), state.into(), Default::default()), 0, 0).unwrap();
        let [first, last] =
            [0, 1].map(|number| LogPayload::backup(&backup.part(number).unwrap()).unwrap());

        let stored = Arc::new(crate::util::blob::tests::in_parts(&first.0, 1 << 16));
        let sources: [(Arc<dyn PartSource>, _); 2] = [
            (stored, Ok(false)),
            (
                Arc::new(Unreadable),
                Err(super::super::RestoreError::Storage("the disk has failed".into())),
            ),
        ];
        for (source, expected) in sources {
            let mut replica = begun_with(&journal(0));
            apply(&mut replica, &[LogPayload::control(1, &Control::Open), first.clone()]);
            replica.evict_backup_part(&first, source);

            assert_eq!(replica.apply(Term(1), &last, &mut Vec::new()), Step::Replace);
            assert_eq!(replica.begin(), expected);
            assert_eq!(replica.origin().restored, expected.ok().map(|_| backup.digest()));
        }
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
