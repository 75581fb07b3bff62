//! Replicated collections: a map, a vector, a set, a cell, a write-once value and a priority queue,
//! each shared by all nodes that open it under the same id, and structs of these whose fields
//! change together (`#[mosaik::replicated]`). Unless it is [on disk](crate::guide::storage), a
//! collection lives in the memory of its writers. If one of two writers is killed, the other
//! reports a [`CollectionEvent`], and [writes again](crate::guide::quorums) after 15 s.
//!
//! Each collection has its own consensus group: the writers agree on the order of all writes, and
//! readers observe it. Reads return this node's replica at once. A write's future resolves when the
//! write is committed and visible on this node. See the [guide](crate::guide::collections).

#![allow(clippy::type_complexity, reason = "futures say in full what they resolve to")]

mod cell;
mod changes;
mod collection;
mod command;
mod config;
mod define;
mod element;
mod error;
mod events;
mod extend;
#[cfg(any(test, feature = "fuzzing"))]
pub(crate) mod fuzzing;
mod handle;
mod map;
mod once;
mod operate;
mod queue;
#[cfg(any(test, feature = "fuzzing"))]
mod raw_command;
mod renew;
mod scratch;
mod set;
mod slot;
mod store;
mod table;
#[cfg(test)]
mod testing;
mod value;
mod vec;
mod version;
mod when;
mod wire;
mod work;
mod writing;

#[doc(hidden)]
pub use self::{
    collection::{Collection, Field, Replicated, Snapshot, StateOf, field},
    handle::{Handle, online},
    store::Part,
};

#[expect(deprecated)]
pub use self::config::SyncConfig;
pub use self::{
    cell::{Cell, CellChange, CellCommand, CellReader, CellState, CellTx, CellWriter},
    changes::{Change, Changes, Lagged},
    command::Command,
    config::CollectionConfig,
    define::{
        CollectionDef, CollectionFromDef, CollectionReader, CollectionWriter, ReaderDef, ReaderOf,
        WriterDef, WriterOf,
    },
    error::Error,
    events::{CollectionEvent, CollectionEvents},
    extend::Extending,
    map::{
        Map, MapChange, MapCommand, MapEntry, MapIter, MapKeys, MapReader, MapState, MapTx,
        MapValues, MapWriter,
    },
    once::{Once, OnceChange, OnceCommand, OnceReader, OnceState, OnceTx, OnceWriter},
    queue::{
        BoundedPriorityQueue, PriorityQueue, PriorityQueueReader, PriorityQueueWriter, QueueChange,
        QueueCommand, QueueIter, QueueRange, QueueState, QueueTx, UnboundedPriorityQueue,
    },
    set::{Set, SetChange, SetCommand, SetIter, SetReader, SetState, SetTx, SetWriter},
    store::{Abort, Transaction, TxCore, TxError},
    value::{Key, OrderedKey, Value},
    vec::{Vec, VecChange, VecCommand, VecIter, VecReader, VecState, VecTx, VecWriter},
    version::Version,
    when::When,
    work::{
        Job, JobOptions, WorkChange, WorkCommand, WorkCounts, WorkQueue, WorkQueueReader,
        WorkQueueWriter, WorkState, WorkTx,
    },
    writing::Writing,
};
pub use crate::id::UniqueId as StoreId;
