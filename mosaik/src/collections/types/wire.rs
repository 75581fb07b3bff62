//! The wire encoding of commands: varints of seven bits per byte and length-prefixed byte strings,
//! as in postcard.

use bytes::{BufMut, BytesMut};
use serde::Serialize;

pub(crate) use crate::schema::varint::{len as number_len, put as put_number};
use crate::{
    schema::{self, EncodeError, varint},
    util::blob::{BlobReader, BlobSlice},
};

/// The bytes are not a valid command.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Malformed;

pub(crate) fn put_bytes(out: &mut BytesMut, bytes: &[u8]) {
    put_number(out, bytes.len() as u64);
    out.extend_from_slice(bytes);
}

/// Appends a value as a byte string; equal values yield equal bytes. On an error, `out` is
/// unchanged.
pub(crate) fn put_value<T: Serialize + ?Sized>(
    out: &mut BytesMut,
    value: &T,
) -> Result<(), EncodeError> {
    // Most values are shorter than 128 bytes, so reserve one byte for the length.
    let start = out.len();
    out.put_u8(0);
    schema::encode_canonical_into(value, out).inspect_err(|_| out.truncate(start))?;

    let len = out.len() - start - 1;
    if len < 0x80 {
        out[start] = len as u8;
        return Ok(());
    }

    // Shift the value, since its length needs more than that byte.
    let end = start + number_len(len as u64);
    out.put_bytes(0, end - start - 1);
    out.copy_within(start + 1..start + 1 + len, end);
    put_number(&mut &mut out[start..end], len as u64);
    Ok(())
}

/// Appends 0, or 1 and the value as a byte string.
pub(crate) fn put_option<T: Serialize + ?Sized>(
    out: &mut BytesMut,
    value: Option<&T>,
) -> Result<(), EncodeError> {
    out.put_u8(u8::from(value.is_some()));
    value.map_or(Ok(()), |value| put_value(out, value))
}

/// Like [`put_option`], for a value that is already encoded.
pub(crate) fn put_option_bytes(out: &mut BytesMut, bytes: Option<&[u8]>) {
    out.put_u8(u8::from(bytes.is_some()));
    if let Some(bytes) = bytes {
        put_bytes(out, bytes);
    }
}

/// A reader over the remaining bytes of a command or snapshot.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CommandReader<'a>(pub(crate) &'a [u8]);

impl<'a> CommandReader<'a> {
    pub(crate) fn byte(&mut self) -> Result<u8, Malformed> {
        let (first, rest) = self.0.split_first().ok_or(Malformed)?;
        self.0 = rest;
        Ok(*first)
    }

    pub(crate) fn flag(&mut self) -> Result<bool, Malformed> {
        match self.byte()? {
            0 => Ok(false),
            1 => Ok(true),
            _ => Err(Malformed),
        }
    }

    /// Reads a varint, which must be in its shortest form.
    #[inline]
    pub(crate) fn number(&mut self) -> Result<u64, Malformed> {
        let (number, rest) = varint::take_u64(self.0).map_err(|_| Malformed)?;
        self.0 = rest;
        Ok(number)
    }

    /// Reads a varint that is a position or a length in memory.
    #[inline]
    pub(crate) fn index(&mut self) -> Result<usize, Malformed> {
        usize::try_from(self.number()?).map_err(|_| Malformed)
    }

    #[inline]
    pub(crate) fn bytes(&mut self) -> Result<&'a [u8], Malformed> {
        let len = self.index()?;
        let (bytes, rest) = self.0.split_at_checked(len).ok_or(Malformed)?;
        self.0 = rest;
        Ok(bytes)
    }

    pub(crate) fn option(&mut self) -> Result<Option<&'a [u8]>, Malformed> {
        if self.flag()? { self.bytes().map(Some) } else { Ok(None) }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Reads items until no bytes remain.
    pub(crate) fn take_all<T>(
        &mut self,
        take: impl Fn(&mut Self) -> Result<T, Malformed>,
    ) -> Result<Vec<T>, Malformed> {
        std::iter::from_fn(|| (!self.is_empty()).then(|| take(self))).collect()
    }

    /// Fails if any bytes remain.
    pub(crate) fn finish(self) -> Result<(), Malformed> {
        if self.0.is_empty() { Ok(()) } else { Err(Malformed) }
    }
}

/// A reader over the state of a field, which may be in a file.
pub(crate) struct StateReader<'a>(BlobReader<'a>);

impl<'a> StateReader<'a> {
    pub(crate) fn new(state: BlobSlice<'a>) -> Self {
        Self(BlobReader::new(state))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Reads the next item. If `take` fails, it runs again with more bytes, and so must have changed nothing.
    /// A file that cannot be read is reported by its store.
    pub(crate) fn take<T>(
        &mut self,
        mut take: impl FnMut(&mut CommandReader<'_>) -> Result<T, Malformed>,
    ) -> Result<T, Malformed> {
        let taken = self.0.parse(|bytes| {
            let mut input = CommandReader(bytes);
            take(&mut input).map(|item| (item, input.0))
        });
        taken.unwrap_or(Err(Malformed))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn values_round_trip(
            number: u64,
            bytes: Vec<u8>,
            value in proptest::option::of(proptest::collection::vec(any::<u64>(), 0..60)),
        ) {
            let mut out = BytesMut::new();
            put_number(&mut out, number);
            put_bytes(&mut out, &bytes);
            put_option(&mut out, value.as_ref()).unwrap();
            let mut input = CommandReader(&out);
            prop_assert_eq!(input.number(), Ok(number));
            prop_assert_eq!(input.bytes(), Ok(&bytes[..]));
            let encoded = value.map(|value| schema::encode(&value).unwrap());
            prop_assert_eq!(input.option(), Ok(encoded.as_deref()));
            prop_assert_eq!(input.finish(), Ok(()));
        }

        #[test]
        fn malformed_commands_change_nothing(bytes: Vec<u8>) {
            let mut input = CommandReader(&bytes);
            while input.bytes().is_ok() && !input.is_empty() {}
            let _ = (input.number(), input.option());
        }
    }

    #[test]
    fn put_value_does_not_reallocate() {
        let mut out = BytesMut::with_capacity(200_000);
        let (address, mut expected) = (out.as_ptr(), BytesMut::new());
        for len in [0, 1, 125, 126, 127, 128, 16_381, 16_382, 16_383, 100_000] {
            let value = vec![len as u8; len];
            put_value(&mut out, &value).unwrap();
            put_bytes(&mut expected, &schema::encode(&value).unwrap());
        }
        assert_eq!(out, expected);
        // Reallocating for each value would copy all the values before it.
        assert_eq!(out.as_ptr(), address);
    }

    #[test]
    fn padded_and_truncated_varints_are_refused() {
        for bytes in [&[0x80, 0][..], &[0x80], &[0xff; 10]] {
            assert_eq!(CommandReader(bytes).number(), Err(Malformed), "{bytes:x?}");
        }
    }
}
