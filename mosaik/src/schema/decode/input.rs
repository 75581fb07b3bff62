//! The sources of a decoder: a slice, or a blob that is read a part at a time.

use super::{DecodeError, Result};
use crate::util::blob::BlobReader;

pub(in crate::schema) trait Input<'de> {
    /// False if no [trial](super::trial) reads this input, which then pays nothing for them.
    const HAS_TRIALS: bool;

    /// Returns the number of bytes that are left.
    fn len(&self) -> usize;

    /// Reads a value of up to `max_bytes`. `parse` also returns the bytes after it.
    fn parse<T>(
        &mut self,
        max_bytes: usize,
        parse: impl FnOnce(&[u8]) -> Result<(T, &[u8])>,
    ) -> Result<T>;

    fn take(&mut self, len: usize) -> Result<InputBytes<'de, '_>>;
}

pub(in crate::schema) enum InputBytes<'de, 'a> {
    Borrowed(&'de [u8]),
    /// They last until the next read.
    Transient(&'a [u8]),
}

impl InputBytes<'_, '_> {
    #[inline]
    pub(super) fn as_slice(&self) -> &[u8] {
        match self {
            Self::Borrowed(bytes) => bytes,
            Self::Transient(bytes) => bytes,
        }
    }
}

impl<'de> Input<'de> for &'de [u8] {
    const HAS_TRIALS: bool = false;

    #[inline]
    fn len(&self) -> usize {
        <[u8]>::len(self)
    }

    #[inline]
    fn parse<T>(&mut self, _: usize, parse: impl FnOnce(&[u8]) -> Result<(T, &[u8])>) -> Result<T> {
        let (value, rest) = parse(self)?;
        *self = rest;
        Ok(value)
    }

    #[inline]
    fn take(&mut self, len: usize) -> Result<InputBytes<'de, '_>> {
        let (head, rest) = self.split_at_checked(len).ok_or(DecodeError::TooLong)?;
        *self = rest;
        Ok(InputBytes::Borrowed(head))
    }
}

impl<'de> Input<'de> for &mut BlobReader<'_> {
    const HAS_TRIALS: bool = true;

    #[inline]
    fn len(&self) -> usize {
        BlobReader::len(self)
    }

    #[inline]
    fn parse<T>(
        &mut self,
        max_bytes: usize,
        parse: impl FnOnce(&[u8]) -> Result<(T, &[u8])>,
    ) -> Result<T> {
        let bytes = self.peek(max_bytes).map_err(DecodeError::of_io)?;
        let (value, rest) = parse(bytes)?;
        let used = bytes.len() - rest.len();
        self.consume(used);
        Ok(value)
    }

    #[inline]
    fn take(&mut self, len: usize) -> Result<InputBytes<'de, '_>> {
        let bytes = BlobReader::take(self, len).map_err(DecodeError::of_io)?;
        bytes.map(InputBytes::Transient).ok_or(DecodeError::TooLong)
    }
}
