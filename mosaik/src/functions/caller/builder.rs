//! Options of a caller.

use std::{marker::PhantomData, sync::Arc, time::Duration};

use tokio::sync::watch;

use super::{
    Caller,
    candidates::{HandlerRequirements, HandlerTracker},
    search::CallerState,
};
use crate::{
    discovery::PeerInfo,
    eligibility::{self, Conditions, Preference, Preferences, Roster},
    functions::{
        Functions, When,
        contract::{Contract, FunctionAddress},
        meter::CallerMeter,
        protocol::{Response, prefix},
    },
    id::FunctionId,
    schema::{Fingerprint, Schema},
    tickets::{self, TicketValidator, ZoneRef},
};

type CallerOnlineWhen = dyn FnOnce(Conditions) -> Conditions + Send;

/// Builds a [`Caller`]; created by [`Functions::caller`].
///
/// ```no_run
/// # async fn example(network: mosaik::Network) -> anyhow::Result<()> {
/// use mosaik::functions::{Caller, Preference};
///
/// let builder = network.functions().caller().with_function_id("math.double");
/// let double: Caller<u64, u64> = builder.prefer(Preference::Spread).build();
/// assert_eq!(double.call(21).await?, 42);
/// # Ok(()) }
/// ```
#[derive(derive_more::Debug)]
#[must_use = "nothing is called before `build`"]
pub struct Builder<'f, Req, Res, E = ()> {
    #[debug(skip)]
    functions: &'f Functions,
    contract: Contract,
    preferences: Preferences,
    call_timeout: Duration,
    is_idempotent: bool,
    is_restricted: bool,
    #[debug(skip)]
    online_when: Box<CallerOnlineWhen>,
    #[debug(skip)]
    types: PhantomData<fn(Req) -> Result<Res, E>>,
}

impl<'f, Req, Res, E> Builder<'f, Req, Res, E> {
    pub(in crate::functions) fn new(
        functions: &'f Functions,
        function_id: Option<FunctionId>,
    ) -> Self {
        Self {
            functions,
            contract: Contract::of(function_id),
            preferences: Preferences::default(),
            call_timeout: functions.0.config.call_timeout,
            is_idempotent: false,
            is_restricted: false,
            online_when: Box::new(|conditions| conditions),
            types: PhantomData,
        }
    }

    /// The function's id. Default: one that follows from the names of the request and response
    /// types, so that it changes with a parameter or the name of a type.
    pub fn with_function_id(mut self, id: impl Into<FunctionId>) -> Self {
        self.contract.function_id = Some(id.into());
        self
    }

    /// Calls only peers for which this holds; of several, all must.
    pub fn require(mut self, holds: impl Fn(&PeerInfo) -> bool + Send + Sync + 'static) -> Self {
        self.contract.require(holds);
        self
    }

    /// Calls only peers one of whose tickets this validator passes. Handlers have to
    /// [name it](crate::functions::handler::Builder::require_handler_ticket) as well.
    pub fn require_ticket(mut self, validator: impl TicketValidator) -> Self {
        self.contract.of_handlers.push(tickets::required(validator));
        self
    }

    /// Declares the ticket that handlers require of callers. Only handlers that require it are
    /// found.
    pub fn require_caller_ticket(mut self, validator: impl TicketValidator) -> Self {
        self.contract.of_callers.push(tickets::required(validator));
        self
    }

    /// Puts this side into a trust zone: a [`TrustZone`](crate::tickets::TrustZone), or the name of
    /// one that is [defined](crate::Network::zones). Callers and handlers meet in the same zone
    /// only, and require of each other what it requires.
    pub fn zone(mut self, zone: impl Into<ZoneRef>) -> Self {
        self.contract.zone = Some(zone.into());
        self
    }

    /// Chooses among several handlers. Default: the nearest peer, or else this node. May be called more than once, see
    /// [`Preference`]. Another handler is called if the preferred ones refuse or cannot be reached.
    ///
    /// Before a call falls back to a handler without the preferred tag, or to its own node, a
    /// better handler gets up to 1 s to connect. Calls do not wait for one that has missed this
    /// time before, or whose connection has timed out.
    pub fn prefer(mut self, preference: Preference) -> Self {
        self.preferences.add(preference);
        self
    }

    /// Sets the timeout of a call. Default: that of the network, 30 s.
    pub const fn with_call_timeout(mut self, timeout: Duration) -> Self {
        self.call_timeout = timeout;
        self
    }

    /// Declares the function safe to call twice. A call that may have reached it, and whose
    /// response is lost, is then retried, at another handler if there is one.
    pub const fn idempotent(mut self) -> Self {
        self.is_idempotent = true;
        self
    }

    /// Declares that handlers have a `require`.
    #[doc(hidden)]
    pub const fn __restricted(mut self) -> Self {
        self.is_restricted = true;
        self
    }

    /// Sets the condition for being online. Default: an eligible peer serves the function.
    pub fn online_when(
        mut self,
        when: impl FnOnce(Conditions) -> Conditions + Send + 'static,
    ) -> Self {
        self.online_when = Box::new(when);
        self
    }

    /// Builds the caller, which starts to discover handlers.
    #[must_use]
    pub fn build(self) -> Caller<Req, Res, E>
    where
        Res: Response<Req, E>,
    {
        let functions = self.functions;
        let schema = Res::schema();
        let caller = self.build_with(schema.fingerprint(), Some(schema));
        functions.0.callers.add(&caller.core);
        caller
    }

    /// Builds a caller that presents this fingerprint of its types. Without their `schema` it
    /// converts nothing.
    pub(super) fn build_with(
        mut self,
        types: Fingerprint,
        schema: Option<Arc<Schema>>,
    ) -> Caller<Req, Res, E>
    where
        Res: Response<Req, E>,
    {
        let FunctionAddress { id, former_id, zone } =
            self.contract.enter::<Req, Res>(&self.functions.0.zones);
        let name = self.contract.name(id);
        let intent = self.contract.intent();
        let Contract { require, of_handlers, of_callers, .. } = self.contract;

        let inner = &self.functions.0;
        let former_handlers = former_id.map(|id| inner.discovery.function_peers(id));
        let roster = Roster::new(name.clone());
        let when = When::new(eligibility::When::new(roster.clone(), self.online_when));
        let (candidates, known) = watch::channel(Vec::new());
        let tracker = HandlerTracker {
            max_probed: usize::MAX,
            conditions: HandlerRequirements {
                name: name.clone(),
                require: require.clone(),
                validators: of_handlers.clone(),
                preferences: self.preferences.at(inner.transport.id()),
            },
            discovery: inner.discovery.clone(),
            tasks: inner.tasks.clone(),
            deltas: inner.discovery.function_peers(id).or(former_handlers),
            roster,
            candidates,
        };
        inner.tasks.spawn("functions.caller", tracker.run());

        let meter = Arc::new(CallerMeter::new(id, intent));
        inner.telemetry.add(meter.clone());

        let core = CallerState {
            former_id,
            types,
            layout_id: prefix(&schema.as_ref().map_or(types, |schema| schema.layout_id())),
            schema,
            call_timeout: self.call_timeout,
            is_idempotent: self.is_idempotent,
            require,
            validators: of_handlers,
            is_restricted: self.is_restricted || !of_callers.is_empty(),
            meter,
            ..CallerState::new::<Req, Res, E>(self.functions, id, name, zone, known)
        };
        Caller { core: Arc::new(core), when, types: PhantomData }
    }
}
