//! Describes today's declarations for a lock file. The macros' expansions call this.

use std::{marker::PhantomData, ops::Deref, sync::Arc};

use super::entry::{KEY_ROLE, LockEntry, LockPart, QUERY_ROLES};
use crate::{
    collections::{Collection, CollectionConfig, ReplicatedStruct, collection_formats, roles_of},
    functions::Response,
    groups::{
        StateMachine,
        handles::typed::GroupStateStruct,
        machine_formats,
        replica::format::{DeclaredFormats, FormatPart},
    },
    id::UniqueId,
    schema::{Datum, Payload, Schema, checked_schema_of},
};

/// A declaration that a lock file can hold. One type may be of several [kinds](kind).
#[diagnostic::on_unimplemented(
    message = "`{Self}` is no declaration that a lock file can hold",
    label = "not a stream, function, group state, replicated struct or declared collection",
    note = "a type inside of those is checked with them; for a stream or collection that is opened by \
            its id, list a `#[mosaik::stream(datum = ..)]` or a `mosaik::collection!` of it"
)]
pub trait Lockable<Kind> {
    /// Describes it. Generated implementations are `#[inline]`, so that only tests compile them.
    fn declaration() -> LockDeclaration;
}

/// The words after `as`, for a type that is both a stream and something else.
#[allow(non_camel_case_types, reason = "users write them as keywords")]
pub mod kind {
    /// A `Datum`.
    #[derive(Debug)]
    pub enum stream {}

    /// A `#[group_state]`.
    #[derive(Debug)]
    pub enum group {}

    /// Any other declaration.
    #[derive(Debug)]
    pub enum declared {}
}

/// Describes `T`. The kind is inferred if it has only one.
pub fn declaration_of<T: Lockable<Kind>, Kind>(_: PhantomData<Kind>) -> LockDeclaration {
    T::declaration()
}

#[diagnostic::do_not_recommend]
impl<D: Datum> Lockable<kind::stream> for D {
    fn declaration() -> LockDeclaration {
        LockDeclaration::stream(&D::intent(), D::derived_stream_id(), D::schema())
    }
}

#[diagnostic::do_not_recommend]
impl<M: GroupStateStruct + StateMachine> Lockable<kind::group> for M {
    fn declaration() -> LockDeclaration {
        // A lock file has no fingerprint of commands and responses.
        let formats = machine_formats::<M>(M::VERSION, UniqueId::zero(), None);
        let mut declaration =
            LockDeclaration::of_formats(("group", M::INTENT, M::ID), formats, |_| {
                &["command", "response", "state"]
            });

        let schemas = [checked_schema_of::<M::Query>(), checked_schema_of::<M::QueryResult>()];
        let queries = QUERY_ROLES.iter().zip(schemas);
        let queries =
            queries.filter_map(|(role, schema)| Some(((*role).into(), schema.layout()?.clone())));
        let key = M::__shards()
            .and_then(|(shards, key)| Some((format!("{KEY_ROLE}{shards}"), key.layout()?.clone())));
        if let Some(part) = declaration.entry.parts.first_mut() {
            part.layouts.extend(queries.chain(key));
        }
        declaration
    }
}

/// A stream, function, group or collection as the program declares it today.
#[derive(Debug)]
pub struct LockDeclaration {
    pub(super) entry: LockEntry,
    /// `None` for a stream or a function.
    pub(super) formats: Option<DeclaredFormats>,
}

impl LockDeclaration {
    /// Describes a stream with items of this schema.
    pub fn stream(name: &str, id: impl Into<UniqueId>, item: Option<Arc<Schema>>) -> Self {
        let schemas = Vec::from_iter(item.map(|item| ("item", item)));
        Self::of_schemas(("stream", name, id.into()), &schemas)
    }

    /// Describes a function.
    pub fn function<Req, Res: Response<Req, E>, E>(name: &str, id: impl Into<UniqueId>) -> Self {
        Self::of_schemas(("function", name, id.into()), &Res::schemas())
    }

    /// Describes a replicated struct.
    pub fn replicated<S: ReplicatedStruct>(name: &str, id: UniqueId) -> Self {
        Self::of_formats(("struct", name, id), S::declaration().formats(), roles_of)
    }

    /// Describes a stand-alone collection with the version and the migrations of `config`.
    pub fn collection<C: Collection>(name: &str, id: UniqueId, config: &CollectionConfig) -> Self {
        let formats = collection_formats::<C>(config);
        let kind = formats.own.parts.first().map_or("collection", |part| &part.kind).to_owned();
        Self::of_formats((&kind, name, id), formats, roles_of)
    }

    fn of_schemas(title: (&str, &str, UniqueId), schemas: &[(&str, Arc<Schema>)]) -> Self {
        let layouts =
            schemas.iter().map(|(role, schema)| Some(((*role).into(), schema.layout()?.clone())));
        let layouts = layouts.collect::<Option<Vec<_>>>().filter(|all| !all.is_empty());
        let part = |layouts| LockPart { name: String::new(), kind: title.0.into(), layouts };
        Self { entry: entry(title, 0, Vec::from_iter(layouts.map(part))), formats: None }
    }

    fn of_formats(
        title: (&str, &str, UniqueId),
        formats: DeclaredFormats,
        roles: fn(&str) -> &'static [&'static str],
    ) -> Self {
        let part = |FormatPart { name, kind, layouts }: &FormatPart| {
            let layouts = roles(kind).iter().zip(layouts);
            let layouts = layouts.map(|(role, layout)| ((*role).into(), Arc::clone(layout)));
            LockPart { name: name.clone(), kind: kind.clone(), layouts: layouts.collect() }
        };
        let parts = formats.own.parts.iter().map(part).collect();
        Self { entry: entry(title, formats.own.version(), parts), formats: Some(formats) }
    }
}

fn entry(
    (kind, name, id): (&str, &str, UniqueId),
    version: u32,
    parts: Vec<LockPart>,
) -> LockEntry {
    LockEntry { kind: kind.into(), name: name.escape_debug().to_string(), id, version, parts }
}

/// Finds the schema of a named stream's items as its builders do: a [`Datum`]'s own, or else serde's.
#[derive(Debug)]
pub struct ItemSchema<T>(SerdeItemSchema<T>);

/// The fallback of [`ItemSchema`].
#[derive(Debug)]
pub struct SerdeItemSchema<T>(PhantomData<T>);

impl<T> ItemSchema<T> {
    /// The receiver of `__item_schema`, whose name no trait of a user has.
    pub const OF: Self = Self(SerdeItemSchema(PhantomData));
}

impl<T: Datum> ItemSchema<T> {
    /// Returns the type's own schema.
    pub fn __item_schema(&self) -> Option<Arc<Schema>> {
        T::schema()
    }
}

impl<T> Deref for ItemSchema<T> {
    type Target = SerdeItemSchema<T>;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl<T: Payload> SerdeItemSchema<T> {
    /// Returns the schema that serde gives.
    pub fn __item_schema(&self) -> Option<Arc<Schema>> {
        Some(checked_schema_of::<T>())
    }
}
