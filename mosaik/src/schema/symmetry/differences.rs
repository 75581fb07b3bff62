//! Describes mismatches between serialization and deserialization, with advice on fixing them.

use super::expected::MemberShapes;
use crate::schema::{json::CURE, shape::Variant};

/// The kind of a mismatch, ordered from least to most informative about the cause.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum AsymmetryKind {
    /// Names differ, which alone does no harm.
    OtherNames,
    OtherEncoding,
    /// Variants or fields are written at other positions than they are read from.
    Shifted,
    SelfDescribing,
}

/// Keeps the first mismatch of the most informative kind.
#[derive(Debug, Default)]
pub(super) struct AsymmetryReport {
    first: Option<(AsymmetryKind, String)>,
    /// The enum, number and name of each written variant of which the schema has only the number.
    pub(super) numbered_variants: Vec<(&'static str, u32, &'static str)>,
}

impl AsymmetryReport {
    pub(super) fn add(&mut self, kind: AsymmetryKind, text: String) {
        if self.first.as_ref().is_none_or(|(known, _)| *known < kind) {
            // The content of a numbered variant also differs if that is read as another one.
            let is_ambiguous =
                kind == AsymmetryKind::OtherEncoding && !self.numbered_variants.is_empty();
            let text = match self.first.take() {
                Some((_, earlier)) if is_ambiguous => format!("{text}. Or {earlier}"),
                _ => text,
            };
            self.first = Some((kind, text));
        }
    }

    pub(super) fn into_first(self) -> Option<(AsymmetryKind, String)> {
        self.first
    }
}

/// Describes a variant whose written index is read as another variant, or as none.
pub(super) fn variant(
    ty: &str,
    written: &str,
    read: Option<&Variant>,
    variants: &[Variant],
) -> (AsymmetryKind, String) {
    let read = match read {
        // The variants of an enum with aliases have numbers for names.
        Some(read) if read.name.parse::<u32>().is_ok() => "read as another variant".to_owned(),
        Some(read) => format!("read as `{ty}::{}`", read.name),
        None => "not read at all".to_owned(),
    };

    let is_elsewhere = variants.iter().any(|read| read.name == written);
    let kind = if is_elsewhere { AsymmetryKind::Shifted } else { AsymmetryKind::OtherNames };
    let text = format!(
        "`{ty}::{written}` is {read}: serde counts variants with `#[serde(skip)]` when it writes, \
         and not when it reads; put `#[mosaik::data]` on `{ty}`, or move them behind all others"
    );
    (kind, text)
}

/// Describes how the written fields differ from those that are read, if they do.
pub(super) fn fields(
    ty: &str,
    written: &[&str],
    read: MemberShapes<'_>,
) -> Option<(AsymmetryKind, String)> {
    let names: Vec<&str> = read.names().collect();
    if written.len() == read.len() && (names.is_empty() || written == names) {
        return None;
    }

    let missing = names.iter().find(|name| !written.contains(name));
    let surplus = written.iter().find(|name| !names.contains(name));
    let (kind, how) = match (missing, surplus) {
        (Some(name), _) if written.len() < read.len() => {
            (AsymmetryKind::Shifted, format!("written without `{name}`, which is read"))
        }
        (_, Some(name)) if written.len() > read.len() => {
            (AsymmetryKind::Shifted, format!("written with `{name}`, which is not read"))
        }
        (None, None) => {
            (AsymmetryKind::Shifted, "written in another order than it is read".to_owned())
        }
        _ if written.len() != read.len() => {
            let how = format!("written with {} fields and read with {}", written.len(), read.len());
            (AsymmetryKind::Shifted, how)
        }
        _ => (AsymmetryKind::OtherNames, "written with other names than it is read".to_owned()),
    };

    let text = format!(
        "`{ty}` is {how}: fields travel by their position, so both sides must have the same (no \
         `skip_serializing`, `skip_serializing_if`, `skip_deserializing` or `tag`; `skip` is for \
         both sides). Otherwise {CURE}"
    );
    Some((kind, text))
}
