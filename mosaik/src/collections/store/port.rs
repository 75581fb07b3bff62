//! A handle's access to its data: a store and a field number.

use std::{
    any::Any,
    marker::PhantomData,
    sync::{Arc, OnceLock},
    time::Duration,
};

use bytes::{Bytes, BytesMut};
use serde::de::DeserializeOwned;

use super::{
    change_buffer::{ChangeBuffer, ChangeLookup},
    contention::ReadId,
    kind::CollectionKind,
    member::Store,
    pending::{EncodedWrite, PendingCall, error_of, refused},
    writing::{Writing, with_value},
};
use crate::{
    collections::types::{
        command::{Command, RETURN_PREVIOUS},
        error::Error,
        value::Value,
        version::Version,
        wire::put_number,
    },
    groups::{
        Access, CallAbort, CallOutcome, EncodedCall, Index, InvalidCall, Kind as CallKind, OnceKey,
        Reply,
        member::caller::StartedCall,
        services::clients::{ReadOptions, WeakReads, read_collection},
    },
    schema::EncodeError,
};

/// Encodes a command for this field number. `put` appends the body.
pub(super) fn encode(
    field: u32,
    put: impl FnOnce(&mut BytesMut) -> Result<(), EncodeError>,
) -> EncodedWrite {
    let mut command = BytesMut::new();
    put_number(&mut command, u64::from(field));
    put(&mut command)?;
    Ok(command.freeze())
}

/// What a handle adds to each of its writes.
#[derive(Clone, Copy, Default)]
pub(crate) struct WriteOptions<'a> {
    pub(crate) key: Option<&'a OnceKey>,
    /// `None` for the group's.
    pub(crate) timeout: Option<Duration>,
}

/// A field of a store. Clones share the store.
#[derive(derive_more::Debug)]
pub struct Port<K: CollectionKind> {
    store: Arc<Store>,
    field: u32,
    /// The key of every write through this port.
    key: Option<OnceKey>,
    /// `None` for the group's timeouts.
    timeout: Option<Duration>,
    #[debug(skip)]
    pub(crate) weak: Option<WeakReads>,
    #[debug(skip)]
    kind: PhantomData<fn() -> K>,
    /// Keeps the state alive that the field's handles share, for kinds that need it.
    #[debug(skip)]
    shared: Arc<OnceLock<Arc<dyn Any + Send + Sync>>>,
}

impl<K: CollectionKind> Port<K> {
    /// Identifies the value that this command reads.
    pub(crate) fn read_id(&self, read: &[u8]) -> ReadId {
        ReadId::new(self.field, read)
    }

    pub(crate) fn new(store: Arc<Store>, field: u32) -> Self {
        Self {
            store,
            field,
            key: None,
            timeout: None,
            weak: None,
            kind: PhantomData,
            shared: Arc::default(),
        }
    }

    pub(crate) fn store(&self) -> &Arc<Store> {
        &self.store
    }

    pub(crate) fn with_key(&self, key: OnceKey) -> Self {
        Self { key: Some(key), ..self.clone() }
    }

    #[must_use]
    pub(crate) fn with_timeout(self, timeout: Option<Duration>) -> Self {
        Self { timeout, ..self }
    }

    pub(crate) fn options(&self) -> WriteOptions<'_> {
        WriteOptions { key: self.key.as_ref(), timeout: self.timeout }
    }

    /// Returns the field number.
    pub(crate) fn field(&self) -> u32 {
        self.field
    }

    /// Returns the field's name, which is empty for a stand-alone collection.
    pub(crate) fn name(&self) -> &'static str {
        self.store.names[self.field as usize]
    }

    /// Returns the state that all handles of the field share. Each kind must use a single type `S`.
    pub(crate) fn shared<S: Default + Send + Sync + 'static>(&self) -> Arc<S> {
        let shared = self.shared.get_or_init(|| self.store.shared::<S>(self.field));
        shared.clone().downcast().expect("each kind asks for one type")
    }

    /// Calls `read` with the current state.
    #[inline]
    pub(crate) fn read<R>(&self, read: impl FnOnce(&K::State) -> R) -> R {
        read(self.store.published.load().state::<K>(self.field))
    }

    /// Returns a clone of the current state, and its version.
    pub(crate) fn keep(&self) -> (K::State, Version) {
        let root = self.store.published.root();
        (root.state::<K>(self.field).clone(), Version(root.version()))
    }

    pub(crate) fn version(&self) -> Version {
        Version(self.store.published.load().version())
    }

    pub(crate) fn buffer(&self) -> Arc<ChangeBuffer<K::Event>> {
        self.store.published.buffer::<K>(self.field)
    }

    /// Encodes a command for this field.
    pub(crate) fn command(&self, command: &impl Command) -> EncodedWrite {
        self.encode(|out| command.put(out, self.store.life))
    }

    /// Encodes a command for this field that also returns the previous value.
    pub(crate) fn command_returning_previous(&self, command: &impl Command) -> EncodedWrite {
        self.encode(|out| {
            let op = out.len();
            command.put(out, self.store.life)?;
            out[op] |= RETURN_PREVIOUS;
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
    pub(crate) fn write<T: Value>(&self, value: T, command: EncodedWrite) -> Writing<Version, T> {
        let checked = self.store.check_sent(&value).and(command);
        self.store.write(value, checked, self.options())
    }

    /// Like `write`, for a command that lacks only the field number.
    pub(crate) fn write_encoded(&self, body: &[u8]) -> Writing<Version, ()> {
        self.store.write_encoded(self.field, body, self.options())
    }

    /// Like `write`, and also decodes the response.
    pub(crate) fn request<T: Value, A: DeserializeOwned + 'static>(
        &self,
        value: T,
        command: EncodedWrite,
    ) -> Writing<(Version, A), T> {
        let checked = self.store.check_sent(&value).and(command);
        self.store.call(
            value,
            checked,
            self.options(),
            CallKind::Response,
            |store, version, reply, value| {
                // This should not fail: a response arrives in this node's own types.
                let response =
                    store.within_zone(|| reply.decode()).map_err(|_| Error::Refused(value))?;
                Ok((version, response))
            },
        )
    }

    /// Like `write`, for a command that responds with whether it had an effect. `unchanged` makes the
    /// error if it had none.
    pub(crate) fn write_if<T: Value>(
        &self,
        value: T,
        command: EncodedWrite,
        unchanged: fn(T) -> Error<T>,
    ) -> Writing<Version, T> {
        let checked = self.store.check_sent(&value).and(command);
        self.store.call(
            value,
            checked,
            self.options(),
            CallKind::Response,
            move |_, version, reply, value| match reply.decode() {
                Ok(true) => Ok(version),
                Ok(false) => Err(unchanged(value)),
                Err(_) => Err(Error::Refused(value)),
            },
        )
    }
}

impl Store {
    /// On a client: has a member run a command on a copy of its state, and returns the response.
    pub(crate) async fn read_remote(
        &self,
        command: EncodedWrite,
        options: ReadOptions<'_>,
        timeout: Option<Duration>,
    ) -> Result<Bytes, Error<()>> {
        let command = command.map_err(|error| Error::Encoding((), error))?;
        let client = self.client().ok_or(Error::NetworkDown)?;

        let attempt = || async {
            let response = read_collection(&client.connection, command.clone(), options).await;
            (response != Err(CallOutcome::Offline)).then_some(response)
        };

        let response = match timeout {
            Some(timeout) => Box::pin(self.core.repeat_read(timeout, attempt)).await,
            None => self.core.tasks().until_cancelled(attempt()).await.flatten(),
        };
        match response {
            Some(response) => response.map_err(|outcome| error_of(&self.core, outcome, ())),
            None if self.core.tasks().token().is_cancelled() => Err(Error::NetworkDown),
            None => Err(Error::Offline((), self.core.cause(Access::StrongRead))),
        }
    }

    /// Submits an encoded command that includes its field number, and ignores its response.
    pub(crate) fn write<T: Clone + Send + Sync + 'static>(
        self: &Arc<Self>,
        value: T,
        command: EncodedWrite,
        options: WriteOptions<'_>,
    ) -> Writing<Version, T> {
        self.call(value, command, options, CallKind::Execute, |_, version, _, _| Ok(version))
    }

    fn write_encoded(
        self: &Arc<Self>,
        field: u32,
        body: &[u8],
        options: WriteOptions<'_>,
    ) -> Writing<Version, ()> {
        let command = encode(field, |out| {
            out.extend_from_slice(body);
            Ok(())
        });
        self.write((), command, options)
    }

    /// Submits an encoded command that includes its field number. `finish` reads its response.
    pub(super) fn call<R: 'static, T: Clone + Send + Sync + 'static>(
        self: &Arc<Self>,
        value: T,
        command: EncodedWrite,
        options: WriteOptions<'_>,
        kind: CallKind,
        finish: impl FnOnce(&Self, Version, Reply, T) -> Result<R, Error<T>> + Send + Sync + 'static,
    ) -> Writing<R, T> {
        self.start_write(command, options, kind).into_writing(kind, value, finish)
    }

    fn start_write(
        self: &Arc<Self>,
        command: EncodedWrite,
        options: WriteOptions<'_>,
        kind: CallKind,
    ) -> WriteCall {
        let call = match command {
            Ok(command) => {
                self.track_presence(&command);
                let call = EncodedCall::One(command).with_timeout(options.timeout);
                self.core.submit_once(call, options.key, kind)
            }
            // The failure that has closed the store says more than one value does.
            Err(_) if self.core.queue().is_closed() || self.core.failure().is_some() => {
                return WriteCall::Ended(Error::ended(&self.core));
            }
            Err(error) => Err(InvalidCall::Encoding(error)),
        };

        // The future of a write keeps the collection open.
        WriteCall::Started { call, store: self.clone() }
    }
}

/// A write without the caller's value, so that the wait for it is compiled only once.
enum WriteCall {
    Started {
        call: Result<StartedCall, InvalidCall>,
        store: Arc<Store>,
    },
    /// The response did not arrive in time.
    Late {
        store: Arc<Store>,
        call: PendingCall,
    },
    /// The write was not submitted, and the store has ended with this error.
    Ended(Error<()>),
}

/// The result of one wait for a write.
enum WriteProgress {
    Applied {
        store: Arc<Store>,
        version: Version,
        reply: Reply,
    },
    /// The write can be awaited again.
    Timeout(WriteCall),
    /// The leader has refused it, for a cause that is still to be looked up.
    Full(Arc<Store>),
    Failed(Error<()>),
}

impl WriteCall {
    /// Returns the future of the write. `finish` reads its response.
    fn into_writing<R: 'static, T: Clone + Send + Sync + 'static>(
        self,
        kind: CallKind,
        value: T,
        finish: impl FnOnce(&Store, Version, Reply, T) -> Result<R, Error<T>> + Send + Sync + 'static,
    ) -> Writing<R, T> {
        Writing::new(async move {
            match self.wait(kind).await {
                WriteProgress::Applied { store, version, reply } => {
                    (finish(&store, version, reply, value), None)
                }
                WriteProgress::Timeout(rest) => {
                    let timeout = Error::Timeout(value.clone());
                    (Err(timeout), Some(rest.into_writing(kind, value, finish)))
                }
                WriteProgress::Full(store) => {
                    let cause = store.full_cause().await;
                    (Err(Error::Full(value, cause)), None)
                }
                WriteProgress::Failed(error) => (Err(with_value(error, value)), None),
            }
        })
    }

    /// Waits for the response, up to the write timeout.
    async fn wait(self, kind: CallKind) -> WriteProgress {
        match self {
            Self::Started { store, call: Ok(call) } => {
                let resolved = store.core.outcome_of(call, kind).await;
                WriteProgress::new(store, resolved)
            }
            Self::Started { call: Err(invalid), .. } => WriteProgress::Failed(refused(invalid, ())),
            Self::Late { store, call } => {
                let resolved = call.resume(kind).await;
                WriteProgress::new(store, resolved)
            }
            Self::Ended(error) => WriteProgress::Failed(error),
        }
    }
}

impl WriteProgress {
    fn new(store: Arc<Store>, resolved: Result<(u64, CallOutcome), CallAbort>) -> Self {
        match resolved {
            Ok((_, CallOutcome::Applied { index, reply })) => {
                Self::Applied { store, version: Version(index), reply }
            }
            Ok((id, CallOutcome::Timeout)) => {
                let call = PendingCall::new(store.core.clone(), id);
                Self::Timeout(WriteCall::Late { store, call })
            }
            Ok((_, CallOutcome::Full { .. })) => Self::Full(store),
            Ok((_, outcome)) => Self::Failed(error_of(&store.core, outcome, ())),
            Err(CallAbort::QueueFull) => {
                Self::Failed(error_of(&store.core, CallOutcome::Offline, ()))
            }
            Err(CallAbort::Ended) => Self::Failed(Error::ended(&store.core)),
        }
    }
}

impl<K: CollectionKind> Clone for Port<K> {
    fn clone(&self) -> Self {
        Self {
            store: self.store.clone(),
            field: self.field,
            key: self.key.clone(),
            timeout: self.timeout,
            weak: self.weak.clone(),
            kind: PhantomData,
            shared: self.shared.clone(),
        }
    }
}

/// A listener's position in the changes of a field.
pub(crate) struct Listener<K: CollectionKind> {
    port: Port<K>,
    buffer: Arc<ChangeBuffer<K::Event>>,
    position: Option<u64>,
    /// Changes up to this version are skipped.
    skip_until: Index,
}

impl<K: CollectionKind> Listener<K> {
    /// Creates a listener for the changes after `version`.
    pub(crate) fn after(port: Port<K>, version: Version) -> Self {
        let buffer = port.buffer();
        let is_reverted = port.store.published.is_reverted(version.0);
        let position = if is_reverted { None } else { buffer.position_after(version.0) };
        Self { port, buffer, position, skip_until: version.0 }
    }

    /// Returns the next change, if one is ready. If changes were dropped, returns the version after
    /// which the listener resumes as an error.
    pub(crate) fn next(&mut self) -> Option<Result<(Index, K::Event), Version>> {
        loop {
            let lookup = match &mut self.position {
                Some(position) => self.buffer.next(position),
                None => ChangeLookup::Lagged,
            };

            match lookup {
                ChangeLookup::Event(version, _) if version <= self.skip_until => {}
                ChangeLookup::Event(version, event) => return Some(Ok((version, event))),
                ChangeLookup::Nothing => return None,
                ChangeLookup::Lagged => {
                    // Changes published after the version is read are still in the buffer.
                    let version = self.port.version();
                    self.skip_until = version.0;
                    self.position = self.buffer.position_after(version.0);
                    return Some(Err(version));
                }
            }
        }
    }

    pub(crate) fn port(&self) -> &Port<K> {
        &self.port
    }
}
