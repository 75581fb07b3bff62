//! Lets operators read and write a store, as [rows](super::rows).

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use tokio::sync::watch;

use super::{
    growth::{GrowthTrial, stored_size},
    kind::CommandOrigin,
    root::{PublishedStore, Root},
    rows::RowInput,
    spec::FieldSpec,
    transaction::take_step,
    wire::{OF_SUBSCRIBER, TRANSACTION},
};
use crate::{
    collections::types::wire::{CommandReader, put_bytes, put_number},
    groups::{
        ChangeCursor, CollectionContent, EncodedField, FieldReport, GroupCaller, Index, Keep,
        MemberState, RowFilter,
        member::{
            content::{GrowthCheck, RowCommand, RowWrite},
            full::{BlockingCursor, FullCause},
        },
    },
    id::GroupId,
    schema::{declaration::Declarations, evolution::Fidelity, sealed},
};

/// The size from which an entry that does not fit is passed over, in bytes.
const LARGE_ENTRY: usize = 1024 * 1024;

/// The published state of a store, with the names and kinds of its fields.
pub(super) struct StoreRows {
    pub(super) fields: Vec<FieldSpec>,
    /// The limits of its topics, each with the name of its field.
    pub(super) keep: Vec<(&'static str, Keep)>,
    pub(super) published: Arc<PublishedStore>,
}

impl StoreRows {
    /// Returns the number of each full topic, with the name of its slowest cursor.
    fn full_topics<'a>(&self, root: &'a Root) -> impl Iterator<Item = (usize, &'a str)> {
        let fields = self.fields.iter().zip(&root.fields).enumerate();
        fields
            .filter(|(_, (field, _))| self.keep.iter().all(|(name, _)| *name != field.name))
            .filter_map(|(number, (_, state))| Some((number, state.lagging_cursor()?)))
    }
}

/// Converts a stored value of a field to the reader's type; `None` if it is of that type already.
fn shown_value(root: &Root, field: u32, stored: &[u8]) -> Option<BytesMut> {
    root.partial.as_ref()?.up.source(field as usize)?.value(stored, Fidelity::Lossy).ok()
}

impl CollectionContent for StoreRows {
    fn is_lookup(&self, command: &[u8]) -> bool {
        let root = self.published.load();
        let mut input = CommandReader(command);
        let field = input.index().ok().and_then(|field| root.fields.get(field));
        field.zip(input.byte().ok()).is_some_and(|(field, op)| field.lookups().contains(&op))
    }

    fn changes_cursor(&self, command: &[u8]) -> bool {
        let mut input = CommandReader(command);
        let (Ok(number), Ok(opcode)) = (input.number(), input.byte()) else { return false };

        match number.checked_sub(self.fields.len() as u64) {
            None => opcode == OF_SUBSCRIBER,
            Some(TRANSACTION) => std::iter::from_fn(|| take_step(&mut input).ok())
                .any(|(_, _, step)| step.first() == Some(&OF_SUBSCRIBER)),
            Some(_) => false,
        }
    }

    fn evaluate(&self, member: &MemberState, command: &[u8]) -> Option<(Index, Bytes)> {
        let root = self.published.root();
        let mut input = CommandReader(command);
        let mut response = BytesMut::new();
        let mut copy = root.fields.get(input.index().ok()?)?.trial();

        let at = CommandOrigin {
            index: root.version().0,
            time_us: member.now_us(),
            caller: member.local(),
        };
        sealed::within(member.config().zone, || copy.step(input, &at, &mut response)).ok()?;
        Some((root.version(), response.freeze()))
    }

    fn fields(&self, group: GroupId, declarations: &mut Declarations) -> Vec<FieldReport> {
        let root = self.published.root();
        let fields = self.fields.iter().zip(&root.fields).map(|(field, state)| {
            let columns = (field.kind.columns)().into_iter();
            FieldReport {
                name: field.name.to_owned(),
                kind: (field.kind.name)().into(),
                len: state.entry_count() as u64,
                columns: columns
                    .map(|(role, ty)| declarations.type_report(group, role, &ty))
                    .collect(),
            }
        });
        fields.collect()
    }

    fn read(&self, filter: &RowFilter, mut bytes: usize) -> (Index, Vec<EncodedField>) {
        let root = self.published.root();
        let selected = (0..).zip(&root.fields).filter(|(field, _)| filter.selects_field(*field));
        let fields = selected.map(|(field, state)| {
            let mut cells = BytesMut::new();
            let mut count = 0;
            state.rows(&mut |row| {
                if !row.first().is_some_and(|key| filter.selects_key(key)) {
                    return true;
                }

                let value = row.last().and_then(|value| shown_value(&root, field, value));
                let kept = &row[..row.len() - usize::from(value.is_some())];
                let row = kept.iter().copied().chain(value.as_deref());

                // Each cell's length takes at most four bytes.
                let size: usize = row.clone().map(|cell| cell.len() + 4).sum();
                if count >= filter.limit {
                    return false;
                }
                // A large entry does not hide the small ones after it.
                let Some(left) = bytes.checked_sub(size) else { return size > LARGE_ENTRY };

                bytes = left;
                count += 1;
                row.for_each(|cell| put_bytes(&mut cells, cell));
                filter.key.is_none()
            });
            EncodedField { field, len: state.entry_count() as u64, cells: cells.freeze() }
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

    fn bytes(&self) -> u64 {
        stored_size(&self.published.load().fields)
    }

    fn full_cause(&self) -> FullCause {
        let root = self.published.load();
        let cursors = self.full_topics(&root).map(|(number, name)| BlockingCursor {
            field: self.fields[number].name.into(),
            name: name.into(),
        });
        FullCause { cursors: cursors.collect() }
    }

    fn growth_check(&self, core: &GroupCaller, time_us: u64) -> GrowthCheck {
        let root = self.published.root();
        let mut trial = GrowthTrial {
            fields: root.fields.clone(),
            at: CommandOrigin { index: root.version().0, time_us, caller: core.local() },
            limit: core.config().consensus().state_limit,
            full_topics: self.full_topics(&root).map(|(number, _)| number).collect(),
        };
        Box::new(move |command| trial.admit(command))
    }

    fn has_deadlines(&self) -> bool {
        self.published.load().next_deadline().is_some()
    }

    fn changes_after(&self, version: Index) -> ChangeCursor {
        let fields = (0..).zip(self.fields.iter().zip(self.published.buffers()));
        let cursors =
            fields.map(|(at, (field, buffer))| field.kind.changes(buffer.clone(), at, version));
        let mut cursors: Vec<ChangeCursor> = cursors.collect();

        let columns: Vec<_> =
            self.fields.iter().map(|field| (field.kind.columns)().len()).collect();
        let published = self.published.clone();
        Box::new(move |until| {
            let changes: Vec<_> =
                cursors.iter_mut().map(|next| next(until)).collect::<Option<_>>()?;
            let mut changes = changes.concat();
            changes.sort_by_key(|change| change.version);

            let root = published.root();
            let Some(view) = &root.partial else { return Some(changes) };

            for change in &mut changes {
                if change.version <= view.since.0 {
                    return None;
                }
                if let Some((column, cell)) = change.cells.last_mut()
                    && usize::from(*column) + 1 == columns[change.field as usize]
                    && let Some(value) = shown_value(&root, change.field, cell)
                {
                    *cell = value.freeze();
                }
            }
            Some(changes)
        })
    }

    fn versions(&self) -> watch::Receiver<Index> {
        self.published.watch()
    }
}
