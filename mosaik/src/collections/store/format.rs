//! The format of a store, and the verdict on a pair of formats.

use std::sync::Arc;

use bytes::BytesMut;

use super::spec::FieldSpec;
use crate::{
    groups::{
        MachineFormat,
        format::{
            DeclaredFormats, Format, FormatPart, RoleIncompatibility, Translation, Translator,
        },
    },
    id::{Digest, UniqueId},
    schema::{
        DecodeError,
        evolution::{ConvertError, Fidelity, Incompatibility, ReadLimit, ReadLimitKind},
    },
};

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
    let part = |it: &FieldSpec| FormatPart::new(it.name, &(it.kind.name)(), &(it.kind.schemas)());
    let machine = MachineFormat::new(version, fingerprint(fields), None);
    let own = Arc::new(Format::new(machine, fields.iter().map(part)));
    DeclaredFormats { own, earlier: Vec::new(), translate: translate_store }
}

/// Returns the roles of a kind's layouts. All but `value` are compared by their bytes.
pub(crate) fn roles(kind: &str) -> &'static [&'static str] {
    match kind.split('/').next() {
        Some("map") => &["key", "value"],
        Some("set") => &["element"],
        Some("queue") => &["priority", "key", "value"],
        _ => &["value"],
    }
}

struct StoreTranslator(Option<(String, ReadLimit)>);

/// The [`Translate`](crate::groups::format::Translate) of stores.
fn translate_store(reader: &Format, writer: &Format) -> Result<Translation, RoleIncompatibility> {
    let mut first_limit = None;
    for theirs in &writer.parts {
        let path = format!("`{}`", theirs.name);
        let Some(ours) = reader.parts.iter().find(|it| it.name == theirs.name) else {
            first_limit
                .get_or_insert(("struct".into(), ReadLimit { path, kind: ReadLimitKind::Field }));
            continue;
        };
        if ours.kind != theirs.kind {
            let kinds = Incompatibility::of_kinds(&path, &ours.kind, &theirs.kind);
            return Err(RoleIncompatibility("struct".into(), Box::new(kinds)));
        }
        for (role, (own, other)) in
            roles(&ours.kind).iter().zip(ours.layouts.iter().zip(&theirs.layouts))
        {
            let is_compared = *role != "value";
            let role = match &*ours.name {
                "" => (*role).to_owned(),
                name => format!("{role} of the {} `{name}`", ours.kind),
            };
            let refuse = |it| RoleIncompatibility(role.clone(), Box::new(it));
            let conversion = own.can_read(other).map_err(refuse)?;
            if is_compared && !conversion.is_identity() {
                let advice = "it is compared by its bytes, so keep its type";
                let changed = Incompatibility::of_kinds("the type", "one", "another");
                return Err(refuse(Incompatibility { advice, ..changed }));
            }
            first_limit = first_limit.or(conversion.limits().first().map(|it| (role, it.clone())));
        }
    }
    Ok(Translation(Arc::new(StoreTranslator(first_limit))))
}

impl Translator for StoreTranslator {
    fn command(&self, _: &[u8], _: Fidelity, _: &mut BytesMut) -> Result<(), ConvertError> {
        Err(DecodeError::UnexpectedEnd.into())
    }

    fn response(&self, _: &[u8], _: &[u8], _: &mut BytesMut) -> Result<(), ConvertError> {
        Err(DecodeError::UnexpectedEnd.into())
    }

    fn state(&self, _: &[u8], _: Fidelity, _: &mut BytesMut) -> Result<(), ConvertError> {
        Err(DecodeError::UnexpectedEnd.into())
    }

    fn first_limit(&self) -> Option<(&str, &ReadLimit)> {
        self.0.as_ref().map(|(role, limit)| (&**role, limit))
    }
}
