//! Snapshot and digest helpers for states that are serde types.

use bytes::Bytes;
use serde::{Serialize, de::DeserializeOwned};

use crate::{
    id::Digest,
    schema::{self, DecodeError, EncodeError},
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
    schema::encode_for_digest(state).map(|bytes| Digest::hash(&bytes))
}
