//! Hexadecimal text: written in lower case, read in either case.

use std::fmt;

/// Writes two digits for each byte.
pub(crate) fn write(out: &mut impl fmt::Write, bytes: &[u8]) -> fmt::Result {
    bytes.iter().try_for_each(|byte| write!(out, "{byte:02x}"))
}

/// Returns two digits for each byte.
#[must_use]
pub fn hex(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(2 * bytes.len());
    // Writing to a string cannot fail.
    let _ = write(&mut text, bytes);
    text
}

/// Decodes an even number of digits.
#[must_use]
pub fn from_hex(text: &str) -> Option<Vec<u8>> {
    text.as_bytes().chunks(2).map(|pair| array_from_hex(pair).map(|[byte]| byte)).collect()
}

/// Decodes exactly `2 * N` digits.
pub(crate) const fn array_from_hex<const N: usize>(text: &[u8]) -> Option<[u8; N]> {
    if text.len() != 2 * N {
        return None;
    }

    let mut out = [0; N];
    let mut i = 0;
    while i < N {
        let (Some(high), Some(low)) = (digit(text[2 * i]), digit(text[2 * i + 1])) else {
            return None;
        };
        out[i] = high << 4 | low;
        i += 1;
    }
    Some(out)
}

const fn digit(character: u8) -> Option<u8> {
    match character {
        b'0'..=b'9' => Some(character - b'0'),
        b'a'..=b'f' => Some(character - b'a' + 10),
        b'A'..=b'F' => Some(character - b'A' + 10),
        _ => None,
    }
}
