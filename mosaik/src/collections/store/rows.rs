//! Lets operators read and write a store, as rows of encoded cells.

use std::{any::Any, borrow::Cow, slice, sync::Arc};

use bytes::{Bytes, BytesMut};
use serde::{Serialize, de::DeserializeOwned};
use tokio::sync::watch;

use super::{
    change_buffer::{ChangeBuffer, ChangeLookup},
    kind::CollectionKind,
    open::FieldSpec,
    root::PublishedStore,
};
use crate::{
    collections::{
        command::{ANSWER, Command},
        wire::{put_bytes, put_number},
    },
    groups::{
        ChangeCursor, CollectionContent, EncodedChange, EncodedField, FieldReport, Index,
        RowFilter,
        content::{RowCommand, RowWrite},
    },
    id::GroupId,
    schema::{self, Schema, declaration::Declarations},
};

/// The size from which an entry that does not fit is passed over, in bytes.
const LARGE_ENTRY: usize = 1024 * 1024;

/// The names and types of an entry's parts.
pub(crate) type Columns = Vec<(&'static str, Arc<Schema>)>;

/// Receives the cells of one entry, and returns false if it wants no more.
pub(crate) type RowSink<'a> = &'a mut dyn FnMut(&[&[u8]]) -> bool;

/// An event as a word, and the cells that it concerns.
#[derive(Debug)]
pub struct RowChange {
    change: Cow<'static, str>,
    cells: Vec<(u8, Bytes)>,
}

impl RowChange {
    /// `cells` are those of the first columns.
    pub(crate) fn new(change: impl Into<Cow<'static, str>>, cells: &[&[u8]]) -> Self {
        let cells = (0..).zip(cells).map(|(column, cell)| (column, Bytes::copy_from_slice(cell)));
        Self { change: change.into(), cells: cells.collect() }
    }

    /// Adds the cell of a later column.
    pub(crate) fn with(mut self, column: u8, cell: &[u8]) -> Self {
        self.cells.push((column, Bytes::copy_from_slice(cell)));
        self
    }
}

/// The error for the removal of an entry that does not exist.
pub(crate) const NO_ENTRY: &str = "there is no such entry";

/// The cells of an operator's write, from which a kind builds its command.
#[derive(Debug)]
pub struct RowInput<'a> {
    pub(crate) is_removal: bool,
    cells: slice::Iter<'a, Bytes>,
}

impl RowInput<'_> {
    /// Decodes the next cell. The command encodes it anew, in the form by which keys are compared.
    pub(crate) fn cell<T: DeserializeOwned>(&mut self) -> Result<T, String> {
        let cell = self.cells.next().ok_or("a part of the entry is missing")?;
        schema::decode(cell).map_err(|error| format!("its type refuses the value: {error}"))
    }
}

/// Encodes a command whose response is ignored.
pub(crate) fn row_command(command: &impl Command) -> Result<RowCommand, String> {
    let mut out = BytesMut::new();
    command.put(&mut out, 0).map_err(|error| error.to_string())?;
    Ok(RowCommand { encoded: out.freeze(), unchanged: None })
}

/// Encodes a removal so that it responds with the removed entry.
pub(crate) fn row_removal(command: &impl Command) -> Result<RowCommand, String> {
    let mut out = BytesMut::from(row_command(command)?.encoded);
    out[0] |= ANSWER;
    Ok(RowCommand { encoded: out.freeze(), unchanged: Some(NO_ENTRY) })
}

/// Encodes a number or a text as a cell.
pub(crate) fn cell(value: &(impl Serialize + ?Sized)) -> Bytes {
    schema::encode(value).unwrap_or_default()
}

/// Returns a cursor over the changes of one field after a version.
pub(super) fn changes_of<K: CollectionKind>(
    outlet: Arc<dyn Any + Send + Sync>,
    field: u32,
    after: Index,
) -> ChangeCursor {
    let outlet = outlet.downcast::<ChangeBuffer<K::Event>>().ok();
    let mut place = outlet.as_ref().and_then(|outlet| outlet.place_after(after));
    Box::new(move |until| {
        let (outlet, place) = (outlet.as_ref()?, place.as_mut()?);
        let mut changes = Vec::new();
        loop {
            match outlet.next(place) {
                ChangeLookup::Event(version, _) if version <= after => {}
                // Other fields may not have the changes of that version yet.
                ChangeLookup::Event(version, _) if version > until => {
                    *place -= 1;
                    break;
                }
                ChangeLookup::Event(Index(version), event) => {
                    let RowChange { change, cells } = K::row_change(&event);
                    changes.push(EncodedChange { version, field, change: change.into(), cells });
                }
                ChangeLookup::Lagged => return None,
                ChangeLookup::Nothing => break,
            }
        }
        Some(changes)
    })
}

/// The published state of a store, with the names and kinds of its fields.
pub(super) struct StoreRows {
    pub(super) fields: Vec<FieldSpec>,
    pub(super) published: Arc<PublishedStore>,
}

impl CollectionContent for StoreRows {
    fn fields(&self, group: GroupId, declarations: &mut Declarations) -> Vec<FieldReport> {
        let root = self.published.root();
        let fields = self.fields.iter().zip(&root.fields).map(|(field, state)| {
            let columns = (field.kind.columns)().into_iter();
            FieldReport {
                name: field.name.to_owned(),
                kind: (field.kind.name)().into(),
                len: state.weight() as u64,
                columns: columns.map(|(it, ty)| declarations.type_report(group, it, &ty)).collect(),
            }
        });
        fields.collect()
    }

    fn read(&self, filter: &RowFilter, mut bytes: usize) -> (Index, Vec<EncodedField>) {
        let root = self.published.root();
        let selected = (0..).zip(&root.fields).filter(|(field, _)| filter.selects_field(*field));
        let fields = selected.map(|(field, state)| {
            let (mut cells, mut count) = (BytesMut::new(), 0);
            state.rows(&mut |row| {
                if !row.first().is_some_and(|key| filter.selects_key(key)) {
                    return true;
                }
                // Each cell's length takes at most four bytes.
                let size = row.iter().map(|cell| cell.len() + 4).sum();
                let left = bytes.checked_sub(size).filter(|_| count < filter.limit);
                // A large entry does not hide the small ones after it.
                let Some(left) = left else { return count < filter.limit && size > LARGE_ENTRY };
                (bytes, count) = (left, count + 1);
                row.iter().for_each(|cell| put_bytes(&mut cells, cell));
                filter.key.is_none()
            });
            EncodedField { field, len: state.weight() as u64, cells: cells.freeze() }
        });
        (root.version(), fields.collect())
    }

    fn command(&self, write: &RowWrite) -> Result<RowCommand, String> {
        let field = self.fields.get(write.field as usize).ok_or("there is no such field")?;
        let mut input = RowInput { is_removal: write.is_removal, cells: write.cells.iter() };
        let command = (field.kind.command_of_row)(&mut input)?;
        if input.cells.next().is_some() {
            return Err("the entry has too many parts".into());
        }
        let mut out = BytesMut::new();
        put_number(&mut out, u64::from(write.field));
        out.extend_from_slice(&command.encoded);
        Ok(RowCommand { encoded: out.freeze(), ..command })
    }

    fn changes_after(&self, version: Index) -> ChangeCursor {
        let fields = (0..).zip(self.fields.iter().zip(self.published.outlets()));
        let cursors =
            fields.map(|(at, (it, outlet))| (it.kind.changes)(outlet.clone(), at, version));
        let mut cursors: Vec<ChangeCursor> = cursors.collect();
        Box::new(move |until| {
            let changes: Vec<_> =
                cursors.iter_mut().map(|next| next(until)).collect::<Option<_>>()?;
            let mut changes = changes.concat();
            changes.sort_by_key(|change| change.version);
            Some(changes)
        })
    }

    fn versions(&self) -> watch::Receiver<Index> {
        self.published.watch()
    }
}
