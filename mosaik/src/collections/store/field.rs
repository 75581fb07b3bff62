//! The mutable side of a field: the state that log entries are applied to, and the changes since it
//! was last published.

use std::{
    any::{Any, TypeId},
    borrow::Cow,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
};

use bytes::BytesMut;

use super::{
    change_buffer::ChangeBuffer,
    kind::{CollectionKind, CommandContext, CommandOrigin, ExpiryTrigger},
    refusal::WriteRefusal,
    replay::ElementSearch,
    root::{FieldState, TypedFieldState, is_much_more},
    rows::{Columns, RowInput, changes_of},
};
use crate::{
    collections::{
        command::ANSWER,
        wire::{CommandReader, Malformed},
    },
    groups::{ChangeCursor, Index, content::RowCommand},
    schema::{DecodeError, Schema},
    system::tasks::panic_text,
};

/// The type-erased kind of a field, used to open a store.
#[derive(Clone, Copy)]
pub(crate) struct FieldKind {
    pub(super) name: fn() -> Cow<'static, str>,
    pub(super) kind: fn() -> TypeId,
    pub(super) schemas: fn() -> Vec<Arc<Schema>>,
    pub(super) columns: fn() -> Columns,
    pub(super) changes: fn(Arc<dyn Any + Send + Sync>, u32, Index) -> ChangeCursor,
    pub(super) command_of_row: fn(&mut RowInput<'_>) -> Result<RowCommand, String>,
    make: fn() -> (Arc<dyn FieldState>, Arc<dyn Any + Send + Sync>),
    work: fn(Arc<dyn Any + Send + Sync>) -> Box<dyn WorkingField>,
}

impl FieldKind {
    pub(crate) const fn of<K: CollectionKind>() -> Self {
        Self {
            name: K::name,
            kind: TypeId::of::<K>,
            schemas: K::schemas,
            columns: K::columns,
            changes: changes_of::<K>,
            command_of_row: K::command_of_row,
            make: || {
                let outlet = Arc::new(ChangeBuffer::<K::Event>::default());
                (Arc::new(TypedFieldState::<K>(K::State::default())), outlet)
            },
            work: |outlet| {
                let outlet = outlet.downcast::<ChangeBuffer<K::Event>>();
                let outlet = outlet.expect("it was made of the same kind");
                Box::new(DoubleBufferedField::<K>::new(outlet))
            },
        }
    }

    /// Creates the initial state and the change buffer.
    pub(super) fn make(&self) -> (Arc<dyn FieldState>, Arc<dyn Any + Send + Sync>) {
        (self.make)()
    }

    pub(super) fn work(&self, outlet: Arc<dyn Any + Send + Sync>) -> Box<dyn WorkingField> {
        (self.work)(outlet)
    }
}

/// The mutable side of a field of any kind.
pub(super) trait WorkingField: Send + Sync {
    /// Applies a command. A refused command changes nothing.
    fn step(
        &mut self,
        command: CommandReader<'_>,
        at: &CommandOrigin,
        answer: &mut BytesMut,
    ) -> Result<(), WriteRefusal>;

    /// Like `step`, and appends the command's note. Returns true if it has changed an entry.
    fn record(
        &mut self,
        command: CommandReader<'_>,
        at: &CommandOrigin,
        answer: &mut BytesMut,
        note: &mut BytesMut,
    ) -> Result<bool, WriteRefusal>;

    /// Like `step`, for a replay with this note and in this log entry.
    fn replay(
        &mut self,
        command: CommandReader<'_>,
        at: &CommandOrigin,
        answer: &mut BytesMut,
        replay: (&[u8], u64),
    ) -> Result<(), WriteRefusal>;

    /// See [`CollectionKind::adopt`].
    fn adopt(&mut self, entries: CommandReader<'_>, at: &CommandOrigin)
    -> Result<(), WriteRefusal>;

    fn is_bulk_removal(&self, command: CommandReader<'_>) -> bool;

    fn method_name(&self, command: CommandReader<'_>) -> &'static str;

    /// Returns the number of entries.
    fn len(&mut self) -> usize;

    /// Drops the published changes, instead of passing them to listeners.
    fn forget_changes(&mut self);

    fn end(&mut self, ending: &ExpiryTrigger, at: &CommandOrigin);

    /// Starts a transaction by saving the current state.
    fn begin(&mut self);

    /// Keeps the changes since `begin`, or rolls them back.
    fn settle(&mut self, keep: bool);

    /// The state to be published.
    fn state(&mut self) -> Arc<dyn FieldState>;

    /// Passes the published changes to listeners.
    fn tell(&mut self);

    /// Returns a new field with the decoded state. Emits no changes.
    fn decode(&self, bytes: &[u8]) -> Result<Box<dyn WorkingField>, DecodeError>;

    /// Returns a new field with an empty state.
    fn blank(&self) -> Box<dyn WorkingField>;

    /// Signals to listeners that the whole state was replaced at `version`.
    fn reset(&mut self, version: Index);
}

/// A field with two alternating states. Changing a state that readers see would copy part of it for
/// each change. So after one state is published, the previous one replays the same changes
/// ([`CollectionKind::REDO`]) and becomes the working state, provided no reader holds it. Otherwise
/// a copy of the published state is used. (This is left-right concurrency control without the wait
/// for readers.)
struct DoubleBufferedField<K: CollectionKind> {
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
    outlet: Arc<ChangeBuffer<K::Event>>,
}

impl<K: CollectionKind> DoubleBufferedField<K> {
    fn new(outlet: Arc<ChangeBuffer<K::Event>>) -> Self {
        let state = Some(K::State::default());
        Self {
            state,
            search: None,
            published: None,
            last: None,
            changes: Vec::new(),
            before: None,
            outlet,
        }
    }

    fn with(&self, state: K::State) -> Box<dyn WorkingField> {
        let outlet = self.outlet.clone();
        Box::new(Self { state: Some(state), ..Self::new(outlet) })
    }

    /// Returns the previously published state, brought up to date, unless a reader still holds it.
    fn other(&mut self) -> Option<K::State> {
        let (redo, (last, changes)) = (K::REDO?, self.last.take()?);
        let TypedFieldState(mut state) = Arc::into_inner(last)?;
        changes.iter().for_each(|change| redo(&mut state, change));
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

/// A copy of a state to try commands on.
pub(super) fn trial<K: CollectionKind>(state: K::State) -> Box<dyn WorkingField> {
    DoubleBufferedField::<K>::new(Arc::default()).with(state)
}

/// Returns a callback that records each event with its version and size.
fn keep<K: CollectionKind>(
    changes: &mut Vec<(Index, usize, K::Event)>,
    at: &CommandOrigin,
) -> impl FnMut(K::Event) {
    let version = Index(at.index);
    move |event| changes.push((version, K::event_bytes(&event), event))
}

impl<K: CollectionKind> DoubleBufferedField<K> {
    /// Runs a change of the state, and undoes it if it panics.
    fn guarded(
        &mut self,
        input: CommandReader<'_>,
        at: &CommandOrigin,
        answer: &mut BytesMut,
        change: &mut StateChange<'_, K>,
    ) -> Result<(), WriteRefusal> {
        let (state, changes) = self.work();
        let before = K::is_fragile().then(|| state.clone());
        let (told, answered) = (changes.len(), answer.len());
        let step = AssertUnwindSafe(|| {
            let mut events = keep::<K>(changes, at);
            change(state, CommandContext { input, at, answer, events: &mut events })
        });
        let done = catch_unwind(step);
        // Only a replay keeps it up to date.
        self.search.take_if(|_| self.changes.len() > told);
        done.map_or_else(
            |panic| {
                if let Some(before) = before {
                    self.state = Some(before);
                }
                self.changes.truncate(told);
                answer.truncate(answered);
                Err(WriteRefusal::Panicked(panic_text(&*panic).to_owned()))
            },
            |done| done.map_err(WriteRefusal::from),
        )
    }
}

impl<K: CollectionKind> WorkingField for DoubleBufferedField<K> {
    fn step(
        &mut self,
        command: CommandReader<'_>,
        at: &CommandOrigin,
        answer: &mut BytesMut,
    ) -> Result<(), WriteRefusal> {
        self.guarded(command, at, answer, &mut K::step)
    }

    fn record(
        &mut self,
        command: CommandReader<'_>,
        at: &CommandOrigin,
        answer: &mut BytesMut,
        note: &mut BytesMut,
    ) -> Result<bool, WriteRefusal> {
        let before = self.changes.len();
        self.guarded(command, at, answer, &mut |state, step| {
            K::note(state, &step, note);
            K::step(state, step)
        })?;
        Ok(self.changes.len() > before)
    }

    fn replay(
        &mut self,
        command: CommandReader<'_>,
        at: &CommandOrigin,
        answer: &mut BytesMut,
        (note, entry): (&[u8], u64),
    ) -> Result<(), WriteRefusal> {
        let mut search =
            self.search.take().filter(|search| search.entry == entry).unwrap_or_default();
        search.entry = entry;
        self.guarded(command, at, answer, &mut |state, step| {
            K::replay(state, step, note, &mut search)
        })?;
        self.search = Some(search);
        Ok(())
    }

    fn adopt(
        &mut self,
        entries: CommandReader<'_>,
        at: &CommandOrigin,
    ) -> Result<(), WriteRefusal> {
        self.guarded(entries, at, &mut BytesMut::new(), &mut K::adopt)
    }

    fn is_bulk_removal(&self, command: CommandReader<'_>) -> bool {
        command.0.first().is_some_and(|op| K::BULK_REMOVALS.contains(op))
    }

    fn method_name(&self, command: CommandReader<'_>) -> &'static str {
        command
            .0
            .first()
            .and_then(|op| K::METHODS.get(usize::from(op & !ANSWER)))
            .unwrap_or(&"read")
    }

    fn len(&mut self) -> usize {
        K::len(self.work().0)
    }

    fn forget_changes(&mut self) {
        self.changes.clear();
    }

    fn end(&mut self, ending: &ExpiryTrigger, at: &CommandOrigin) {
        let (state, changes) = self.work();
        K::end(state, ending, &mut keep::<K>(changes, at));
    }

    fn begin(&mut self) {
        let (state, changes) = self.work();
        self.before = Some((state.clone(), changes.len()));
    }

    fn settle(&mut self, keep: bool) {
        if let Some((state, changes)) = self.before.take().filter(|_| !keep) {
            self.search.take_if(|_| self.changes.len() > changes);
            self.state = Some(state);
            self.changes.truncate(changes);
        }
    }

    fn state(&mut self) -> Arc<dyn FieldState> {
        self.search = None;
        if let Some(state) = self.state.take() {
            let state = Arc::new(TypedFieldState(state));
            let last = self.published.replace(state.clone());
            // Do not keep a much larger old state: it is dropped in the background, not by the next
            // command.
            let last = last.filter(|last| K::REDO.is_some() && !is_much_more(&**last, &*state));
            let changes = || self.changes.iter().map(|(_, _, event)| event.clone()).collect();
            self.last = last.map(|last| (last, changes()));
        }
        self.published.get_or_insert_with(|| Arc::new(TypedFieldState(K::State::default()))).clone()
    }

    fn tell(&mut self) {
        self.changes.retain(|(_, _, event)| K::is_told(event));
        if !self.changes.is_empty() {
            self.outlet.push(&mut self.changes);
        }
    }

    fn decode(&self, bytes: &[u8]) -> Result<Box<dyn WorkingField>, DecodeError> {
        Ok(self.with(K::decode(bytes)?))
    }

    fn blank(&self) -> Box<dyn WorkingField> {
        self.with(K::State::default())
    }

    fn reset(&mut self, version: Index) {
        self.changes.clear();
        self.outlet.reset(version);
    }
}

#[cfg(test)]
mod tests;
