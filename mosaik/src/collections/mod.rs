//! Replicated collections, each shared by all nodes that open it under the same id.
//!
//! | type | holds |
//! | --- | --- |
//! | [`Map`] | values by key |
//! | [`Vec`] | a sequence, changed at both ends and by index |
//! | [`Set`] | values without order |
//! | [`Cell`] | one value, or none |
//! | [`Once`] | one value, written once |
//! | [`PriorityQueue`] | values by key, ordered by priority |
//! | [`WorkQueue`] | jobs, each held by one worker at a time |
//! | [`Topic`] | items in order, which subscribers read from an offset |
//! | [`Locks`] | locks by key, with leases and fencing tokens |
//!
//! Open one with [`new`](Map::new) to read and write it, or with [`reader`](Map::reader) to read it
//! only. `#[mosaik::replicated]` makes a struct of collections whose fields change together.
//!
//! Each collection has its own consensus group: the writers agree on the order of all writes, and
//! readers observe it. Reads return this node's replica at once. A write's future resolves when the
//! write is committed and visible on this node.
//!
//! Unless it is [on disk](crate::guide::storage), a collection lives in the memory of its writers.
//! If one of two writers is killed, the other reports a [`CollectionEvent`], and
//! [writes again](crate::guide::quorums) once it knows of that end. See the
//! [guide](crate::guide::collections).

#![allow(clippy::type_complexity, reason = "futures say in full what they resolve to")]

#[cfg(any(test, feature = "fuzzing"))]
pub(crate) mod fuzzing;
mod handles;
mod kinds;
mod store;
mod table;
#[cfg(test)]
mod testing;
mod types;

#[doc(hidden)]
pub use self::{
    handles::{
        client::declared_client,
        collection::{
            Field, Replicated, ReplicatedStruct, Snapshot, StructDeclaration, field, is_strict,
        },
        handle::{Handle, online},
    },
    store::{
        MigratedFields, Part, StoreRole,
        collection::{Collection, StateOf},
    },
};

pub use self::{
    handles::client::CollectionClient,
    kinds::{
        cell::Cell, locks::Locks, map::Map, once::Once, queue::PriorityQueue, set::Set,
        topic::Topic, vec::Vec, work::WorkQueue,
    },
    store::{TxError, config::CollectionConfig},
    types::{
        error::{Error, FullCause},
        version::Version,
    },
};
pub(crate) use self::{handles::collection::collection_formats, kinds::names::roles_of};
pub use self::{
    handles::{
        changes::{Change, Changes, Lagged},
        client::{ConnectStruct, Writes},
        define::{
            CollectionDef, CollectionFromDef, CollectionReader, CollectionWriter, ReaderDef,
            ReaderOf, WriterDef, WriterOf,
        },
        extend::Extending,
    },
    kinds::{
        cell::{CellChange, CellCommand, CellReader, CellState, CellTx, CellWriter},
        locks::{LockChange, LockCommand, LockError, LockGuard, LockState, LockTx},
        map::{
            MapChange, MapCommand, MapEntry, MapIter, MapKeys, MapReader, MapState, MapTx,
            MapValues, MapWriter,
        },
        once::{OnceChange, OnceCommand, OnceReader, OnceState, OnceTx, OnceWriter},
        queue::{
            BoundedPriorityQueue, PriorityQueueReader, PriorityQueueWriter, QueueChange,
            QueueCommand, QueueIter, QueueRange, QueueState, QueueTx, UnboundedPriorityQueue,
        },
        set::{SetChange, SetCommand, SetIter, SetReader, SetState, SetTx, SetWriter},
        topic::{TopicChange, TopicCommand, TopicState, TopicTx},
        vec::{VecChange, VecCommand, VecIter, VecReader, VecState, VecTx, VecWriter},
        work::{
            Job, JobOptions, WorkChange, WorkCommand, WorkCounts, WorkQueueReader, WorkQueueWriter,
            WorkState, WorkTx,
        },
    },
    store::{
        Abort, Transaction, TxCore,
        bookmark::{Bookmark, BookmarkError},
        when::When,
        writing::Writing,
    },
    types::{
        command::Command,
        events::{CollectionEvent, CollectionEvents},
        value::{Key, OrderedKey, Value},
    },
};
pub use crate::id::UniqueId as StoreId;
