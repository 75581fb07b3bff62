//! Finds the parts of a type that only a self-describing format can read.

use std::{
    cmp::Reverse,
    collections::{BinaryHeap, HashSet},
    fmt::Display,
};

use crate::schema::{
    json::CURE,
    shape::{Content, Field, NamedType, Parts, Shape, VariantContent},
};

/// A part of a type that can be written, and not read back.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct UnreadablePart {
    /// Names the part and the cure.
    pub(crate) text: String,
    /// The number of variants and options around it. A program may never write those.
    pub(crate) variants: u32,
}

pub(super) fn describe(path: impl Display) -> String {
    format!("{path} cannot be read back, since its type needs a self-describing format; {CURE}")
}

/// Returns the part with the fewest variants around it. `has_failed` confirms a shape that an ordinary
/// struct could have too.
pub(super) fn find(parts: &Parts, has_failed: impl Fn() -> bool) -> Option<UnreadablePart> {
    let root =
        if let Shape::Named(ty) = parts.root { &parts.types[ty as usize].name } else { "value" };
    let mut reached = vec![(root.to_owned(), &parts.root)];
    let mut queue = BinaryHeap::from([Reverse((0, 0))]);
    let mut seen = HashSet::new();

    while let Some(Reverse((variants, at))) = queue.pop() {
        let (path, shape) = reached[at].clone();
        if *shape == Shape::Dynamic || is_self_describing(parts, shape) && has_failed() {
            return Some(UnreadablePart { text: describe(format_args!("`{path}`")), variants });
        }

        let (inner, is_choice) = match shape {
            Shape::Option(inner) => (vec![(String::new(), &**inner)], true),
            Shape::Seq(inner) | Shape::Array(_, inner) => (vec![("._".into(), &**inner)], false),
            // The key is also that of a struct with `flatten`.
            Shape::Map(key, value) => (vec![(String::new(), &**key), ("._".into(), value)], false),
            Shape::Tuple(shapes) => (numbered("", shapes), false),
            Shape::Named(ty) if seen.insert(*ty) => members(&parts.types[*ty as usize].content),
            _ => continue,
        };
        for (name, shape) in inner {
            queue.push(Reverse((variants + u32::from(is_choice), reached.len())));
            reached.push((format!("{path}{name}"), shape));
        }
    }
    None
}

pub(super) fn is_self_describing(parts: &Parts, shape: &Shape) -> bool {
    let named = |shape: &Shape| {
        if let Shape::Named(ty) = shape { parts.types.get(*ty as usize) } else { None }
    };
    // An enum with `tag` and `content` is traced as a struct that begins with an enum of its own name.
    let Some(NamedType { name, content: Content::Struct(fields) }) = named(shape) else {
        return *shape == Shape::Dynamic;
    };
    let is_tag = |ty: &NamedType| ty.name == *name && matches!(ty.content, Content::Enum(_));
    matches!(&fields[..], [tag, _] if named(&tag.shape).is_some_and(is_tag))
}

type Members<'a> = Vec<(String, &'a Shape)>;

/// The flag is true for an enum.
fn members(content: &Content) -> (Members<'_>, bool) {
    match content {
        Content::Newtype(shape) => (vec![(".0".into(), shape)], false),
        Content::Tuple(shapes) => (numbered("", shapes), false),
        Content::Struct(fields) => (named("", fields), false),
        Content::Enum(variants) => {
            let all = variants.iter().flat_map(|variant| {
                let name = format!(".{}", variant.name);
                match &variant.content {
                    VariantContent::Unknown | VariantContent::Unit => Vec::new(),
                    VariantContent::Newtype(shape) => vec![(name, shape)],
                    VariantContent::Tuple(shapes) => numbered(&name, shapes),
                    VariantContent::Struct(fields) => named(&name, fields),
                }
            });
            (all.collect(), true)
        }
    }
}

fn numbered<'a>(prefix: &str, shapes: &'a [Shape]) -> Members<'a> {
    shapes.iter().enumerate().map(|(at, shape)| (format!("{prefix}.{at}"), shape)).collect()
}

fn named<'a>(prefix: &str, fields: &'a [Field]) -> Members<'a> {
    fields.iter().map(|field| (format!("{prefix}.{}", field.name), &field.shape)).collect()
}
