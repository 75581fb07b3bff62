//! Brings an item through one stage: waits for a handler, calls it, and retries.

use std::{
    collections::BTreeMap,
    fmt::Debug,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;
use tokio::{
    sync::{oneshot, watch},
    time::{Instant, sleep},
};

use super::{
    ItemFailure, StageReport,
    handlers::{HandlerRequest, HandlerTable},
    load::{Assignment, EndedCall},
    retry::Retries,
    source::Item,
    window::ItemProgress,
};
use crate::{
    functions::{AttemptError, ItemAttempt, StageCaller, StageResponse},
    id::PeerId,
    schema::Sent,
    util::sync::Mutex,
};

/// The age at which a stage with work updates its list of handlers.
const UPDATE_INTERVAL: Duration = Duration::from_millis(50);
/// The pause between the dials of a stage without a connected handler.
const DIAL_PAUSE: Duration = Duration::from_millis(500);

/// Decodes a response, and keeps its value.
type ResponseReader<'a> = dyn FnMut(StageResponse) -> Result<(), AttemptError> + Send + 'a;

/// One stage of one source.
pub(super) struct StageRunner {
    caller: StageCaller,
    position: usize,
    handlers: Mutex<HandlerTable>,
    /// Changes whenever items begin to wait for a handler.
    backlog: watch::Sender<()>,
    responses: AtomicU64,
}

impl StageRunner {
    pub(super) fn new(caller: StageCaller, position: usize, concurrency: usize) -> Arc<Self> {
        let handlers = Mutex::new(HandlerTable::new(concurrency, caller.timeout()));
        Arc::new(Self {
            caller,
            position,
            handlers,
            backlog: watch::Sender::default(),
            responses: AtomicU64::new(0),
        })
    }

    /// Returns the function's response to an item.
    pub(super) async fn run<Req: Sent, Res: Sent + Send, E: Sent + Debug>(
        self: &Arc<Self>,
        item: &Item,
        request: Req,
    ) -> Result<Res, ItemFailure> {
        let encoded = self.caller.encode(&request).map_err(|error| ItemFailure::Unsendable {
            stage: self.caller.name().into(),
            error: error.to_string(),
        })?;
        drop(request);

        let mut value = None;
        let is_end = item.source().is_end(self.position);
        let mut read = |response: StageResponse| {
            // The response of the end goes only into the receipt.
            if !is_end {
                response.check_whole::<Res>()?;
            }
            response.decode::<Res, E>().map(|read| value = Some(read))
        };
        self.run_encoded(item, encoded, &mut read).await?;
        Ok(value.expect("a stage succeeds only with a response"))
    }

    async fn run_encoded(
        self: &Arc<Self>,
        item: &Item,
        request: Bytes,
        read: &mut ResponseReader<'_>,
    ) -> Result<(), ItemFailure> {
        let source = item.source();
        let is_end = source.is_end(self.position);
        let mut retries = Retries::new(source.retry_for);
        let mut failed_at = Vec::new();
        let mut first_panics = BTreeMap::new();
        // The function may have run in each, so they count for the handler. They use up no retry.
        let mut probes = 0;

        loop {
            let attempt = ItemAttempt {
                id: item.id(),
                attempt: retries.runs.saturating_add(probes + 1),
                is_suspect: retries.is_suspect(),
            };
            let assignment =
                self.wait_for_handler(attempt, retries.runs, failed_at.clone()).await?;
            let peer = assignment.peer;
            if let Some(memory_freed) = item.wait_for_memory() {
                self.handlers.lock().withdraw(assignment);
                memory_freed.await.or(Err(ItemFailure::Stopped))?;
                continue;
            }

            // The end gets one item of a key at a time, so it cannot get a copy.
            if !is_end && self.handlers.lock().is_probe_beside_another(peer, &failed_at) {
                let probe = self.clone().probe(
                    assignment,
                    request.clone(),
                    attempt,
                    source.node.random.fraction(),
                );
                source.node.tasks.spawn("pipelines.probe", probe);
                probes += 1;
                continue;
            }

            item.set_in_doubt(is_end);
            let started = Instant::now();
            // Boxed, since the future is large and most items of a full window are not in a call.
            let response = Box::pin(self.caller.call(peer, &request, attempt)).await;
            let call = EndedCall {
                assignment,
                time: started..Instant::now(),
                error: response.as_ref().err(),
                first_panic: first_panics.get(&peer).copied(),
                jitter: if response.is_ok() { 0.0 } else { source.node.random.fraction() },
            };
            let blame = self.handlers.lock().release(&call, &failed_at);
            if call.error == Some(&AttemptError::Panicked) {
                first_panics.entry(peer).or_insert(call.time.end);
            }

            let bytes = response.as_ref().map_or(0, StageResponse::bytes);
            let Err(error) = response.and_then(&mut *read) else {
                item.set_progress(ItemProgress { stage: self.position + 1, error: None });
                item.count_result(bytes);
                self.responses.fetch_add(1, Relaxed);
                return Ok(());
            };

            let pause = retries.on_error(self.caller.name(), &error, started.elapsed(), blame);
            item.set_in_doubt(is_end && retries.runs > 0);
            let pause = source.node.random.jittered(pause?, 0.5);

            if !matches!(error, AttemptError::Busy | AttemptError::Unavailable(_)) {
                // Once it has been at all handlers, the next round begins.
                if failed_at.contains(&peer) {
                    failed_at.clear();
                }
                failed_at.push(peer);

                retries.on_pause(&error, pause);
                item.set_progress(ItemProgress {
                    stage: self.position,
                    error: Some(error.to_string()),
                });
                source.on_retry(self.caller.name(), peer, &error);
            }
            if !pause.is_zero() {
                sleep(pause).await;
            }
        }
    }

    /// Tries a broken handler with a copy of an item, which goes on to another. So a probe that hangs holds no
    /// key back.
    async fn probe(
        self: Arc<Self>,
        assignment: Assignment,
        request: Bytes,
        attempt: ItemAttempt,
        jitter: f64,
    ) {
        let started = Instant::now();
        let response = self.caller.call(assignment.peer, &request, attempt).await;
        let error = response.as_ref().err();
        let call = EndedCall {
            assignment,
            time: started..Instant::now(),
            error,
            first_panic: None,
            jitter,
        };
        self.handlers.lock().release(&call, &[]);
    }

    async fn wait_for_handler(
        &self,
        attempt: ItemAttempt,
        runs: u32,
        failed_at: Vec<PeerId>,
    ) -> Result<Assignment, ItemFailure> {
        self.update_if_stale();

        let (assigned, handler) = oneshot::channel();
        let request = HandlerRequest { is_suspect: attempt.is_suspect, runs, failed_at, assigned };
        {
            let mut handlers = self.handlers.lock();
            let had_waiting = handlers.has_waiting();
            handlers.request(attempt.id.sequence, request);
            if handlers.has_waiting() && !had_waiting {
                self.backlog.send_replace(());
            }
        }

        handler.await.or(Err(ItemFailure::Stopped))
    }

    fn update_if_stale(&self) {
        if self.handlers.lock().updated_at.is_none_or(|at| at.elapsed() >= UPDATE_INTERVAL) {
            let connected = self.caller.connected();
            self.handlers.lock().update(connected, Instant::now());
        }
    }

    /// Looks for handlers whenever items wait for one. Never returns.
    pub(super) async fn find_handlers(self: Arc<Self>) {
        let update = async {
            loop {
                self.wait_for_backlog().await;
                sleep(UPDATE_INTERVAL).await;
                self.update_if_stale();
            }
        };
        let dial = async {
            loop {
                self.wait_for_backlog().await;
                self.caller.connect().await;
                sleep(DIAL_PAUSE).await;
            }
        };
        tokio::join!(update, dial);
    }

    async fn wait_for_backlog(&self) {
        let mut backlog = self.backlog.subscribe();
        if !self.handlers.lock().has_waiting() {
            // This stage has the sender.
            let _ = backlog.changed().await;
        }
    }

    pub(super) fn is_in_zone(&self) -> bool {
        self.caller.is_in_zone()
    }

    /// Describes what an item waits for here, whose last attempt may have had an error. `is_in_zone` is
    /// true if any step of the pipeline is.
    pub(super) fn describe_wait(&self, error: Option<String>, is_in_zone: bool) -> String {
        let name = self.caller.name();
        match (self.handlers.lock().outage(), error) {
            (Some(outage), _) => format!("a handler of {name}: {outage}"),
            (None, Some(_)) if is_in_zone => {
                format!("a retry of {name}: see the source's log, and the item's receipt")
            }
            // Any peer can read a report.
            (None, Some(_)) if self.caller.is_confidential() => {
                format!("a retry of {name}: the source's log has the error")
            }
            (None, Some(error)) => format!("a retry of {name}: {error}"),
            (None, None) => format!("a response of {name}"),
        }
    }

    pub(super) fn report(&self) -> StageReport {
        StageReport {
            id: self.caller.id(),
            name: self.caller.name().into(),
            handlers: self.caller.count_handlers() as u64,
            responses: self.responses.load(Relaxed),
        }
    }
}
