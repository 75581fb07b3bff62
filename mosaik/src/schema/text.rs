//! A schema as text, in the syntax of Rust.

use std::fmt::{self, Display};

use super::{
    dynamic::FORM_TABLE,
    shape::{Content, Field, Leaf, Parts, Schema, Shape, Variant, VariantContent},
};

/// Displays a shape; structs and enums by their names.
pub(super) struct ShapeText<'a>(pub(super) &'a Shape, pub(super) &'a Parts);

impl Display for ShapeText<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let of = |shape| ShapeText(shape, self.1);
        match self.0 {
            Shape::Unknown | Shape::Dynamic => f.write_str("?"),
            Shape::Leaf(Leaf::Unit) => f.write_str("()"),
            Shape::Leaf(Leaf::Str) => f.write_str("String"),
            Shape::Leaf(Leaf::Bytes) => f.write_str("Bytes"),
            Shape::Leaf(leaf) => f.write_str(&format!("{leaf:?}").to_lowercase()),
            Shape::Option(inner) => write!(f, "Option<{}>", of(inner)),
            Shape::Seq(inner) => write!(f, "Vec<{}>", of(inner)),
            Shape::Map(key, value) => write!(f, "Map<{}, {}>", of(key), of(value)),
            Shape::Tuple(shapes) => tuple(shapes, self.1, f),
            Shape::Array(count, inner) => write!(f, "[{}; {count}]", of(inner)),
            // Cut, since a peer's schema may mention a long name many times.
            Shape::Named(index) => {
                write!(f, "{:.64}", self.1.types.get(*index as usize).map_or("?", |ty| &ty.name))
            }
        }
    }
}

fn separator(at: usize) -> &'static str {
    if at == 0 { "" } else { ", " }
}

fn tuple(shapes: &[Shape], parts: &Parts, f: &mut fmt::Formatter<'_>) -> fmt::Result {
    f.write_str("(")?;
    for (at, shape) in shapes.iter().enumerate() {
        write!(f, "{}{}", separator(at), ShapeText(shape, parts))?;
    }
    f.write_str(")")
}

fn fields(fields: &[Field], parts: &Parts, f: &mut fmt::Formatter<'_>) -> fmt::Result {
    f.write_str(" { ")?;
    for (at, Field { name, shape }) in fields.iter().enumerate() {
        write!(f, "{}{name}: {}", separator(at), ShapeText(shape, parts))?;
    }
    f.write_str(" }")
}

fn variants(variants: &[Variant], parts: &Parts, f: &mut fmt::Formatter<'_>) -> fmt::Result {
    f.write_str(" { ")?;
    for (at, variant) in variants.iter().enumerate() {
        write!(f, "{}{}", separator(at), variant.name)?;
        match &variant.content {
            VariantContent::Unknown => f.write_str("(?)")?,
            VariantContent::Unit => {}
            VariantContent::Newtype(inner) => tuple(std::slice::from_ref(inner), parts, f)?,
            VariantContent::Tuple(shapes) => tuple(shapes, parts, f)?,
            VariantContent::Struct(list) => fields(list, parts, f)?,
        }
    }
    f.write_str(" }")
}

/// Writes the type's name, such as `Vec<Reading>`. With `{:#}`, a line for each of its structs and
/// enums follows. A part that is not known is `?`.
impl Display for Schema {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parts = self.parts();
        write!(f, "{}", ShapeText(&parts.root, parts))?;
        if !f.alternate() {
            return Ok(());
        }

        for named in parts.types.iter().filter(|ty| ty.name != FORM_TABLE && !ty.content.is_json())
        {
            let keyword = if matches!(named.content, Content::Enum(_)) { "enum" } else { "struct" };
            write!(f, "\n{keyword} {}", named.name)?;
            match &named.content {
                Content::Newtype(inner) => tuple(std::slice::from_ref(inner), parts, f)?,
                Content::Tuple(shapes) => tuple(shapes, parts, f)?,
                Content::Struct(list) => fields(list, parts, f)?,
                Content::Enum(list) => variants(list, parts, f)?,
            }
        }
        Ok(())
    }
}
