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
pub(crate) mod handles;
mod kinds;
pub(crate) mod store;
mod table;
#[cfg(test)]
mod testing;
mod types;

pub use self::{
    handles::{
        changes::{Change, Changes, Lagged},
        client::{CollectionClient, Writes},
        declared::ConnectStruct,
        extend::Extending,
    },
    kinds::{
        cell::{Cell, CellChange, CellCommand, CellState, CellTx},
        locks::{LockChange, LockCommand, LockError, LockGuard, LockState, LockTx, Locks},
        map::{Map, MapChange, MapCommand, MapEntry, MapIter, MapKeys, MapState, MapTx, MapValues},
        once::{Once, OnceChange, OnceCommand, OnceState, OnceTx},
        queue::{
            PriorityQueue, QueueChange, QueueCommand, QueueIter, QueueRange, QueueState, QueueTx,
        },
        set::{Set, SetChange, SetCommand, SetIter, SetState, SetTx},
        topic::{Topic, TopicChange, TopicCommand, TopicState, TopicTx},
        vec::{Vec, VecChange, VecCommand, VecIter, VecState, VecTx},
        work::{
            Job, JobOptions, WorkChange, WorkCommand, WorkCounts, WorkQueue, WorkState, WorkTx,
        },
    },
    store::{
        Abort, Transaction, TxError,
        bookmark::{Bookmark, BookmarkError},
        config::CollectionConfig,
        when::When,
        writing::Writing,
    },
    types::{
        command::Command,
        error::{Error, FullCause},
        events::{CollectionEvent, CollectionEvents},
        value::{Key, OrderedKey, Value},
        version::Version,
    },
};
pub(crate) use self::{
    handles::{
        collection::{ReplicatedStruct, collection_formats},
        handle::Handle,
    },
    kinds::names::roles_of,
    store::{StoreRole, collection::Collection},
};
