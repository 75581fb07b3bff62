//! The published state of all fields at one version.

use std::{
    any::{Any, TypeId},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use arc_swap::{ArcSwap, Guard};
use tokio::sync::{Notify, watch};

use super::{
    change_buffer::ChangeBuffer,
    expiry::ExpiryIndex,
    field::FieldState,
    kind::{CollectionKind, CurrentState},
    presence::Presence,
    translator::StoreTranslator,
};
use crate::groups::Index;

/// All fields at one version. It does not change.
pub struct Root {
    pub(super) version: Index,
    pub(super) fields: Box<[Arc<dyn FieldState>]>,
    /// Set on a reader whose types hold only a part of the agreed format.
    pub(super) partial: Option<Box<PartialView>>,
}

/// The agreed format behind the fields that a reader sees. Their encodings are in that format.
pub(super) struct PartialView {
    /// All fields of the agreed format.
    pub(super) stored: Arc<Root>,
    /// The way to the reader's format.
    pub(super) up: Arc<StoreTranslator>,
    /// Changes up to this version may be in another format.
    pub(super) since: Index,
}

impl Root {
    pub(super) fn new(version: Index, fields: Box<[Arc<dyn FieldState>]>) -> Self {
        Self { version, fields, partial: None }
    }

    pub(crate) fn version(&self) -> Index {
        self.version
    }

    /// The state of a field.
    pub(crate) fn state<K: CollectionKind>(&self, field: u32) -> &K::State {
        let state = self.fields.get(field as usize).and_then(|state| state.as_any().downcast_ref());
        state.expect("field kinds are checked when the store is opened")
    }

    /// Returns the earliest deadline of all fields, in microseconds since 1970.
    pub(super) fn next_deadline(&self) -> Option<u64> {
        self.expiries().filter_map(ExpiryIndex::next_deadline).min()
    }

    pub(super) fn expiries(&self) -> impl Iterator<Item = &ExpiryIndex> + '_ {
        self.fields.iter().filter_map(|field| field.expiries())
    }
}

/// The state and change buffers that readers use. It outlives every incarnation of the group.
pub(crate) struct PublishedStore {
    root: ArcSwap<Root>,
    /// The version of the root, sent after the root is visible.
    version: watch::Sender<Index>,
    /// A `ChangeBuffer` for each field.
    buffers: Box<[Arc<dyn Any + Send + Sync>]>,
    kinds: Box<[TypeId]>,
    /// Notified when expiring entries exist and may have changed.
    expiries: Notify,
    /// The highest version of the states that were replaced as a whole.
    replaced: AtomicU64,
    pub(super) presence: Presence,
}

impl PublishedStore {
    pub(super) fn new(
        fields: Box<[Arc<dyn FieldState>]>,
        buffers: Box<[Arc<dyn Any + Send + Sync>]>,
        kinds: Box<[TypeId]>,
    ) -> Self {
        let root = Root::new(Index::zero(), fields);
        Self {
            root: ArcSwap::from_pointee(root),
            version: watch::Sender::new(Index::zero()),
            buffers,
            kinds,
            expiries: Notify::new(),
            replaced: AtomicU64::new(0),
            presence: Presence::default(),
        }
    }

    /// Borrows the current state. Do not hold the guard for long.
    #[inline]
    pub(crate) fn load(&self) -> Guard<Arc<Root>> {
        self.root.load()
    }

    /// Returns the current state, which may be held for any time.
    pub(crate) fn root(&self) -> Arc<Root> {
        self.root.load_full()
    }

    pub(crate) fn current<K: CollectionKind>(
        self: &Arc<Self>,
        field: u32,
    ) -> CurrentState<K::State> {
        let published = self.clone();
        Arc::new(move || published.load().state::<K>(field).clone())
    }

    pub(crate) fn watch(&self) -> watch::Receiver<Index> {
        self.version.subscribe()
    }

    pub(crate) fn buffer<K: CollectionKind>(&self, field: u32) -> Arc<ChangeBuffer<K::Event>> {
        let buffer =
            self.buffers.get(field as usize).and_then(|buffer| buffer.clone().downcast().ok());
        buffer.expect("field kinds are checked when the store is opened")
    }

    pub(super) fn buffers(&self) -> &[Arc<dyn Any + Send + Sync>] {
        &self.buffers
    }

    /// Returns true if the fields have these kinds and element types.
    pub(super) fn is_of(&self, kinds: &[TypeId]) -> bool {
        *self.kinds == *kinds
    }

    /// Replaces the state and returns the previous one.
    pub(super) fn put(&self, root: Arc<Root>) -> Arc<Root> {
        self.root.swap(root)
    }

    /// Like [`Self::put`], for a state that does not follow from the previous one.
    pub(super) fn replace(&self, root: Arc<Root>) -> Arc<Root> {
        self.replaced.fetch_max(self.load().version.0, Ordering::SeqCst);
        self.put(root)
    }

    /// Returns true for a version that this node has shown, and that its current state lacks.
    pub(super) fn is_reverted(&self, version: Index) -> bool {
        self.load().version < version && version.0 <= self.replaced.load(Ordering::SeqCst)
    }

    /// Resolves when the expiring entries may have changed since this call or the previous one.
    /// Supports one waiter only.
    pub(super) fn expiries_changed(&self) -> impl Future<Output = ()> + '_ {
        self.expiries.notified()
    }

    /// Notifies waiters that a new state is published.
    pub(super) fn notify(&self, version: Index) {
        if self.load().expiries().any(|expiries| !expiries.is_empty()) {
            self.expiries.notify_one();
        }
        self.version.send_replace(version);
    }
}
