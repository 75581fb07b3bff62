//! Decoding errors.

use std::fmt::{self, Display, Write};

use serde::de;

use crate::{
    schema::json::CURE,
    system::panics::{WITHHELD, is_confidential},
};

/// Maximum length of a type's own error message, in bytes. Longer ones are truncated.
const MAX_COMPLAINT: usize = 256;

/// Bytes that are not a value of the wanted type.
///
/// Nothing was delivered. The sender has another version of the type, or is broken; other values
/// of the same sender may well decode.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum DecodeError {
    /// The bytes end in the middle of the value.
    #[error("the value is cut off")]
    UnexpectedEnd,

    /// Bytes remain after the value.
    #[error("{count} bytes too many")]
    TrailingBytes {
        /// The number of remaining bytes.
        count: usize,
    },

    /// An integer that is too large for its type or not in its shortest form.
    #[error("an integer is too large or not in its shortest form")]
    BadInteger,

    /// A `bool` that is neither 0 nor 1.
    #[error("a bool is neither 0 nor 1")]
    BadBool,

    /// An `Option` that begins with neither 0 nor 1.
    #[error("an option begins with neither 0 nor 1")]
    BadOption,

    /// A string that is not UTF-8, or a `char` that is not one character.
    #[error("a text is not UTF-8, or a char not one character")]
    BadText,

    /// A length beyond what the bytes that follow can hold.
    #[error("a length goes beyond the end of the value")]
    TooLong,

    /// The value is nested deeper than 128 levels. Let the sender flatten it, for example a linked
    /// list into a `Vec`.
    #[error("the value is nested too deeply")]
    TooDeep,

    /// The type needs a self-describing format (`flatten`, `untagged`, tagged enums,
    /// `serde_json::Value`), which this one is not. Carry it as [JSON](crate::primitives::json).
    #[error("the type can only be read from a self-describing format; {CURE}")]
    SelfDescribing,

    /// A variant that the enum does not have: the sender may be of a later version.
    #[error("the enum has no variant {index}")]
    UnknownVariant {
        /// The variant's number, from 0.
        index: u32,
    },

    /// The type's own `Deserialize` rejected its input, for example a name in a string. Holds the
    /// first 256 bytes of its error message, except in a [trust zone](crate::guide::zones#panics-and-errors).
    #[error("{0}")]
    Refused(Box<str>),
}

impl de::Error for DecodeError {
    #[cold]
    fn custom<T: Display>(complaint: T) -> Self {
        let mut text = TruncatingWriter(String::new());
        // An error means that the limit was reached: what fits is kept.
        let _ = write!(text, "{complaint}");
        Self::Refused(text.0.into()).redacted()
    }
}

impl DecodeError {
    /// Returns the error for stored bytes that cannot be read.
    #[cold]
    pub(crate) fn of_io(error: std::io::Error) -> Self {
        Self::Refused(error.to_string().into())
    }

    /// Drops the type's own text within a trust zone.
    pub(crate) fn redacted(self) -> Self {
        match self {
            Self::Refused(_) if is_confidential() => {
                Self::Refused(format!("a value does not fit its type {WITHHELD}").into())
            }
            error => error,
        }
    }
}

/// Collects text up to a limit, because error messages may quote the sender's bytes.
struct TruncatingWriter(String);

impl Write for TruncatingWriter {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        let capacity = MAX_COMPLAINT - self.0.len();
        if text.len() <= capacity {
            self.0.push_str(text);
            return Ok(());
        }

        let end = (0..=capacity).rev().find(|&end| text.is_char_boundary(end)).unwrap_or(0);
        self.0.push_str(&text[..end]);
        Err(fmt::Error)
    }
}
