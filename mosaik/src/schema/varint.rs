//! Varints as in postcard: seven bits a byte, lowest first, in the shortest form only. All numbers
//! and length prefixes of variable size on the wire have this encoding.

use bytes::BufMut;

/// The bytes do not begin with a varint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum VarintError {
    /// More bytes may complete it.
    Incomplete,
    /// It is not in its shortest form, or too large for its type.
    Invalid,
}

/// Appends a number.
#[inline]
pub(crate) fn put(out: &mut impl BufMut, mut number: u64) {
    while number >= 0x80 {
        out.put_u8(number as u8 | 0x80);
        number >>= 7;
    }
    out.put_u8(number as u8);
}

/// Returns the encoded length of a number, in bytes.
pub(crate) const fn len(number: u64) -> usize {
    (u64::BITS - (number | 1).leading_zeros()).div_ceil(7) as usize
}

macro_rules! take {
    ($($name:ident: $integer:ty),*) => {$(
        /// Returns the number at the start of `bytes`, and the bytes after it.
        #[inline]
        pub(crate) fn $name(bytes: &[u8]) -> Result<($integer, &[u8]), VarintError> {
            const MAX_BYTES: usize = <$integer>::BITS.div_ceil(7) as usize;
            const LAST_BYTE_MAX: u8 = (1 << (<$integer>::BITS % 7)) - 1;

            let mut number = 0;
            for (i, &byte) in bytes.iter().take(MAX_BYTES).enumerate() {
                number |= <$integer>::from(byte & 0x7f) << (7 * i);
                if byte < 0x80 {
                    let too_long = i > 0 && byte == 0;
                    let too_large = i == MAX_BYTES - 1 && byte > LAST_BYTE_MAX;
                    if too_long || too_large {
                        return Err(VarintError::Invalid);
                    }
                    return Ok((number, &bytes[i + 1..]));
                }
            }
            Err(match bytes.len() < MAX_BYTES {
                true => VarintError::Incomplete,
                false => VarintError::Invalid,
            })
        }
    )*};
}

take!(take_u16: u16, take_u32: u32, take_u64: u64, take_u128: u128);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_encoded_as_in_postcard() {
        for number in [0, 1, 0x7f, 0x80, 300, 0x3fff, 0x4000, 1 << 32, u64::MAX] {
            let mut out = Vec::new();
            put(&mut out, number);
            assert_eq!(out, postcard::to_vec(&number).unwrap());
            assert_eq!(len(number), out.len());
            assert_eq!(take_u64(&out[..out.len() - 1]), Err(VarintError::Incomplete));
            out.push(9);
            assert_eq!(take_u64(&out), Ok((number, &[9][..])));
        }
    }

    #[test]
    fn padded_and_oversized_numbers_are_refused() {
        for bytes in [&[0x80, 0][..], &[0xff, 0xff, 0xff, 0xff, 0x10], &[0xff; 5]] {
            assert_eq!(take_u32(bytes), Err(VarintError::Invalid));
        }
    }
}
