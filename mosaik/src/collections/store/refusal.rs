//! Reasons for refusing a command.

use std::fmt;

use crate::collections::types::wire::Malformed;

/// The reason that a command was not applied. Nothing has changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum WriteRefusal {
    /// The command is invalid, or a value in it cannot be decoded.
    Malformed,
    /// The `Deserialize`, `Clone` or `Ord` of a value panicked with this message.
    Panicked(String),
}

impl From<Malformed> for WriteRefusal {
    fn from(Malformed: Malformed) -> Self {
        Self::Malformed
    }
}

impl fmt::Display for WriteRefusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Malformed => f.write_str("a value cannot be decoded"),
            Self::Panicked(message) => write!(f, "a value panicked: {message}"),
        }
    }
}
