//! Reads the items of a producer that has another version of the type.

use std::sync::Arc;

use bytes::BytesMut;

use crate::{
    schema::{
        self, DecodeError, Difference, Schema,
        evolution::{Conversion, Fidelity, Incompatibility, Layout},
    },
    streams::codec::CodecError,
};

/// The most bytes that a converter keeps between items. A larger buffer is freed after its item.
const KEPT_BYTES: usize = 256 * 1024;

/// The reason why a consumer cannot read a producer's version of the type.
#[derive(Debug)]
pub(in crate::streams) struct TypeRefusal {
    /// The incompatible part, with the producer on the left; `None` if nothing could be compared.
    pub(super) difference: Option<Difference>,
    /// The change that would work.
    pub(super) advice: &'static str,
}

/// Rewrites the items of one subscription as the consumer's version of the type.
#[derive(Debug)]
pub(in crate::streams) struct ItemConverter {
    conversion: Conversion,
    scratch: BytesMut,
}

impl ItemConverter {
    /// Plans the conversion from a producer's encoded layout, which is untrusted. Returns `None` if
    /// its items need none.
    pub(in crate::streams) fn plan(
        ours: Option<&Schema>,
        theirs: Option<&[u8]>,
    ) -> Result<Option<Self>, TypeRefusal> {
        let refuse = |advice| TypeRefusal { difference: None, advice };
        let ours = ours.and_then(Schema::layout);
        let ours = ours.ok_or(refuse("implement `Datum` with `#[mosaik::stream]`"))?;
        let theirs = theirs
            .ok_or(refuse("the producer's type is too large to be compared (64 KiB): split it"))?;
        let theirs: Layout = schema::decode_prefix(theirs)
            .map_err(|_| refuse("the producer's layout cannot be read: upgrade mosaik here"))?;

        let conversion = ours.can_read(&Arc::new(theirs)).map_err(|incompatibility| {
            let Incompatibility { path, reader: right, writer: left, advice } = incompatibility;
            TypeRefusal { difference: Some(Difference { path, left, right }), advice }
        })?;
        Ok((!conversion.is_identity()).then(|| Self { conversion, scratch: BytesMut::new() }))
    }

    /// Converts an item, and passes the result to `decode`.
    pub(super) fn decode<D>(
        &mut self,
        item: &[u8],
        decode: impl Fn(&[u8]) -> Result<D, CodecError>,
    ) -> Result<D, CodecError> {
        self.scratch.clear();
        let decoded = match self.conversion.convert(item, Fidelity::Lossy, &mut self.scratch) {
            Ok(()) => decode(&self.scratch),
            Err(error) => Err(CodecError::new(DecodeError::from(error))),
        };

        if self.scratch.capacity() > KEPT_BYTES {
            self.scratch = BytesMut::new();
        }
        decoded
    }
}
