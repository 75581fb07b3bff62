//! The framing of a store's commands and states.
//!
//! A command is a field number followed by bytes that the field's kind interprets. The four numbers
//! after the last field denote a [transaction](super::transaction), the two expiry commands, and the
//! adoption of restated entries.

use bytes::{Bytes, BytesMut};

use crate::{collections::types::wire::put_number, schema::DecodeError};

/// Store-wide commands, numbered from the end of the fields.
pub(super) const TRANSACTION: u64 = 0;
pub(super) const EXPIRE: u64 = 1;
pub(super) const GONE: u64 = 2;
pub(super) const ADOPT: u64 = 3;

/// The opcodes that a lock's holder and a subscriber send in the background. No kind uses them for
/// anything else, since they do not keep a new group from being restored.
pub(crate) const RENEW: u8 = 0x7d;
pub(crate) const RELEASE: u8 = 0x7e;
pub(crate) const OF_SUBSCRIBER: u8 = 0x7f;

/// Reads the state of the next field, which has its length in front (8 bytes, little-endian).
pub(super) fn take_field_state<'a>(input: &mut &'a [u8]) -> Result<&'a [u8], DecodeError> {
    let split = input.split_first_chunk().and_then(|(size, rest)| {
        rest.split_at_checked(usize::try_from(u64::from_le_bytes(*size)).ok()?)
    });
    let (state, rest) = split.ok_or(DecodeError::UnexpectedEnd)?;
    *input = rest;
    Ok(state)
}

/// Encodes an [`ADOPT`] of entries into one field of a store with this many fields.
pub(super) fn adoption(fields: usize, field: usize, entries: &[u8]) -> Bytes {
    let mut command = BytesMut::new();
    put_number(&mut command, fields as u64 + ADOPT);
    put_number(&mut command, field as u64);
    command.extend_from_slice(entries);
    command.freeze()
}
