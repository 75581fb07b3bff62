//! A client's health. It holds its node back until a member has accepted it, and while it is refused.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use tokio::time::Instant;

use super::ClientError;
use crate::{
    groups::{GroupCaller, OfflineCause, member::calls::Queue},
    id::GroupId,
    lifecycle::ReadinessGuard,
    telemetry::{self, Metered, Reasons, Sample},
    util::sync::Mutex,
};

/// The time for which attempts fail before the cause is logged, and a refusal counts. A member also
/// refuses a client whose tickets have not reached it yet.
const SILENCE: Duration = Duration::from_secs(5);

pub(crate) struct ClientHealth {
    core: Arc<GroupCaller>,
    /// `None` if the declaration has opted out of the node's readiness.
    readiness: Option<ReadinessGuard>,
    meter: Arc<ClientMeter>,
    counts: Arc<ClientCounts>,
    state: Mutex<ClientHealthState>,
}

/// A client's traffic other than its commands, which its queue counts.
#[derive(Debug, Default)]
pub(crate) struct ClientCounts {
    pub(crate) reads: AtomicU64,
    /// The items of outboxes and topics.
    pub(crate) items: AtomicU64,
}

/// Each reason is a sentence with the group's name.
#[derive(Default)]
struct ClientHealthState {
    /// The reason why no member has accepted the client yet.
    waiting: Option<String>,
    refusal: Option<String>,
    /// The first of the refusals in a row.
    refused_at: Option<Instant>,
    /// The reason why its types cannot call the group, as of the latest greeting.
    misfit: Option<String>,
    /// The first failure since the last success, and whether the outage has been logged.
    outage: Option<(Instant, bool)>,
    /// The latest failure, and its reason.
    failure: Option<(Instant, String)>,
}

impl ClientHealth {
    pub(crate) fn new(core: Arc<GroupCaller>, readiness: Option<ReadinessGuard>) -> Self {
        let config = core.config();
        let meter = Arc::new(ClientMeter {
            group: config.id,
            intent: config.title.intent.clone(),
            queue: core.queue().clone(),
            is_online: AtomicBool::new(false),
            failures: Reasons::default(),
        });

        let waiting = format!("{} has not accepted this client yet", config.title.name);
        let health =
            Self { core, readiness, meter, counts: Arc::default(), state: Mutex::default() };
        health.update(|state| state.waiting = Some(waiting));
        health
    }

    pub(crate) fn meter(&self) -> Arc<dyn Metered> {
        self.meter.clone()
    }

    pub(crate) fn counts(&self) -> &Arc<ClientCounts> {
        &self.counts
    }

    pub(crate) fn misfit(&self) -> Option<String> {
        self.state.lock().misfit.clone()
    }

    /// Returns the reason why the client keeps failing, unless it has stopped trying, or its node's
    /// readiness has that reason.
    pub(crate) fn outage(&self) -> Option<String> {
        let state = self.state.lock();
        let holds_node = state.waiting.is_some()
            && self.readiness.as_ref().is_some_and(|guard| !guard.readiness().was_ready());
        let lasts = !holds_node && state.outage.is_some_and(|(_, is_logged)| is_logged);
        let (failed_at, reason) = state.failure.as_ref()?;
        (lasts && failed_at.elapsed() < 2 * SILENCE).then(|| reason.clone())
    }

    pub(super) fn is_refused(&self) -> bool {
        let state = self.state.lock();
        state.misfit.is_some() || state.refusal.is_some()
    }

    pub(super) fn on_accepted(&self, misfit: Option<&str>) {
        let config = self.core.config();
        let misfit = misfit.map(|cause| format!("{} {cause}", config.title.name));
        self.update(|state| {
            if misfit != state.misfit
                && let Some(misfit) = &misfit
            {
                tracing::warn!(group = %config.id.fmt_short(), "this client cannot call its group: {misfit}; \
                    finish the group's migration, or change this client's types");
            }
            state.misfit = misfit;
            state.waiting = None;
        });
    }

    pub(super) fn on_success(&self) {
        if self.state.lock().outage.is_none() {
            return;
        }

        self.update(|state| {
            self.core.set_diagnosis(None);
            state.refusal = None;
            state.refused_at = None;
            if state.outage.take().is_some_and(|(_, is_logged)| is_logged) {
                let config = self.core.config();
                tracing::info!(group = %config.id.fmt_short(), "{} serves this client again", config.title.name);
            }
        });
    }

    pub(super) fn on_failure(&self, error: &ClientError) {
        let config = self.core.config();
        let reason = format!("{} {error}", config.title.name);
        self.meter.failures.count(error.label());

        self.update(|state| {
            self.core.set_diagnosis(Some(OfflineCause::new(Some(error.refusal()), &*reason)));
            let (since, is_logged) = state.outage.get_or_insert((Instant::now(), false));
            if since.elapsed() >= SILENCE && !std::mem::replace(is_logged, true) {
                tracing::warn!(group = %config.id.fmt_short(), "this client is offline: {reason}");
            }

            state.refused_at =
                error.is_refusal().then(|| state.refused_at.unwrap_or_else(Instant::now));
            if state.refused_at.is_some_and(|at| at.elapsed() >= SILENCE) {
                state.refusal = Some(reason.clone());
            } else if matches!(error, ClientError::Offline | ClientError::NoState(_)) {
                // Only a member that admits the client says so.
                state.refusal = None;
            }

            state.failure = Some((Instant::now(), reason.clone()));
            if state.waiting.is_some() {
                state.waiting = Some(reason);
            }
        });
    }

    fn update(&self, change: impl FnOnce(&mut ClientHealthState)) {
        let mut state = self.state.lock();
        let was_refused = state.refusal.is_some() || state.misfit.is_some();
        change(&mut state);

        let ClientHealthState { waiting, refusal, misfit, outage, .. } = &*state;
        self.meter
            .is_online
            .store(waiting.is_none() && misfit.is_none() && outage.is_none(), Relaxed);
        if !was_refused && (refusal.is_some() || misfit.is_some()) {
            // An idle sender must find out when the refusal ends.
            self.core.queue().wake();
        }

        let Some(readiness) = &self.readiness else { return };
        // A member must be ready, or the rollout would never reach the migration.
        let is_member = || self.core.discovery().me().groups().contains(&self.core.config().id);
        let misfit = if misfit.is_some() && !is_member() { misfit.clone() } else { None };
        match refusal.clone().or(misfit) {
            None => readiness.set_until_ready(waiting.clone()),
            reason => readiness.set(reason),
        }
    }
}

#[derive(Debug)]
struct ClientMeter {
    group: GroupId,
    intent: Option<Arc<str>>,
    queue: Arc<Queue>,
    is_online: AtomicBool,
    failures: Reasons,
}

impl Metered for ClientMeter {
    fn intent(&self) -> Option<&Arc<str>> {
        self.intent.as_ref()
    }

    fn sample(&self, sample: &mut Sample) {
        let (submitted, outstanding) = self.queue.counts();
        sample.of(self.group, &telemetry::CLIENT_ONLINE, self.is_online.load(Relaxed).into());
        sample.of(self.group, &telemetry::CLIENT_CALLS, submitted);
        sample.of(self.group, &telemetry::CLIENT_OUTSTANDING, outstanding as u64);
        self.failures.sample(sample, &telemetry::CLIENT_FAILURES, Some(self.group));
    }
}
