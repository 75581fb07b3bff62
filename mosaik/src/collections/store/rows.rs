//! Entries, changes and writes as operators see them: rows of encoded cells.

use std::{borrow::Cow, slice, sync::Arc};

use bytes::{Bytes, BytesMut};
use serde::{Serialize, de::DeserializeOwned};

use crate::{
    collections::types::command::{Command, RETURN_PREVIOUS},
    groups::member::content::RowCommand,
    schema::{self, Schema},
};

/// The names and types of an entry's parts.
pub(crate) type Columns = Vec<(&'static str, Arc<Schema>)>;

/// Receives the cells of one entry, and returns false if it wants no more.
pub(crate) type RowSink<'a> = &'a mut dyn FnMut(&[&[u8]]) -> bool;

/// An event as a word, and the cells that it concerns.
#[derive(Debug)]
pub struct RowChange {
    pub(super) change: Cow<'static, str>,
    pub(super) cells: Vec<(u8, Bytes)>,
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
    pub(super) cells: slice::Iter<'a, Bytes>,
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
    out[0] |= RETURN_PREVIOUS;
    Ok(RowCommand { encoded: out.freeze(), unchanged: Some(NO_ENTRY) })
}

/// Encodes a number or a text as a cell.
pub(crate) fn cell(value: &(impl Serialize + ?Sized)) -> Bytes {
    schema::encode(value).unwrap_or_default()
}
