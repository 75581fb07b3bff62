//! What a handle reads and writes by: a store, and the number of a field.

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
    kind::Kind,
    outlet::{Heard, Outlet},
};
use crate::{
    collections::{
        command::{ANSWER, Command},
        error::Error,
        version::Version,
        wire::put_number,
    },
    groups::{Call, Index, Kind as CallKind, MAX_COMMAND_BYTES, Reply, Settled, Unmade, Unsettled},
    schema::{EncodeError, Sent, check_sent},
};

/// A command in bytes, field and all.
pub(crate) type Encoded = Result<Bytes, EncodeError>;

/// A command of the field with this number; `put` appends it.
pub(super) fn encode(
    field: u32,
    put: impl FnOnce(&mut BytesMut) -> Result<(), EncodeError>,
) -> Encoded {
    let mut command = BytesMut::new();
    put_number(&mut command, u64::from(field));
    put(&mut command).map(|()| command.freeze())
}

/// A field of a store. Clones share the store.
pub struct Port<K: Kind> {
    store: Arc<Store>,
    field: u32,
    kind: PhantomData<fn() -> K>,
    /// What clones have in common, for kinds that need it.
    shared: Arc<OnceLock<Arc<dyn Any + Send + Sync>>>,
}

impl<K: Kind> Port<K> {
    pub(crate) fn new(store: Arc<Store>, field: u32) -> Self {
        Self { store, field, kind: PhantomData, shared: Arc::default() }
    }

    pub(crate) fn store(&self) -> &Arc<Store> {
        &self.store
    }

    /// The number of its field.
    pub(crate) fn field(&self) -> u32 {
        self.field
    }

    /// What this port's clones have in common. There is one type of that for each kind.
    pub(crate) fn shared<S: Default + Send + Sync + 'static>(&self) -> Arc<S> {
        let shared = self.shared.get_or_init(|| Arc::new(S::default()));
        shared.clone().downcast().expect("each kind asks for one type")
    }

    /// Looks at the state as it is now.
    #[inline]
    pub(crate) fn read<R>(&self, read: impl FnOnce(&K::State) -> R) -> R {
        read(self.store.published.look().state::<K>(self.field))
    }

    /// The state as it is now, and its version.
    pub(crate) fn keep(&self) -> (K::State, Version) {
        let root = self.store.published.root();
        (root.state::<K>(self.field).clone(), Version(root.version()))
    }

    pub(crate) fn version(&self) -> Version {
        Version(self.store.published.look().version())
    }

    pub(crate) fn outlet(&self) -> Arc<Outlet<K::Event>> {
        self.store.published.outlet::<K>(self.field)
    }

    /// A command of this field.
    pub(crate) fn command(&self, command: &impl Command) -> Encoded {
        self.encode(|out| command.put(out, self.store.life))
    }

    /// The same, which also answers what was there before.
    pub(crate) fn asking(&self, command: &impl Command) -> Encoded {
        self.encode(|out| {
            let op = out.len();
            command.put(out, self.store.life)?;
            out[op] |= ANSWER;
            Ok(())
        })
    }

    /// A command of this field; `put` appends it.
    pub(crate) fn encode(
        &self,
        put: impl FnOnce(&mut BytesMut) -> Result<(), EncodeError>,
    ) -> Encoded {
        self.store.within_zone(|| encode(self.field, put))
    }

    /// Hands a command to the group, now; the future waits until it was applied here. `value` is
    /// given back with an error.
    pub(crate) fn write<T: Sent + Send + Sync>(
        &self,
        value: T,
        command: Encoded,
    ) -> impl Future<Output = Result<Version, Error<T>>> + Send + Sync + 'static + use<T, K> {
        let checked = check_sent(&value).and(command);
        let called = self.store.call(value, checked);
        async move { called.await.map(|(version, _, _)| version) }
    }

    /// The same, with the answer.
    pub(crate) fn ask<T: Sent + Send + Sync, A: DeserializeOwned>(
        &self,
        value: T,
        command: Encoded,
    ) -> impl Future<Output = Result<(Version, A), Error<T>>> + Send + Sync + 'static + use<T, A, K>
    {
        let checked = check_sent(&value).and(command);
        let (called, store) = (self.store.call(value, checked), self.store.clone());
        async move {
            let (version, reply, value) = called.await?;
            // Members whose elements look different do not take each other in.
            let answer = store.within_zone(|| reply.decode()).map_err(|_| Error::Refused(value))?;
            Ok((version, answer))
        }
    }
}

impl Store {
    /// Makes a call of a command that is encoded, field and all.
    pub(crate) fn call<T: Send + Sync + 'static>(
        self: &Arc<Self>,
        value: T,
        command: Encoded,
    ) -> impl Future<Output = Result<(Version, Reply, T), Error<T>>> + Send + Sync + 'static + use<T>
    {
        let made = match command {
            Ok(command) => self.core.make(Call::One(command), CallKind::Execute),
            Err(error) => Err(Unmade::Encoding(error)),
        };
        // Whoever waits for a write keeps the collection open.
        let store = self.clone();
        async move {
            let made = match made {
                Ok(made) => made,
                Err(unmade) => return Err(refused(unmade, value)),
            };
            match store.core.settle(made, CallKind::Execute).await {
                Ok((id, settled)) => outcome(settled, value, || store.core.queue().forget(id)),
                Err(Unsettled::NoRoom) => Err(Error::Offline(value)),
                Err(Unsettled::Ended) => Err(Error::NetworkDown),
            }
        }
    }
}

pub(super) fn refused<T>(unmade: Unmade, value: T) -> Error<T> {
    match unmade {
        Unmade::Encoding(error) => Error::Encoding(value, error),
        Unmade::TooLarge(size) => Error::TooLarge { value, size, limit: MAX_COMMAND_BYTES },
        Unmade::Empty | Unmade::TooMany => Error::Refused(value),
    }
}

fn outcome<T>(
    settled: Settled,
    value: T,
    forget: impl FnOnce(),
) -> Result<(Version, Reply, T), Error<T>> {
    match settled {
        Settled::Applied { index, reply } => Ok((Version(index), reply, value)),
        Settled::Offline => Err(Error::Offline(value)),
        Settled::Timeout => {
            // Nobody comes back for it.
            forget();
            Err(Error::Timeout(value))
        }
        Settled::Rejected { .. } | Settled::Skipped { .. } => Err(Error::Refused(value)),
        // It was written, but not applied here in time, or what was answered is not known.
        Settled::Lagging { .. } | Settled::Undecodable { .. } | Settled::Appended { .. } => {
            Err(Error::Timeout(value))
        }
        Settled::Lost => Err(Error::Lost(value)),
    }
}

impl<K: Kind> Clone for Port<K> {
    fn clone(&self) -> Self {
        Self { shared: self.shared.clone(), ..Self::new(self.store.clone(), self.field) }
    }
}

impl<K: Kind> fmt::Debug for Port<K> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Port").field("store", &self.store).field("field", &self.field).finish()
    }
}

/// A listener's place among the changes of a field.
pub(crate) struct Listener<K: Kind> {
    port: Port<K>,
    outlet: Arc<Outlet<K::Event>>,
    place: Option<u64>,
    /// Changes up to here are not told.
    heard: Index,
}

impl<K: Kind> Listener<K> {
    /// Hears of changes after this version.
    pub(crate) fn after(port: Port<K>, version: Version) -> Self {
        let outlet = port.outlet();
        let place = outlet.place_after(version.0);
        Self { port, outlet, place, heard: version.0 }
    }

    /// The next change, if there is one already; the version from which on it hears again, if some
    /// are not kept any more.
    pub(crate) fn next(&mut self) -> Option<Result<(Index, K::Event), Version>> {
        loop {
            let heard = match &mut self.place {
                Some(place) => self.outlet.next(place),
                None => Heard::Lagged,
            };
            match heard {
                Heard::Event(version, _) if version <= self.heard => {}
                Heard::Event(version, event) => return Some(Ok((version, event))),
                Heard::Nothing => return None,
                Heard::Lagged => {
                    // What is published after the version is read is still kept then.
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
