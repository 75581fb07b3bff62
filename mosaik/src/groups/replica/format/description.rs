//! The description of one version of a group's types.

use std::{fmt, ops::Deref, sync::Arc};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::RoleIncompatibility;
use crate::{
    id::{Digest, UniqueId},
    schema::{self, Schema, evolution::Layout},
};

/// The largest encoded format. A group with larger types changes them only by a migration.
pub(crate) const MAX_FORMAT_BYTES: usize = 256 * 1024;

/// A version of a state machine, and its types. The encoding is part of the disk format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Format {
    pub(crate) machine: MachineFormat,
    /// The lowest version whose behaviour the machine keeps until the switch.
    pub(crate) compatible_with: u32,
    /// True if the switch to this format runs `on_upgrade`.
    pub(crate) has_hook: bool,
    /// Empty if the types are not known, as for the state of a hand-written machine.
    pub(crate) parts: Vec<FormatPart>,
}

/// The types of a state machine, a collection, or one field of a replicated struct.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FormatPart {
    /// The name of a field; otherwise empty.
    pub(crate) name: String,
    /// `group`, or the kind of a collection.
    pub(crate) kind: String,
    pub(crate) layouts: Vec<SharedLayout>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Layout", into = "Layout")]
pub(crate) struct SharedLayout(Arc<Layout>);

/// Equal for formats whose bytes mean the same.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct FormatId(pub(super) [u8; 8]);

impl Format {
    /// Creates a format without parts if one of them is `None`, or they are too large.
    pub(crate) fn new(
        machine: MachineFormat,
        parts: impl IntoIterator<Item = Option<FormatPart>>,
    ) -> Self {
        let parts = parts.into_iter().collect::<Option<_>>().unwrap_or_default();
        let mut format = Self { machine, compatible_with: machine.version, has_hook: false, parts };
        if format.encode().len() > MAX_FORMAT_BYTES {
            format.parts.clear();
        }
        format
    }

    pub(crate) fn id(&self) -> FormatId {
        let id = self.layouts().fold(self.machine.schema, |id, layout| id.derive(layout.id()));
        let id = id.derive(self.version().to_le_bytes());
        FormatId(id.as_bytes().first_chunk().copied().unwrap_or_default())
    }

    /// Returns true for a `#[group_state]`, whose layouts are those of commands, responses and state.
    pub(crate) fn is_of_machine(&self) -> bool {
        matches!(&self.parts[..], [part] if part.kind == "group" && part.layouts.len() == 3)
    }

    fn layouts(&self) -> impl Iterator<Item = &SharedLayout> {
        self.parts.iter().flat_map(|part| &part.layouts)
    }

    /// Returns a digest that differs between formats of one id if [`Self::check_sets`] may fail.
    pub(crate) fn sets_digest(&self) -> Digest {
        if self.layouts().any(|layout| layout.has_set()) {
            Digest::hash(&self.encode())
        } else {
            Digest::zero()
        }
    }

    /// Fails if a stored sequence of `writer` is a set in this format.
    pub(crate) fn check_sets(&self, writer: &Self) -> Result<(), RoleIncompatibility> {
        let (role, unstored) = if self.is_of_machine() { ("state", 2) } else { ("entries", 0) };
        let shared = self.parts.iter().filter_map(|ours| {
            let theirs = writer.parts.iter().find(|part| part.name == ours.name)?;
            Some(ours.layouts.iter().zip(&theirs.layouts))
        });

        match shared.flatten().skip(unstored).find_map(|(ours, theirs)| ours.new_set(theirs)) {
            Some(difference) => Err(RoleIncompatibility(role.into(), Box::new(difference))),
            None => Ok(()),
        }
    }

    /// Returns true if this is `stored`, except that it has a set in place of a list.
    pub(crate) fn only_adds_sets_to(&self, stored: &Self) -> bool {
        self.id() == stored.id() && self.check_sets(stored).is_err()
    }

    pub(crate) fn version(&self) -> u32 {
        self.machine.version
    }

    pub(crate) fn encode(&self) -> Bytes {
        // Plain data cannot fail to be encoded.
        schema::encode(self).unwrap_or_default()
    }

    /// Returns `None` if the bytes are malformed or too long.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Arc<Self>> {
        if bytes.len() > MAX_FORMAT_BYTES {
            return None;
        }
        schema::decode(bytes).ok().map(Arc::new)
    }
}

impl fmt::Display for Format {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "version {} (types {})", self.version(), self.id())
    }
}

impl fmt::Display for FormatId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0[..5].iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl FormatPart {
    /// Returns `None` if a schema has no layout.
    pub(crate) fn new(name: &str, kind: &str, schemas: &[Arc<Schema>]) -> Option<Self> {
        let layouts = schemas.iter().map(|schema| schema.layout().cloned().map(SharedLayout));
        Some(Self {
            name: name.into(),
            kind: kind.into(),
            layouts: layouts.collect::<Option<_>>()?,
        })
    }
}

impl Deref for SharedLayout {
    type Target = Arc<Layout>;

    fn deref(&self) -> &Arc<Layout> {
        &self.0
    }
}

impl From<Layout> for SharedLayout {
    fn from(layout: Layout) -> Self {
        Self(Arc::new(layout))
    }
}

impl From<SharedLayout> for Layout {
    fn from(layout: SharedLayout) -> Self {
        Arc::unwrap_or_clone(layout.0)
    }
}

/// The version of a state machine, and the fingerprint of its state, commands and responses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MachineFormat {
    pub(crate) version: u32,
    pub(crate) schema: UniqueId,
}

impl MachineFormat {
    pub(crate) fn new(version: u32, messages: UniqueId, state: Option<UniqueId>) -> Self {
        Self { version, schema: state.map_or(messages, |state| messages.derive(state)) }
    }
}
