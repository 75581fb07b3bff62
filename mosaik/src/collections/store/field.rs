//! A field of any kind: its published state, and the working state that log entries are applied to,
//! with the changes since it was last published.

use std::{
    any::Any,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
};

use bytes::BytesMut;

use super::{
    StateWriter,
    change_buffer::ChangeBuffer,
    expiry::{ExpiryIndex, ExpiryTrigger, Owner},
    field_formats::FieldFormats,
    jobs::WorkCounts,
    kind::{
        CollectionKind, CommandContext, CommandOrigin, ElementSearch, KeyWrite, OwnedEntry,
        ReplayEntry,
    },
    refusal::WriteRefusal,
    rows::RowSink,
};
use crate::{
    collections::types::wire::{CommandReader, Malformed},
    groups::Index,
    id::PeerId,
    schema::DecodeError,
    system::panics::panic_text,
    util::blob::BlobSlice,
};

/// A field's state, of whatever kind.
pub(super) trait FieldState: Send + Sync {
    fn as_any(&self) -> &dyn Any;
    fn size(&self) -> usize;
    /// Returns the number of entries.
    fn entry_count(&self) -> usize;
    fn stored_count(&self) -> usize;
    fn stored_size(&self) -> usize;
    fn is_limited(&self) -> bool;
    fn encode(&self, out: &mut dyn StateWriter);
    /// Appends all entries, or those of one owner, for [`CollectionKind::adopt`].
    fn restate(&self, owner: Option<PeerId>, out: &mut dyn StateWriter);
    fn owned_entries(&self, owner: &Owner) -> Vec<OwnedEntry>;
    fn written_keys(
        &self,
        command: &[u8],
        on_write: &mut dyn FnMut(KeyWrite<'_>),
    ) -> Result<(), Malformed>;

    fn rows(&self, row: RowSink<'_>);
    fn expiries(&self) -> Option<&ExpiryIndex>;
    fn jobs(&self) -> Option<WorkCounts>;
    fn leases(&self) -> Vec<u64>;
    fn lagging_cursor(&self) -> Option<&str>;
    /// Returns a copy to try commands on. Its changes reach no listener.
    fn trial(&self) -> Box<dyn WorkingField>;

    /// Returns [`CollectionKind::LOOKUPS`].
    fn lookups(&self) -> &'static [u8];
}

pub(super) struct TypedFieldState<K: CollectionKind>(pub(super) K::State);

impl<K: CollectionKind> FieldState for TypedFieldState<K> {
    fn as_any(&self) -> &dyn Any {
        &self.0
    }

    fn size(&self) -> usize {
        K::size(&self.0)
    }

    fn stored_size(&self) -> usize {
        K::stored_size(&self.0)
    }

    fn is_limited(&self) -> bool {
        K::IS_LIMITED
    }

    fn entry_count(&self) -> usize {
        K::len(&self.0)
    }

    fn stored_count(&self) -> usize {
        K::stored_len(&self.0)
    }

    fn encode(&self, out: &mut dyn StateWriter) {
        K::encode(&self.0, out);
    }

    fn restate(&self, owner: Option<PeerId>, out: &mut dyn StateWriter) {
        match owner {
            Some(owner) => K::restate_owned(&self.0, owner, out),
            None => K::restate(&self.0, out),
        }
    }

    fn owned_entries(&self, owner: &Owner) -> Vec<OwnedEntry> {
        K::owned_entries(&self.0, owner)
    }

    fn written_keys(
        &self,
        command: &[u8],
        on_write: &mut dyn FnMut(KeyWrite<'_>),
    ) -> Result<(), Malformed> {
        K::written_keys(command, on_write)
    }

    fn rows(&self, row: RowSink<'_>) {
        K::rows(&self.0, row);
    }

    fn expiries(&self) -> Option<&ExpiryIndex> {
        K::expiries(&self.0)
    }

    fn jobs(&self) -> Option<WorkCounts> {
        K::jobs(&self.0)
    }

    fn leases(&self) -> Vec<u64> {
        K::leases(&self.0)
    }

    fn lagging_cursor(&self) -> Option<&str> {
        K::lagging_cursor(&self.0)
    }

    fn trial(&self) -> Box<dyn WorkingField> {
        Box::new(DoubleBufferedField::<K>::with_state(self.0.clone(), None, None))
    }

    fn lookups(&self) -> &'static [u8] {
        K::LOOKUPS
    }
}

/// The number of entries by which an old state may exceed the new one and still be dropped inline.
/// A larger one is slow to drop, so it is dropped on a separate thread.
const MUCH_MORE: usize = 10_000;

pub(super) fn is_much_more(old: &dyn FieldState, new: &dyn FieldState) -> bool {
    old.stored_count() > new.stored_count() + MUCH_MORE
}

pub(super) type WorkingFields = Vec<Box<dyn WorkingField>>;

/// The effect of a command on a field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WriteEffect {
    Nothing,
    /// It has added entries, removed some by position, or written the values that they had.
    Change,
    Overwrite,
}

/// The mutable side of a field of any kind.
pub(super) trait WorkingField: Send + Sync {
    /// Applies a command. A refused command changes nothing.
    fn step(
        &mut self,
        command: CommandReader<'_>,
        at: &CommandOrigin,
        response: &mut BytesMut,
    ) -> Result<(), WriteRefusal>;

    /// Like `step`, and appends the command's note.
    fn record(
        &mut self,
        command: CommandReader<'_>,
        at: &CommandOrigin,
        response: &mut BytesMut,
        note: &mut BytesMut,
    ) -> Result<WriteEffect, WriteRefusal>;

    /// Like `step`, for a replay with this note and in this log entry.
    fn replay(
        &mut self,
        command: CommandReader<'_>,
        at: &CommandOrigin,
        response: &mut BytesMut,
        replay: (&[u8], ReplayEntry),
    ) -> Result<WriteEffect, WriteRefusal>;

    /// See [`CollectionKind::adopt`].
    fn adopt(&mut self, entries: CommandReader<'_>, at: &CommandOrigin)
    -> Result<(), WriteRefusal>;

    fn is_bulk_removal(&self, command: CommandReader<'_>) -> bool;

    /// Returns the number of entries.
    fn len(&mut self) -> usize;

    /// Drops the published changes, instead of passing them to listeners.
    fn forget_changes(&mut self);

    fn end(&mut self, trigger: &ExpiryTrigger, at: &CommandOrigin);

    /// Starts a transaction by saving the current state.
    fn begin(&mut self);

    /// Keeps the changes since `begin`, or rolls them back.
    fn finish(&mut self, keep: bool);

    /// Returns a copy of the working state.
    fn copy(&mut self) -> Arc<dyn FieldState>;

    /// The state to be published.
    fn state(&mut self) -> Arc<dyn FieldState>;

    /// Passes the published changes to listeners.
    fn emit_changes(&mut self);

    /// Returns a new field with the decoded state, which may share entries with `old`. Emits no changes.
    fn decode(
        &self,
        bytes: BlobSlice<'_>,
        old: Option<&dyn FieldState>,
    ) -> Result<Box<dyn WorkingField>, DecodeError>;

    /// Returns `None` while the values are stored, read and compared in one format.
    fn formats(&self) -> Option<&FieldFormats>;

    fn set_formats(&mut self, formats: Option<Arc<FieldFormats>>);

    /// Signals to listeners that the whole state was replaced at `version`.
    fn reset(&mut self, version: Index);
}

/// A field with two alternating states. Changing a state that readers see would copy part of it for
/// each change. So after one state is published, the previous one replays the same changes
/// ([`CollectionKind::REDO`]) and becomes the working state, provided no reader holds it. Otherwise
/// a copy of the published state is used. (This is left-right concurrency control without the wait
/// for readers.)
pub(super) struct DoubleBufferedField<K: CollectionKind> {
    /// The working state; `None` from publication until the next command.
    state: Option<K::State>,
    /// The published state; `None` before the first publication.
    published: Option<Arc<TypedFieldState<K>>>,
    /// The previously published state, and the changes from it to `published`.
    last: Option<(Arc<TypedFieldState<K>>, Vec<K::Event>)>,
    changes: Vec<(Index, usize, K::Event)>,
    /// The rollback point of an open transaction: the state and the number of changes.
    before: Option<(K::State, usize)>,
    search: Option<Box<ElementSearch>>,
    /// `None` for a field that has no listeners.
    buffer: Option<Arc<ChangeBuffer<K::Event>>>,
    formats: Option<Arc<FieldFormats>>,
}

impl<K: CollectionKind> DoubleBufferedField<K> {
    pub(super) fn new(buffer: Option<Arc<ChangeBuffer<K::Event>>>) -> Self {
        Self::with_state(K::State::default(), buffer, None)
    }

    fn with_state(
        state: K::State,
        buffer: Option<Arc<ChangeBuffer<K::Event>>>,
        formats: Option<Arc<FieldFormats>>,
    ) -> Self {
        Self {
            state: Some(state),
            search: None,
            published: None,
            last: None,
            changes: Vec::new(),
            before: None,
            buffer,
            formats,
        }
    }

    /// Returns the previously published state, brought up to date, unless a reader still holds it.
    fn other(&mut self) -> Option<K::State> {
        let redo = K::REDO?;
        let (last, changes) = self.last.take()?;
        let TypedFieldState(mut state) = Arc::into_inner(last)?;

        redo(&mut state, &changes);
        Some(state)
    }

    /// Returns the working state and its list of changes.
    fn work(&mut self) -> (&mut K::State, &mut Vec<(Index, usize, K::Event)>) {
        let state = self.state.take().or_else(|| self.other());
        let state = state.or_else(|| self.published.as_ref().map(|published| published.0.clone()));
        (self.state.insert(state.unwrap_or_default()), &mut self.changes)
    }
}

type StateChange<'a, K> = dyn FnMut(
        &mut <K as CollectionKind>::State,
        CommandContext<'_, <K as CollectionKind>::Event>,
    ) -> Result<(), Malformed>
    + 'a;

/// Returns a callback that records each event with its version and size.
fn keep<K: CollectionKind>(
    changes: &mut Vec<(Index, usize, K::Event)>,
    at: &CommandOrigin,
) -> impl FnMut(K::Event) {
    let version = Index(at.index);
    move |event| changes.push((version, K::event_bytes(&event), event))
}

impl<K: CollectionKind> DoubleBufferedField<K> {
    fn effect_since(&self, change_count: usize) -> WriteEffect {
        match &self.changes[change_count..] {
            [] => WriteEffect::Nothing,
            new if new.iter().any(|(_, _, event)| K::is_overwrite(event)) => WriteEffect::Overwrite,
            _ => WriteEffect::Change,
        }
    }

    /// Runs a change of the state, and undoes it if it panics.
    fn guarded(
        &mut self,
        input: CommandReader<'_>,
        at: &CommandOrigin,
        response: &mut BytesMut,
        change: &mut StateChange<'_, K>,
    ) -> Result<(), WriteRefusal> {
        let _formats = enter_formats(self.formats.as_ref());
        let (state, changes) = self.work();
        let before = K::is_fragile().then(|| state.clone());
        let event_count = changes.len();
        let response_len = response.len();

        let step = AssertUnwindSafe(|| {
            let mut events = keep::<K>(changes, at);
            change(state, CommandContext { input, at, response, events: &mut events })
        });
        let done = catch_unwind(step);

        // Only a replay keeps it up to date.
        if self.changes.len() > event_count {
            self.search = None;
        }

        if done.is_err() {
            if before.is_some() {
                self.state = before;
            }
            self.changes.truncate(event_count);
        }
        outcome_of_change(done, response, response_len)
    }
}

// The functions below are not generic, so that they are not compiled again for each kind of field.

fn enter_formats(formats: Option<&Arc<FieldFormats>>) -> Option<impl Drop + use<>> {
    formats.cloned().map(FieldFormats::enter)
}

/// Returns the outcome of a change. After a panic, cuts the response back to its former length.
fn outcome_of_change(
    done: std::thread::Result<Result<(), Malformed>>,
    response: &mut BytesMut,
    response_len: usize,
) -> Result<(), WriteRefusal> {
    match done {
        Ok(done) => done.map_err(WriteRefusal::from),
        Err(panic) => {
            response.truncate(response_len);
            Err(WriteRefusal::Panicked(panic_text(&*panic).to_owned()))
        }
    }
}

/// Returns the last search if it is of this log entry, and otherwise a new one.
fn search_for(entry: ReplayEntry, last: Option<Box<ElementSearch>>) -> Box<ElementSearch> {
    match last {
        Some(search) if search.entry == entry => search,
        _ => Box::new(ElementSearch { entry, ..ElementSearch::default() }),
    }
}

fn has_opcode(command: CommandReader<'_>, opcodes: &[u8]) -> bool {
    command.0.first().is_some_and(|op| opcodes.contains(op))
}

impl<K: CollectionKind> WorkingField for DoubleBufferedField<K> {
    fn step(
        &mut self,
        command: CommandReader<'_>,
        at: &CommandOrigin,
        response: &mut BytesMut,
    ) -> Result<(), WriteRefusal> {
        self.guarded(command, at, response, &mut K::step)
    }

    fn record(
        &mut self,
        command: CommandReader<'_>,
        at: &CommandOrigin,
        response: &mut BytesMut,
        note: &mut BytesMut,
    ) -> Result<WriteEffect, WriteRefusal> {
        let before = self.changes.len();
        self.guarded(command, at, response, &mut |state, step| {
            K::note(state, &step, note);
            K::step(state, step)
        })?;
        Ok(self.effect_since(before))
    }

    fn replay(
        &mut self,
        command: CommandReader<'_>,
        at: &CommandOrigin,
        response: &mut BytesMut,
        (note, entry): (&[u8], ReplayEntry),
    ) -> Result<WriteEffect, WriteRefusal> {
        let before = self.changes.len();
        let mut search = search_for(entry, self.search.take());

        self.guarded(command, at, response, &mut |state, step| {
            K::replay(state, step, note, &mut search)
        })?;

        self.search = Some(search);
        Ok(self.effect_since(before))
    }

    fn adopt(
        &mut self,
        entries: CommandReader<'_>,
        at: &CommandOrigin,
    ) -> Result<(), WriteRefusal> {
        self.guarded(entries, at, &mut BytesMut::new(), &mut K::adopt)
    }

    fn is_bulk_removal(&self, command: CommandReader<'_>) -> bool {
        has_opcode(command, K::BULK_REMOVALS)
    }

    fn len(&mut self) -> usize {
        K::len(self.work().0)
    }

    fn forget_changes(&mut self) {
        self.changes.clear();
    }

    fn end(&mut self, trigger: &ExpiryTrigger, at: &CommandOrigin) {
        let (state, changes) = self.work();
        K::end(state, trigger, &mut keep::<K>(changes, at));
    }

    fn begin(&mut self) {
        let (state, changes) = self.work();
        self.before = Some((state.clone(), changes.len()));
    }

    fn finish(&mut self, keep: bool) {
        let Some((state, change_count)) = self.before.take() else { return };
        if keep {
            return;
        }

        if self.changes.len() > change_count {
            self.search = None;
        }
        self.state = Some(state);
        self.changes.truncate(change_count);
    }

    fn copy(&mut self) -> Arc<dyn FieldState> {
        Arc::new(TypedFieldState::<K>(self.work().0.clone()))
    }

    fn state(&mut self) -> Arc<dyn FieldState> {
        self.search = None;

        if let Some(state) = self.state.take() {
            let state = Arc::new(TypedFieldState(state));
            let last = self.published.replace(state.clone());

            // Do not keep a much larger old state: it is dropped in the background, not by the next
            // command.
            self.last = match last {
                Some(last) if K::REDO.is_some() && !is_much_more(&*last, &*state) => {
                    let changes = self.changes.iter().map(|(_, _, event)| event.clone()).collect();
                    Some((last, changes))
                }
                _ => None,
            };
        }

        self.published.get_or_insert_with(|| Arc::new(TypedFieldState(K::State::default()))).clone()
    }

    fn emit_changes(&mut self) {
        self.changes.retain(|(_, _, event)| K::is_emitted(event));
        match &self.buffer {
            Some(buffer) if !self.changes.is_empty() => buffer.push(&mut self.changes),
            _ => self.changes.clear(),
        }
    }

    fn decode(
        &self,
        bytes: BlobSlice<'_>,
        old: Option<&dyn FieldState>,
    ) -> Result<Box<dyn WorkingField>, DecodeError> {
        let _formats = enter_formats(self.formats.as_ref());
        let state = match old.and_then(|old| old.as_any().downcast_ref::<K::State>()) {
            Some(old) => K::decode_over(bytes, old)?,
            None => K::decode(bytes)?,
        };
        Ok(Box::new(Self::with_state(state, self.buffer.clone(), self.formats.clone())))
    }

    fn formats(&self) -> Option<&FieldFormats> {
        self.formats.as_deref()
    }

    fn set_formats(&mut self, formats: Option<Arc<FieldFormats>>) {
        self.formats = formats;
    }

    fn reset(&mut self, version: Index) {
        self.changes.clear();
        if let Some(buffer) = &self.buffer {
            buffer.reset(version);
        }
    }
}

#[cfg(test)]
mod tests;
