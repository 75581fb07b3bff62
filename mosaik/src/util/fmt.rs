//! Formatting wrappers that replace a value's own `Display` and `Debug` output.

use std::fmt::{self, Debug, Display, Formatter};

use super::hex;

/// Prints the beginning of something long: the first 5 bytes as ten hexadecimal digits.
///
/// ```
/// use mosaik::{UniqueId, primitives::ShortFmtExt};
///
/// let id = UniqueId::from_bytes([0xab; 32]);
/// assert_eq!(id.short().to_string(), "ababababab");
/// ```
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Short<T>(pub T);

impl<T> From<T> for Short<T> {
    fn from(value: T) -> Self {
        Self(value)
    }
}

impl<T: AsRef<[u8]>> Display for Short<T> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let bytes = self.0.as_ref();
        hex::write(f, &bytes[..bytes.len().min(5)])
    }
}

impl<T: AsRef<[u8]>> Debug for Short<T> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        Display::fmt(self, f)
    }
}

/// Adds [`short`](ShortFmtExt::short) to everything.
pub trait ShortFmtExt {
    /// Prints the beginning only, see [`Short`].
    fn short(&self) -> Short<&Self> {
        Short(self)
    }
}

impl<T: ?Sized> ShortFmtExt for T {}

/// The most characters reported of a value that differs; the rest is cut.
pub(crate) const SHOWN_CHARS: usize = 200;

/// Truncates a value for display and keeps it on one line, since a peer can send any text.
pub(crate) fn shown(text: String) -> String {
    let text = text.replace(char::is_control, " ");
    match text.char_indices().nth(SHOWN_CHARS) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::UniqueId;

    #[test]
    fn short_prints_five_bytes() {
        assert_eq!(UniqueId::from_u8(7).short().to_string(), "0000000000");
        assert_eq!(format!("{:?}", Short([1, 2])), "0102");
    }
}
