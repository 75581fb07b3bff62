//! Ids as text: parsing, printing, serde.

use std::{convert::Infallible, fmt, str::FromStr};

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use super::UniqueId;
use crate::util::hex::array_from_hex;

impl UniqueId {
    /// Like `From<&str>`, but the text never becomes the name of what has this id.
    pub(crate) fn from_secret(text: &str) -> Self {
        array_from_hex(text.as_bytes())
            .map_or_else(|| Self::hash(text.as_bytes()), Self::from_bytes)
    }
}

impl From<&str> for UniqueId {
    /// 64 hexadecimal digits are the id itself, other text is hashed.
    fn from(text: &str) -> Self {
        match array_from_hex(text.as_bytes()) {
            Some(bytes) => Self::from_bytes(bytes),
            None => Self::hash(text.as_bytes()).of_text(text),
        }
    }
}

impl From<String> for UniqueId {
    /// As from `&str`.
    fn from(text: String) -> Self {
        text.as_str().into()
    }
}

impl From<&String> for UniqueId {
    /// As from `&str`.
    fn from(text: &String) -> Self {
        text.as_str().into()
    }
}

impl FromStr for UniqueId {
    type Err = Infallible;

    fn from_str(text: &str) -> Result<Self, Infallible> {
        Ok(text.into())
    }
}

impl fmt::Display for UniqueId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0.to_hex())
    }
}

/// Prints only the first digits, to keep values that contain ids readable.
impl fmt::Debug for UniqueId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.fmt_short(), f)
    }
}

impl Serialize for UniqueId {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if serializer.is_human_readable() {
            serializer.serialize_str(&self.0.to_hex())
        } else {
            self.as_bytes().serialize(serializer)
        }
    }
}

impl<'de> Deserialize<'de> for UniqueId {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        if deserializer.is_human_readable() {
            deserializer.deserialize_str(HexVisitor)
        } else {
            <[u8; 32]>::deserialize(deserializer).map(Self::from_bytes)
        }
    }
}

struct HexVisitor;

impl de::Visitor<'_> for HexVisitor {
    type Value = UniqueId;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an id of 64 hexadecimal digits")
    }

    // Configuration files and the like are strict: a mistyped id must not silently become the hash
    // of the mistyped text.
    fn visit_str<E: de::Error>(self, text: &str) -> Result<UniqueId, E> {
        array_from_hex(text.as_bytes())
            .map(UniqueId::from_bytes)
            .ok_or_else(|| E::invalid_value(de::Unexpected::Str(text), &self))
    }
}
