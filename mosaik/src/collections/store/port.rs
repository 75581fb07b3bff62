//! A handle's access to its data: a store and a field number.

use std::{
    any::Any,
    fmt,
    marker::PhantomData,
    sync::{Arc, OnceLock},
};

use bytes::{Bytes, BytesMut};
use serde::de::DeserializeOwned;

use super::{
    Store,
    change_buffer::{ChangeBuffer, ChangeLookup},
    kind::CollectionKind,
};
use crate::{
    collections::{
        command::{ANSWER, Command},
        error::Error,
        version::Version,
        wire::put_number,
    },
    groups::{
        CallAbort, CallOutcome, EncodedCall, Index, InvalidCall, Kind as CallKind,
        MAX_COMMAND_BYTES, Reply,
    },
    schema::{EncodeError, Sent, check_sent},
};

/// The result of encoding a command, including its field number.
pub(crate) type EncodedWrite = Result<Bytes, EncodeError>;

/// Encodes a command for this field number. `put` appends the body.
pub(super) fn encode(
    field: u32,
    put: impl FnOnce(&mut BytesMut) -> Result<(), EncodeError>,
) -> EncodedWrite {
    let mut command = BytesMut::new();
    put_number(&mut command, u64::from(field));
    put(&mut command).map(|()| command.freeze())
}

/// A field of a store. Clones share the store.
pub struct Port<K: CollectionKind> {
    store: Arc<Store>,
    field: u32,
    kind: PhantomData<fn() -> K>,
    /// State shared between clones, for kinds that need it.
    shared: Arc<OnceLock<Arc<dyn Any + Send + Sync>>>,
}

impl<K: CollectionKind> Port<K> {
    pub(crate) fn new(store: Arc<Store>, field: u32) -> Self {
        Self { store, field, kind: PhantomData, shared: Arc::default() }
    }

    pub(crate) fn store(&self) -> &Arc<Store> {
        &self.store
    }

    /// Returns the field number.
    pub(crate) fn field(&self) -> u32 {
        self.field
    }

    /// Returns the state shared between this port's clones. Each kind must use a single type `S`.
    pub(crate) fn shared<S: Default + Send + Sync + 'static>(&self) -> Arc<S> {
        let shared = self.shared.get_or_init(|| Arc::new(S::default()));
        shared.clone().downcast().expect("each kind asks for one type")
    }

    /// Calls `read` with the current state.
    #[inline]
    pub(crate) fn read<R>(&self, read: impl FnOnce(&K::State) -> R) -> R {
        read(self.store.published.look().state::<K>(self.field))
    }

    /// Returns a clone of the current state, and its version.
    pub(crate) fn keep(&self) -> (K::State, Version) {
        let root = self.store.published.root();
        (root.state::<K>(self.field).clone(), Version(root.version()))
    }

    pub(crate) fn version(&self) -> Version {
        Version(self.store.published.look().version())
    }

    pub(crate) fn outlet(&self) -> Arc<ChangeBuffer<K::Event>> {
        self.store.published.outlet::<K>(self.field)
    }

    /// Encodes a command for this field.
    pub(crate) fn command(&self, command: &impl Command) -> EncodedWrite {
        self.encode(|out| command.put(out, self.store.life))
    }

    /// Encodes a command for this field that also returns the previous value.
    pub(crate) fn asking(&self, command: &impl Command) -> EncodedWrite {
        self.encode(|out| {
            let op = out.len();
            command.put(out, self.store.life)?;
            out[op] |= ANSWER;
            Ok(())
        })
    }

    /// Encodes a command for this field. `put` appends the body.
    pub(crate) fn encode(
        &self,
        put: impl FnOnce(&mut BytesMut) -> Result<(), EncodeError>,
    ) -> EncodedWrite {
        self.store.within_zone(|| encode(self.field, put))
    }

    /// Submits a command now. The future resolves once it is applied on this node. An error returns
    /// `value` to the caller.
    pub(crate) fn write<T: Sent + Send + Sync>(
        &self,
        value: T,
        command: EncodedWrite,
    ) -> impl Future<Output = Result<Version, Error<T>>> + Send + Sync + 'static + use<T, K> {
        let checked = check_sent(&value).and(command);
        let called = self.store.call(value, checked);
        async move { called.await.map(|(version, _, _)| version) }
    }

    /// Like `write`, and also decodes the response.
    pub(crate) fn ask<T: Sent + Send + Sync, A: DeserializeOwned>(
        &self,
        value: T,
        command: EncodedWrite,
    ) -> impl Future<Output = Result<(Version, A), Error<T>>> + Send + Sync + 'static + use<T, A, K>
    {
        let checked = check_sent(&value).and(command);
        let (called, store) = (self.store.call(value, checked), self.store.clone());
        async move {
            let (version, reply, value) = called.await?;
            // This should not fail: members with different element schemas refuse each other.
            let answer = store.within_zone(|| reply.decode()).map_err(|_| Error::Refused(value))?;
            Ok((version, answer))
        }
    }
}

impl Store {
    /// Submits an encoded command that includes its field number.
    pub(crate) fn call<T: Send + Sync + 'static>(
        self: &Arc<Self>,
        value: T,
        command: EncodedWrite,
    ) -> impl Future<Output = Result<(Version, Reply, T), Error<T>>> + Send + Sync + 'static + use<T>
    {
        let made = match command {
            Ok(command) => self.core.make(EncodedCall::One(command), CallKind::Execute),
            Err(error) => Err(InvalidCall::Encoding(error)),
        };
        // The future of a write keeps the collection open.
        let store = self.clone();
        async move {
            let made = match made {
                Ok(made) => made,
                Err(unmade) => return Err(refused(unmade, value)),
            };
            match store.core.settle(made, CallKind::Execute).await {
                Ok((id, settled)) => outcome(settled, value, || store.core.queue().forget(id)),
                Err(CallAbort::QueueFull) => Err(Error::Offline(value)),
                Err(CallAbort::Ended) => Err(Error::NetworkDown),
            }
        }
    }
}

pub(super) fn refused<T>(unmade: InvalidCall, value: T) -> Error<T> {
    match unmade {
        InvalidCall::Encoding(error) => Error::Encoding(value, error),
        InvalidCall::TooLarge(size) => Error::TooLarge { value, size, limit: MAX_COMMAND_BYTES },
        InvalidCall::Empty | InvalidCall::TooMany => Error::Refused(value),
    }
}

fn outcome<T>(
    settled: CallOutcome,
    value: T,
    forget: impl FnOnce(),
) -> Result<(Version, Reply, T), Error<T>> {
    match settled {
        CallOutcome::Applied { index, reply } => Ok((Version(index), reply, value)),
        CallOutcome::Offline => Err(Error::Offline(value)),
        CallOutcome::Timeout => {
            // The caller cannot resume waiting for this call.
            forget();
            Err(Error::Timeout(value))
        }
        CallOutcome::Rejected { .. } | CallOutcome::Panicked { .. } => Err(Error::Refused(value)),
        // The command was written but not applied here in time, or its response is unknown.
        CallOutcome::Lagging { .. }
        | CallOutcome::Undecodable { .. }
        | CallOutcome::Appended { .. } => Err(Error::Timeout(value)),
        CallOutcome::Lost => Err(Error::Lost(value)),
    }
}

impl<K: CollectionKind> Clone for Port<K> {
    fn clone(&self) -> Self {
        Self { shared: self.shared.clone(), ..Self::new(self.store.clone(), self.field) }
    }
}

impl<K: CollectionKind> fmt::Debug for Port<K> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Port").field("store", &self.store).field("field", &self.field).finish()
    }
}

/// A listener's position in the changes of a field.
pub(crate) struct Listener<K: CollectionKind> {
    port: Port<K>,
    outlet: Arc<ChangeBuffer<K::Event>>,
    place: Option<u64>,
    /// Changes up to this version are skipped.
    heard: Index,
}

impl<K: CollectionKind> Listener<K> {
    /// Creates a listener for the changes after `version`.
    pub(crate) fn after(port: Port<K>, version: Version) -> Self {
        let outlet = port.outlet();
        let place = outlet.place_after(version.0);
        Self { port, outlet, place, heard: version.0 }
    }

    /// Returns the next change, if one is ready. If changes were dropped, returns the version after
    /// which the listener resumes as an error.
    pub(crate) fn next(&mut self) -> Option<Result<(Index, K::Event), Version>> {
        loop {
            let heard = match &mut self.place {
                Some(place) => self.outlet.next(place),
                None => ChangeLookup::Lagged,
            };
            match heard {
                ChangeLookup::Event(version, _) if version <= self.heard => {}
                ChangeLookup::Event(version, event) => return Some(Ok((version, event))),
                ChangeLookup::Nothing => return None,
                ChangeLookup::Lagged => {
                    // Changes published after the version is read are still in the buffer.
                    let version = self.port.version();
                    self.heard = version.0;
                    self.place = self.outlet.place_after(version.0);
                    return Some(Err(version));
                }
            }
        }
    }

    pub(crate) fn port(&self) -> &Port<K> {
        &self.port
    }
}
