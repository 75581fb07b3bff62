//! The code of a local type, with the type erased.
//!
//! A program has hundreds of types that travel. Only this file is compiled for each of them; the checks
//! that use it are compiled once.

use std::{any::TypeId, panic::catch_unwind};

use bytes::BytesMut;
use serde::Serialize;

use super::{
    DecodeError, EncodeError, Sent,
    decode::BoundedDecoder,
    encode_canonical_into,
    reflect::{TraceError, Tracer},
    sealed,
    symmetry::ShapeChecker,
};

pub(super) trait ErasedValue {
    fn write(&self, out: &mut BytesMut) -> Result<(), EncodeError>;

    /// Returns false if the value cannot be serialized.
    fn check(&self, checker: ShapeChecker<'_>) -> bool;
}

impl<T: Serialize> ErasedValue for T {
    fn write(&self, out: &mut BytesMut) -> Result<(), EncodeError> {
        encode_canonical_into(self, out)
    }

    fn check(&self, checker: ShapeChecker<'_>) -> bool {
        checker.check(self).is_ok()
    }
}

/// Encodes a value canonically, independent of `HashMap` order.
pub(super) fn written(value: &dyn ErasedValue) -> Option<BytesMut> {
    let mut bytes = BytesMut::new();
    value.write(&mut bytes).ok().map(|()| bytes)
}

type ValueSink<'a> = &'a mut dyn FnMut(&dyn ErasedValue);

#[derive(Clone, Copy)]
pub(super) struct TypeCode {
    pub(super) id: TypeId,
    pub(super) sample: fn(Tracer<'_>, ValueSink<'_>) -> Result<(), TraceError>,
    read: fn(&mut BoundedDecoder<&[u8]>, ValueSink<'_>) -> Result<(), DecodeError>,
}

impl TypeCode {
    pub(super) fn of<T: Sent>() -> Self {
        Self { id: TypeId::of::<T>(), sample: sample::<T>, read: read::<T> }
    }

    /// Checks that the bytes are one value. The error has the number of bytes that were read.
    pub(super) fn decode(&self, bytes: &[u8]) -> Result<(), (DecodeError, usize)> {
        let mut decoder = BoundedDecoder::new(bytes);
        let decoded = (self.read)(&mut decoder, &mut |_| {});
        let read = bytes.len() - decoder.rest().len();
        decoded.and_then(|()| decoder.finish()).map_err(|error| (error, read))
    }

    /// Decodes a value, and encodes it again.
    pub(super) fn rewrite(&self, bytes: &[u8]) -> Option<BytesMut> {
        let mut decoder = BoundedDecoder::new(bytes);
        let mut again = None;
        (self.read)(&mut decoder, &mut |value| again = written(value)).ok()?;
        decoder.finish().ok()?;
        again
    }

    /// Like [`Self::rewrite`], for a sample, on which the type may panic.
    pub(super) fn round_trip(&self, bytes: &[u8]) -> Option<BytesMut> {
        catch_unwind(|| sealed::locally(|| self.rewrite(bytes))).ok()?
    }
}

fn sample<T: Sent>(tracer: Tracer<'_>, sink: ValueSink<'_>) -> Result<(), TraceError> {
    sink(&T::deserialize(tracer.building::<T>())?);
    Ok(())
}

fn read<T: Sent>(
    decoder: &mut BoundedDecoder<&[u8]>,
    sink: ValueSink<'_>,
) -> Result<(), DecodeError> {
    sink(&T::deserialize(decoder)?);
    Ok(())
}
