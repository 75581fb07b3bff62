//! The part of a report that streams, functions and groups have in common.

use std::{collections::BTreeMap, fmt::Display, sync::Arc};

use serde::{Deserialize, Serialize};

use crate::{
    id::UniqueId,
    schema::{Fingerprint, Schema, sealed::ZoneLabel},
};

/// The most bytes of schemas in one report. Further types are reported by their fingerprints alone.
const MAX_SCHEMA_BYTES: usize = 2 * 1024 * 1024;

/// A stream, function or group, as a node has declared it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Declaration {
    /// The id by which peers find it.
    pub id: UniqueId,
    /// The name that the program gave it; `None` if the node knows only an id.
    pub intent: Option<String>,
    /// The name of its trust zone.
    pub zone: Option<String>,
    /// Its settings as text, by name.
    pub options: BTreeMap<String, String>,
    /// The types that it carries. An opaque encoding has none.
    pub types: Vec<TypeReport>,
}

/// One type of a [`Declaration`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct TypeReport {
    /// Its purpose, such as `datum`, `request` or `key`.
    pub role: String,
    /// The digest that both ends compare.
    pub fingerprint: Fingerprint,
    /// Its schema, if that was requested and is not too large.
    pub schema: Option<Schema>,
}

impl TypeReport {
    /// Describes the first difference between two lists of types. `location` says where the second is.
    pub(crate) fn first_difference(
        ours: &[Self],
        theirs: &[Self],
        location: &str,
    ) -> Option<String> {
        let differs = |at: &usize| {
            let ours = ours.get(*at).map(|ty| (&ty.role, ty.fingerprint));
            let theirs = theirs.get(*at).map(|ty| (&ty.role, ty.fingerprint));
            ours != theirs
        };
        let at = (0..ours.len().max(theirs.len())).find(differs)?;

        Some(match (ours.get(at), theirs.get(at)) {
            (Some(ours), Some(theirs)) if ours.role == theirs.role => {
                let schemas = ours.schema.as_ref().zip(theirs.schema.as_ref());
                match schemas.and_then(|(ours, theirs)| ours.difference(theirs)) {
                    Some(difference) => format!(
                        "in the {}, {} is {} here and {} {location}",
                        ours.role, difference.path, difference.left, difference.right
                    ),
                    None => format!("the {} has another type {location}", ours.role),
                }
            }
            (ours, theirs) => {
                let role = |ty: Option<&Self>| {
                    ty.map_or("nothing".to_owned(), |ty| format!("the {}", ty.role))
                };
                format!("it has {} where this node has {}", role(theirs), role(ours))
            }
        })
    }
}

/// The declarations whose schemas a report includes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum SchemaChoice {
    None,
    All,
    Of(UniqueId),
}

/// Builds the declarations of one report, within its limit for schemas.
#[derive(Debug)]
pub(crate) struct Declarations {
    choice: SchemaChoice,
    bytes_left: usize,
}

impl Declarations {
    pub(crate) fn new(choice: SchemaChoice) -> Self {
        Self { choice, bytes_left: MAX_SCHEMA_BYTES }
    }

    /// Includes all schemas, as far as they fit into `bytes`.
    pub(crate) fn within(bytes: usize) -> Self {
        Self { choice: SchemaChoice::All, bytes_left: bytes }
    }

    pub(crate) fn declare<R: Into<String>>(
        &mut self,
        (id, intent): (UniqueId, Option<&str>),
        zone: Option<&ZoneLabel>,
        types: impl IntoIterator<Item = (R, Arc<Schema>)>,
    ) -> Declaration {
        let types = Vec::from_iter(types);
        let unreadable =
            types.iter().find_map(|(_, schema)| schema.unreadable()).map(|part| part.text.clone());
        let types = types.into_iter().map(|(role, schema)| self.type_report(id, role, &schema));

        Declaration {
            id,
            intent: intent.map(str::to_owned),
            zone: zone.map(|zone| zone.name.clone()),
            options: BTreeMap::new(),
            types: types.collect(),
        }
        .options(Declaration::UNREADABLE, unreadable)
    }

    pub(crate) fn type_report(
        &mut self,
        id: UniqueId,
        role: impl Into<String>,
        schema: &Schema,
    ) -> TypeReport {
        let mut report =
            TypeReport { role: role.into(), fingerprint: schema.fingerprint(), schema: None };

        let is_wanted = [SchemaChoice::All, SchemaChoice::Of(id)].contains(&self.choice);
        if is_wanted
            && let Some(encoded) = schema.to_send()
            && let Some(left) = self.bytes_left.checked_sub(encoded.len())
        {
            self.bytes_left = left;
            report.schema = Some(schema.clone());
        }
        report
    }
}

impl Declaration {
    /// The option that names a part of the types which cannot be read back, and its cure.
    pub const UNREADABLE: &str = "unreadable";
    /// The option that says why the latest snapshot of a group's member cannot be restored.
    pub const UNRESTORABLE: &str = "unrestorable";
    /// The option of a group whose zone has [operators](crate::tickets::TrustZone::operators).
    pub const OPERATORS: &str = "operators";

    /// Returns the intent, or else the first digits of the id.
    #[must_use]
    pub fn name(&self) -> String {
        self.intent.clone().unwrap_or_else(|| self.id.fmt_short().to_string())
    }

    /// Returns the schema of the type with this role, if it was reported.
    #[must_use]
    pub fn schema(&self, role: &str) -> Option<&Schema> {
        self.types.iter().find(|ty| ty.role == role)?.schema.as_ref()
    }

    pub(crate) fn option(mut self, name: &str, value: impl Display) -> Self {
        self.options.insert(name.to_owned(), value.to_string());
        self
    }

    /// Adds an option that has these values, unless there are none.
    pub(crate) fn options<T: Display>(self, name: &str, all: impl IntoIterator<Item = T>) -> Self {
        let all: Vec<String> = all.into_iter().map(|value| value.to_string()).collect();
        if all.is_empty() { self } else { self.option(name, all.join(", ")) }
    }
}

/// Serializes a field in text formats only. The binary form of a report stays that of the first
/// release that had reports, and later fields travel behind it.
pub(crate) mod text_only {
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    pub(crate) fn serialize<T: Serialize, S: Serializer>(
        value: &T,
        out: S,
    ) -> Result<S::Ok, S::Error> {
        if out.is_human_readable() { value.serialize(out) } else { out.serialize_unit() }
    }

    pub(crate) fn deserialize<'de, T: Deserialize<'de> + Default, D: Deserializer<'de>>(
        input: D,
    ) -> Result<T, D::Error> {
        match input.is_human_readable() {
            true => T::deserialize(input),
            false => <()>::deserialize(input).map(|()| T::default()),
        }
    }
}
