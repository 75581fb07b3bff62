//! The metrics of a group member.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use tokio::time::Instant;

use super::{condition::LeaderStatus, staleness::staleness, state::MemberState};
use crate::{
    groups::{
        consensus::bonds::Traffic,
        health::{event::MembershipReason, size::StateReport},
    },
    id::PeerId,
    telemetry::{self, Metered, Reasons, Sample},
    util::sync::Mutex,
};

/// Counts elections, leader changes, membership changes and snapshots since the group was joined.
#[derive(Default)]
pub(crate) struct MemberCounters {
    elections: AtomicU64,
    leader_changes: AtomicU64,
    snapshots: AtomicU64,
    client_requests: AtomicU64,
    sessions: AtomicU64,
    timer_runs: AtomicU64,
    timer_panics: AtomicU64,
    /// The membership changes that this member made as the leader, by reason.
    memberships: Reasons,
    /// The last known leader.
    led: Mutex<Option<PeerId>>,
    pub(crate) services: ServiceMeters,
}

impl MemberCounters {
    /// Counts a membership change that this member made as the leader.
    pub(crate) fn member_changed(&self, reason: MembershipReason) {
        self.memberships.count(reason.label());
    }

    pub(crate) fn set_sessions(&self, sessions: usize) {
        self.sessions.store(sessions as u64, Ordering::Relaxed);
    }

    pub(crate) fn count_client_request(&self) {
        self.client_requests.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn client_requests(&self) -> u64 {
        self.client_requests.load(Ordering::Relaxed)
    }

    pub(crate) fn count_timer_run(&self) {
        self.timer_runs.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn count_timer_panic(&self) {
        self.timer_panics.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn timer_panics(&self) -> u64 {
        self.timer_panics.load(Ordering::Relaxed)
    }

    /// Counts a snapshot that this member begins to install.
    pub(crate) fn snapshot_begun(&self) {
        self.snapshots.fetch_add(1, Ordering::Relaxed);
    }

    /// Counts the elections and the leader change between two observations. Returns the leader that another
    /// has replaced.
    pub(crate) fn record_status_change(
        &self,
        before: &LeaderStatus,
        now: &LeaderStatus,
    ) -> Option<PeerId> {
        // A new member does not count the elections from before it joined.
        let first = u64::from(before.term.is_zero() && !now.term.is_zero());
        let more = if before.term.is_zero() { first } else { (now.term - before.term).0 };
        self.elections.fetch_add(more, Ordering::Relaxed);

        let mut led = self.led.lock();
        let leader = now.leader.filter(|leader| Some(*leader) != *led)?;
        self.leader_changes.fetch_add(1, Ordering::Relaxed);
        led.replace(leader)
    }
}

type ServiceMeter = Box<dyn Fn(&MemberState, &mut Sample) + Send>;

/// The metrics that services publish along with the member's own.
#[derive(Default)]
pub(crate) struct ServiceMeters(Mutex<Vec<ServiceMeter>>);

impl ServiceMeters {
    pub(crate) fn add(&self, meter: impl Fn(&MemberState, &mut Sample) + Send + 'static) {
        self.0.lock().push(Box::new(meter));
    }
}

/// The source of a member's metrics, sampled until its worker drops it.
#[derive(derive_more::Debug)]
pub(crate) struct Meter {
    pub(crate) core: Arc<MemberState>,
    #[debug(skip)]
    pub(crate) traffic: Arc<Traffic>,
}

impl Metered for Meter {
    fn intent(&self) -> Option<&Arc<str>> {
        self.core.config().title.intent.as_ref()
    }

    fn sample(&self, sample: &mut Sample) {
        let Self { core, traffic } = self;
        let group = *core.config().group_id();
        sample.add(&telemetry::GROUPS_ACTIVE, 1);

        let (voters, learners) = core.node().map_or((0, 0), |node| {
            let view = node.view();
            let members = &view.borrow().members;
            (members.voters.len() as u64, members.learners.len() as u64)
        });
        let lag =
            core.node().and_then(|node| node.progress().iter().map(|member| member.behind).max());
        let counts = core.counts();
        let seen = core.condition();
        // A borrow in the list would last for the whole loop, and a nested one can deadlock.
        let bonds = core.bonds().borrow().len() as u64;
        let results = core.results().report();
        let state = state_report(core);
        let recomputed =
            results.recomputed.map_or(0, |(first, last)| last.saturating_sub(first) + 1);

        for (metric, value) in [
            (&telemetry::GROUP_BONDS, bonds),
            (&telemetry::GROUP_BYTES_SENT, traffic.sent.bytes()),
            (&telemetry::GROUP_BYTES_RECEIVED, traffic.received.bytes()),
            (&telemetry::GROUP_MESSAGES_SENT, traffic.sent.messages()),
            (&telemetry::GROUP_MESSAGES_RECEIVED, traffic.received.messages()),
            (&telemetry::GROUP_ELECTIONS, counts.elections.load(Ordering::Relaxed)),
            (&telemetry::GROUP_LEADER_CHANGES, counts.leader_changes.load(Ordering::Relaxed)),
            (&telemetry::GROUP_TERM, seen.term.0),
            (&telemetry::GROUP_LEADER, u64::from(seen.leader == Some(core.local()))),
            (&telemetry::GROUP_LAG, lag.unwrap_or(0)),
            (&telemetry::GROUP_STALENESS, staleness(core).min(core.health().age()).as_secs()),
            (&telemetry::GROUP_COMMITTED, core.applied().index().0),
            (&telemetry::GROUP_ONCE_KEYS, core.monitors().keys.usage().count as u64),
            (&telemetry::GROUP_ONCE_FILL, state.once_percent),
            (&telemetry::GROUP_CLIENT_REQUESTS, counts.client_requests()),
            (&telemetry::GROUP_SESSIONS, counts.sessions.load(Ordering::Relaxed)),
            (&telemetry::GROUP_TAILING_READERS, core.served_readers().count(Instant::now()) as u64),
            (&telemetry::GROUP_TIMER_RUNS, counts.timer_runs.load(Ordering::Relaxed)),
            (
                &telemetry::GROUP_CLOCK_SKEW,
                core.clock().report(core).map_or(0, |report| report.largest()),
            ),
            (&telemetry::GROUP_STATE_BYTES, state.bytes),
            (&telemetry::GROUP_STATE_LIMIT, state.limit),
            (&telemetry::GROUP_VOTERS, voters),
            (&telemetry::GROUP_NON_VOTERS, learners),
            (&telemetry::GROUP_SIZE, voters + learners),
            (&telemetry::GROUP_TOLERATED_FAILURES, core.tolerated_failures().unwrap_or(0) as u64),
            (&telemetry::RESULTS_CONFIRMED, u64::from(results.is_confirmed)),
            (&telemetry::RESULTS_DIFFERS, u64::from(results.differs_at.is_some())),
            (&telemetry::RESULTS_LOADS, results.loads),
            (&telemetry::RESULTS_RECOMPUTED, recomputed),
            (&telemetry::RESULTS_CLOSED, u64::from(results.is_closed)),
            (&telemetry::RESULTS_PROBLEM, u64::from(results.problem.is_some())),
        ] {
            sample.of(group, metric, value);
        }

        for meter in counts.services.0.lock().iter() {
            meter(core, sample);
        }
        if core.config().is_collection() {
            let snapshots = counts.snapshots.load(Ordering::Relaxed);
            sample.of(group, &telemetry::COLLECTION_SYNCS, snapshots);
        }
        counts.memberships.sample(sample, &telemetry::GROUP_MEMBERSHIP_CHANGES, Some(group));
    }
}

pub(crate) fn state_report(core: &MemberState) -> StateReport {
    StateReport::new(
        core.config(),
        &core.monitors().size,
        &core.monitors().keys,
        core.collection().map(|collection| collection.bytes()),
    )
}
