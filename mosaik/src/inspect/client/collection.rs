//! Reads, watches and writes a collection through a member, without joining its group.

use std::{collections::BTreeSet, sync::Arc};

use bytes::Bytes;
use futures::{
    StreamExt,
    stream::{self, BoxStream},
};
use serde::Serialize;

use super::Result;
use crate::{
    groups::{
        EncodedChange, EncodedField, GroupKey, KeyProof, RowFilter, member::content::RowWrite,
    },
    id::{GroupId, PeerId, UniqueId},
    inspect::{
        FieldReport, InspectError, InspectRefusal, Inspector,
        protocol::{GroupOperation, InspectRequest, InspectResponse, operator_proof},
    },
    schema::{self, DynamicValue, ValueBudget, varint},
};

/// The most columns of a field; a report with more is malformed.
const MAX_COLUMNS: usize = 8;

/// Selects entries of a collection. The default selects the first 1,000 of each field.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct EntryQuery {
    /// The collection's id, which is its secret. Default: the id of the intent that the member
    /// reports.
    pub store_id: Option<UniqueId>,
    /// One field of a replicated struct.
    pub field: Option<String>,
    /// The value of the first column: the key, the index of a vector, or the id of a job. A watch
    /// of an index reports all changes of the vector, since any may move the element.
    pub key: Option<DynamicValue>,
    /// The most entries of each field. Entries beyond 4 MiB in all are left out too.
    pub limit: u32,
}

impl Default for EntryQuery {
    fn default() -> Self {
        Self { store_id: None, field: None, key: None, limit: 1000 }
    }
}

/// The selected entries of a collection at one version.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[non_exhaustive]
pub struct VersionedEntries {
    /// The version of the collection.
    pub version: u64,
    /// The selected fields.
    pub fields: Vec<FieldEntries>,
}

/// The selected entries of one field.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[non_exhaustive]
pub struct FieldEntries {
    /// The name of the field; empty for a stand-alone collection.
    pub name: String,
    /// Its kind, such as `map`.
    pub kind: String,
    /// The number of all its entries.
    pub len: u64,
    /// The names of an entry's parts.
    pub columns: Vec<String>,
    /// A value for each column of each entry. Those of maps and sets are sorted.
    pub entries: Vec<Vec<DynamicValue>>,
}

/// One change of a collection.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[non_exhaustive]
pub struct EntryChange {
    /// The version that it led to.
    pub version: u64,
    /// The name of the field; empty for a stand-alone collection.
    pub field: String,
    /// The event, such as `inserted`, `removed` or `cleared`.
    pub change: String,
    /// An object with the columns that it concerns.
    pub entry: DynamicValue,
}

/// One item of a [watch](CollectionView::watch).
#[derive(Clone, Debug, PartialEq)]
pub enum CollectionUpdate {
    /// The entries: at first, and again if the watch has lost changes.
    Entries(VersionedEntries),
    /// The next changes.
    Changes(Vec<EntryChange>),
}

/// Selected entries of one member's copy of a collection. They may lag behind the leader's.
#[derive(Clone, Debug)]
pub struct CollectionView {
    inspector: Inspector,
    member: PeerId,
    group: GroupId,
    proof: KeyProof,
    filter: RowFilter,
    fields: Arc<[FieldReport]>,
}

impl Inspector {
    /// Prepares to read the collection or replicated struct whose group has this id.
    ///
    /// # Errors
    /// [`InspectRefusal::NotFound`] if the peer has no such collection, [`InspectError::Field`] and
    /// [`InspectError::Shape`] if the query does not fit it.
    pub async fn collection(
        &self,
        member: PeerId,
        group: GroupId,
        query: &EntryQuery,
    ) -> Result<CollectionView> {
        let mut members = self.describe_one(member, group).await?.members.into_iter();
        let report =
            members.find(|report| report.declaration.id == group && !report.fields.is_empty());
        let report = report.ok_or(InspectRefusal::NotFound)?;
        let fields = report.fields;
        if !fields.iter().all(|field| (1..=MAX_COLUMNS).contains(&field.columns.len())) {
            return Err(InspectError::malformed());
        }

        let field = match &query.field {
            Some(name) => {
                let position = fields.iter().position(|field| field.name == *name);
                Some(position.ok_or_else(|| no_field(&fields))?)
            }
            None => (fields.len() == 1).then_some(0),
        };
        let key = match &query.key {
            Some(key) => {
                let field = field.ok_or_else(|| no_field(&fields))?;
                let schema = fields[field].columns[0].schema.as_ref();
                Some(schema.ok_or(InspectError::NoSchema)?.encode(key)?)
            }
            None => None,
        };
        let is_key_a_position = field.is_some_and(|at| fields[at].kind == "vec");
        let field = field.map(|at| at as u32);
        let filter = RowFilter { field, key, is_key_a_position, limit: query.limit };

        let store_id = query.store_id.unwrap_or_else(|| report.declaration.name().into());
        let proof = operator_proof(&GroupKey::new(store_id), &self.0.local(), &member);
        let inspector = self.clone();
        Ok(CollectionView { inspector, member, group, proof, filter, fields: fields.into() })
    }
}

/// Returns the error for a query that selects none of these fields.
fn no_field(fields: &[FieldReport]) -> InspectError {
    InspectError::Field(fields.iter().map(|field| field.name.clone()).collect())
}

impl CollectionView {
    /// Returns the selected entries.
    ///
    /// # Errors
    /// [`InspectRefusal::WrongKey`] or [`InspectRefusal::NotAllowed`] if this node could not open
    /// the collection, and [`InspectRefusal::InTrustZone`].
    pub async fn read(&self) -> Result<VersionedEntries> {
        let (first, _) = self.inspector.request(self.member.into(), self.request(false)).await?;
        match self.decode(first)? {
            CollectionUpdate::Entries(entries) => Ok(entries),
            CollectionUpdate::Changes(_) => Err(InspectError::malformed()),
        }
    }

    /// Returns the selected entries and then their changes. The watch ends with an error:
    /// [`InspectRefusal::NotFound`] when the member leaves.
    ///
    /// # Errors
    /// As [`CollectionView::read`].
    pub async fn watch(&self) -> Result<BoxStream<'static, Result<CollectionUpdate>>> {
        let (first, later) = self.inspector.request(self.member.into(), self.request(true)).await?;
        let view = self.clone();
        Ok(stream::iter([Ok(first)])
            .chain(later)
            .map(move |response| view.decode(response?))
            .boxed())
    }

    /// Writes an entry to the selected field, and returns the new version. `entry` has a value for
    /// each column; for a vector, a work queue or a topic only the element, which is appended.
    ///
    /// An entry has up to 8 MiB. The member waits up to 30 s for the write.
    ///
    /// # Errors
    /// [`InspectError::Field`], [`InspectError::Columns`] and [`InspectError::Shape`] if the entry
    /// does not fit, [`InspectRefusal::Failed`] if the write fails or a `Once` has its value,
    /// [`InspectError::Unsupported`] from a node that is too old, and those of
    /// [`CollectionView::read`].
    pub async fn put(&self, entry: &[DynamicValue]) -> Result<u64> {
        let (field, report) = self.field()?;
        let is_appended = matches!(&*report.kind, "vec" | "work queue" | "topic");
        let columns = &report.columns[if is_appended { report.columns.len() - 1 } else { 0 }..];
        if columns.len() != entry.len() {
            return Err(InspectError::Columns(
                columns.iter().map(|column| column.role.clone()).collect(),
            ));
        }

        let cells = columns.iter().zip(entry).map(|(column, value)| {
            Ok(column.schema.as_ref().ok_or(InspectError::NoSchema)?.encode(value)?)
        });
        self.write(field, false, cells.collect::<Result<_>>()?).await
    }

    /// Removes the entry of the query's key, or the value of a cell, and returns the new version.
    ///
    /// # Errors
    /// [`InspectRefusal::Failed`] if there is no such entry, and those of [`CollectionView::put`].
    pub async fn remove(&self) -> Result<u64> {
        let (field, report) = self.field()?;
        let key = match (&*report.kind, &self.filter.key) {
            ("cell" | "once", None) => None,
            ("cell" | "once", Some(_)) => return Err(InspectError::Columns(Vec::new())),
            (_, None) => return Err(InspectError::Columns(vec![report.columns[0].role.clone()])),
            (_, key) => key.clone(),
        };
        self.write(field, true, key.into_iter().collect()).await
    }

    /// Returns the one selected field.
    fn field(&self) -> Result<(u32, &FieldReport)> {
        let field = self.filter.field.ok_or_else(|| no_field(&self.fields))?;
        Ok((field, &self.fields[field as usize]))
    }

    async fn write(&self, field: u32, is_removal: bool, cells: Vec<Bytes>) -> Result<u64> {
        // It is plain data, and all of it can be encoded.
        let write = schema::encode(&RowWrite { field, is_removal, cells }).unwrap_or_default();
        let operation = GroupOperation::Write;
        let request = InspectRequest::Operate { group: self.group, proof: self.proof, operation };

        match self.inspector.upload_to(self.member, request, &write[..], |_| {}).await? {
            InspectResponse::Written { version } => Ok(version),
            _ => Err(InspectError::malformed()),
        }
    }

    fn request(&self, follows: bool) -> InspectRequest {
        let group = self.group;
        let proof = self.proof;
        let filter = self.filter.clone();
        InspectRequest::Read { group, proof, filter, follows }
    }

    fn decode(&self, response: InspectResponse) -> Result<CollectionUpdate> {
        let budget = &mut ValueBudget::default();
        let update = match response {
            InspectResponse::Entries { version, fields } => {
                let mut seen = BTreeSet::new();
                let fields = fields.iter().filter(|encoded| seen.insert(encoded.field));
                let fields =
                    fields.map(|encoded| self.entries(encoded, budget)).collect::<Option<_>>();
                fields.map(|fields| CollectionUpdate::Entries(VersionedEntries { version, fields }))
            }
            InspectResponse::Changes(changes) => {
                let changes = changes.into_iter().map(|change| self.change(change, budget));
                changes.collect::<Option<_>>().map(CollectionUpdate::Changes)
            }
            _ => None,
        };
        update.ok_or_else(InspectError::malformed)
    }

    fn entries(&self, encoded: &EncodedField, budget: &mut ValueBudget) -> Option<FieldEntries> {
        let FieldReport { name, kind, columns, .. } = self.fields.get(encoded.field as usize)?;

        let mut rest = &encoded.cells[..];
        let mut entries = Vec::<Vec<DynamicValue>>::new();
        while !rest.is_empty() && entries.len() < self.filter.limit as usize {
            let cells = columns.iter().map(|column| {
                let (length, after) = varint::take_u32(rest).ok()?;
                let (cell, after) = after.split_at_checked(length as usize)?;
                rest = after;
                budget.spend(size_of::<Vec<DynamicValue>>())?;
                Some(budget.show(column.schema.as_ref(), cell))
            });
            entries.push(cells.collect::<Option<_>>()?);
        }
        if kind == "map" || kind == "set" {
            // A value holds no NaN, so all are ordered.
            entries.sort_by(|a, b| a.partial_cmp(b).unwrap_or(std::cmp::Ordering::Equal));
        }

        let columns = columns.iter().map(|column| column.role.clone()).collect();
        let name = name.clone();
        let kind = kind.clone();
        Some(FieldEntries { name, kind, len: encoded.len, columns, entries })
    }

    fn change(&self, encoded: EncodedChange, budget: &mut ValueBudget) -> Option<EntryChange> {
        let field = self.fields.get(encoded.field as usize)?;
        budget.spend(size_of::<EntryChange>() + field.name.len())?;

        let cells = encoded.cells.iter().map(|(column, cell)| {
            let column = field.columns.get(usize::from(*column))?;
            budget.spend(size_of::<String>() + column.role.len())?;
            Some((column.role.clone(), budget.show(column.schema.as_ref(), cell)))
        });
        let entry = DynamicValue::Object(cells.collect::<Option<_>>()?);

        let EncodedChange { version, change, .. } = encoded;
        Some(EntryChange { version, field: field.name.clone(), change, entry })
    }
}
