//! Describes where the values lie in the encodings of a kind, and converts them there.

use bytes::{BufMut, BytesMut};

use super::spec::FieldKind;
use crate::{
    collections::types::wire::{CommandReader, Malformed, put_bytes},
    groups::{SNAPSHOT_LIMIT, replica::format::ConvertResult},
    schema::{
        DecodeError,
        evolution::{Conversion, ConvertError, Fidelity},
    },
};

/// The role of the only element type that may change. All others are compared by their bytes.
pub(crate) const VALUE: &str = "value";

/// The start of an encoding, as far as it holds values.
pub(crate) type EncodingParts = &'static [EncodingPart];

pub(crate) enum EncodingPart {
    /// Bytes without a value, which the function reads.
    Skip(fn(&mut CommandReader<'_>) -> Result<(), Malformed>),
    /// An element of the type with this number, with its length in front, whose bytes never change.
    Key(usize),
    /// A value with its length in front.
    Value,
    /// Like `Value`, for one that is only compared by its bytes.
    Compared,
    /// An element of the type with this number, without its length.
    Bare(usize),
    /// A byte, and these parts unless it is 0.
    Optional(EncodingParts),
    /// These parts, until the input ends.
    Repeated(EncodingParts),
}

impl EncodingPart {
    pub(super) fn has_value(&self) -> bool {
        match self {
            Self::Optional(parts) | Self::Repeated(parts) => parts.iter().any(Self::has_value),
            part => matches!(part, Self::Value),
        }
    }
}

/// The encodings of a kind of collection, whatever its element types.
/// An opcode that they do not list carries no element that members decode.
#[allow(missing_debug_implementations, reason = "it consists of functions")]
pub struct KindEncoding {
    pub(crate) name: &'static str,
    /// The role of each element type, in the order of its schemas. [`VALUE`] is the last.
    pub(crate) roles: &'static [&'static str],
    /// Describes the arguments after an opcode.
    pub(crate) arguments: fn(u8) -> EncodingParts,
    /// True if a command with a value may replace a stored one.
    pub(crate) overwrites: bool,
    pub(crate) response: fn(u8) -> EncodingParts,
    pub(crate) note: EncodingParts,
    /// The entries that a state restates.
    pub(crate) entries: EncodingParts,
    pub(crate) state: EncodingParts,
    pub(crate) empty_state: &'static [u8],
    /// The kind with [`Opaque`](crate::collections::store::element::Opaque) elements; `None` if its commands
    /// cannot be applied without the code of the element types.
    pub(crate) opaque: Option<FieldKind>,
}

/// Converts the encodings of one field.
pub(super) struct FieldTranslator {
    pub(super) encoding: &'static KindEncoding,
    /// Names the values in a message, such as ``value of the map `orders` ``.
    pub(super) role: String,
    /// One for each element type; never empty.
    pub(super) conversions: Vec<Conversion>,
}

impl From<Malformed> for ConvertError {
    fn from(Malformed: Malformed) -> Self {
        DecodeError::UnexpectedEnd.into()
    }
}

impl FieldTranslator {
    pub(super) fn values(&self) -> &Conversion {
        &self.conversions[self.conversions.len() - 1]
    }

    pub(super) fn value(&self, value: &[u8], fidelity: Fidelity) -> Result<BytesMut, ConvertError> {
        let mut out = BytesMut::with_capacity(value.len());
        self.values().convert(value, fidelity, &mut out).map(|()| out)
    }

    pub(super) fn command(
        &self,
        command: &[u8],
        fidelity: Fidelity,
        out: &mut BytesMut,
    ) -> ConvertResult {
        let mut input = CommandReader(command);
        let op = input.byte()?;
        out.put_u8(op);
        self.convert((self.encoding.arguments)(op), input.0, fidelity, out)
    }

    pub(super) fn response(
        &self,
        command: &[u8],
        response: &[u8],
        fidelity: Fidelity,
    ) -> Result<BytesMut, ConvertError> {
        let parts = (self.encoding.response)(CommandReader(command).byte()?);
        let mut out = BytesMut::with_capacity(response.len());
        self.convert(parts, response, fidelity, &mut out).map(|()| out)
    }

    /// Converts a note, whose first byte only marks a change.
    pub(super) fn note(&self, note: &[u8]) -> Result<BytesMut, ConvertError> {
        let (mark, note) = note.split_at(note.len().min(1));
        let mut out = BytesMut::from(mark);
        self.convert(self.encoding.note, note, Fidelity::Lossless, &mut out).map(|()| out)
    }

    /// Appends all of `input`, with the values that the parts describe converted.
    pub(super) fn convert(
        &self,
        parts: EncodingParts,
        input: &[u8],
        fidelity: Fidelity,
        out: &mut BytesMut,
    ) -> ConvertResult {
        let mut input = CommandReader(input);
        if !self.values().is_identity() {
            self.convert_prefix(parts, &mut input, fidelity, out)?;
        }
        out.extend_from_slice(input.0);
        Ok(())
    }

    fn convert_prefix(
        &self,
        parts: EncodingParts,
        input: &mut CommandReader<'_>,
        fidelity: Fidelity,
        out: &mut BytesMut,
    ) -> ConvertResult {
        for part in parts {
            match *part {
                EncodingPart::Skip(read) => {
                    let before = input.0;
                    read(input)?;
                    out.extend_from_slice(&before[..before.len() - input.0.len()]);
                }
                EncodingPart::Key(_) => put_bytes(out, input.bytes()?),
                EncodingPart::Value => put_bytes(out, &self.value(input.bytes()?, fidelity)?),
                // Members without a translator do not decode it, and find it equal to no value.
                EncodingPart::Compared => match self.value(input.bytes()?, fidelity) {
                    Err(ConvertError::Malformed(_)) => put_bytes(out, &[]),
                    value => put_bytes(out, &value?),
                },
                EncodingPart::Bare(at) => {
                    input.0 = self.conversions[at].convert_prefix(input.0, fidelity, out)?;
                }
                EncodingPart::Optional(parts) => {
                    let tag = input.byte()?;
                    out.put_u8(tag);
                    if tag != 0 {
                        self.convert_prefix(parts, input, fidelity, out)?;
                    }
                }
                EncodingPart::Repeated(parts) => {
                    let limit = SNAPSHOT_LIMIT.max((out.len() + input.0.len()) as u64 * 2);
                    while !input.is_empty() {
                        self.convert_prefix(parts, input, fidelity, out)?;
                        // Each value may grow by the defaults of a peer's format.
                        if out.len() as u64 > limit {
                            return Err(DecodeError::TooLong.into());
                        }
                    }
                }
            }
        }
        Ok(())
    }
}
