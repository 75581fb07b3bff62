//! Methods shared by the handles of all collections.

/// Implements the shared methods for a collection. Takes its generics in brackets, their names in
/// brackets, its kind and its command type.
macro_rules! handle {
    ([$($generics:tt)*] $name:ident [$($args:ident),*] of $kind:ty, $command:ty) => {
        impl<$($generics)*> $name<$($args,)* true> {
            /// Opens the collection for reading and writing. Returns at once; earlier writes are
            /// visible when it is [online](crate::collections::When::online).
            ///
            /// All nodes that open a collection of this kind under the same id share it; on one
            /// node all handles share one replica. It is opened with [the
            /// defaults](crate::collections::CollectionConfig).
            ///
            /// Dropping the node's last handle closes the collection there, once its pending writes are
            /// applied or have timed out, which is logged. A node that opens both a reader and a writer
            /// remains a writer until it drops both.
            #[must_use]
            pub fn new(network: &crate::network::Network, store_id: impl Into<crate::id::UniqueId>) -> Self {
                Self::new_with_config(network, store_id, crate::collections::CollectionConfig::default())
            }

            /// The same as `new`.
            #[must_use]
            pub fn writer(network: &crate::network::Network, store_id: impl Into<crate::id::UniqueId>) -> Self {
                Self::new(network, store_id)
            }

            /// Like `new`, with custom tickets, quorum or timeouts. If a node opens several
            /// handles, the options of the first apply, and the others must require the same
            /// tickets and quorum.
            #[must_use]
            pub fn new_with_config(
                network: &crate::network::Network,
                store_id: impl Into<crate::id::UniqueId>,
                config: impl Into<crate::collections::CollectionConfig>,
            ) -> Self {
                Self { port: crate::collections::handles::handle::open(network, store_id.into(), config.into(), crate::collections::StoreRole::Writer) }
            }

            /// The same as `new_with_config`.
            #[must_use]
            pub fn writer_with_config(
                network: &crate::network::Network,
                store_id: impl Into<crate::id::UniqueId>,
                config: impl Into<crate::collections::CollectionConfig>,
            ) -> Self {
                Self::new_with_config(network, store_id, config)
            }

            /// Opens the collection for reading only: this node never votes, and is online only
            /// while there are writers. The handle has `IS_WRITER = false`, and no write methods.
            ///
            /// If all writers of a collection in memory are gone, the next one starts empty. Readers
            /// discard their old data 15 s after that, or at once if it has the node id of the old
            /// writer.
            ///
            /// # Many readers
            /// The first readers are observers. Once the group has 16 members, or 1% of all nodes if
            /// that is more, each further reader *tails* a member: it fetches a snapshot and all later
            /// changes from it. With fewer than half that many members, tailing readers become
            /// observers. Crashed nodes count until discovery reports their departure. During a change
            /// of role the reader is offline, but its copy stays readable.
            ///
            /// A tailing reader needs the same tickets as an observer, and differs in this:
            ///
            /// - It keeps its copy in memory, even if the collection is on disk.
            /// - Its `staleness` reaches 2 s while nothing is written.
            /// - If its member is silent for 2.9 s, it looks for another. It goes offline if it finds
            ///   none within 0.9 s. These times assume default settings and a fast link.
            /// - It reports `NoWriters` after 10 s without a member to tail, since it cannot tell
            ///   unreachable writers from none.
            /// - It becomes and stays an observer if you call `backup`, or a topic's `subscribe`,
            ///   `subscribe_or_wait` or `end`.
            #[must_use]
            pub fn reader(
                network: &crate::network::Network,
                store_id: impl Into<crate::id::UniqueId>,
            ) -> $name<$($args,)* false> {
                Self::reader_with_config(network, store_id, crate::collections::CollectionConfig::default())
            }

            /// Like `reader`, with options. Pass those that the writers use.
            #[must_use]
            pub fn reader_with_config(
                network: &crate::network::Network,
                store_id: impl Into<crate::id::UniqueId>,
                config: impl Into<crate::collections::CollectionConfig>,
            ) -> $name<$($args,)* false> {
                $name { port: crate::collections::handles::handle::open(network, store_id.into(), config.into(), crate::collections::StoreRole::Reader) }
            }

            /// Opens a [client](crate::collections::CollectionClient), which holds no replica and takes no
            /// member's place.
            #[must_use]
            pub fn client(
                network: &crate::network::Network,
                store_id: impl Into<crate::id::UniqueId>,
            ) -> crate::collections::CollectionClient<Self> {
                Self::client_with_config(network, store_id, crate::collections::CollectionConfig::default())
            }

            /// Like `client`, with options. Pass those that the writers use.
            #[must_use]
            pub fn client_with_config(
                network: &crate::network::Network,
                store_id: impl Into<crate::id::UniqueId>,
                config: impl Into<crate::collections::CollectionConfig>,
            ) -> crate::collections::CollectionClient<Self> {
                let role = crate::collections::StoreRole::Client;
                let port = crate::collections::handles::handle::open(network, store_id.into(), config.into(), role);
                crate::collections::CollectionClient(crate::collections::Writes(Self { port }))
            }

            /// Returns the writes with a [key](crate::groups::OnceKey): a strict collection applies one write
            /// for it, and gives the first response to every repetition.
            pub fn once(&self, key: impl Into<crate::groups::OnceKey>) -> crate::collections::Writes<Self> {
                crate::collections::Writes(Self { port: self.port.with_key(key.into()) })
            }

            /// Executes a command like the method of the same name, but returns only the version.
            ///
            /// # Errors
            /// See [`Error`](crate::collections::Error).
            pub fn execute(
                &self,
                command: $command,
            ) -> crate::collections::Writing<crate::collections::Version, $command> {
                self.port.execute(command)
            }

            /// Executes commands atomically and in order: they become visible together, with one
            /// version. An empty list returns the current version and creates no log entry.
            ///
            /// # Errors
            /// See [`Error`](crate::collections::Error). Either all commands are applied or none.
            pub fn execute_many(
                &self,
                commands: std::vec::Vec<$command>,
            ) -> crate::collections::Writing<crate::collections::Version, std::vec::Vec<$command>> {
                self.port.execute_many(commands)
            }
        }

        impl<$($generics)*> crate::collections::Writes<$name<$($args,)* true>> {
            /// Executes commands atomically and in order.
            pub fn execute_many(
                &self,
                commands: std::vec::Vec<$command>,
            ) -> crate::collections::Writing<crate::collections::Version, std::vec::Vec<$command>> {
                self.writer().execute_many(commands)
            }
        }

        impl<$($generics)*> crate::collections::CollectionClient<$name<$($args,)* true>> {
            /// Returns the writes with a [key](crate::groups::OnceKey), as `once` of a writer does.
            pub fn once(
                &self,
                key: impl Into<crate::groups::OnceKey>,
            ) -> crate::collections::Writes<$name<$($args,)* true>> {
                self.writer().once(key)
            }

            /// Returns a bookmark of the latest state that this client has written; `None` if it knows none.
            #[must_use]
            pub fn bookmark(&self) -> Option<crate::collections::Bookmark> {
                self.writer().bookmark()
            }

            /// Like [`Client::online`](crate::groups::Client::online).
            pub fn online(&self) -> crate::Wait<(), crate::groups::GroupFailure> {
                self.writer().when().online()
            }
        }

        impl<$($generics)*, const IS_WRITER: bool> $name<$($args,)* IS_WRITER> {
            /// Returns the conditions that can be awaited, such as being online.
            #[must_use]
            pub fn when(&self) -> &crate::collections::When {
                self.port.store().when()
            }

            /// Subscribes to lifecycle events from now on, such as the loss of quorum. Use
            /// `changes` for changes of the contents.
            ///
            /// A listener that falls more than 64 events behind loses the oldest and receives a
            /// `Lagged` error.
            #[must_use]
            pub fn events(&self) -> crate::collections::CollectionEvents {
                self.port.store().events()
            }

            /// Returns the version of the last write that is visible on this node.
            #[must_use]
            pub fn version(&self) -> crate::collections::Version {
                self.port.version()
            }

            /// Returns `version` together with its incarnation; `None` while this node has no copy, or
            /// replaces it.
            #[must_use]
            pub fn bookmark(&self) -> Option<crate::collections::Bookmark> {
                self.port.store().bookmark()
            }

            /// Waits until all writes up to a bookmark are visible on this node. Cancel safe.
            ///
            /// # Errors
            /// If this node is online in another incarnation, or the collection has ended on it.
            pub async fn reach_bookmark(
                &self,
                bookmark: crate::collections::Bookmark,
            ) -> Result<(), crate::collections::BookmarkError> {
                self.port.store().reach_bookmark(bookmark).await
            }

            /// Returns the id of the consensus group that replicates the collection.
            #[must_use]
            pub fn group_id(&self) -> &crate::id::GroupId {
                self.port.store().id()
            }
        }

        crate::collections::handles::operate::operations!([$($generics)*] $name [$($args),*]);

        impl<$($generics)*, const IS_WRITER: bool> Clone for $name<$($args,)* IS_WRITER> {
            fn clone(&self) -> Self {
                Self { port: self.port.clone() }
            }
        }

        impl<$($generics)*, const IS_WRITER: bool> crate::groups::WithTimeout for $name<$($args,)* IS_WRITER> {
            fn with_timeout(&self, timeout: std::time::Duration) -> Self {
                Self { port: self.port.clone().with_timeout(Some(timeout)) }
            }
        }

        impl<$($generics)*, const IS_WRITER: bool> std::fmt::Debug for $name<$($args,)* IS_WRITER> {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.debug_struct(stringify!($name))
                    .field("group", &self.group_id())
                    .field("version", &self.version())
                    .finish_non_exhaustive()
            }
        }

        impl<$($generics)*, const IS_WRITER: bool> crate::collections::Handle
            for $name<$($args,)* IS_WRITER>
        {
            fn when(&self) -> &crate::collections::When {
                self.port.store().when()
            }
        }

        impl<$($generics)*, const IS_WRITER: bool> $name<$($args,)* IS_WRITER> {
            /// Returns a stream of the changes from now on. Until the collection is online, those
            /// include the earlier writes that it loads from its disk or from other nodes.
            ///
            /// The stream ends when the collection has ended on this node. It keeps the collection
            /// open. See [`Changes`](crate::collections::Changes).
            pub fn changes(&self) -> crate::collections::Changes<$kind> {
                self.changes_since(self.version())
            }

            /// Returns a stream of the changes after `version`. It begins with
            /// [`Lagged`](crate::collections::Lagged) if some are no longer buffered, or if this
            /// node's copy has gone back behind `version`. Call it once
            /// the collection is online: until then, earlier changes may follow a `Lagged`.
            pub fn changes_since(
                &self,
                version: crate::collections::Version,
            ) -> crate::collections::Changes<$kind> {
                crate::collections::Changes::new(self.port.clone(), version)
            }
        }
    };
}

use std::sync::Arc;

use crate::{
    collections::store::{
        CollectionKind, FieldKind, FieldSpec, Port, Store, StoreRole, StoreSpec,
        config::CollectionConfig, when::When,
    },
    id::UniqueId,
    network::Network,
};
pub(crate) use handle;

/// A handle of any collection.
#[diagnostic::on_unimplemented(message = "`{Self}` is not one of `mosaik::collections`")]
pub trait Handle: Send + Sync + 'static {
    /// Returns the conditions that can be awaited.
    fn when(&self) -> &When;
}

/// Resolves to the handle once it is online.
pub fn online<H: Handle>(handle: H) -> impl Future<Output = H> + Send + Sync + 'static {
    let online = handle.when().online();
    async move {
        online.await;
        handle
    }
}

/// Opens a stand-alone collection: a store with one field.
pub(crate) fn open<K: CollectionKind>(
    network: &Network,
    id: UniqueId,
    config: CollectionConfig,
    role: StoreRole,
) -> Port<K> {
    Port::new(open_store(network, id, &config, role, &K::name(), FieldKind::of::<K>()), 0)
}

/// The part of [`open`] that is not generic.
fn open_store(
    network: &Network,
    id: UniqueId,
    config: &CollectionConfig,
    role: StoreRole,
    kind_name: &str,
    kind: FieldKind,
) -> Arc<Store> {
    let fields = [FieldSpec { name: "", kind }];
    let version = config.version;
    let migrations = &config.migrations[..];
    let spec = StoreSpec { kind: kind_name, id, version, fields: &fields, migrations };
    Store::open(network, &spec, config, role)
}
