//! The encoding of states: helpers for serde types, and snapshots that are not in memory at once.

use std::io;

use bytes::Bytes;
use serde::{Serialize, de::DeserializeOwned};

use crate::{
    id::Digest,
    schema::{self, DecodeError, EncodeError},
    util::{blob::BlobReader, state_writer::StateWriter},
};

/// Encodes a state: for [`StateMachine::snapshot`](super::StateMachine::snapshot).
pub fn encode_state<T: Serialize + ?Sized>(state: &T) -> Result<Bytes, EncodeError> {
    schema::encode(state)
}

/// Decodes a state that [`encode_state`] has encoded: for
/// [`StateMachine::restore`](super::StateMachine::restore).
pub fn decode_state<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, DecodeError> {
    schema::decode(bytes)
}

/// The digest of a state: for [`StateMachine::digest`](super::StateMachine::digest).
///
/// The digest ignores the order of map entries. It also ignores the order within a field, element
/// or `Option` content whose type is named `HashSet`; the order of other sequences matters. A
/// `HashSet` behind a wrapper (`#[serde(transparent)]`, `with = ...`) is not recognised, so such a
/// machine needs its own `digest`.
///
/// It holds about a tenth of a large map's encoding at a time, and serializes such a map up to 17 times.
///
/// ```
/// use std::collections::HashMap;
///
/// use mosaik::groups::digest_state;
///
/// let there: HashMap<_, _> = (0..100).map(|n| (n, n * n)).collect();
/// let back: HashMap<_, _> = (0..100).rev().map(|n| (n, n * n)).collect();
/// assert_eq!(digest_state(&there), digest_state(&back));
/// assert_ne!(digest_state(&[1, 2]), digest_state(&[2, 1]));
/// ```
pub fn digest_state<T: Serialize + ?Sized>(state: &T) -> Result<Digest, EncodeError> {
    schema::hash_for_digest(state).map(Digest::from_bytes)
}

/// The destination of [`StateMachine::snapshot_into`](super::StateMachine::snapshot_into). For a member on
/// disk, that is the snapshot's file.
///
/// Its [`io::Write`] serves other formats than serde's. That never fails: the member reports a failed disk.
#[derive(derive_more::Debug)]
#[debug("SnapshotWriter({} bytes)", _0.written())]
pub struct SnapshotWriter<'a>(pub(super) &'a mut dyn StateWriter);

impl SnapshotWriter<'_> {
    /// Appends the bytes that [`encode_state`] returns.
    pub fn encode<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), EncodeError> {
        schema::encode_in_pieces(value, self.0)
    }
}

impl io::Write for SnapshotWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.put_divisible(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The source of [`StateMachine::restore_from`](super::StateMachine::restore_from).
///
/// Its [`io::Read`] serves other formats than serde's.
#[derive(derive_more::Debug)]
#[debug("SnapshotReader({} bytes left)", input.len())]
pub struct SnapshotReader<'a> {
    pub(super) input: BlobReader<'a>,
    /// True if the state is only decoded to see that it can be, and may lack the elements of its collections.
    pub(super) is_trial: bool,
}

impl SnapshotReader<'_> {
    /// Reads the next value that [`SnapshotWriter::encode`] has written.
    pub fn decode<T: DeserializeOwned>(&mut self) -> Result<T, DecodeError> {
        schema::read(&mut self.input, self.is_trial)
    }
}

impl io::Read for SnapshotReader<'_> {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        let count = self.input.peek(1)?.read(bytes)?;
        self.input.consume(count);
        Ok(count)
    }
}
