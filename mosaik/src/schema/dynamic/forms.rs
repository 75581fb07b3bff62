//! What JSON needs beyond the shapes: the types that are text in it, and the names of numbered variants.
//!
//! A schema lists them in a last type that nothing refers to, and that fingerprints and
//! older releases therefore ignore.

use std::{
    collections::{BTreeSet, HashMap},
    fmt::Display,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV4, SocketAddrV6},
    str::FromStr,
};

use bytes::Bytes;

use crate::{
    schema::{
        Sent, codec,
        shape::{Content, Field, Leaf, NamedType, Parts, Shape, Variant},
    },
    util::hex::{from_hex, hex},
};

/// The name of that type. Each field is named after a form, and is an array whose length is the number
/// of a shape in the order of [`Parts::each_shape`]. Fields that are named after a variant follow, each
/// an array of its enum whose length is its number.
pub(in crate::schema) const FORM_TABLE: &str = "mosaik::TextForms";

/// The text of the value at the start of some bytes, and the bytes after it.
type TextAndRest<'a> = Option<(String, &'a [u8])>;

#[derive(Clone, Copy, Debug)]
pub(in crate::schema) struct TextForm {
    crate_name: &'static str,
    pub(in crate::schema) name: &'static str,
    pub(super) read: fn(&[u8]) -> TextAndRest<'_>,
    pub(super) write: fn(&str) -> Option<Bytes>,
}

const FORMS: [TextForm; 10] = [
    TextForm { crate_name: "uuid", name: "Uuid", read: read_uuid, write: write_uuid },
    address::<IpAddr>("IpAddr"),
    address::<Ipv4Addr>("Ipv4Addr"),
    address::<Ipv6Addr>("Ipv6Addr"),
    address::<SocketAddr>("SocketAddr"),
    address::<SocketAddrV4>("SocketAddrV4"),
    address::<SocketAddrV6>("SocketAddrV6"),
    network::<IpAddr>("IpNet"),
    network::<Ipv4Addr>("Ipv4Net"),
    network::<Ipv6Addr>("Ipv6Net"),
];

/// A decimal that was stored without JSON. Only a number is certain to have been written as a string.
pub(in crate::schema) const BARE_DECIMAL: TextForm = TextForm {
    crate_name: "",
    name: "decimal",
    read: |bytes| codec::take::<String>(bytes).ok().filter(|(text, _)| text.parse::<f64>().is_ok()),
    write: |text| text.parse::<f64>().ok().and_then(|_| codec::encode(text).ok()),
};

const fn address<T: Sent + Display + FromStr>(name: &'static str) -> TextForm {
    TextForm {
        crate_name: "core",
        name,
        read: |bytes| {
            codec::take::<T>(bytes).ok().map(|(address, rest)| (address.to_string(), rest))
        },
        write: |text| codec::encode(&text.parse::<T>().ok()?).ok(),
    }
}

const fn network<T: Sent + Display + FromStr>(name: &'static str) -> TextForm {
    TextForm {
        crate_name: "ipnet",
        name,
        read: |bytes| {
            let ((address, prefix), rest) = codec::take::<(T, u8)>(bytes).ok()?;
            Some((format!("{address}/{prefix}"), rest))
        },
        write: |text| {
            let (address, prefix) = text.split_once('/')?;
            codec::encode(&(address.parse::<T>().ok()?, prefix.parse::<u8>().ok()?)).ok()
        },
    }
}

fn read_uuid(bytes: &[u8]) -> TextAndRest<'_> {
    let (id, rest) = bytes.strip_prefix(&[16])?.split_first_chunk::<16>()?;
    Some(([0..4, 4..6, 6..8, 8..10, 10..16].map(|part| hex(&id[part])).join("-"), rest))
}

fn write_uuid(text: &str) -> Option<Bytes> {
    let digits = text.trim_start_matches("urn:uuid:").replace(['-', '{', '}'], "");
    codec::encode(&from_hex(&digits).filter(|id| id.len() == 16)?).ok()
}

impl TextForm {
    /// Returns the form of the Rust type with this name, or of the content of such an `Option`.
    pub(in crate::schema) fn of(rust_name: &str) -> Option<Self> {
        let content =
            rust_name.strip_prefix("core::option::Option<").and_then(|rest| rest.strip_suffix('>'));
        let path = content.unwrap_or(rust_name);
        FORMS.iter().find(|form| form.has_path(path)).copied()
    }

    /// Returns true if this is the path of the form's type, in any module of its crate.
    fn has_path(&self, path: &str) -> bool {
        let modules =
            path.strip_suffix(self.name).and_then(|path| path.strip_prefix(self.crate_name));
        modules.is_some_and(|modules| modules.starts_with("::") && modules.ends_with("::"))
    }

    /// Returns the table for shapes with these forms, unless none has one.
    pub(in crate::schema) fn table(forms: &[Option<Self>]) -> Option<NamedType> {
        let mut fields = Vec::new();
        for (number, form) in (0..).zip(forms) {
            if let Some(form) = form {
                let shape = Shape::Array(number, Shape::Leaf(Leaf::Unit).into());
                fields.push(Field { name: form.name.into(), shape });
            }
        }

        (!fields.is_empty())
            .then(|| NamedType { name: FORM_TABLE.into(), content: Content::Struct(fields) })
    }
}

/// Adds the names of variants to a schema's table. Each comes with the name of its enum, and its number.
pub(in crate::schema) fn add_variant_names(parts: &mut Parts, names: &BTreeSet<(&str, u32, &str)>) {
    let mut named = Vec::new();
    for &(ty, number, name) in names {
        // Two enums may have one name.
        let namesakes = names.iter().filter(|&&(other, at, _)| other == ty && at == number);
        if namesakes.count() != 1 {
            continue;
        }

        for (at, _) in (0..).zip(&parts.types).filter(|(_, known)| known.name == ty) {
            let shape = Shape::Array(number, Shape::Named(at).into());
            named.push(Field { name: name.into(), shape });
        }
    }

    match parts.types.last_mut() {
        Some(NamedType { name, content: Content::Struct(fields) }) if name == FORM_TABLE => {
            fields.extend(named)
        }
        _ => {
            parts.types.push(NamedType { name: FORM_TABLE.into(), content: Content::Struct(named) })
        }
    }
}

/// The forms of the shapes of one schema, by their addresses.
#[derive(Default)]
pub(in crate::schema) struct TextForms {
    shapes: HashMap<*const Shape, TextForm>,
    variants: HashMap<*const Variant, String>,
    /// The form of all shapes that need a self-describing format.
    dynamic: Option<TextForm>,
    /// The shapes and bytes that were read to find them.
    pub(super) work: usize,
}

impl TextForms {
    pub(in crate::schema) fn of(parts: &Parts) -> Self {
        let mut forms = Self::default();
        let table = parts.types.last().filter(|ty| ty.name == FORM_TABLE);
        let Some(Content::Struct(fields)) = table.map(|ty| &ty.content) else { return forms };

        for Field { name, shape } in fields {
            forms.work += name.len();
            if let Shape::Array(number, ty) = shape
                && let Shape::Named(ty) = **ty
                && let Some(Content::Enum(variants)) =
                    parts.types.get(ty as usize).map(|named| &named.content)
                && let Some(variant) = variants
                    .get(*number as usize)
                    .filter(|variant| variant.name == number.to_string())
            {
                forms.variants.insert(variant, name.clone());
            }
        }

        let fields = fields.iter().filter(
            |field| matches!(&field.shape, Shape::Array(_, of) if **of == Shape::Leaf(Leaf::Unit)),
        );
        let mut fields = fields.peekable();
        let mut number = 0;
        parts.each_shape(&mut |shape| {
            let field =
                fields.next_if(|field| matches!(field.shape, Shape::Array(at, _) if at == number));
            let form =
                field.and_then(|field| FORMS.into_iter().find(|known| known.name == field.name));
            // With a crate's features, its type may be text on the wire too.
            if !matches!(shape, Shape::Option(_) | Shape::Leaf(Leaf::Str)) {
                forms.shapes.extend(form.map(|form| (std::ptr::from_ref(shape), form)));
            }
            number += 1;
        });
        forms.work += number as usize;
        forms
    }

    pub(in crate::schema) fn for_dynamic(dynamic: Option<TextForm>) -> Self {
        Self { dynamic, ..Self::default() }
    }

    pub(super) fn name<'a>(&'a self, variant: &'a Variant) -> &'a str {
        self.variants.get(&std::ptr::from_ref(variant)).unwrap_or(&variant.name)
    }

    pub(super) fn get(&self, shape: &Shape) -> Option<TextForm> {
        match shape {
            Shape::Dynamic => self.dynamic,
            _ => self.shapes.get(&std::ptr::from_ref(shape)).copied(),
        }
    }
}
