//! Encodes a value by a schema, and refuses one that does not fit.

use std::str::FromStr;

use bytes::{BufMut, Bytes, BytesMut};
use serde::Serialize;

use super::{DynamicValue, MAX_DEPTH, TextForms};
use crate::{
    schema::{
        Schema, encode_into,
        json::canonical_text,
        shape::{Content, Field, Leaf, Parts, Shape, Variant, VariantContent},
        text::ShapeText,
        varint,
    },
    util::hex::from_hex,
};

/// A value does not fit a schema. Nothing was encoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`{path}` {problem}")]
#[non_exhaustive]
pub struct ShapeError {
    /// The part that does not fit, such as `value.items.2`.
    pub path: String,
    /// The requirement that it fails, such as `must be u32`.
    pub problem: String,
}

type Result<T = ()> = std::result::Result<T, ShapeError>;

impl Schema {
    /// Encodes a value as the type that this schema describes.
    ///
    /// It accepts what [`Schema::decode`] yields. Optional fields may be left out, numbers may be
    /// text, and bytes may be a list of numbers.
    ///
    /// # Errors
    /// [`ShapeError`] names the first part that does not fit.
    pub fn encode(&self, value: &DynamicValue) -> Result<Bytes> {
        write_value((self.parts(), TextForms::of(self.parts())), &self.parts().root, value)
    }

    /// Encodes the variant with this number of an enum, from the values of its fields in their order.
    pub(crate) fn encode_variant(&self, number: usize, values: &[DynamicValue]) -> Result<Bytes> {
        let refusal = |problem: String| ShapeError { path: "arguments".into(), problem };
        let variant = match self.parts().root {
            Shape::Named(index) => {
                match self.parts().types.get(index as usize).map(|ty| &ty.content) {
                    Some(Content::Enum(variants)) => variants.get(number),
                    _ => None,
                }
            }
            _ => None,
        };
        let variant = variant.ok_or_else(|| refusal("are not described by the schema".into()))?;

        let content = match (&variant.content, values) {
            (VariantContent::Struct(fields), _) if values.len() > fields.len() => {
                let names =
                    Vec::from_iter(fields.iter().map(|field| field.name.as_str())).join(", ");
                return Err(refusal(format!("must be at most {}: {names}", fields.len())));
            }
            (VariantContent::Struct(fields), _) => DynamicValue::Object(
                fields.iter().map(|field| field.name.clone()).zip(values.iter().cloned()).collect(),
            ),
            (_, []) => DynamicValue::Null,
            (_, [one]) => one.clone(),
            (_, all) => DynamicValue::List(all.to_vec()),
        };
        self.encode(&DynamicValue::Object(vec![(variant.name.clone(), content)]))
    }
}

pub(in crate::schema) fn write_value(
    (parts, forms): (&Parts, TextForms),
    shape: &Shape,
    value: &DynamicValue,
) -> Result<Bytes> {
    let path = vec!["value".to_owned()];
    let out = BytesMut::new();
    let mut writer = ValueWriter { parts, forms, path, depth: 0, out };
    writer.value(shape, value)?;
    Ok(writer.out.freeze())
}

struct ValueWriter<'a> {
    forms: TextForms,
    parts: &'a Parts,
    path: Vec<String>,
    depth: usize,
    out: BytesMut,
}

impl<'a> ValueWriter<'a> {
    fn refuse<T>(&self, problem: impl Into<String>) -> Result<T> {
        Err(ShapeError { path: self.path.join("."), problem: problem.into() })
    }

    fn within(&mut self, name: impl ToString, write: impl FnOnce(&mut Self) -> Result) -> Result {
        self.path.push(name.to_string());
        write(self)?;
        self.path.pop();
        Ok(())
    }

    fn value(&mut self, shape: &Shape, value: &DynamicValue) -> Result {
        if self.depth > MAX_DEPTH {
            return self.refuse("is nested too deeply");
        }

        if let (Some(form), DynamicValue::Text(text)) = (self.forms.get(shape), value) {
            match (form.write)(text) {
                Some(bytes) => {
                    self.out.put(bytes);
                    return Ok(());
                }
                // Hexadecimal digits fit any array of bytes.
                None if matches!(shape, Shape::Array(..)) && from_hex(text).is_some() => {}
                None => return self.refuse(format!("must be a valid {}", form.name)),
            }
        }

        self.depth += 1;
        let parts: &'a Parts = self.parts;
        let misfit = |this: &Self| this.refuse(format!("must be {}", ShapeText(shape, parts)));
        match (shape, value) {
            (Shape::Unknown | Shape::Dynamic, _) => self
                .refuse("is not described by the schema; `mosaik doctor` says if it needs JSON")?,
            (Shape::Leaf(leaf), _) => self.leaf(*leaf, value).map_or_else(|| misfit(self), Ok)?,
            (Shape::Option(_), DynamicValue::Null) => self.out.put_u8(0),
            (Shape::Option(inner), _) => {
                self.out.put_u8(1);
                self.value(inner, value)?;
            }
            (Shape::Seq(inner), DynamicValue::List(items)) => {
                varint::put(&mut self.out, items.len() as u64);
                self.list(std::iter::repeat_n(&**inner, items.len()), value)?;
            }
            (Shape::Map(keys, values), DynamicValue::Object(fields)) => {
                varint::put(&mut self.out, fields.len() as u64);
                for (key, value) in fields {
                    self.within(key, |this| {
                        this.value(keys, &DynamicValue::Text(key.clone()))?;
                        this.value(values, value)
                    })?;
                }
            }
            (Shape::Map(keys, values), DynamicValue::List(pairs)) => {
                varint::put(&mut self.out, pairs.len() as u64);
                for (at, pair) in pairs.iter().enumerate() {
                    self.within(at, |this| this.list([&**keys, &**values].into_iter(), pair))?;
                }
            }
            (Shape::Tuple(shapes), _) => self.list(shapes.iter(), value)?,
            (Shape::Array(count, inner), DynamicValue::Text(_))
                if **inner == Shape::Leaf(Leaf::U8) =>
            {
                match bytes_of(value).filter(|bytes| bytes.len() == *count as usize) {
                    Some(bytes) => self.out.extend_from_slice(&bytes),
                    None => self.refuse(format!("must be {count} bytes in hexadecimal digits"))?,
                }
            }
            (Shape::Array(count, inner), _) => {
                self.list(std::iter::repeat_n(&**inner, *count as usize), value)?;
            }
            (Shape::Named(index), _) => {
                match parts.types.get(*index as usize).map(|ty| &ty.content) {
                    Some(content) if content.is_json() => {
                        if let Some(number) = value.number_beyond_json() {
                            return self.refuse(format!(
                                "travels as JSON, which would round {number}; put a decimal in quotes"
                            ));
                        }
                        self.put(canonical_text(value).ok()).map_or_else(|| misfit(self), Ok)?;
                    }
                    Some(Content::Newtype(inner)) => self.value(inner, value)?,
                    Some(Content::Tuple(shapes)) => self.list(shapes.iter(), value)?,
                    Some(Content::Struct(fields)) => self.fields(fields, value)?,
                    Some(Content::Enum(variants)) => self.variant(variants, value)?,
                    None => misfit(self)?,
                }
            }
            (Shape::Seq(_) | Shape::Map(..), _) => misfit(self)?,
        }
        self.depth -= 1;
        Ok(())
    }

    fn put(&mut self, value: Option<impl Serialize>) -> Option<()> {
        encode_into(&value?, &mut self.out).ok()
    }

    /// Appends a leaf; `None` if the value is not of its kind or out of its range.
    fn leaf(&mut self, leaf: Leaf, value: &DynamicValue) -> Option<()> {
        let text = if let DynamicValue::Text(text) = value { Some(text) } else { None };
        // A number that is too large parses as infinite, which only `inf` may.
        let is_word = text.is_some_and(|text| !text.contains(|c: char| c.is_ascii_digit()));
        match leaf {
            Leaf::Unit => (*value == DynamicValue::Null).then_some(()),
            Leaf::Bool => self.put(parse::<bool>(value)),
            Leaf::I8 => self.put(parse::<i8>(value)),
            Leaf::I16 => self.put(parse::<i16>(value)),
            Leaf::I32 => self.put(parse::<i32>(value)),
            Leaf::I64 => self.put(parse::<i64>(value)),
            Leaf::I128 => self.put(parse::<i128>(value)),
            Leaf::U8 => self.put(parse::<u8>(value)),
            Leaf::U16 => self.put(parse::<u16>(value)),
            Leaf::U32 => self.put(parse::<u32>(value)),
            Leaf::U64 => self.put(parse::<u64>(value)),
            Leaf::U128 => self.put(parse::<u128>(value)),
            Leaf::F32 => self.put(parse::<f32>(value).filter(|float| float.is_finite() || is_word)),
            Leaf::F64 => self.put(parse::<f64>(value).filter(|float| float.is_finite() || is_word)),
            Leaf::Char => self.put(text?.parse::<char>().ok()),
            Leaf::Str => self.put(text),
            Leaf::Bytes => self.put(bytes_of(value)),
        }
    }

    fn list<'s>(
        &mut self,
        shapes: impl ExactSizeIterator<Item = &'s Shape>,
        value: &DynamicValue,
    ) -> Result {
        let items = match value {
            DynamicValue::List(items) if items.len() == shapes.len() => items,
            _ => return self.refuse(format!("must be a list of {}", shapes.len())),
        };
        let mut items = shapes.zip(items).enumerate();
        items.try_for_each(|(at, (shape, item))| self.within(at, |this| this.value(shape, item)))
    }

    fn fields(&mut self, fields: &[Field], value: &DynamicValue) -> Result {
        let names =
            || fields.iter().map(|field| field.name.as_str()).collect::<Vec<_>>().join(", ");
        let DynamicValue::Object(given) = value else {
            return self.refuse(format!("must be an object with the fields {}", names()));
        };

        for (at, (name, _)) in given.iter().enumerate() {
            if fields.iter().all(|field| field.name != *name) {
                return self.refuse(format!("has no field `{name}`; its fields are {}", names()));
            }
            if given[..at].iter().any(|(earlier, _)| earlier == name) {
                return self.refuse(format!("has the field `{name}` twice"));
            }
        }

        for Field { name, shape } in fields {
            match (given.iter().find(|(given, _)| given == name), shape) {
                (Some((_, value)), _) => self.within(name, |this| this.value(shape, value))?,
                (None, Shape::Option(_)) => self.out.put_u8(0),
                (None, _) => return self.refuse(format!("lacks the field `{name}`")),
            }
        }
        Ok(())
    }

    fn variant(&mut self, variants: &[Variant], value: &DynamicValue) -> Result {
        let (name, content) = match value {
            DynamicValue::Text(name) => (Some(name), &DynamicValue::Null),
            DynamicValue::Object(one) if one.len() == 1 => (Some(&one[0].0), &one[0].1),
            other => (None, other),
        };
        let is_named = |variant: &Variant| {
            name.is_some_and(|name| *name == variant.name || name == self.forms.name(variant))
        };
        let Some(index) = variants.iter().position(is_named) else {
            let names: Vec<_> = variants.iter().map(|variant| self.forms.name(variant)).collect();
            return self.refuse(format!("must be one of the variants {}", names.join(", ")));
        };

        varint::put(&mut self.out, index as u64);
        self.within(&variants[index].name, |this| match &variants[index].content {
            VariantContent::Unknown => this.value(&Shape::Unknown, content),
            VariantContent::Unit => this.value(&Shape::Leaf(Leaf::Unit), content),
            VariantContent::Newtype(inner) => this.value(inner, content),
            VariantContent::Tuple(shapes) => this.list(shapes.iter(), content),
            VariantContent::Struct(fields) => this.fields(fields, content),
        })
    }
}

/// Reads a number or a `bool`, which may be text: the keys of a JSON object always are.
fn parse<T: FromStr>(value: &DynamicValue) -> Option<T> {
    match value {
        DynamicValue::Text(text) => text.parse().ok(),
        DynamicValue::List(_) | DynamicValue::Object(_) => None,
        scalar => scalar.to_string().parse().ok(),
    }
}

/// Reads hexadecimal text with or without `0x`, or a list of numbers.
fn bytes_of(value: &DynamicValue) -> Option<Vec<u8>> {
    match value {
        DynamicValue::List(items) => items.iter().map(parse).collect(),
        // The schemas of older releases do not mark a UUID.
        DynamicValue::Text(text) if text.len() == 36 && text.contains('-') => {
            from_hex(&text.replace('-', ""))
        }
        DynamicValue::Text(text) => from_hex(text.strip_prefix("0x").unwrap_or(text)),
        _ => None,
    }
}
