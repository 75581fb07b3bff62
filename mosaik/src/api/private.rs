//! Support items for macro expansions. Not part of the API: they change with the macros, whose
//! version is pinned to this crate's.

pub use ::{core, serde, std};
pub use core::primitive::{bool, str, u8, u32, u128};

#[cfg(feature = "macros")]
pub use mosaik_macros::{
    __SerdeAttributes, __declare_collection, __declare_function, __declare_stream, __id,
};

#[cfg(feature = "cli")]
pub use crate::runtime::command;
#[cfg(feature = "main")]
pub use crate::runtime::main;

/// For `#[replicated]`.
pub mod collections {
    pub use crate::collections::{
        Abort, Cell, Collection, CollectionClient, CollectionConfig, CollectionEvents,
        CollectionFromDef, CollectionReader, CollectionWriter, ConnectStruct, Error, Map,
        MigratedFields, Once, Part, PriorityQueue, Replicated, ReplicatedStruct, Set, Snapshot,
        StateOf, StoreRole, StructDeclaration, Transaction, TxCore, TxError, Vec, Version, When,
        Writing, declared_client, field, is_strict, online,
    };
}

/// Checks a type once for a whole expansion: a `Checked` with a failed constant causes no further error.
pub mod checks {
    /// The type `T`.
    pub type Checked<T, const CHECK: bool> = <T as Same<CHECK>>::Type;

    /// Names the implementing type.
    pub trait Same<const CHECK: bool> {
        /// That type.
        type Type;
    }

    impl<T> Same<true> for T {
        type Type = T;
    }

    /// For a parameter or a result of a function.
    pub const fn sent<T: crate::schema::Sent>() -> bool {
        true
    }

    /// For an element of a collection.
    pub const fn element<T: crate::collections::Value>() -> bool {
        true
    }

    /// For a field of a replicated struct.
    pub const fn field<T: crate::collections::Collection>() -> bool {
        true
    }
}

/// For `#[function]`.
pub mod functions {
    pub use futures::Stream;

    pub use crate::functions::{
        CallContext, Caller, ErrorText, FunctionCaller, FunctionHandler, Handler, Outcome,
        Streamed, caller::online, handler::BuilderError,
    };

    /// The id of a function that is named by these types.
    #[must_use]
    pub fn id_of<T>() -> crate::UniqueId {
        crate::UniqueId::hash(crate::schema::released_type_name::<T>().as_bytes())
    }
}

/// For `#[pipeline]`.
pub mod pipelines {
    use crate::functions::{Caller, FunctionCaller};
    pub use crate::pipelines::{End, EndOutput, Pipeline, Stage, StageOutput, hash_key};

    /// Returns a declared function as a stage.
    pub fn stage<F, Req, Res, E>(network: &crate::Network) -> Stage<Req, Res, E>
    where
        F: FunctionCaller<Caller = Caller<Req, Res, E>>,
    {
        let stage = Stage::from(F::caller(network));
        match F::__CONCURRENCY {
            Some(items) => stage.with_concurrency(items),
            None => stage,
        }
    }
}

/// For `#[group_state]`.
pub mod groups {
    pub use crate::groups::handles::typed::*;
}

/// For `#[group_state]` with `shards`.
pub mod shards {
    pub use crate::shards::generated::*;
}
#[cfg(feature = "faults")]
pub use crate::test_hooks::faults::{DISK_STEPS, Fault as DeliberateFault, set_disk_hook};
pub use inventory;

pub use crate::{
    Bytes, BytesMut, Digest, Network, StreamId, UniqueId, Wait,
    runtime::testing::{self, lock},
    schema::{
        Datum, DecodeError, EncodeError, Identity, Schema, checked_schema_of, decode,
        encode_sent as encode, encode_sent_into as encode_into, mirror,
    },
    streams::{
        self, Consumer, Producer, StreamConsumer, StreamProducer,
        declared::{DeclaredItemType, stream_options},
        producer::{BuilderError, OnLag},
    },
    tickets::ZoneRef,
    util::hex::{from_hex, hex},
};
#[cfg(feature = "fuzzing")]
pub use crate::{
    fuzzing::{Mutator, decoders, thread_time},
    test_hooks::decoder::Decoder,
};

/// Refuses to deserialize a skipped variant. It replaces serde's `skip`, which counts the variant
/// in the indices when serializing but not when deserializing.
pub fn skipped<'de, T, D: serde::Deserializer<'de>>(deserializer: D) -> Result<T, D::Error> {
    <() as serde::Deserialize>::deserialize(deserializer)?;
    Err(serde::de::Error::custom("this variant is skipped"))
}

/// The id that a const parameter adds to that of its type.
pub const fn const_id(value: u128) -> UniqueId {
    let mut bytes = [0; 32];
    let (_, low) = bytes.split_at_mut(16);
    low.copy_from_slice(&value.to_le_bytes());
    UniqueId::from_bytes(bytes)
}

/// The producer that was opened, or the one that was open already.
pub fn opened<D>(built: Result<Producer<D>, BuilderError<D>>) -> Producer<D> {
    Producer::opened(built)
}

/// Waits until a producer is online or has ended, and hands it over.
pub async fn online_producer<D: Send + 'static>(producer: Producer<D>) -> Producer<D> {
    let _ = producer.when().online().or_ended().await;
    producer
}

/// Waits until a consumer is online or has ended, and hands it over.
pub async fn online_consumer<D: Send + 'static>(consumer: Consumer<D>) -> Consumer<D> {
    let _ = consumer.when().online().or_ended().await;
    consumer
}

/// The value of `Datum::__zone` for a type whose attribute names a zone.
pub fn zone(zone: impl Into<ZoneRef>) -> Box<dyn std::any::Any> {
    Box::new(zone.into())
}
