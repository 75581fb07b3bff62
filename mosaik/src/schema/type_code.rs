//! The code of a local type, for those who have only its schema.

use std::panic::catch_unwind;

use bytes::BytesMut;

use super::{
    DecodeError, Sent, codec,
    decode::BoundedDecoder,
    encode_canonical_into,
    reflect::{EncodingPass, encoding_pass},
    sealed,
};

/// The error has the number of bytes that were read.
type DecodeResult = Result<(), (DecodeError, usize)>;

#[derive(Clone, Copy)]
pub(super) struct TypeCode {
    pub(super) pass: EncodingPass,
    pub(super) decode: fn(&[u8]) -> DecodeResult,
    /// Decodes a sample, and encodes it again.
    pub(super) round_trip: fn(&[u8]) -> Option<BytesMut>,
}

impl TypeCode {
    pub(super) fn of<T: Sent>() -> Self {
        Self { pass: encoding_pass::<T>, decode: decode::<T>, round_trip: round_trip::<T> }
    }
}

fn decode<T: Sent>(bytes: &[u8]) -> DecodeResult {
    let mut decoder = BoundedDecoder::new(bytes);
    let decoded = T::deserialize(&mut decoder);
    let read = bytes.len() - decoder.rest().len();
    decoded.and_then(|_| decoder.finish()).map_err(|error| (error, read))
}

fn round_trip<T: Sent>(bytes: &[u8]) -> Option<BytesMut> {
    let run = || {
        let mut out = BytesMut::new();
        encode_canonical_into(&codec::decode::<T>(bytes).ok()?, &mut out).ok().map(|()| out)
    };
    catch_unwind(|| sealed::locally(run)).ok()?
}
