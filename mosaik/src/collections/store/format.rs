//! The format of a store, and the verdict on a pair of formats.

use std::{collections::BTreeMap, sync::Arc};

use super::{
    encoding::{FieldTranslator, KindEncoding, VALUE},
    spec::FieldSpec,
    translator::{ReaderField, STRUCT, StoreTranslator, WriterField},
    values::StoreValues,
};
use crate::{
    collections::kinds::names::encoding_of,
    groups::{
        MachineFormat,
        replica::format::{DeclaredFormats, Format, FormatPart, RoleIncompatibility, Translation},
    },
    id::{Digest, UniqueId},
    schema::evolution::{Incompatibility, ReadLimit, ReadLimitKind},
};

/// The characters of a field's or a kind's name that a message shows.
const SHOWN_CHARS: usize = 128;

/// Returns a digest of the fields' order, names, kinds and element types.
pub(super) fn fingerprint(fields: &[FieldSpec]) -> UniqueId {
    let mut parts = Vec::new();
    for field in fields {
        parts.push(Digest::hash(field.name.as_bytes()));
        parts.push(Digest::hash((field.kind.name)().as_bytes()));
        parts.extend((field.kind.schemas)().iter().map(|schema| schema.fingerprint()));
    }
    Digest::from_parts(&parts)
}

/// Declares the format of a store, with one part for each field.
pub(crate) fn declared_formats(version: u32, fields: &[FieldSpec]) -> DeclaredFormats {
    debug_assert!(
        fields.iter().all(|field| encoding_of(&(field.kind.name)()).is_some()),
        "`KINDS` lists every kind"
    );

    let machine = MachineFormat::new(version, fingerprint(fields), None);
    let parts = fields
        .iter()
        .map(|field| FormatPart::new(field.name, &(field.kind.name)(), &(field.kind.schemas)()));
    let own = Arc::new(Format::new(machine, parts));
    DeclaredFormats {
        own,
        values: Arc::new(StoreValues::new(fields)),
        earlier: Vec::new(),
        translate: translate_store,
        role: Default::default(),
    }
}

/// The [`Translate`](crate::groups::replica::format::Translate) of stores. It matches the fields by name.
fn translate_store(reader: &Format, writer: &Format) -> Result<Translation, RoleIncompatibility> {
    let mut unmatched: BTreeMap<_, _> =
        reader.parts.iter().enumerate().map(|(at, part)| (&part.name, at)).collect();
    let new = reader.parts.iter().map(|part| encoding(part).map(ReaderField::New));
    let mut store = StoreTranslator { writer: Vec::new(), reader: new.collect::<Result<_, _>>()? };

    let mut unknown = None;
    for (number, theirs) in writer.parts.iter().enumerate() {
        store.writer.push(match unmatched.remove(&theirs.name) {
            Some(own_number) => {
                let field = Arc::new(translate_field(&reader.parts[own_number], theirs)?);
                store.reader[own_number] = ReaderField::Shared(number, field.clone());
                WriterField::Shared(own_number, field)
            }
            None => {
                unknown = Some(theirs);
                let limit = ReadLimit { path: quoted(&theirs.name), kind: ReadLimitKind::Field };
                WriterField::Unknown(encoding(theirs)?, limit)
            }
        });
    }

    if let Some((theirs, new)) = unknown.zip(unmatched.keys().next()) {
        let advice = "keep the name of a field that was renamed, whose entries would be missing";
        let renamed = Incompatibility::of_kinds("a field", &quoted(new), &quoted(&theirs.name));
        return Err(RoleIncompatibility(
            STRUCT.into(),
            Box::new(Incompatibility { advice, ..renamed }),
        ));
    }

    Ok(Translation(Arc::new(store)))
}

fn translate_field(
    ours: &FormatPart,
    theirs: &FormatPart,
) -> Result<FieldTranslator, RoleIncompatibility> {
    if ours.kind != theirs.kind {
        return Err(other_kind(ours, &quoted(&theirs.kind)));
    }

    let mut field = FieldTranslator {
        encoding: encoding(theirs)?,
        role: String::new(),
        conversions: Vec::new(),
    };
    for (&role, (own, other)) in
        field.encoding.roles.iter().zip(ours.layouts.iter().zip(&theirs.layouts))
    {
        field.role = match &*ours.name {
            "" => role.to_owned(),
            name => format!("{role} of the {} {}", shown(&ours.kind), quoted(name)),
        };
        let verdict = if role == VALUE { own.can_read(other) } else { own.can_read_key(other) };
        let conversion =
            verdict.map_err(|cause| RoleIncompatibility(field.role.clone(), Box::new(cause)))?;
        field.conversions.push(conversion);
    }

    // A queue responds with priority, key and value in a row, without their lengths.
    if let [priority, key, _] = &ours.layouts[..]
        && (priority.has_unknown_part() || key.has_unknown_part())
        && !field.values().is_identity()
    {
        let advice = "keep its type, since the schema of the priority or key has an unknown part";
        let changed = Incompatibility::of_kinds("the type", "one version", "another");
        return Err(RoleIncompatibility(
            field.role,
            Box::new(Incompatibility { advice, ..changed }),
        ));
    }

    Ok(field)
}

fn encoding(part: &FormatPart) -> Result<&'static KindEncoding, RoleIncompatibility> {
    let known = encoding_of(&part.kind).filter(|known| known.roles.len() == part.layouts.len());
    known.ok_or_else(|| other_kind(part, "unknown"))
}

fn other_kind(ours: &FormatPart, theirs: &str) -> RoleIncompatibility {
    let path = format!("the kind of {}", quoted(&ours.name));
    RoleIncompatibility(
        STRUCT.into(),
        Box::new(Incompatibility::of_kinds(&path, &quoted(&ours.kind), theirs)),
    )
}

/// Makes a name that may be untrusted fit for a message.
fn shown(name: &str) -> String {
    name.chars().filter(|character| !character.is_control()).take(SHOWN_CHARS).collect()
}

fn quoted(name: &str) -> String {
    format!("`{}`", shown(name))
}
