//! The type-erased description of a field, from which a store is opened.

use std::{
    any::{Any, TypeId},
    borrow::Cow,
    sync::Arc,
};

use super::{
    KindEncoding,
    change_buffer::{ChangeBuffer, ChangeLookup},
    field::{DoubleBufferedField, FieldState, TypedFieldState, WorkingField},
    kind::{CollectionKind, FieldServices},
    root::PublishedStore,
    rows::{Columns, RowChange, RowInput},
};
use crate::{
    groups::{ChangeCursor, EncodedChange, Index, member::content::RowCommand},
    schema::Schema,
};

/// A field: its name, if it has one, and its kind.
#[derive(Clone, Copy)]
pub(crate) struct FieldSpec {
    pub(crate) name: &'static str,
    pub(crate) kind: FieldKind,
}

impl FieldSpec {
    pub(super) fn columns(&self) -> impl Iterator<Item = (String, Arc<Schema>)> {
        (self.kind.columns)().into_iter().map(|(role, schema)| match self.name {
            "" => (role.to_owned(), schema),
            name => (format!("{role} of the {} `{name}`", (self.kind.name)()), schema),
        })
    }
}

/// The type-erased kind of a field, used to open a store.
#[derive(Clone, Copy)]
pub(crate) struct FieldKind {
    pub(super) name: fn() -> Cow<'static, str>,
    pub(super) kind: fn() -> TypeId,
    pub(super) encoding: fn() -> &'static KindEncoding,
    pub(super) methods: &'static [&'static str],
    pub(super) is_strict: bool,
    pub(super) start: fn(FieldServices<'_>, &Arc<PublishedStore>),
    pub(super) schemas: fn() -> Vec<Arc<Schema>>,
    pub(super) columns: fn() -> Columns,
    pub(super) command_of_row: fn(&mut RowInput<'_>) -> Result<RowCommand, String>,
    create: fn() -> (Arc<dyn FieldState>, Arc<dyn Any + Send + Sync>),
    work: fn(Option<Arc<dyn Any + Send + Sync>>) -> Box<dyn WorkingField>,
    position_after: fn(&(dyn Any + Send + Sync), Index) -> Option<u64>,
    next_change: fn(&(dyn Any + Send + Sync), &mut u64) -> ChangeLookup<RowChange>,
}

impl FieldKind {
    pub(crate) const fn of<K: CollectionKind>() -> Self {
        Self {
            name: K::name,
            encoding: K::encoding,
            kind: TypeId::of::<K>,
            methods: K::METHODS,
            is_strict: K::IS_STRICT,
            start: |services, published| {
                let current = published.current::<K>(services.number);
                K::start(services, current);
            },
            schemas: K::schemas,
            columns: K::columns,
            command_of_row: K::command_of_row,
            create: || {
                let buffer = Arc::new(ChangeBuffer::<K::Event>::default());
                (Arc::new(TypedFieldState::<K>(K::State::default())), buffer)
            },
            work: |buffer| {
                let buffer =
                    buffer.map(|buffer| buffer.downcast().expect("it was made of the same kind"));
                Box::new(DoubleBufferedField::<K>::new(buffer))
            },
            position_after: position_after::<K>,
            next_change: next_change::<K>,
        }
    }

    /// Creates the initial states and the change buffers of a store with these fields.
    pub(super) fn publish(kinds: &[Self]) -> PublishedStore {
        let (states, buffers): (Vec<_>, Vec<_>) = kinds.iter().map(|kind| (kind.create)()).unzip();
        let types = kinds.iter().map(|kind| (kind.kind)()).collect();
        PublishedStore::new(states.into(), buffers.into(), types)
    }

    /// Creates an empty working field. Without a buffer its changes are dropped.
    pub(super) fn work(&self, buffer: Option<Arc<dyn Any + Send + Sync>>) -> Box<dyn WorkingField> {
        (self.work)(buffer)
    }

    /// Returns a cursor over the changes of one field after a version.
    pub(super) fn changes(
        &self,
        buffer: Arc<dyn Any + Send + Sync>,
        field: u32,
        after: Index,
    ) -> ChangeCursor {
        let next_change = self.next_change;
        let mut position = (self.position_after)(&*buffer, after);

        Box::new(move |until| {
            let position = position.as_mut()?;
            let mut changes = Vec::new();
            loop {
                match next_change(&*buffer, position) {
                    ChangeLookup::Event(version, _) if version <= after => {}
                    // Other fields may not have the changes of that version yet.
                    ChangeLookup::Event(version, _) if version > until => {
                        *position -= 1;
                        break;
                    }
                    ChangeLookup::Event(Index(version), RowChange { change, cells }) => {
                        changes.push(EncodedChange {
                            version,
                            field,
                            change: change.into(),
                            cells,
                        });
                    }
                    ChangeLookup::Lagged => return None,
                    ChangeLookup::Nothing => break,
                }
            }
            Some(changes)
        })
    }
}

/// Calls [`ChangeBuffer::position_after`] on the buffer of a field of this kind.
fn position_after<K: CollectionKind>(
    buffer: &(dyn Any + Send + Sync),
    version: Index,
) -> Option<u64> {
    buffer.downcast_ref::<ChangeBuffer<K::Event>>()?.position_after(version)
}

/// Calls [`ChangeBuffer::next`] on the buffer of a field of this kind, and describes the change as a row.
fn next_change<K: CollectionKind>(
    buffer: &(dyn Any + Send + Sync),
    position: &mut u64,
) -> ChangeLookup<RowChange> {
    let Some(buffer) = buffer.downcast_ref::<ChangeBuffer<K::Event>>() else {
        return ChangeLookup::Lagged;
    };

    match buffer.next(position) {
        ChangeLookup::Event(version, event) => ChangeLookup::Event(version, K::row_change(&event)),
        ChangeLookup::Lagged => ChangeLookup::Lagged,
        ChangeLookup::Nothing => ChangeLookup::Nothing,
    }
}
