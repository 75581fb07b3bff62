//! Writes as values.

use bytes::BytesMut;

use crate::schema::EncodeError;

/// Opcode flag that requests the previous value in the response.
pub(crate) const RETURN_PREVIOUS: u8 = 0x80;

/// A write as a value. It can be stored, sent to a writer node, and executed atomically with other
/// commands.
///
/// Each kind of collection has its own type, with a variant for each method that writes; a
/// replicated struct has one with a variant for each field.
pub trait Command {
    /// Appends the opcode and its arguments. `life` is the start time of the writing node, which
    /// distinguishes its restarts.
    #[doc(hidden)]
    fn put(&self, out: &mut BytesMut, life: u64) -> Result<(), EncodeError>;
}
