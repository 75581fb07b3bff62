//! Functions: typed calls to whichever peer serves them.
//!
//! One node serves a function with a [`Handler`], others call it with a [`Caller`]. They meet by
//! the function's id: no address is given, and any number of nodes may serve the same one.
//!
//! ```
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> anyhow::Result<()> {
//! # let here = mosaik::Network::builder("function-docs").offline().build().await?;
//! # let there = mosaik::Network::builder("function-docs").offline().build().await?;
//! use mosaik::functions::CallContext;
//!
//! let shout = here.functions().handler().with_function_id("text.shout");
//! let _serving = shout.serve(async |text: String, _: CallContext| match text.is_empty() {
//!     false => Ok(text.to_uppercase()),
//!     true => Err("there is nothing to shout".to_owned()),
//! })?;
//!
//! // On another node:
//! let shout = there.functions().caller::<String, String, String>();
//! let shout = shout.with_function_id("text.shout").build();
//! assert_eq!(shout.call("hello".into()).await?, "HELLO");
//! # Ok(())
//! # }
//! ```

mod access;
mod budget;
pub mod caller;
mod config;
pub(crate) mod context;
mod contract;
mod credit;
mod def;
mod error;
#[cfg(any(test, feature = "fuzzing"))]
pub(crate) mod fuzzing;
pub mod handler;
mod meter;
mod protocol;
mod registry;
pub(crate) mod report;
mod served;
mod status;
mod suspects;
mod unlisted;

use std::{fmt, sync::Arc};

pub(crate) use self::{
    caller::stage::{AttemptError, StageCaller, StageResponse},
    context::{ItemAttempt, ItemId},
    unlisted::{HandlerPool, PeerCaller, UnlistedHandler, UnlistedOptions},
};
use self::{
    caller::{CallerState, HandlerLiveness, MismatchLog, ResolutionCache},
    meter::RejectedCallsMeter,
    registry::FunctionRegistry,
    report::HandlerReport,
};
pub use self::{
    caller::{handle::Caller, responses::Responses},
    config::{Config, ConfigBuilder, ConfigBuilderError},
    context::CallContext,
    def::Function,
    error::{CallError, ErrorText},
    handler::handle::Handler,
    protocol::{Response, Streamed},
    status::When,
};
use crate::{
    discovery::Discovery,
    lifecycle::Shutdown,
    system::{random::Random, tasks::Tasks},
    telemetry::Meters,
    tickets::Zones,
    transport::{Exchange, StreamKind, Transport},
    util::weak_list::WeakList,
};
pub use crate::{eligibility::Preference, id::FunctionId};

/// The dependencies of [`Functions`].
#[derive(Debug)]
pub(crate) struct FunctionsParts {
    /// Not yet listening: the handler of calls is set here.
    pub(crate) transport: Transport,
    pub(crate) discovery: Discovery,
    /// Cancelled before the connections are closed.
    pub(crate) tasks: Tasks,
    pub(crate) random: Random,
    pub(crate) config: Config,
    pub(crate) shutdown: Shutdown,
    pub(crate) telemetry: Meters,
    pub(crate) zones: Zones,
}

/// The functions of a node: where they are served and called. Cheap to clone.
///
/// It is handed out by the network.
#[derive(Clone)]
pub struct Functions(Arc<FunctionsState>);

struct FunctionsState {
    transport: Transport,
    discovery: Discovery,
    tasks: Tasks,
    random: Random,
    config: Config,
    telemetry: Meters,
    registry: Arc<FunctionRegistry>,
    callers: WeakList<CallerState>,
    liveness: Arc<HandlerLiveness>,
    mismatches: MismatchLog,
    streams: credit::OpenStreams,
    resolutions: ResolutionCache,
    zones: Zones,
}

impl Functions {
    /// Starts to serve incoming calls.
    pub(crate) fn start(parts: FunctionsParts) -> Self {
        let FunctionsParts {
            transport,
            discovery,
            tasks,
            random,
            config,
            telemetry,
            zones,
            shutdown,
        } = parts;

        let rejected = Arc::new(RejectedCallsMeter::default());
        telemetry.add(rejected.clone());
        let registry =
            Arc::new(FunctionRegistry::new(discovery.clone(), rejected, *tasks.ids(), shutdown));

        // The transport never drops its handlers: a strong reference would form a cycle.
        let known = Arc::downgrade(&registry);
        transport.serve(StreamKind::Call, move |link, send, recv| {
            let known = known.clone();
            async move {
                if let Some(registry) = known.upgrade() {
                    let caller = link.peer();
                    let exchange = Exchange::new(StreamKind::Call, link, (send, recv));
                    registry.handle_call(&caller, exchange).await;
                }
            }
        });

        let known = Arc::downgrade(&registry);
        transport.serve(StreamKind::KeptCalls, move |link, send, recv| {
            let known = known.clone();
            async move {
                let (known, caller) = (&known, &link.peer());
                let serve = |exchange| async move {
                    if let Some(registry) = known.upgrade() {
                        registry.handle_call(caller, exchange).await;
                    }
                };
                link.serve_kept((send, recv), serve).await;
            }
        });

        Self(Arc::new(FunctionsState {
            liveness: HandlerLiveness::start(&transport, &discovery, &tasks),
            transport,
            discovery,
            tasks,
            random,
            config,
            telemetry,
            registry,
            callers: WeakList::default(),
            mismatches: MismatchLog::default(),
            streams: credit::OpenStreams::default(),
            resolutions: ResolutionCache::default(),
            zones,
        }))
    }

    /// Removes all functions from the node's record, so that callers turn to other handlers. Returns
    /// true if the node has ever served one.
    pub(crate) fn withdraw(&self) -> bool {
        for function in self.0.registry.served() {
            // A removal cannot make the record too large.
            let _ = self.0.discovery.remove_function(function);
        }
        self.0.registry.has_served()
    }

    /// Begins to build a handler. The types are inferred from the
    /// [closure](handler::Builder::serve).
    pub fn handler<Req, Res, E>(&self) -> handler::Builder<'_, Req, Res, E> {
        handler::Builder::new(self, None)
    }

    /// Begins to build a caller of a function that takes `Req` and returns `Res` or its own error
    /// `E`. If it responds with a stream, `Res` is [`Streamed`].
    pub fn caller<Req, Res, E>(&self) -> caller::Builder<'_, Req, Res, E> {
        caller::Builder::new(self, None)
    }

    /// Begins to build a caller of a function that is [written as a type](Function).
    pub fn caller_for<F: Function>(&self) -> caller::Builder<'_, F::Req, F::Res, F::Err> {
        caller::Builder::new(self, Some(F::signature()))
    }
}

impl fmt::Debug for Functions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Functions")
            .field("served", &self.0.registry.served())
            .finish_non_exhaustive()
    }
}
