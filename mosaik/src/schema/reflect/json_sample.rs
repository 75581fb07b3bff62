//! Finds a value of a type that travels as JSON, so that a trace reaches the parts after it.
//!
//! Such a type requests no shape. The search offers it a document, and extends that by what serde's
//! errors say is missing. Fingerprints depend on which types it succeeds for.

use std::{any::type_name, cell::Cell, collections::BTreeMap, fmt::Display, panic::catch_unwind};

use serde::de::{
    self, DeserializeOwned, Deserializer, IntoDeserializer, Visitor,
    value::{MapAccessDeserializer, MapDeserializer, SeqDeserializer},
};

use super::samples::TEXTS;
use crate::util::sync::Mutex;

/// The most documents that one type is offered.
const MAX_ATTEMPTS: u32 = 8192;
/// The most values in a document.
const MAX_VALUES: u32 = 192;

/// The result of the search for each type, since each pass needs it.
static FOUND: Mutex<BTreeMap<&str, Option<JsonSample>>> = Mutex::new(BTreeMap::new());

thread_local! {
    // Not a part of the error, since an untagged enum drops those of its variants.
    static MISSING: Cell<Option<MissingPart>> = const { Cell::new(None) };
}

#[derive(Clone)]
enum JsonSample {
    Null,
    Bool,
    Number(u64),
    Text(&'static str),
    List(Vec<Self>),
    Object(Vec<(&'static str, Self)>),
}

#[derive(Clone, Copy)]
enum MissingPart {
    Field(&'static str),
    /// The element with this index.
    Element(usize),
    Variant(&'static [&'static str]),
}

pub(in crate::schema) fn json_sample<T: DeserializeOwned>() -> Option<T> {
    let read = |sample: &JsonSample| T::deserialize(sample).ok();
    let known = FOUND.lock().get(type_name::<T>()).cloned();
    if let Some(known) = known {
        let sample = known?;
        // Two types may have one name.
        if let Some(value) = read(&sample) {
            return Some(value);
        }
    }

    let accepts =
        |sample: &JsonSample| catch_unwind(|| T::deserialize(sample).is_ok()).unwrap_or(false);
    let found = JsonSearch { accepts, attempts: 0 }.choose(&JsonSample::Null, 1);
    FOUND.lock().insert(type_name::<T>(), found.clone());
    read(&found?)
}

struct JsonSearch {
    accepts: fn(&JsonSample) -> bool,
    attempts: u32,
}

impl JsonSearch {
    /// Tries each candidate in place of the last of a document's `values`.
    fn choose(&mut self, document: &JsonSample, values: u32) -> Option<JsonSample> {
        use JsonSample::*;
        let texts = TEXTS.iter().map(|text| Text(text));
        let scalars = [Null, Bool, Number(0), Number(1)].into_iter().chain(texts);
        let mut candidates = scalars.chain([Object(Vec::new()), List(Vec::new())]);
        candidates.find_map(|candidate| self.complete(document.with_last(candidate), values))
    }

    fn complete(&mut self, document: JsonSample, values: u32) -> Option<JsonSample> {
        self.attempts += 1;
        if self.attempts > MAX_ATTEMPTS || values > MAX_VALUES {
            return None;
        }

        MISSING.set(None);
        if (self.accepts)(&document) {
            return Some(document);
        }

        match MISSING.take()? {
            MissingPart::Variant(names) => names.iter().find_map(|name| {
                let with_content = JsonSample::Object(vec![(name, JsonSample::Null)]);
                self.complete(document.with_last(JsonSample::Text(name)), values + 1)
                    .or_else(|| self.choose(&document.with_last(with_content), values + 1))
            }),
            // The error does not say which of the open objects or lists lacks it.
            missing => (0..=document.depth())
                .rev()
                .find_map(|depth| self.choose(&document.with_part(depth, missing)?, values + 1)),
        }
    }
}

impl JsonSample {
    /// Returns the nesting of the last value.
    fn depth(&self) -> usize {
        match self {
            Self::List(items) => items.last().map_or(0, |item| item.depth() + 1),
            Self::Object(fields) => fields.last().map_or(0, |(_, value)| value.depth() + 1),
            _ => 0,
        }
    }

    fn last_at(&mut self, depth: usize) -> Option<&mut Self> {
        (0..depth).try_fold(self, |outer, _| match outer {
            Self::List(items) => items.last_mut(),
            Self::Object(fields) => fields.last_mut().map(|(_, value)| value),
            _ => None,
        })
    }

    fn with_last(&self, value: Self) -> Self {
        let mut document = self.clone();
        if let Some(last) = document.last_at(self.depth()) {
            *last = value;
        }
        document
    }

    fn with_part(&self, depth: usize, missing: MissingPart) -> Option<Self> {
        let mut document = self.clone();
        match (document.last_at(depth)?, missing) {
            (Self::Object(fields), MissingPart::Field(name))
                if fields.iter().all(|(known, _)| *known != name) =>
            {
                fields.push((name, Self::Null));
            }
            (Self::List(items), MissingPart::Element(at)) if items.len() == at => {
                items.push(Self::Null)
            }
            _ => return None,
        }
        Some(document)
    }
}

#[derive(Debug, thiserror::Error)]
#[error("the sample is refused")]
struct JsonSampleError;

impl de::Error for JsonSampleError {
    fn custom<T: Display>(message: T) -> Self {
        if !message.to_string().contains("untagged enum") {
            MISSING.set(None);
        }
        Self
    }

    fn missing_field(name: &'static str) -> Self {
        MISSING.set(Some(MissingPart::Field(name)));
        Self
    }

    fn invalid_length(length: usize, _: &dyn de::Expected) -> Self {
        MISSING.set(Some(MissingPart::Element(length)));
        Self
    }

    fn unknown_variant(offered: &str, names: &'static [&'static str]) -> Self {
        // The other texts would only repeat the search.
        MISSING.set(offered.is_empty().then_some(MissingPart::Variant(names)));
        Self
    }
}

impl IntoDeserializer<'_, JsonSampleError> for &JsonSample {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

impl<'de> Deserializer<'de> for &JsonSample {
    type Error = JsonSampleError;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Self::Error> {
        match self {
            JsonSample::Null => visitor.visit_unit(),
            JsonSample::Bool => visitor.visit_bool(false),
            JsonSample::Number(number) => visitor.visit_u64(*number),
            JsonSample::Text(text) => visitor.visit_borrowed_str(text),
            JsonSample::List(items) => visitor.visit_seq(SeqDeserializer::new(items.iter())),
            JsonSample::Object(fields) => {
                let fields = fields.iter().map(|(name, value)| (*name, value));
                visitor.visit_map(MapDeserializer::new(fields))
            }
        }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, Self::Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Self::Error> {
        match self {
            JsonSample::Text(name) => visitor.visit_enum(name.into_deserializer()),
            JsonSample::Object(fields) => {
                let fields =
                    MapDeserializer::new(fields.iter().map(|(name, value)| (*name, value)));
                visitor.visit_enum(MapAccessDeserializer::new(fields))
            }
            _ => self.deserialize_any(visitor),
        }
    }

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf option
        unit unit_struct seq tuple tuple_struct map struct identifier ignored_any
    }
}
