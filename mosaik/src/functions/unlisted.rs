//! Functions that no record lists, such as those that the members of a group serve to its clients.

use std::{
    collections::BTreeSet,
    marker::PhantomData,
    sync::{Arc, LazyLock},
    time::Duration,
};

use bytes::Bytes;
use tokio::sync::watch;

use super::{
    CallContext, CallError, Functions,
    caller::{CallerState, HandlerCandidate, HandlerRequirements, HandlerTracker, choose},
    contract::Validators,
    protocol::prefix,
    served::{ServedFunction, encode_response},
};
use crate::{
    discovery::PeerDeltas,
    eligibility::{Preferences, Require, Roster},
    id::{FunctionId, PeerId},
    schema::{Fingerprint, Schema, Sent, evolution::Fidelity, sealed::ZoneLabel},
};

/// A larger pool consists mostly of readers that have started together, and are about to withdraw.
const MAX_PROBED: usize = 24;

/// A function that is set up at its first call, since that traces its types.
pub(super) type LazyFunction =
    LazyLock<Arc<ServedFunction>, Box<dyn FnOnce() -> Arc<ServedFunction> + Send>>;

/// The options of an unlisted function.
pub(crate) struct UnlistedOptions {
    pub(crate) id: FunctionId,
    /// Its name in logs.
    pub(crate) name: Arc<str>,
    pub(crate) zone: Option<&'static ZoneLabel>,
    /// Decides who may call, before the request is read.
    pub(crate) require: Option<Require>,
    pub(crate) max_request_bytes: usize,
}

/// Serves an unlisted function until it is dropped, also while the node drains.
pub(crate) struct UnlistedHandler {
    _function: Arc<LazyFunction>,
}

impl Functions {
    /// Replaces any earlier handler of this id.
    pub(crate) fn serve_unlisted<Req, Res, E, F, Fut>(
        &self,
        options: UnlistedOptions,
        serve: F,
    ) -> UnlistedHandler
    where
        Req: Sent + Send,
        Res: Sent + Send,
        E: Sent + Send,
        F: Fn(Req, CallContext) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<Res, E>> + Send + 'static,
    {
        let UnlistedOptions { id, name, zone, require, max_request_bytes } = options;
        let function = Arc::new(LazyFunction::new(Box::new(move || {
            let function =
                ServedFunction::new::<Req, Res, E, _, _, _>(id, name, zone, serve, encode_response);
            let require = Vec::from_iter(require);
            Arc::new(ServedFunction { require, max_request_bytes, ..function })
        })));

        self.0.registry.insert_unlisted(&id, &function);
        UnlistedHandler { _function: function }
    }

    /// Returns the fingerprint of a function that this node serves, and the schemas of its request and
    /// its response.
    pub(crate) fn unlisted_types(
        &self,
        id: &FunctionId,
    ) -> Option<(Fingerprint, [Arc<Schema>; 2])> {
        let function = self.0.registry.unlisted(prefix(id))?;
        let [(_, request), (_, response), _] = (function.profile.schemas)();
        Some((function.types, [request, response]))
    }

    /// Tracks the peers of `deltas` that pass the validators.
    pub(crate) fn handler_pool(
        &self,
        name: Arc<str>,
        deltas: PeerDeltas,
        validators: Validators,
        zone: Option<&'static ZoneLabel>,
    ) -> HandlerPool {
        let (sender, candidates) = watch::channel(Vec::new());
        let tracker = HandlerTracker {
            conditions: HandlerRequirements {
                name: name.clone(),
                require: Vec::new(),
                validators: validators.clone(),
                preferences: Preferences::default().at(self.0.transport.id()),
            },
            discovery: self.0.discovery.clone(),
            tasks: self.0.tasks.clone(),
            deltas,
            roster: Roster::new(name.clone()),
            max_probed: MAX_PROBED,
            candidates: sender,
        };

        self.0.tasks.spawn("functions.caller", tracker.run());
        HandlerPool { functions: self.clone(), name, candidates, validators, zone }
    }
}

/// The peers that may serve some unlisted functions, ranked as the handlers of any function are.
pub(crate) struct HandlerPool {
    functions: Functions,
    name: Arc<str>,
    candidates: watch::Receiver<Vec<HandlerCandidate>>,
    validators: Validators,
    zone: Option<&'static ZoneLabel>,
}

impl HandlerPool {
    /// Returns the best peer that is not in `skipped`. An unreachable one is the last resort.
    pub(crate) fn choose(&self, skipped: &[PeerId]) -> Option<PeerId> {
        let candidates = self.candidates.borrow();
        let left = candidates.iter().filter(|handler| !skipped.contains(handler.entry.id()));

        let liveness = &self.functions.0.liveness;
        let random = &self.functions.0.random;
        let reachable = left.clone().filter(|peer| !liveness.is_unreachable(&peer.entry));
        choose(reachable, random).or_else(|| choose(left, random)).map(|peer| *peer.entry.id())
    }

    pub(crate) fn peers(&self) -> Vec<PeerId> {
        self.candidates.borrow().iter().map(|handler| *handler.entry.id()).collect()
    }

    /// Resolves when the peers have changed since this call.
    pub(crate) fn changed(&self) -> impl Future<Output = ()> + use<> {
        let mut candidates = self.candidates.clone();
        candidates.mark_unchanged();
        async move {
            if candidates.changed().await.is_err() {
                std::future::pending().await
            }
        }
    }

    /// Waits for a peer or a restart that is not among the `known` runs, and replaces those. A run is a peer
    /// with its start time.
    pub(crate) async fn newcomer(&self, known: &mut BTreeSet<(PeerId, u64)>) {
        let run = |peer: &HandlerCandidate| (*peer.entry.id(), peer.entry.update_version().start());
        loop {
            let changed = self.changed();
            let runs = BTreeSet::from_iter(self.candidates.borrow().iter().map(run));
            if !runs.is_subset(known) {
                *known = runs;
                return;
            }
            changed.await;
        }
    }

    /// Resolves when the peer is not in the pool.
    pub(crate) async fn lost(&self, peer: PeerId) {
        let mut candidates = self.candidates.clone();
        let _ =
            candidates.wait_for(|all| all.iter().all(|handler| *handler.entry.id() != peer)).await;
    }

    pub(crate) fn caller<Req: Sent, Res: Sent, E: Sent>(
        &self,
        id: FunctionId,
    ) -> PeerCaller<Req, Res, E> {
        PeerCaller(Arc::new(self.caller_state::<Req, Res, E>(id)), PhantomData)
    }

    /// Like [`Self::caller`], for frequent and short calls, which share a few streams.
    pub(crate) fn session_caller(&self, id: FunctionId) -> PeerCaller<Bytes, Bytes, ()> {
        let mut core = self.caller_state::<Bytes, Bytes, ()>(id);
        core.keeps_streams = true;
        PeerCaller(Arc::new(core), PhantomData)
    }

    fn caller_state<Req: Sent, Res: Sent, E: Sent>(&self, id: FunctionId) -> CallerState {
        let name = self.name.clone();
        let candidates = self.candidates.clone();
        let mut core =
            CallerState::new::<Req, Res, E>(&self.functions, id, name, self.zone, candidates);
        core.validators.clone_from(&self.validators);
        // A query without its filter is another query.
        core.fidelity = Fidelity::Lossless;
        core
    }

    /// Like [`Self::caller`], for a function with this fingerprint whose types this program lacks.
    pub(crate) fn encoded_caller(
        &self,
        id: FunctionId,
        types: Fingerprint,
    ) -> PeerCaller<(), (), ()> {
        let name = self.name.clone();
        let candidates = self.candidates.clone();
        let core = CallerState::new::<(), (), ()>(&self.functions, id, name, self.zone, candidates);
        PeerCaller(Arc::new(core.with_fingerprint(types)), PhantomData)
    }
}

/// Calls an unlisted function at a peer of a [`HandlerPool`].
pub(crate) struct PeerCaller<Req, Res, E>(Arc<CallerState>, PhantomData<fn(Req) -> Result<Res, E>>);

impl<Req: Sent, Res: Sent, E: Sent> PeerCaller<Req, Res, E> {
    /// Makes one attempt.
    pub(crate) async fn call(
        &self,
        peer: PeerId,
        request: Req,
        timeout: Duration,
    ) -> Result<Res, CallError<E>> {
        self.0.call_typed(request, Some(peer), timeout).await
    }
}

impl PeerCaller<(), (), ()> {
    /// Makes one attempt with an encoded request.
    pub(crate) async fn call_encoded(
        &self,
        peer: PeerId,
        request: Bytes,
        timeout: Duration,
    ) -> Result<Bytes, CallError<()>> {
        self.0.call_untyped(request, peer, timeout).await
    }
}
