//! The published state of all fields at one version.

use std::{
    any::{Any, TypeId},
    sync::Arc,
};

use arc_swap::{ArcSwap, Guard};
use bytes::BytesMut;
use tokio::sync::{Notify, watch};

use super::{
    change_buffer::ChangeBuffer,
    expiry::ExpiryIndex,
    field::{self, WorkingField},
    jobs::WorkCounts,
    kind::CollectionKind,
    replay::EntrySink,
    rows::RowSink,
};
use crate::{groups::Index, id::PeerId};

/// A field's state, of whatever kind.
pub(super) trait FieldState: Send + Sync {
    fn as_any(&self) -> &dyn Any;
    fn size(&self) -> usize;
    /// Returns the number of entries.
    fn weight(&self) -> usize;
    fn encode(&self, out: &mut BytesMut);
    fn encode_in_parts(&self, out: &mut BytesMut, part: &mut dyn FnMut(&mut BytesMut));
    /// Appends all entries, or those of one owner, for [`CollectionKind::adopt`].
    fn restate(&self, owner: Option<PeerId>, out: &mut BytesMut, part: EntrySink<'_>);

    fn rows(&self, row: RowSink<'_>);
    fn lives(&self) -> Option<&ExpiryIndex>;
    fn jobs(&self) -> Option<WorkCounts>;
    /// Returns a copy to try commands on. Its changes reach no listener.
    fn trial(&self) -> Box<dyn WorkingField>;
}

pub(super) struct TypedFieldState<K: CollectionKind>(pub(super) K::State);

impl<K: CollectionKind> FieldState for TypedFieldState<K> {
    fn as_any(&self) -> &dyn Any {
        &self.0
    }

    fn size(&self) -> usize {
        K::size(&self.0)
    }

    fn weight(&self) -> usize {
        K::len(&self.0)
    }

    fn encode(&self, out: &mut BytesMut) {
        K::encode(&self.0, out);
    }

    fn encode_in_parts(&self, out: &mut BytesMut, part: &mut dyn FnMut(&mut BytesMut)) {
        K::encode_in_parts(&self.0, out, part);
    }

    fn restate(&self, owner: Option<PeerId>, out: &mut BytesMut, part: EntrySink<'_>) {
        match owner {
            Some(owner) => K::restate_owned(&self.0, owner, out, part),
            None => K::restate(&self.0, out, part),
        }
    }

    fn rows(&self, row: RowSink<'_>) {
        K::rows(&self.0, row);
    }

    fn lives(&self) -> Option<&ExpiryIndex> {
        K::lives(&self.0)
    }

    fn jobs(&self) -> Option<WorkCounts> {
        K::jobs(&self.0)
    }

    fn trial(&self) -> Box<dyn WorkingField> {
        field::trial::<K>(self.0.clone())
    }
}

/// The number of entries by which an old state may exceed the new one and still be dropped inline.
/// A larger one is slow to drop, so it is dropped on a separate thread.
const MUCH_MORE: usize = 10_000;

pub(super) fn is_much_more(old: &dyn FieldState, new: &dyn FieldState) -> bool {
    old.weight() > new.weight() + MUCH_MORE
}

/// All fields at one version. It does not change.
pub struct Root {
    pub(super) version: Index,
    pub(super) fields: Box<[Arc<dyn FieldState>]>,
}

impl Root {
    pub(crate) fn version(&self) -> Index {
        self.version
    }

    /// The state of a field.
    pub(crate) fn state<K: CollectionKind>(&self, field: u32) -> &K::State {
        let state = self.fields.get(field as usize).and_then(|it| it.as_any().downcast_ref());
        state.expect("field kinds are checked when the store is opened")
    }

    /// Returns the earliest deadline of all fields, in microseconds since 1970.
    pub(super) fn next_deadline(&self) -> Option<u64> {
        self.lives().filter_map(ExpiryIndex::next_deadline).min()
    }

    pub(super) fn lives(&self) -> impl Iterator<Item = &ExpiryIndex> + '_ {
        self.fields.iter().filter_map(|field| field.lives())
    }
}

/// The state and change buffers that readers use. It outlives every incarnation of the group.
pub(crate) struct PublishedStore {
    root: ArcSwap<Root>,
    /// The version of the root, sent after the root is visible.
    version: watch::Sender<Index>,
    /// A `ChangeBuffer` for each field.
    outlets: Box<[Arc<dyn Any + Send + Sync>]>,
    kinds: Box<[TypeId]>,
    /// Notified when expiring entries exist and may have changed.
    lives: Notify,
}

impl PublishedStore {
    pub(super) fn new(
        fields: Box<[Arc<dyn FieldState>]>,
        outlets: Box<[Arc<dyn Any + Send + Sync>]>,
        kinds: Box<[TypeId]>,
    ) -> Self {
        let root = Root { version: Index::zero(), fields };
        let version = watch::Sender::new(Index::zero());
        let lives = Notify::new();
        Self { root: ArcSwap::from_pointee(root), version, outlets, kinds, lives }
    }

    /// Borrows the current state. Do not hold the guard for long.
    #[inline]
    pub(crate) fn look(&self) -> Guard<Arc<Root>> {
        self.root.load()
    }

    /// Returns the current state, which may be held for any time.
    pub(crate) fn root(&self) -> Arc<Root> {
        self.root.load_full()
    }

    pub(crate) fn watch(&self) -> watch::Receiver<Index> {
        self.version.subscribe()
    }

    pub(crate) fn outlet<K: CollectionKind>(&self, field: u32) -> Arc<ChangeBuffer<K::Event>> {
        let outlet = self.outlets.get(field as usize).and_then(|it| it.clone().downcast().ok());
        outlet.expect("field kinds are checked when the store is opened")
    }

    pub(super) fn outlets(&self) -> &[Arc<dyn Any + Send + Sync>] {
        &self.outlets
    }

    /// Returns true if the fields have these kinds and element types.
    pub(super) fn is_of(&self, kinds: &[TypeId]) -> bool {
        *self.kinds == *kinds
    }

    /// Replaces the state and returns the previous one.
    pub(super) fn put(&self, root: Arc<Root>) -> Arc<Root> {
        self.root.swap(root)
    }

    /// Resolves when the expiring entries may have changed since this call or the previous one.
    /// Supports one waiter only.
    pub(super) fn lives_changed(&self) -> impl Future<Output = ()> + '_ {
        self.lives.notified()
    }

    /// Notifies waiters that a new state is published.
    pub(super) fn tell(&self, version: Index) {
        if self.look().lives().any(|lives| !lives.is_empty()) {
            self.lives.notify_one();
        }
        self.version.send_replace(version);
    }
}
