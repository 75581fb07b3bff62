//! Test helpers that apply commands without a group.

mod expiry;
mod replica;

use bytes::BytesMut;

use super::{
    fuzzing::origin,
    store::{CollectionKind, CommandContext, CommandOrigin},
    types::wire::{CommandReader, Malformed},
};
use crate::util::blob::tests::in_parts;

pub(super) use self::{
    expiry::{EntryLifetime, ExpiryModel, trigger},
    replica::CollectionReplica,
};
pub(super) use super::fuzzing::raw_command::{RawCommand, words};

/// Applies a command and returns its response and events.
pub(super) fn apply_command<K: CollectionKind>(
    state: &mut K::State,
    command: &[u8],
) -> Result<(BytesMut, Vec<K::Event>), Malformed> {
    let at = CommandOrigin { index: 1, time_us: 1_000_000, ..origin() };
    let mut response = BytesMut::new();
    let mut emitted = Vec::new();
    let mut events = |event| emitted.push(event);
    let step = CommandContext {
        input: CommandReader(command),
        at: &at,
        response: &mut response,
        events: &mut events,
    };

    if let Err(malformed) = K::step(state, step) {
        assert!(emitted.is_empty() && response.is_empty());
        return Err(malformed);
    }
    Ok((response, emitted))
}

/// Returns the snapshot encoding of a state and checks its declared size.
pub(super) fn encoded<K: CollectionKind>(state: &K::State) -> BytesMut {
    let mut out = BytesMut::new();
    K::encode(state, &mut out);
    assert_eq!(out.len(), K::size(state));
    out
}

/// Returns a copy of the state, restored from its snapshot.
pub(super) fn copied<K: CollectionKind>(state: &K::State) -> K::State {
    let copy = K::decode((&in_parts(&encoded::<K>(state), 7)).into()).expect("it was encoded");
    assert_eq!(encoded::<K>(&copy), encoded::<K>(state));
    copy
}

/// Checks that a snapshot which replaces an earlier state keeps nothing outdated of it.
pub(super) fn check_decoding_over<K: CollectionKind>(state: &K::State, old: &K::State) {
    let snapshot = encoded::<K>(state);
    let loaded = K::decode_over(snapshot[..].into(), old).expect("it was encoded");
    assert_eq!(encoded::<K>(&loaded), snapshot);
}
