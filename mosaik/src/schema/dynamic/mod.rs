//! Values of types that this program was not compiled with, read and written by their schemas.

mod forms;
mod parse;
mod read;
mod select;
#[cfg(test)]
mod tests;
mod write;

use std::fmt::{self, Write};

use serde::{
    Deserialize, Deserializer, Serialize, Serializer,
    de::{MapAccess, SeqAccess, Visitor},
};

use crate::schema::json::features::{HAS_ARBITRARY_PRECISION, NUMBER_FIELD};

pub(crate) use self::read::ValueBudget;
pub use self::write::ShapeError;
pub(super) use self::{
    forms::{BARE_DECIMAL, FORM_TABLE, TextForm, TextForms, add_variant_names},
    write::write_value,
};

/// The deepest nesting of a value, as in the decoder for known types.
const MAX_DEPTH: usize = 128;

/// A value of any type, in the data model of JSON. It displays as JSON text.
///
/// [`Schema::decode`](super::Schema::decode) makes one from bytes, and
/// [`Schema::encode`](super::Schema::encode) turns one into bytes. The form is that of
/// `serde_json`, with these exceptions:
///
/// - Byte strings and arrays of 16 or more bytes, such as peer ids, are hexadecimal text.
/// - A type that has another form in JSON than on the wire keeps the latter, unless it is a `Uuid`, an
///   IP or socket address or an IP network.
/// - A map whose keys are not text, numbers or `bool`s is a list of `[key, value]` pairs.
/// - `NaN`, `inf` and `-inf` are text.
///
/// ```
/// use mosaik::primitives::{datum::schema_of, encoding::encode};
///
/// let schema = schema_of::<(String, Option<u8>)>();
/// let value = schema.decode(&encode(&("roof", Some(7_u8)))?)?;
/// assert_eq!(value.to_string(), r#"["roof",7]"#);
/// # Ok::<(), anyhow::Error>(())
/// ```
#[derive(Clone, Debug, PartialEq, PartialOrd)]
#[non_exhaustive]
pub enum DynamicValue {
    /// `None`, `()` or a unit struct.
    Null,
    /// A `bool`.
    Bool(bool),
    /// An integer below zero.
    Negative(i128),
    /// An integer from zero up.
    Unsigned(u128),
    /// A finite floating-point number.
    Float(f64),
    /// A number in JSON text that none of the above holds exactly. It is serialized as text.
    LongNumber(String),
    /// A string, a `char`, bytes, or a variant without content.
    Text(String),
    /// A sequence, a tuple or an array.
    List(Vec<Self>),
    /// A struct, a map, or a variant with content, in the order of the wire.
    Object(Vec<(String, Self)>),
}

impl DynamicValue {
    /// Returns a number in the value that `serde_json` would round or refuse.
    #[must_use]
    pub fn number_beyond_json(&self) -> Option<&Self> {
        match self {
            Self::LongNumber(_) => Some(self),
            Self::Negative(number) => i64::try_from(*number).is_err().then_some(self),
            Self::Unsigned(number) => u64::try_from(*number).is_err().then_some(self),
            Self::List(items) => items.iter().find_map(Self::number_beyond_json),
            Self::Object(fields) => fields.iter().find_map(|(_, value)| value.number_beyond_json()),
            Self::Null | Self::Bool(_) | Self::Float(_) | Self::Text(_) => None,
        }
    }

    fn integer(number: i128) -> Self {
        u128::try_from(number).map_or(Self::Negative(number), Self::Unsigned)
    }

    fn float(number: f64) -> Self {
        if number.is_finite() { Self::Float(number) } else { Self::Text(number.to_string()) }
    }
}

impl fmt::Display for DynamicValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let comma = |at: usize| if at == 0 { "" } else { "," };
        match self {
            Self::Null => f.write_str("null"),
            Self::Bool(value) => write!(f, "{value}"),
            Self::Negative(number) => write!(f, "{number}"),
            Self::Unsigned(number) => write!(f, "{number}"),
            Self::Float(number) => write!(f, "{number:?}"),
            Self::LongNumber(digits) => f.write_str(digits),
            Self::Text(text) => quote(text, f),
            Self::List(items) => {
                f.write_char('[')?;
                for (at, item) in items.iter().enumerate() {
                    write!(f, "{}{item}", comma(at))?;
                }
                f.write_char(']')
            }
            Self::Object(fields) => {
                f.write_char('{')?;
                for (at, (name, value)) in fields.iter().enumerate() {
                    f.write_str(comma(at))?;
                    quote(name, f)?;
                    write!(f, ":{value}")?;
                }
                f.write_char('}')
            }
        }
    }
}

/// Writes a JSON string. All control characters are escaped, so that a terminal obeys none.
fn quote(text: &str, f: &mut fmt::Formatter<'_>) -> fmt::Result {
    f.write_char('"')?;
    for character in text.chars() {
        match character {
            '"' => f.write_str("\\\"")?,
            '\\' => f.write_str("\\\\")?,
            '\n' => f.write_str("\\n")?,
            control if control.is_control() => write!(f, "\\u{:04x}", u32::from(control))?,
            plain => f.write_char(plain)?,
        }
    }
    f.write_char('"')
}

impl Serialize for DynamicValue {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Null => serializer.serialize_unit(),
            Self::Bool(value) => serializer.serialize_bool(*value),
            Self::Negative(number) => serializer.serialize_i128(*number),
            Self::Unsigned(number) => serializer.serialize_u128(*number),
            Self::Float(number) => serializer.serialize_f64(*number),
            Self::Text(text) | Self::LongNumber(text) => serializer.serialize_str(text),
            Self::List(items) => serializer.collect_seq(items),
            Self::Object(fields) => {
                serializer.collect_map(fields.iter().map(|(name, value)| (name, value)))
            }
        }
    }
}

/// Reads a self-describing format. Use [`str::parse`] for JSON, because `serde_json` rounds long numbers.
impl<'de> Deserialize<'de> for DynamicValue {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(DynamicValueVisitor)
    }
}

struct DynamicValueVisitor;

impl<'de> Visitor<'de> for DynamicValueVisitor {
    type Value = DynamicValue;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_unit<E>(self) -> Result<DynamicValue, E> {
        Ok(DynamicValue::Null)
    }

    fn visit_bool<E>(self, value: bool) -> Result<DynamicValue, E> {
        Ok(DynamicValue::Bool(value))
    }

    fn visit_i64<E>(self, number: i64) -> Result<DynamicValue, E> {
        Ok(DynamicValue::integer(number.into()))
    }

    fn visit_u64<E>(self, number: u64) -> Result<DynamicValue, E> {
        Ok(DynamicValue::Unsigned(number.into()))
    }

    fn visit_f64<E>(self, number: f64) -> Result<DynamicValue, E> {
        Ok(DynamicValue::float(number))
    }

    fn visit_str<E>(self, text: &str) -> Result<DynamicValue, E> {
        Ok(DynamicValue::Text(text.to_owned()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut access: A) -> Result<DynamicValue, A::Error> {
        let items = std::iter::from_fn(|| access.next_element().transpose());
        items.collect::<Result<_, _>>().map(DynamicValue::List)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut access: A) -> Result<DynamicValue, A::Error> {
        let fields = std::iter::from_fn(|| access.next_entry().transpose());
        let fields: Vec<(String, DynamicValue)> = fields.collect::<Result<_, _>>()?;

        if let [(name, DynamicValue::Text(digits))] = &fields[..]
            && name == NUMBER_FIELD
            && *HAS_ARBITRARY_PRECISION
        {
            return self.visit_f64(digits.parse().map_err(serde::de::Error::custom)?);
        }
        Ok(DynamicValue::Object(fields))
    }
}
