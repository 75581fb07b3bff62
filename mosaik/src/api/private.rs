//! Support items for macro expansions. Not part of the API: they change with the macros, whose
//! version is pinned to this crate's.

pub use ::{core, serde, std};
pub use core::primitive::{bool, str, u8, u32, u128};

#[cfg(feature = "macros")]
pub use mosaik_macros::{__SerdeAttributes, __declare_collection, __id};

#[cfg(feature = "cli")]
pub use crate::runtime::command;
#[cfg(feature = "main")]
pub use crate::runtime::main;

/// For `#[replicated]` and `collection!`.
pub mod collections {
    pub use crate::collections::{
        Abort, Cell, CollectionClient, CollectionConfig, CollectionEvents, ConnectStruct, Error,
        Map, Once, PriorityQueue, Set, Transaction, TxError, Vec, Version, When, Writing,
        handles::{
            collection::{
                Field, Replicated, ReplicatedStruct, Snapshot, StructDeclaration, field, is_strict,
            },
            declared::{declared_client, declared_reader, declared_writer},
            handle::{Handle, online},
        },
        store::{
            MigratedFields, Part, StoreRole, TxCore,
            collection::{Collection, StateOf},
        },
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
    pub const fn field<T: super::collections::Collection>() -> bool {
        true
    }
}

/// For `#[function]`.
pub mod functions {
    pub use futures::Stream;

    pub use crate::functions::{
        CallContext, Caller, ErrorText, Handler, Streamed, handler::BuilderError,
    };

    /// The return type of a fallible function. Implemented for `Result`, so that aliases of it work too.
    pub trait Outcome {
        /// The response type.
        type Response;
        /// The function's error type.
        type Error;

        /// The result itself.
        ///
        /// # Errors
        /// The function's own.
        fn into_result(self) -> Result<Self::Response, Self::Error>;
    }

    impl<T, E> Outcome for Result<T, E> {
        type Response = T;
        type Error = E;

        fn into_result(self) -> Self {
            self
        }
    }

    /// Returns the caller once it is online or has ended.
    #[expect(clippy::manual_async_fn, reason = "that would not say that the future is `Sync`")]
    pub fn online<Req: 'static, Res: 'static, E: 'static>(
        caller: Caller<Req, Res, E>,
    ) -> impl Future<Output = Caller<Req, Res, E>> + Send + Sync + 'static {
        async move {
            let _ = caller.when().online().or_ended().await;
            caller
        }
    }
}

/// For `#[pipeline]`.
pub mod pipelines {
    use crate::functions::Caller;
    pub use crate::pipelines::{End, EndOutput, Pipeline, Stage, StageOutput, builder::hash_key};

    /// The type that `#[function]` declares.
    #[diagnostic::on_unimplemented(
        message = "`{Self}` is no `#[mosaik::function]` with a caller, so it cannot be a step of a pipeline"
    )]
    pub trait DeclaredFunction {
        /// The type of its callers.
        type Caller;

        /// The declared `concurrency`, if it is a literal. Any other expression is for the handler's machine.
        const CONCURRENCY: Option<usize> = None;

        /// Returns a caller with the declared options.
        fn caller(network: &crate::Network) -> Self::Caller;
    }

    /// Returns a declared function as a stage.
    pub fn stage<F, Req, Res, E>(network: &crate::Network) -> Stage<Req, Res, E>
    where
        F: DeclaredFunction<Caller = Caller<Req, Res, E>>,
    {
        let stage = Stage::from(F::caller(network));
        match F::CONCURRENCY {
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
    discovery::samples::made_up_entries,
    runtime::testing::{self, lock},
    schema::{
        Datum, DecodeError, EncodeError, Identity, Schema, checked_schema_of, decode,
        encode_sent as encode, encode_sent_into as encode_into, mirror,
    },
    streams::{
        self, Consumer, Producer,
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
