//! One declaration as a lock file has it.

use std::{fmt, sync::Arc};

use crate::{
    groups::{
        MachineFormat,
        replica::format::{Format, FormatPart},
    },
    id::UniqueId,
    schema::evolution::{Layout, read_layout, write_layout},
    util::outline::{InvalidLine, Outline},
};

/// The roles of the types that only a group's clients depend on. They are no part of its format.
pub(super) const QUERY_ROLES: [&str; 2] = ["query", "answer"];
/// The role of the key of a sharded service, which the number of shards follows. It is no part either.
pub(super) const KEY_ROLE: &str = "key-of-";

#[derive(Debug)]
pub(super) struct LockEntry {
    /// `stream`, `function`, `group`, `struct`, or the kind of a collection.
    pub(super) kind: String,
    /// The intent, or else the name of the Rust type. It holds no control characters.
    pub(super) name: String,
    pub(super) id: UniqueId,
    pub(super) version: u32,
    /// Empty if the types are not known.
    pub(super) parts: Vec<LockPart>,
}

/// The types of one field of a replicated struct, or of any other whole declaration.
#[derive(Debug)]
pub(super) struct LockPart {
    /// The name of a field; otherwise empty.
    pub(super) name: String,
    pub(super) kind: String,
    /// Each with its role, such as `request`.
    pub(super) layouts: Vec<(String, Arc<Layout>)>,
}

impl LockEntry {
    pub(super) fn is_same_declaration(&self, other: &Self) -> bool {
        self.kind == other.kind && self.id == other.id
    }

    pub(super) fn has_same_types(&self, other: &Self) -> bool {
        let text = |entry: &Self| Outline::new("", entry.types()).to_string();
        text(self) == text(other)
    }

    /// Returns the text that has the number of shards and the type of their key, if there are shards.
    pub(super) fn sharding(&self) -> Option<(u32, String)> {
        let mut layouts = self.parts.iter().flat_map(|part| &part.layouts);
        let (role, layout) = layouts.find(|(role, _)| role.starts_with(KEY_ROLE))?;
        Some((role[KEY_ROLE.len()..].parse().ok()?, write_layout(KEY_ROLE, layout).to_string()))
    }

    /// Returns the agreed format of a group whose members all have this declaration.
    pub(super) fn format(&self) -> Format {
        let part = |LockPart { name, kind, layouts }: &LockPart| {
            let layouts = layouts
                .iter()
                .filter(|(role, _)| !QUERY_ROLES.contains(&&**role) && !role.starts_with(KEY_ROLE));
            let layouts = layouts.map(|(_, layout)| Layout::clone(layout).into());
            FormatPart { name: name.clone(), kind: kind.clone(), layouts: layouts.collect() }
        };

        // Without the fingerprint, the formats are compared part by part.
        let format = Format::new(MachineFormat::new(self.version, UniqueId::zero(), None), []);
        Format { parts: self.parts.iter().map(part).collect(), ..format }
    }

    pub(super) fn outline(&self) -> Outline {
        let id = (self.id != UniqueId::from(&self.name)).then(|| format!("id {}", self.id));
        let id = id.map(|text| Outline::new(text, Vec::new()));
        Outline::new(self.to_string(), id.into_iter().chain(self.types()).collect())
    }

    fn types(&self) -> Vec<Outline> {
        let mut lines = Vec::new();
        if self.version > 0 {
            lines.push(Outline::new(format!("version {}", self.version), Vec::new()));
        }
        for LockPart { name, kind, layouts } in &self.parts {
            let layouts = layouts.iter().map(|(role, layout)| write_layout(role, layout));
            match &**name {
                "" => lines.extend(layouts),
                _ => lines.push(Outline::new(format!("field {name}: {kind}"), layouts.collect())),
            }
        }
        lines
    }

    pub(super) fn read(outline: &Outline) -> Result<Self, InvalidLine> {
        let title = outline.text.strip_suffix('"').and_then(|text| text.split_once(" \""));
        let (kind, name) = title.ok_or_else(|| outline.invalid())?;

        let mut id = UniqueId::from(name);
        let mut version = 0;
        let mut parts = Vec::new();
        let mut layouts = Vec::new();
        let layout = |line| read_layout(line).map(|(role, layout)| (role, Arc::new(layout)));
        for line in &outline.children {
            match line.text.split_once(' ') {
                Some(("id", digits)) => id = digits.into(),
                Some(("version", number)) => {
                    version = number.parse().map_err(|_| line.invalid())?;
                }
                Some(("field", field)) => {
                    let (name, kind) = field.split_once(": ").ok_or_else(|| line.invalid())?;
                    let layouts = line.children.iter().map(layout).collect::<Result<_, _>>()?;
                    parts.push(LockPart { name: name.into(), kind: kind.into(), layouts });
                }
                _ => layouts.push(layout(line)?),
            }
        }

        if parts.is_empty() == layouts.is_empty() {
            return Err(outline.invalid());
        }
        if parts.is_empty() {
            parts.push(LockPart { name: String::new(), kind: kind.into(), layouts });
        }
        Ok(Self { kind: kind.into(), name: name.into(), id, version, parts })
    }
}

impl fmt::Display for LockEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} \"{}\"", self.kind, self.name)
    }
}
