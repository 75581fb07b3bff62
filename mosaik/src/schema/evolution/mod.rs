//! Reads values of another version of a type, by serde's rules for names, aliases and defaults.
//!
//! A [`Layout`] describes one version. [`Layout::can_read`] gives the verdict on a pair, and the
//! [`Conversion`] that rewrites the writer's bytes as the reader's. It needs neither side's code, so
//! the same plan serves streams, functions, groups, stored data and the lock file.

mod convert;
mod cursor;
#[cfg(any(test, feature = "fuzzing"))]
pub(super) mod fuzzing;
mod json_bridge;
mod layout;
mod plan;
#[cfg(test)]
mod tests;
mod text;
mod verdict;

pub(crate) use convert::{Conversion, Fidelity};
pub(crate) use layout::Layout;
pub(super) use layout::{FieldDefault, Member, Node, NodeId};
pub(crate) use text::{read_layout, write_layout};
pub(crate) use verdict::{ConvertError, Incompatibility, ReadLimit, ReadLimitKind};
