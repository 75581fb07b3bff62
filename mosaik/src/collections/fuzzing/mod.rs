//! Fuzz targets for the commands and snapshot states of each collection kind. Those for the framing
//! around them are in `store`.

#[cfg(any(test, feature = "fuzzing"))]
pub(crate) mod raw_command;

use std::sync::OnceLock;

use bytes::BytesMut;
use serde::{Deserialize, Serialize};

use self::raw_command::RawCommand;
use super::{
    kinds::{
        cell::CellKind, locks::LockKind, map::MapKind, once::OnceKind, queue::QueueKind,
        set::SetKind, topic::TopicKind, vec::VecKind, work::WorkKind,
    },
    store::{self, CollectionKind, CommandContext, CommandOrigin, ExpiryTrigger},
    types::wire::{CommandReader, Malformed},
};
use crate::{id::PeerId, test_hooks::decoder::Decoder};

/// A collection kind that provides sample commands.
pub(super) trait CommandSamples: CollectionKind {
    /// Returns a command that sets up a state on which the samples have an effect.
    fn begin() -> RawCommand;

    /// One command of each sort.
    fn samples() -> Vec<RawCommand>;

    /// Returns well-formed commands that are too large or too deeply nested.
    fn refused() -> Vec<RawCommand> {
        Vec::new()
    }
}

/// A value whose nesting depth is controlled by the input.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum Tree {
    Leaf,
    Many(Vec<Tree>),
}

impl Tree {
    pub(super) fn of(levels: usize) -> Self {
        // Each tree level uses two of the decoder's 128 levels: the variant and its sequence.
        (0..levels / 2).fold(Self::Leaf, |inner, _| Self::Many(vec![inner, Self::Leaf]))
    }

    /// Returns the encoding of a tree that is too deep to decode or drop.
    pub(super) fn too_deep() -> Vec<u8> {
        [[1; 200_000].as_slice(), &[0]].concat()
    }
}

/// Returns the log metadata used for every fuzzed command.
pub(super) fn origin() -> CommandOrigin {
    // Cached, because deriving the key takes longer than the code under test.
    static CALLER: OnceLock<PeerId> = OnceLock::new();
    let caller = *CALLER.get_or_init(|| iroh::SecretKey::from_bytes(&[7; 32]).public());
    CommandOrigin { index: u64::MAX, time_us: u64::MAX - 1, caller }
}

/// Returns the snapshot encoding of a state.
fn encoded<K: CollectionKind>(state: &K::State) -> BytesMut {
    let mut out = BytesMut::new();
    K::encode(state, &mut out);
    assert_eq!(out.len(), K::size(state), "a state is as long as it says");
    out
}

/// Applies a command, and checks that a malformed one causes no change, response or event.
fn step<K: CollectionKind>(state: &mut K::State, command: &[u8]) -> bool {
    let before = encoded::<K>(state);

    let mut response = BytesMut::new();
    let mut event_bytes = 0;
    let events = &mut |event| event_bytes += K::event_bytes(&event).max(1);
    let step = CommandContext {
        input: CommandReader(command),
        at: &origin(),
        response: &mut response,
        events,
    };
    let done = K::step(state, step);

    if let Err(Malformed) = done {
        assert_eq!((event_bytes, response.len()), (0, 0), "nothing was said");
        assert_eq!(encoded::<K>(state), before, "nothing has changed");
    }
    done.is_ok()
}

/// Checks that a state restored from a snapshot equals the original and expires the same entries.
fn compare<K: CommandSamples>(mut state: K::State) {
    let mut copy = K::decode((&encoded::<K>(&state)).into()).expect("it was encoded");
    K::end(&mut state, &ExpiryTrigger::Until(u64::MAX - 1), &mut |_| {});
    K::end(&mut copy, &ExpiryTrigger::Until(u64::MAX - 1), &mut |_| {});
    assert_eq!(encoded::<K>(&copy), encoded::<K>(&state), "both end the same entries");
    assert_eq!((K::len(&copy), K::expiries(&copy)), (K::len(&state), K::expiries(&state)));
}

fn take_command<K: CommandSamples>(bytes: &[u8]) -> bool {
    let mut state = K::State::default();
    step::<K>(&mut state, K::begin().bytes());
    let done = step::<K>(&mut state, bytes);
    if done {
        compare::<K>(state);
    }
    done
}

fn take_state<K: CommandSamples>(bytes: &[u8]) -> bool {
    let Ok(state) = K::decode(bytes.into()) else { return false };
    compare::<K>(state);
    true
}

fn of<K: CommandSamples>(commands: &'static str, states: &'static str) -> [Decoder; 2] {
    let mut commands = Decoder::new(commands, take_command::<K>);
    commands.refused = K::refused().iter().map(|command| command.bytes().to_vec()).collect();
    let mut state = K::State::default();
    let mut states = Decoder::new(states, take_state::<K>).sample(encoded::<K>(&state));

    for command in std::iter::once(K::begin()).chain(K::samples()) {
        assert!(step::<K>(&mut state, command.bytes()));
        commands = commands.sample(command.bytes());
        states = states.sample(encoded::<K>(&state));
    }
    [commands, states]
}

pub(crate) fn decoders() -> Vec<Decoder> {
    let kinds = [
        of::<MapKind<String, u16>>("collections/map-command", "collections/map-state"),
        of::<SetKind<u64>>("collections/set-command", "collections/set-state"),
        of::<VecKind<Tree>>("collections/vec-command", "collections/vec-state"),
        of::<CellKind<Tree>>("collections/cell-command", "collections/cell-state"),
        of::<OnceKind<String>>("collections/once-command", "collections/once-state"),
        of::<QueueKind<i32, String, u16, { u64::MAX }>>(
            "collections/queue-command",
            "collections/queue-state",
        ),
        of::<WorkKind<String>>("collections/work-command", "collections/work-state"),
        of::<TopicKind<String>>("collections/topic-command", "collections/topic-state"),
        of::<LockKind<String>>("collections/locks-command", "collections/locks-state"),
        of::<QueueKind<i32, String, u16, 2>>(
            "collections/bounded-queue-command",
            "collections/bounded-queue-state",
        ),
    ];
    kinds.into_iter().flatten().chain(store::fuzzing::decoders()).collect()
}
