//! Migrations from the earlier versions of a store's fields.

use std::sync::Arc;

use bytes::Bytes;

use super::{
    field::{FieldState, TypedFieldState},
    format::declared_formats,
    kind::CollectionKind,
    machine::StoreMachine,
    root::{PublishedStore, Root},
    spec::{FieldKind, FieldSpec},
};
use crate::{
    groups::{
        EarlierVersion, ErasedMachine, FrozenMachine, Index, replica::format::DeclaredFormats,
    },
    schema::sealed::{self, ZoneLabel},
    system::tasks::Tasks,
};

/// The states of a store's fields, as a migration returns them.
#[derive(Default)]
#[allow(missing_debug_implementations, reason = "it is encoded at once")]
pub struct MigratedFields(Vec<Arc<dyn FieldState>>);

impl MigratedFields {
    /// Adds the next field.
    #[must_use]
    pub fn push<K: CollectionKind>(mut self, state: K::State) -> Self {
        self.0.push(Arc::new(TypedFieldState::<K>(state)));
        self
    }
}

type ConvertFields = dyn Fn(Arc<Root>) -> MigratedFields + Send + Sync;

/// An earlier version of a store, and the conversion of its state to the next.
#[derive(Clone)]
pub(crate) struct StoreMigration {
    pub(crate) version: u32,
    pub(crate) fields: Vec<FieldSpec>,
    /// The kinds of the fields that `convert` returns.
    pub(crate) result: Vec<FieldKind>,
    pub(crate) convert: Arc<ConvertFields>,
}

impl StoreMigration {
    /// Creates the migration of a stand-alone collection.
    pub(crate) fn of_one<Old: CollectionKind, New: CollectionKind>(
        version: u32,
        convert: fn(Old::State) -> New::State,
    ) -> Self {
        Self {
            version,
            fields: vec![FieldSpec { name: "", kind: FieldKind::of::<Old>() }],
            result: vec![FieldKind::of::<New>()],
            convert: Arc::new(move |root| {
                MigratedFields::default().push::<New>(convert(root.state::<Old>(0).clone()))
            }),
        }
    }

    /// Checks that each migration leads to the next, and the last to this version and these fields.
    pub(super) fn check(chain: &[Self], version: u32, fields: &[FieldSpec]) -> Result<(), String> {
        let next = chain.iter().skip(1).map(|step| (step.version, &step.fields[..]));
        for (step, (version, fields)) in chain.iter().zip(next.chain([(version, fields)])) {
            let from = step.version;
            if from >= version {
                return Err(format!(
                    "the migration from version {from} must lead to a higher one: raise `version`"
                ));
            }

            let returned = step.result.iter().map(|kind| (kind.kind)());
            let expected = fields.iter().map(|field| (field.kind.kind)());
            if !returned.eq(expected) {
                return Err(format!(
                    "the migration from version {from} must return the types of version {version}"
                ));
            }

            // The kind of a stand-alone collection is part of its group's id.
            if let ([old @ FieldSpec { name: "", .. }], [new]) = (&step.fields[..], fields)
                && let [old, new] = [old, new].map(|field| (field.kind.name)())
                && old != new
            {
                return Err(format!(
                    "a {old} cannot migrate to a {new}: open the {new} beside it, and copy the entries"
                ));
            }
        }
        Ok(())
    }

    pub(super) fn erase(&self, zone: Option<&'static ZoneLabel>) -> EarlierVersion {
        let DeclaredFormats { own: format, values, .. } =
            declared_formats(self.version, &self.fields);

        let step = self.clone();
        let host = move || Box::new(step.machine(zone).0.hide()) as Box<dyn ErasedMachine>;
        let step = self.clone();
        let convert = move |state: &[u8]| step.convert_state(state, zone);
        EarlierVersion { format, values, host: Arc::new(host), convert: Arc::new(convert) }
    }

    /// Converts an encoded state of this version to one of the next.
    fn convert_state(
        &self,
        state: &[u8],
        zone: Option<&'static ZoneLabel>,
    ) -> Result<Bytes, String> {
        let (mut machine, published) = self.machine(zone);
        machine.restore(state.into(), Index::zero()).map_err(|error| error.to_string())?;

        let MigratedFields(fields) = sealed::within(zone, || (self.convert)(published.root()));
        let root = Arc::new(Root::new(Index::zero(), fields.into()));
        root.encode().map_err(|error| error.to_string())
    }

    /// Creates a machine of this version, with a published state that no handle reads.
    fn machine(&self, zone: Option<&'static ZoneLabel>) -> (StoreMachine, Arc<PublishedStore>) {
        let kinds = Vec::from_iter(self.fields.iter().map(|field| field.kind));
        let published = Arc::new(FieldKind::publish(&kinds));
        let names = self.fields.iter().map(|field| field.name).collect();
        let machine = StoreMachine::new(&kinds, published.clone(), Tasks::new());
        (machine.in_zone(zone).with_names(names), published)
    }
}
