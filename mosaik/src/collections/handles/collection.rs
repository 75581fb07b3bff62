//! The fields of a replicated struct, and the support code for its macro.

use std::{any::TypeId, sync::Arc, time::Duration};

use crate::collections::store::CollectionKind;
use crate::{
    collections::{
        CollectionClient, CollectionConfig, CollectionEvents, Version, When, Writes, Writing,
        store::{
            FieldKind, FieldSpec, MigratedFields, Part, Port, Store, StoreMigration, StoreRole,
            StoreSpec, Transaction, TxCore, WriteOptions,
            collection::{Collection, StateOf},
        },
    },
    groups::{OnceKey, replica::format::DeclaredFormats},
    id::{GroupId, UniqueId},
    network::Network,
    schema::Sent,
    util::watching::{Watching, changes},
};

/// The name and kind of a field, used to open a replicated struct.
#[derive(Clone, Copy)]
#[allow(missing_debug_implementations, reason = "it consists of functions")]
pub struct Field(FieldSpec);

/// A field of this name and type.
#[must_use]
pub const fn field<C: Collection>(name: &'static str) -> Field {
    Field(FieldSpec { name, kind: FieldKind::of::<C::Kind>() })
}

/// Returns true if a field of this type needs a strict quorum.
#[must_use]
pub const fn is_strict<C: Collection>() -> bool {
    C::Kind::IS_STRICT
}

/// The plain value of a replicated struct, which its macro implements this for.
pub trait ReplicatedStruct: Sized + 'static {
    /// Returns the version, the fields and the migrations.
    fn declaration() -> StructDeclaration;

    /// Takes the value out of a snapshot.
    fn of(snapshot: &Snapshot) -> Self;

    /// Returns the states of the fields.
    fn fields(&self) -> MigratedFields;
}

/// The version and the fields of a replicated struct, and those that it migrates from.
#[allow(missing_debug_implementations, reason = "it consists of functions")]
#[must_use]
pub struct StructDeclaration {
    version: u32,
    fields: Vec<FieldSpec>,
    migrations: Vec<StoreMigration>,
}

impl StructDeclaration {
    /// Declares a struct without migrations.
    pub fn new(version: u32, fields: &[Field]) -> Self {
        Self {
            version,
            fields: fields.iter().map(|field| field.0).collect(),
            migrations: Vec::new(),
        }
    }

    /// Adds the migration from the previous declaration, and those of that one.
    pub fn migrate<Old: ReplicatedStruct, New: ReplicatedStruct>(
        mut self,
        convert: fn(Old) -> New,
    ) -> Self {
        // A struct that migrates from its own type would recurse without end. Its version is refused.
        let is_same_type = TypeId::of::<Old>() == TypeId::of::<New>();
        let Self { version, fields, migrations } = if is_same_type {
            Self { fields: self.fields.clone(), migrations: Vec::new(), ..self }
        } else {
            Old::declaration()
        };

        let result = self.fields.iter().map(|field| field.kind).collect();
        let convert = Arc::new(move |root| convert(Old::of(&Snapshot(root))).fields());
        self.migrations = migrations;
        self.migrations.push(StoreMigration { version, fields, result, convert });
        self
    }

    fn spec(&self, id: UniqueId) -> StoreSpec<'_> {
        let Self { version, fields, migrations } = self;
        StoreSpec { kind: "replicated", id, version: *version, fields, migrations }
    }

    /// Returns the formats that a writer declares.
    pub(crate) fn formats(&self) -> DeclaredFormats {
        self.spec(UniqueId::zero()).formats(None)
    }
}

/// Returns the formats that a writer of a stand-alone collection declares.
pub(crate) fn collection_formats<C: Collection>(config: &CollectionConfig) -> DeclaredFormats {
    let declaration = StructDeclaration::new(config.version, &[field::<C>("")]);
    StructDeclaration { migrations: config.migrations.clone(), ..declaration }.formats()
}

/// A replicated struct that is open.
#[derive(Clone, derive_more::Debug)]
#[debug("Replicated({store:?})")]
pub struct Replicated {
    store: Arc<Store>,
    /// `None` for the group's timeouts.
    timeout: Option<Duration>,
}

impl Replicated {
    /// Opens a replicated struct.
    #[must_use]
    pub fn open(
        network: &Network,
        id: UniqueId,
        declaration: &StructDeclaration,
        config: &CollectionConfig,
        role: StoreRole,
    ) -> Self {
        Self { store: Store::open(network, &declaration.spec(id), config, role), timeout: None }
    }

    /// See [`WithTimeout`](crate::groups::WithTimeout).
    #[must_use]
    pub fn with_timeout(&self, timeout: Duration) -> Self {
        Self { store: self.store.clone(), timeout: Some(timeout) }
    }

    fn options<'a>(&self, key: Option<&'a OnceKey>) -> WriteOptions<'a> {
        WriteOptions { key, timeout: self.timeout }
    }

    /// The writing handle of a field.
    #[must_use]
    pub fn writer<C: Collection>(&self, field: u32) -> C::Writer {
        C::writer_on(Port::new(self.store.clone(), field).with_timeout(self.timeout))
    }

    /// The reading handle of a field.
    #[must_use]
    pub fn reader<C: Collection>(&self, field: u32) -> C::Reader {
        C::reader_on(Port::new(self.store.clone(), field).with_timeout(self.timeout))
    }

    /// The client of a field.
    #[must_use]
    pub fn client<C: Collection>(&self, field: u32) -> CollectionClient<C::Writer> {
        CollectionClient(Writes(self.writer::<C>(field)))
    }

    /// All fields at one version.
    #[must_use]
    pub fn snapshot(&self) -> Snapshot {
        Snapshot(self.store.published().root())
    }

    /// Watches a value that `project` derives from a snapshot of all fields. Yields it now and
    /// whenever it changes.
    pub fn watch<T: Clone + PartialEq + Send + 'static>(
        &self,
        project: impl Fn(&Snapshot) -> T + Send + 'static,
    ) -> Watching<T> {
        let changes = changes(self.store.published().watch());
        let ended = self.store.core().tasks().token().clone();
        let published = self.store.published().clone();
        Watching::new(move || project(&Snapshot(published.root())), changes, ended)
    }

    /// A transaction that runs once it is awaited.
    pub fn transaction<R, F>(&self, run: F) -> Transaction<R, F>
    where
        F: Fn(&TxCore) -> Result<R, crate::collections::Abort>,
    {
        Transaction::new(self.store.clone(), self.timeout, run)
    }

    /// Executes a write. `part` returns its field and that field's command.
    pub fn execute<C: Sent + Clone + Send + Sync>(
        &self,
        command: C,
        part: fn(&C) -> Part<'_>,
    ) -> Writing<Version, C> {
        self.store.execute(command, part, self.options(None))
    }

    /// Executes several writes atomically.
    pub fn execute_many<C: Sent + Clone + Send + Sync>(
        &self,
        commands: Vec<C>,
        part: fn(&C) -> Part<'_>,
    ) -> Writing<Version, Vec<C>> {
        self.store.execute_many(commands, part, self.options(None))
    }

    /// Executes several writes atomically, and once for a key.
    pub fn execute_once<C: Sent + Clone + Send + Sync>(
        &self,
        key: OnceKey,
        commands: Vec<C>,
        part: fn(&C) -> Part<'_>,
    ) -> Writing<Version, Vec<C>> {
        self.store.execute_many(commands, part, self.options(Some(&key)))
    }

    /// Returns the conditions that can be awaited.
    #[must_use]
    pub fn when(&self) -> &When {
        self.store.when()
    }

    /// Subscribes to lifecycle events from now on.
    #[must_use]
    pub fn events(&self) -> CollectionEvents {
        self.store.events()
    }

    /// Returns the version that local reads currently see.
    #[must_use]
    pub fn version(&self) -> Version {
        Version(self.store.published().load().version())
    }

    /// Returns the id of the consensus group.
    #[must_use]
    pub fn group_id(&self) -> &GroupId {
        self.store.id()
    }
}

/// All fields of a replicated struct at one version.
#[allow(missing_debug_implementations, reason = "it is taken apart at once")]
pub struct Snapshot(Arc<crate::collections::store::Root>);

impl Snapshot {
    /// The state of a field.
    #[must_use]
    pub fn state<C: Collection>(&self, field: u32) -> StateOf<C> {
        self.0.state::<C::Kind>(field).clone()
    }
}

/// Defines the transaction view of a collection type and implements `Collection` for that type.
macro_rules! in_transactions {
    (
        $(#[$doc:meta])*
        $tx:ident [$($params:ident),*], [$($generics:tt)*] $name:ident [$($args:ident),*] of $kind:ty,
        $command:ty
    ) => {
        $(#[$doc])*
        ///
        /// The view shows the state at the start of the transaction plus the transaction's own
        /// writes. If anything read through it has changed by the time the transaction is applied,
        /// the transaction runs again. Data that is only written causes no conflict.
        #[derive(Clone, Copy)]
        pub struct $tx<'t, $($params),*>(
            crate::collections::store::FieldTx<'t>,
            std::marker::PhantomData<fn() -> ($($params,)*)>,
        );

        impl<$($params),*> std::fmt::Debug for $tx<'_, $($params),*> {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.debug_tuple(stringify!($tx)).field(&self.0).finish()
            }
        }

        impl<$($generics)*, const IS_WRITER: bool> crate::collections::Collection
            for $name<$($args,)* IS_WRITER>
        {
            type Kind = $kind;
            type Writer = $name<$($args,)* true>;
            type Reader = $name<$($args,)* false>;
            type Tx<'a> = $tx<'a, $($params),*>;
            type Command = $command;

            fn writer_on(port: crate::collections::store::Port<$kind>) -> Self::Writer {
                $name { port }
            }

            fn reader_on(port: crate::collections::store::Port<$kind>) -> Self::Reader {
                $name { port }
            }

            fn tx(core: &crate::collections::store::TxCore, field: u32) -> Self::Tx<'_> {
                $tx(crate::collections::store::FieldTx::new(core, field), std::marker::PhantomData)
            }
        }
    };
}

pub(crate) use in_transactions;
