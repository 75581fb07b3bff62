//! Migrations from the earlier versions of a state machine.

use std::{any::TypeId, marker::PhantomData, sync::Arc};

use super::{MachineHost, StateMachine};
use crate::{
    groups::replica::format::{
        DeclaredFormats, Format, FormatPart, MachineValues, ValueCheck, description::MachineFormat,
        earlier::EarlierVersion, translate_machine,
    },
    id::UniqueId,
    schema::{
        checked_schema_of, json,
        sealed::{self, ZoneLabel},
    },
};

/// Returns an earlier version for a group, whose trust zone the machine's type may not name.
type VersionInZone = dyn Fn(Option<&'static ZoneLabel>) -> EarlierVersion + Send + Sync;

/// Converts the state of the previous version of a state machine; see [`StateMachine::migration`].
///
/// It needs the previous machine and not only its state, because a member applies the log with the
/// previous code until a majority of the voters has the new one. The group then converts its state at
/// one index of the log, on all members.
///
/// `#[group_state]` creates one from its option `migrate`. In a hand-written machine, whose previous
/// version was `Euros`:
///
/// ```no_run
/// # use mosaik::{Bytes, UniqueId, groups::{ApplyContext, decode_state, encode_state}};
/// # use mosaik::primitives::encoding::{DecodeError, EncodeError};
/// use mosaik::groups::{Migration, StateMachine};
///
/// # #[derive(Clone, Default)]
/// # struct Euros(u64);
/// # impl StateMachine for Euros {
/// #     type Command = u64;
/// #     type Response = ();
/// #     type Query = ();
/// #     type QueryResult = u64;
/// #     fn signature(&self) -> UniqueId { "shop.till".into() }
/// #     fn apply(&mut self, amount: u64, _: &ApplyContext) { self.0 += amount }
/// #     fn query(&self, (): ()) -> u64 { self.0 }
/// #     fn snapshot(&self) -> Result<Bytes, EncodeError> { encode_state(&self.0) }
/// #     fn restore(bytes: &[u8]) -> Result<Self, DecodeError> { decode_state(bytes).map(Self) }
/// # }
/// #[derive(Clone, Default)]
/// struct Cents(u64);
///
/// impl StateMachine for Cents {
/// #     type Command = u64;
/// #     type Response = ();
/// #     type Query = ();
/// #     type QueryResult = u64;
/// #     fn signature(&self) -> UniqueId { "shop.till".into() }
/// #     fn apply(&mut self, amount: u64, _: &ApplyContext) { self.0 += amount }
/// #     fn query(&self, (): ()) -> u64 { self.0 }
/// #     fn snapshot(&self) -> Result<Bytes, EncodeError> { encode_state(&self.0) }
/// #     fn restore(bytes: &[u8]) -> Result<Self, DecodeError> { decode_state(bytes).map(Self) }
///     fn version(&self) -> u32 {
///         1
///     }
///
///     fn migration() -> Option<Migration<Self>> {
///         Some(Migration::new(Euros::default(), |euros| Cents(euros.0 * 100)))
///     }
///
///     // The other items are as usual.
/// }
/// ```
#[derive(derive_more::Debug)]
#[debug("Migration {{ from: {:?} }}", Vec::from_iter(earlier.iter().map(|step| step(None).format.version())))]
pub struct Migration<M> {
    /// Oldest first.
    earlier: Vec<Box<VersionInZone>>,
    to: PhantomData<fn() -> M>,
}

impl<M: StateMachine> Migration<M> {
    /// Creates the migration from the version of `previous`, whose state does not matter. Like
    /// [`apply`](StateMachine::apply), `convert` must be deterministic. If the previous machine has a
    /// migration too, older states pass through both.
    pub fn new<Previous: StateMachine>(previous: Previous, convert: fn(Previous) -> M) -> Self {
        // A machine that migrates from its own type would recurse without end.
        let is_own_type = TypeId::of::<Previous>() == TypeId::of::<M>();
        let chain = if is_own_type { None } else { Previous::migration() };
        let mut earlier = chain.map(|chain| chain.earlier).unwrap_or_default();

        let previous = Arc::new(previous);
        earlier.push(Box::new(move |zone| {
            let start = previous.clone();
            EarlierVersion {
                values: values_of::<Previous>(),
                format: Arc::new(format_of::<Previous>(previous.version(), previous.schema())),
                host: Arc::new(move || Box::new(MachineHost::new((*start).clone()).in_zone(zone))),
                convert: Arc::new(move |state| {
                    let state = sealed::within(zone, || Previous::restore(state))
                        .map_err(|error| error.redacted().to_string())?;
                    let state = json::as_state(|| convert(state));
                    sealed::within(zone, || json::as_state(|| state.snapshot()))
                        .map_err(|error| error.redacted().to_string())
                }),
            }
        }));
        Self { earlier, to: PhantomData }
    }
}

/// Returns the formats of a state machine with this `version` and `schema`, and of its predecessors.
pub(crate) fn machine_formats<M: StateMachine>(
    version: u32,
    schema: UniqueId,
    zone: Option<&'static ZoneLabel>,
) -> DeclaredFormats {
    let earlier = M::migration().map(|migration| migration.earlier).unwrap_or_default();
    DeclaredFormats {
        own: Arc::new(format_of::<M>(version, schema)),
        values: values_of::<M>(),
        earlier: earlier.iter().map(|step| step(zone)).collect(),
        translate: translate_machine,
        role: Default::default(),
    }
}

fn values_of<M: StateMachine>() -> Arc<dyn ValueCheck> {
    Arc::new(MachineValues {
        command: Some(checked_schema_of::<M::Command>()),
        state: M::__state_schema(),
    })
}

fn format_of<M: StateMachine>(version: u32, schema: UniqueId) -> Format {
    let state = M::__state_schema();
    let fingerprint = state.as_ref().map(|schema| schema.fingerprint());
    let part = state.and_then(|state| {
        let schemas =
            [checked_schema_of::<M::Command>(), checked_schema_of::<M::Response>(), state];
        FormatPart::new("", "group", &schemas)
    });

    let format = Format::new(MachineFormat::new(version, schema, fingerprint), [part]);
    let compatible_with = M::__compatible_with().unwrap_or(format.version());
    Format { compatible_with, has_hook: M::__on_upgrade().is_some(), ..format }
}
