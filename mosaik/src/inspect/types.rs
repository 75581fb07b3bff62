//! The versions of a stream's or function's types at two nodes, and the verdict on them.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{Declaration, NodeReport, TypeReport};
use crate::{
    id::UniqueId,
    schema::evolution::{Incompatibility, Layout, ReadLimit},
};

/// The most different types that one node reads, or writes, under one id. A response with more is
/// malformed, since each is compared with each.
const MAX_TYPES: usize = 16;

/// The types that one node reads and writes for one stream or function.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeclaredTypes {
    reads: Vec<DeclaredType>,
    writes: Vec<DeclaredType>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct DeclaredType {
    report: TypeReport,
    /// `None` if the node cannot convert the type.
    layout: Option<Layout>,
}

/// A difference for which one node refuses all values of another.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TypeConflict {
    /// The [role](TypeReport::role) of the reader's type.
    pub role: String,
    /// The location, such as `` `Reading.position.x` ``.
    pub path: String,
    /// The reader's content at that location, such as `u32` or `no field`.
    pub reader: String,
    /// The writer's content there.
    pub writer: String,
    /// The change that would work.
    pub advice: &'static str,
}

impl DeclaredTypes {
    /// Takes them from a report. Only a report of this node has layouts.
    pub(super) fn of(report: &NodeReport, id: UniqueId) -> Self {
        let mut types = Self::default();
        for producer in &report.producers {
            types.add(&producer.declaration, id, true);
        }
        for handler in &report.handlers {
            types.add(&handler.declaration, id, true);
        }
        for consumer in &report.consumers {
            types.add(&consumer.declaration, id, false);
        }
        for caller in &report.callers {
            types.add(&caller.declaration, id, false);
        }
        types
    }

    /// Adds the types of a declaration if it has this id. A source is a producer or a handler.
    fn add(&mut self, declaration: &Declaration, id: UniqueId, is_source: bool) {
        if declaration.id != id {
            return;
        }

        for report in &declaration.types {
            let layout = report.schema.as_ref().and_then(|schema| schema.layout().cloned());
            let new =
                DeclaredType { report: report.clone(), layout: layout.map(Arc::unwrap_or_clone) };

            let is_written = is_source != (report.role == "request");
            let known = if is_written { &mut self.writes } else { &mut self.reads };
            if known.len() <= MAX_TYPES && !known.contains(&new) {
                known.push(new);
            }
        }
    }

    pub(super) fn is_sound(&self) -> bool {
        self.reads.len().max(self.writes.len()) <= MAX_TYPES
    }

    /// Checks that this node reads what `writer` sends: its items, requests, responses and errors.
    /// Returns the parts that this node's types lack, such as ``the field `Reading.unit` ``.
    ///
    /// # Errors
    /// The first difference for which the nodes refuse each other.
    pub fn can_read(&self, writer: &Self) -> Result<Vec<String>, TypeConflict> {
        let mut lacked = Vec::new();
        for ours in &self.reads {
            for theirs in writer.writes.iter().filter(|written| written.purpose() == ours.purpose())
            {
                let limits = ours.can_read(theirs).map_err(|error| {
                    let Incompatibility { path, reader, writer, advice } = error;
                    TypeConflict { role: ours.report.role.clone(), path, reader, writer, advice }
                })?;
                lacked.extend(limits.iter().map(ToString::to_string));
            }
        }
        Ok(lacked)
    }
}

impl DeclaredType {
    /// Returns the role, which is the same for one response and for a stream of them.
    fn purpose(&self) -> &str {
        if self.report.role == "item" { "response" } else { &self.report.role }
    }

    fn can_read(&self, writer: &Self) -> Result<Vec<ReadLimit>, Incompatibility> {
        let ours = &self.report;
        let theirs = &writer.report;
        if ours.role != theirs.role {
            let kind =
                |report: &TypeReport| if report.role == "item" { "a stream" } else { "one value" };
            return Err(Incompatibility {
                advice: "a function that begins or ceases to stream needs another name",
                ..Incompatibility::of_kinds("the result", kind(ours), kind(theirs))
            });
        }

        let conversion = match (&self.layout, writer.layout.clone().map(Arc::new)) {
            (Some(reader), Some(writer)) if ours.role == "request" => {
                reader.can_read_parameters(&writer)
            }
            (Some(reader), Some(writer)) => reader.can_read(&writer),
            _ if ours.fingerprint == theirs.fingerprint => return Ok(Vec::new()),
            _ => Err(unconvertible(ours, theirs)),
        };
        Ok(conversion?.limits().to_vec())
    }
}

/// Names the difference between two types, one of which has no layout.
fn unconvertible(reader: &TypeReport, writer: &TypeReport) -> Incompatibility {
    let schemas = reader.schema.as_ref().zip(writer.schema.as_ref());
    let fingerprint = |report: &TypeReport| report.fingerprint.fmt_short().to_string();
    let (path, reader, writer) = match schemas.and_then(|(ours, theirs)| ours.difference(theirs)) {
        Some(difference) => (difference.path, difference.left, difference.right),
        None => ("the type".into(), fingerprint(reader), fingerprint(writer)),
    };

    let advice = "a `Datum` written by hand and a type of over 64 KiB need equal types";
    Incompatibility { path, reader, writer, advice }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::schema::{
        Sent, checked_schema_of,
        declaration::{Declarations, SchemaChoice},
    };

    fn end<T: Sent>(has_layout: bool) -> DeclaredTypes {
        let schema = checked_schema_of::<T>();
        let report =
            Declarations::new(SchemaChoice::All).type_report(UniqueId::zero(), "datum", &schema);
        let layout =
            if has_layout { schema.layout().map(|layout| Layout::clone(layout)) } else { None };
        let types = vec![DeclaredType { report, layout }];
        DeclaredTypes { reads: types.clone(), writes: types }
    }

    #[test]
    fn type_without_a_layout_must_be_equal() {
        assert_eq!(end::<u64>(true).can_read(&end::<u32>(true)), Ok(Vec::new()));
        assert_eq!(end::<u64>(true).can_read(&end::<u64>(false)), Ok(Vec::new()));
        let conflict = end::<u64>(true).can_read(&end::<u32>(false)).unwrap_err();
        assert_eq!((&*conflict.reader, &*conflict.writer), ("u64", "u32"));
        assert!(conflict.advice.contains("need equal types"));
    }
}
