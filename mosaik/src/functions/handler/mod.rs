//! Serving a function.

pub(super) mod handle;

use std::{marker::PhantomData, sync::Arc};

use futures::{Stream, StreamExt};
use tokio::sync::Semaphore;

pub use super::served::Stats;
use super::{
    CallContext, Function, Functions, Handler, Streamed,
    contract::{Contract, FunctionAddress},
    protocol::Response,
    report::FunctionProfile,
    served::{FunctionOutput, ServedFunction, encode_response},
};
use crate::{
    discovery::{self, PeerInfo},
    id::FunctionId,
    schema::{
        EncodeError, Sent, encode_sent,
        sealed::{self, ZoneLabel},
    },
    tickets::{self, TicketValidator, ZoneRef},
    transport::CloseReason,
};

/// A failure to start serving a function. Nothing was changed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum BuilderError {
    /// This node serves a function with this id already.
    #[error("this node serves the function already")]
    AlreadyExists,
    /// The node cannot announce it.
    #[error("the function cannot be announced: {0}")]
    Announcement(#[from] discovery::Error),
}

/// Builds a [`Handler`]; created by [`Functions::handler`].
///
/// ```no_run
/// # async fn example(network: mosaik::Network) -> anyhow::Result<()> {
/// let builder = network.functions().handler::<u64, u64, ()>().with_function_id("math.double");
/// let _serving = builder.serve(|number, _context| async move { Ok(2 * number) })?;
/// # Ok(()) }
/// ```
#[derive(derive_more::Debug)]
#[must_use = "nothing is served before `serve`"]
pub struct Builder<'f, Req, Res, E = ()> {
    #[debug(skip)]
    functions: &'f Functions,
    contract: Contract,
    max_concurrent: Option<usize>,
    #[debug(skip)]
    types: PhantomData<fn(Req) -> Result<Res, E>>,
}

impl<'f, Req, Res, E> Builder<'f, Req, Res, E> {
    pub(super) fn new(functions: &'f Functions, function_id: Option<FunctionId>) -> Self {
        let contract = Contract::of(function_id);
        Self { functions, contract, max_concurrent: None, types: PhantomData }
    }

    /// The id by which callers find it. Default: one that follows from the names of the request and
    /// response types, so that it changes with a parameter or the name of a type.
    pub fn with_function_id(mut self, id: impl Into<FunctionId>) -> Self {
        self.contract.function_id = Some(id.into());
        self
    }

    /// Serves only callers for which this holds; of several, all must.
    pub fn require(mut self, holds: impl Fn(&PeerInfo) -> bool + Send + Sync + 'static) -> Self {
        self.contract.require(holds);
        self
    }

    /// Serves only callers one of whose tickets this validator passes. Callers have to
    /// [name it](super::caller::Builder::require_caller_ticket) as well.
    pub fn require_ticket(mut self, validator: impl TicketValidator) -> Self {
        self.contract.of_callers.push(tickets::required(validator));
        self
    }

    /// Declares the ticket that callers require of handlers. They find only handlers that declare
    /// it.
    pub fn require_handler_ticket(mut self, validator: impl TicketValidator) -> Self {
        self.contract.of_handlers.push(tickets::required(validator));
        self
    }

    /// Puts this side into a trust zone: a [`TrustZone`](crate::tickets::TrustZone), or the name of
    /// one that is [defined](crate::Network::zones). Callers and handlers meet in the same zone
    /// only, and require of each other what it requires.
    pub fn zone(mut self, zone: impl Into<ZoneRef>) -> Self {
        self.contract.zone = Some(zone.into());
        self
    }

    /// Limits the number of concurrent calls. Further calls are refused immediately, so that their
    /// callers try another handler. While it has items of a pipeline, they first wait for up to 3 s,
    /// so that every caller gets a share. Default: unlimited.
    pub fn with_max_concurrent(mut self, calls: usize) -> Self {
        self.max_concurrent = Some(calls);
        self
    }

    /// Serves the function with this closure, until the handle is dropped. It is in this
    /// node's catalog at return, then announced.
    ///
    /// The closure's future is dropped when the caller stops waiting. A panic is reported to the
    /// caller as a handler failure. The future starts in the task that reads that peer's calls, and
    /// moves to its own task if it is not ready at once: put long computations in
    /// [`spawn_blocking`](tokio::task::spawn_blocking).
    ///
    /// # Errors
    /// [`BuilderError::AlreadyExists`] if this node serves the function already, and
    /// [`BuilderError::Announcement`] if its record would become too large.
    pub fn serve<F, Fut>(self, serve: F) -> Result<Handler<Req, Res, E>, BuilderError>
    where
        Req: Sent + Send,
        Res: Sent + Send,
        E: Sent + Send,
        F: Fn(Req, CallContext) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<Res, E>> + Send + 'static,
    {
        self.run(serve, encode_response)
    }

    /// Serves a [`Function`] value, under its type's id unless another was set.
    ///
    /// # Errors
    /// See [`Builder::serve`].
    pub fn serve_fn<F>(mut self, function: F) -> Result<Handler<Req, Res, E>, BuilderError>
    where
        F: Function<Req = Req, Res = Res, Err = E>,
        Req: Sent + Send,
        Res: Sent + Send,
        E: Sent + Send,
    {
        self.contract.function_id.get_or_insert_with(F::signature);
        let function = Arc::new(function);
        self.serve(move |request, context| {
            let function = function.clone();
            async move { function.call(request, context).await }
        })
    }

    fn run<F, Fut, T>(
        mut self,
        serve: F,
        encode: fn(T, Option<&'static ZoneLabel>) -> Result<FunctionOutput, EncodeError>,
    ) -> Result<Handler<Req, Res, E>, BuilderError>
    where
        Req: Sent + Send,
        Res: Response<Req, E>,
        E: Sent + Send,
        T: Send + 'static,
        F: Fn(Req, CallContext) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<T, E>> + Send + 'static,
    {
        let FunctionAddress { id, former_id, zone } =
            self.contract.enter::<Req, Res>(&self.functions.0.zones);
        let name = self.contract.name(id);
        for part in Res::schemas().iter().filter_map(|(_, schema)| schema.unreadable()) {
            tracing::warn!("function {name} has a type with unreadable values: {}", part.text);
        }

        let service = Arc::new(ServedFunction {
            former_id,
            intent: self.contract.intent(),
            profile: FunctionProfile::of::<Req, Res, E>(zone, self.max_concurrent),
            require: self.contract.require,
            validators: self.contract.of_callers,
            permits: self
                .max_concurrent
                .map(|calls| Semaphore::new(calls.min(Semaphore::MAX_PERMITS))),
            ..ServedFunction::new::<Req, Res, E, _, _, _>(id, name, zone, serve, encode)
        });

        let inner = &self.functions.0;
        if !inner.registry.insert(service.clone()) {
            return Err(BuilderError::AlreadyExists);
        }
        let handler = Handler {
            service: service.clone(),
            registry: inner.registry.clone(),
            types: PhantomData,
        };

        // On failure the handler is dropped, which unregisters it.
        service.ids().try_for_each(|id| inner.discovery.add_function(id))?;
        inner.telemetry.add(service);
        Ok(handler)
    }
}

impl<Req, T, E> Builder<'_, Req, Streamed<T>, E> {
    /// Serves a function that responds with a stream, until the handle is dropped; see
    /// [`Builder::serve`].
    ///
    /// The stream is polled as fast as the caller reads, and dropped when the caller stops waiting.
    ///
    /// # Errors
    /// See [`Builder::serve`].
    pub fn serve_stream<F, Fut, S>(
        self,
        serve: F,
    ) -> Result<Handler<Req, Streamed<T>, E>, BuilderError>
    where
        Req: Sent + Send,
        T: Sent + Send,
        E: Sent + Send,
        F: Fn(Req, CallContext) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<S, E>> + Send + 'static,
        S: Stream<Item = T> + Send + 'static,
    {
        self.run(serve, |items: S, zone| {
            let items = items.map(move |item| {
                let item = sealed::within(zone, || encode_sent(&item));
                item.map_err(|_| CloseReason::HandlerFailure)
            });
            Ok(FunctionOutput::Stream(items.boxed()))
        })
    }
}
