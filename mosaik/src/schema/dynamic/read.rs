//! Decodes bytes by a schema. Both are untrusted.

use serde::de::{DeserializeOwned, Error as _};

use super::{DynamicValue, MAX_DEPTH, TextForms};
use crate::{
    schema::{
        DecodeError, Schema, codec,
        shape::{Content, Field, Leaf, Parts, Shape, Variant, VariantContent},
    },
    util::{fmt::shown, hex::hex},
};

/// The memory that a value may take for each of its bytes, and beyond that, in bytes. A crafted schema
/// could make any amount from a few bytes, with long names or with elements that take no bytes.
const BUDGET_PER_BYTE: usize = 512;
const BUDGET_BASE: usize = 16 * 1024;
/// The most memory of the values in one message, in bytes. Further ones fail with [`DecodeError::TooLong`].
const MAX_BUDGET: usize = 256 * 1024 * 1024;
/// The length from which an array of bytes is shown as hexadecimal text.
const HEX_FROM: u32 = 16;
/// The most elements of a key that a path shows.
const KEY_PARTS: usize = 8;

type Result<T> = std::result::Result<T, DecodeError>;

impl Schema {
    /// Decodes a value of the type that this schema describes.
    ///
    /// # Errors
    /// [`DecodeError`] if the bytes are no such value, reach a part of the type that the schema
    /// [does not know](Schema::is_complete), or would take more than 256 MiB.
    pub fn decode(&self, bytes: &[u8]) -> Result<DynamicValue> {
        ValueBudget::default().decode(self, bytes)
    }

    /// Returns the path of the value at which a decoder has failed, after it had read these bytes.
    #[cold]
    pub(in crate::schema) fn path_at(&self, read: &[u8], error: &DecodeError) -> Option<String> {
        // Without its last byte, the refused value ends the walk.
        let input = if *error == DecodeError::SelfDescribing { read } else { read.split_last()?.1 };

        let parts = self.parts();
        let budget = ValueBudget::of(input).0;
        let mut reader = ValueReader::new(parts, TextForms::of(parts), input, budget);
        reader.is_locating = true;
        reader.value(&parts.root).err()?;

        reader.path.reverse();
        (!reader.path.is_empty() && !self.is_sealed()).then(|| shown(reader.path.join(".")))
    }
}

impl DynamicValue {
    /// Decodes bytes for display. Without a schema they are hexadecimal text; if they cannot be
    /// decoded, the value is `{"undecodable": reason, "bytes": text}`.
    #[must_use]
    pub fn shown(schema: Option<&Schema>, bytes: &[u8]) -> Self {
        ValueBudget::default().show(schema, bytes)
    }

    fn hex(bytes: &[u8]) -> Self {
        Self::Text(hex(bytes))
    }
}

/// The memory left for the values of one message, in bytes.
#[derive(Debug)]
pub(crate) struct ValueBudget(usize);

impl Default for ValueBudget {
    fn default() -> Self {
        Self(MAX_BUDGET)
    }
}

impl ValueBudget {
    /// Returns the budget that these bytes pay for.
    pub(in crate::schema) fn of(bytes: &[u8]) -> Self {
        Self(bytes.len().saturating_mul(BUDGET_PER_BYTE).saturating_add(BUDGET_BASE))
    }

    /// Decodes the value at the start of `input`, and advances that.
    pub(in crate::schema) fn take(
        &mut self,
        (parts, forms): (&Parts, TextForms),
        shape: &Shape,
        input: &mut &[u8],
    ) -> Result<DynamicValue> {
        let budget = Self::of(input).0.min(self.0).min(MAX_BUDGET);
        let mut reader = ValueReader::new(parts, forms, input, budget);
        let value = reader.value(shape);

        self.0 -= budget - reader.budget;
        *input = &input[input.len() - reader.input.len()..];
        value
    }

    /// Returns `None` if less is left.
    pub(crate) fn spend(&mut self, bytes: usize) -> Option<()> {
        self.0 = self.0.checked_sub(bytes)?;
        Some(())
    }

    /// See [`DynamicValue::shown`].
    pub(crate) fn show(&mut self, schema: Option<&Schema>, bytes: &[u8]) -> DynamicValue {
        let Some(schema) = schema else { return DynamicValue::hex(bytes) };
        self.decode(schema, bytes).unwrap_or_else(|error| {
            self.0 = self.0.saturating_sub(8 * size_of::<DynamicValue>());
            let reason = ("undecodable".to_owned(), DynamicValue::Text(error.to_string()));
            DynamicValue::Object(vec![reason, ("bytes".to_owned(), DynamicValue::hex(bytes))])
        })
    }

    fn decode(&mut self, schema: &Schema, mut bytes: &[u8]) -> Result<DynamicValue> {
        self.spend(1).ok_or(DecodeError::TooLong)?;
        let parts = schema.parts();
        let forms = TextForms::of(schema.parts());
        self.0 = self.0.saturating_sub(forms.work);
        match (self.take((parts, forms), &parts.root, &mut bytes)?, bytes.len()) {
            (value, 0) => Ok(value),
            (_, count) => Err(DecodeError::TrailingBytes { count }),
        }
    }
}

pub(super) struct ValueReader<'a> {
    parts: &'a Parts,
    input: &'a [u8],
    depth: usize,
    /// The memory that the rest of the value may take, in bytes.
    pub(super) budget: usize,
    forms: TextForms,
    /// After an error: the path to it, innermost first.
    path: Vec<String>,
    /// True to drop the entries of maps and long lists, since only the path is needed.
    pub(super) is_locating: bool,
}

impl<'a> ValueReader<'a> {
    pub(super) fn new(parts: &'a Parts, forms: TextForms, input: &'a [u8], budget: usize) -> Self {
        Self { parts, input, depth: 0, budget, forms, path: Vec::new(), is_locating: false }
    }

    fn part(&mut self, name: impl ToString, shape: &Shape) -> Result<DynamicValue> {
        self.value(shape).inspect_err(|_| self.path.push(name.to_string()))
    }

    fn json(&mut self) -> Result<DynamicValue> {
        let text: String = self.take()?;
        self.spend(text.len().saturating_mul(size_of::<DynamicValue>()))?;
        text.parse().map_err(DecodeError::custom)
    }

    fn spend(&mut self, bytes: usize) -> Result<()> {
        self.budget = self.budget.checked_sub(bytes).ok_or(DecodeError::TooLong)?;
        Ok(())
    }

    pub(super) fn take<T: DeserializeOwned>(&mut self) -> Result<T> {
        let (value, rest) = codec::take(self.input)?;
        self.input = rest;
        Ok(value)
    }

    fn hex(&mut self, length: usize) -> Result<DynamicValue> {
        let (bytes, rest) = self.input.split_at_checked(length).ok_or(DecodeError::TooLong)?;
        self.input = rest;
        Ok(DynamicValue::hex(bytes))
    }

    fn name(&mut self, name: &str) -> Result<String> {
        self.spend(size_of::<String>() + name.len())?;
        Ok(name.to_owned())
    }

    pub(super) fn value(&mut self, shape: &Shape) -> Result<DynamicValue> {
        self.spend(size_of::<DynamicValue>())?;
        if self.depth > MAX_DEPTH {
            return Err(DecodeError::TooDeep);
        }
        if let Some((text, rest)) = self.forms.get(shape).and_then(|form| (form.read)(self.input)) {
            self.input = rest;
            return Ok(DynamicValue::Text(text));
        }

        self.depth += 1;
        let value = match shape {
            Shape::Unknown => Err(unknown()),
            Shape::Dynamic => Err(DecodeError::SelfDescribing),
            Shape::Leaf(leaf) => self.leaf(*leaf),
            Shape::Option(inner) => match self.take::<u8>()? {
                0 => Ok(DynamicValue::Null),
                1 => self.value(inner),
                _ => Err(DecodeError::BadOption),
            },
            Shape::Seq(inner) => {
                let count: usize = self.take()?;
                self.list(std::iter::repeat_n(&**inner, count))
            }
            Shape::Map(key, value) => self.map(key, value),
            Shape::Tuple(shapes) => self.list(shapes.iter()),
            Shape::Array(count @ HEX_FROM.., inner) if **inner == Shape::Leaf(Leaf::U8) => {
                self.hex(*count as usize)
            }
            Shape::Array(count, inner) => self.list(std::iter::repeat_n(&**inner, *count as usize)),
            Shape::Named(index) => {
                let parts: &'a Parts = self.parts;
                match &parts.types.get(*index as usize).ok_or_else(unknown)?.content {
                    content if content.is_json() => self.json(),
                    Content::Newtype(inner) => self.value(inner),
                    Content::Tuple(shapes) => self.list(shapes.iter()),
                    Content::Struct(fields) => self.fields(fields),
                    Content::Enum(variants) => self.variant(variants),
                }
            }
        };
        self.depth -= 1;
        value
    }

    fn leaf(&mut self, leaf: Leaf) -> Result<DynamicValue> {
        Ok(match leaf {
            Leaf::Unit => DynamicValue::Null,
            Leaf::Bool => DynamicValue::Bool(self.take()?),
            Leaf::I8 => DynamicValue::integer(self.take::<i8>()?.into()),
            Leaf::I16 => DynamicValue::integer(self.take::<i16>()?.into()),
            Leaf::I32 => DynamicValue::integer(self.take::<i32>()?.into()),
            Leaf::I64 => DynamicValue::integer(self.take::<i64>()?.into()),
            Leaf::I128 => DynamicValue::integer(self.take()?),
            Leaf::U8 => DynamicValue::Unsigned(self.take::<u8>()?.into()),
            Leaf::U16 => DynamicValue::Unsigned(self.take::<u16>()?.into()),
            Leaf::U32 => DynamicValue::Unsigned(self.take::<u32>()?.into()),
            Leaf::U64 => DynamicValue::Unsigned(self.take::<u64>()?.into()),
            Leaf::U128 => DynamicValue::Unsigned(self.take()?),
            // Through its shortest digits: a cast would show 0.1 as 0.10000000149011612.
            Leaf::F32 => {
                DynamicValue::float(self.take::<f32>()?.to_string().parse().unwrap_or(f64::NAN))
            }
            Leaf::F64 => DynamicValue::float(self.take()?),
            Leaf::Char => DynamicValue::Text(self.take::<char>()?.into()),
            Leaf::Str => DynamicValue::Text(self.take()?),
            Leaf::Bytes => {
                let length = self.take()?;
                self.hex(length)?
            }
        })
    }

    fn list<'s>(&mut self, shapes: impl Iterator<Item = &'s Shape>) -> Result<DynamicValue> {
        let mut items = Vec::new();
        for (at, shape) in shapes.enumerate() {
            let item = self.part(at, shape)?;
            if !self.is_locating || at < KEY_PARTS {
                items.push(item);
            }
        }
        Ok(DynamicValue::List(items))
    }

    fn fields(&mut self, fields: &[Field]) -> Result<DynamicValue> {
        let read =
            |field: &Field| Ok((self.name(&field.name)?, self.part(&field.name, &field.shape)?));
        fields.iter().map(read).collect::<Result<_>>().map(DynamicValue::Object)
    }

    fn map(&mut self, key: &Shape, value: &Shape) -> Result<DynamicValue> {
        let count: usize = self.take()?;
        let mut pairs = Vec::new();
        for _ in 0..count {
            let key = self.value(key)?;
            let value = self.part(&key, value)?;
            if !self.is_locating {
                pairs.push((key, value));
            }
        }

        let is_scalar = |key: &DynamicValue| {
            !matches!(key, DynamicValue::Null | DynamicValue::List(_) | DynamicValue::Object(_))
        };
        if !pairs.iter().all(|(key, _)| is_scalar(key)) {
            let pair = |(key, value)| DynamicValue::List(vec![key, value]);
            return Ok(DynamicValue::List(pairs.into_iter().map(pair).collect()));
        }

        let field = |(key, value)| match key {
            DynamicValue::Text(text) => (text, value),
            scalar => (scalar.to_string(), value),
        };
        Ok(DynamicValue::Object(pairs.into_iter().map(field).collect()))
    }

    fn variant(&mut self, variants: &[Variant]) -> Result<DynamicValue> {
        let index: u32 = self.take()?;
        let variant = variants.get(index as usize).ok_or(DecodeError::UnknownVariant { index })?;
        let name = self.forms.name(variant).to_owned();
        self.spend(size_of::<String>() + name.len())?;

        let content = match &variant.content {
            VariantContent::Unknown => return Err(unknown()),
            VariantContent::Unit => return Ok(DynamicValue::Text(name)),
            VariantContent::Newtype(inner) => self.value(inner),
            VariantContent::Tuple(shapes) => self.list(shapes.iter()),
            VariantContent::Struct(fields) => self.fields(fields),
        };
        let content = content.inspect_err(|_| self.path.push(name.clone()))?;
        Ok(DynamicValue::Object(vec![(name, content)]))
    }
}

fn unknown() -> DecodeError {
    DecodeError::custom("the schema does not describe this part of the type")
}
