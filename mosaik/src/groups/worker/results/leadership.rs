//! Keeps leadership with a confirmed member, and passes it to another build in a build change.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use tokio::time::Instant;

use super::{ResultsInputs, checkpoints::Checkpoints, report_recomputed};
use crate::{
    groups::{
        member::results::{
            Build, CLOSED, LeaderClaim, ResultsEntry, StateSource, Succession, SuccessionView,
        },
        types::{
            ids::MemberId,
            index::{Index, Term},
        },
        worker::ticks::{OPENING, TICK},
    },
    util::backoff::pause_after,
};

/// The time after its start for which a member waits for absent voters, before it computes commands anew.
const ABSENT_VOTERS: Duration = Duration::from_secs(10);
/// The longest pause of writes for a build change, apart from `HASHES` times that of a hash. After a
/// build change that exceeds it, writes go on for four times as long, and the next has twice the time.
const BUILD_CHANGE_PAUSE: Duration = Duration::from_secs(10);
const HASHES: u32 = 20;
/// The pause between two steps of a build change that has just begun.
const SHORTEST_STEP: Duration = Duration::from_millis(2);

/// A build change that is under way. Commands are held.
#[derive(Clone, Copy, Debug)]
struct BuildChange {
    to: MemberId,
    started_at: Instant,
    /// True once the successor's build is proposed.
    is_logged: bool,
}

/// The state of one term of this member as the leader.
#[derive(Debug, Default)]
pub(super) struct Leadership {
    pub(super) term: Term,
    pub(super) claim: LeaderClaim,
    /// The build with a majority beside which this member was given the lead on purpose.
    tolerated: Option<Build>,
    /// The other build that has a majority, and the time since which it has that.
    challenged: Option<(Build, Instant)>,
    /// True once an operator has accepted the results of a closed group.
    pub(super) is_accepted: bool,
    build_change: Option<BuildChange>,
    /// The index of the checkpoint before the build change of a large state, and the end of the wait for it.
    trial: Option<(Index, Instant)>,
    /// The number of build changes that have run out of time, and the earliest time of the next.
    failures: u32,
    retry_at: Option<Instant>,
    /// The number of the last change of build that was proposed, and the time to repeat it.
    proposed: Option<(u64, Instant)>,
    /// Alive while leadership is being transferred.
    transfer: Weak<()>,
    /// The last command that was reported as computed anew.
    reported: Index,
}

impl Leadership {
    pub(super) fn new(term: Term, tolerated: Option<Build>) -> Self {
        Self { term, tolerated, ..Self::default() }
    }

    pub(super) fn holds_commands(&self) -> bool {
        self.build_change.is_some()
    }

    pub(super) fn begin_build_change(&mut self, to: MemberId) {
        let now = Instant::now();
        if self.retry_at.is_none_or(|at| at <= now) {
            self.build_change.get_or_insert(BuildChange { to, started_at: now, is_logged: false });
        }
    }

    /// Returns the time until the next step, if one is needed.
    pub(super) async fn step(
        &mut self,
        inputs: ResultsInputs<'_>,
        view: &SuccessionView,
        checkpoints: &Checkpoints,
    ) -> Option<Duration> {
        let ResultsInputs { cx, active, .. } = inputs;
        let is_confirmed = view.own.exact_until.is_none();
        if !active.is_established_leader(&active.view()) {
            return (!is_confirmed).then_some(OPENING);
        }

        let is_outstanding =
            |(number, until)| number == next_number(view) && Instant::now() < until;
        // No event tells of the successor's progress, and callers wait meanwhile.
        let pause = self.build_change.map_or(OPENING, |change| {
            pause_after(change.started_at.elapsed(), SHORTEST_STEP, OPENING)
        });
        if self.transfer.strong_count() > 0 || self.proposed.is_some_and(is_outstanding) {
            return Some(pause);
        }

        let was_closed = std::mem::take(&mut self.claim).is_closed;
        if let Some(build_change) = self.build_change {
            self.continue_build_change(inputs, view, checkpoints, build_change).await;
            return Some(pause);
        }

        if !is_confirmed {
            self.find_state(inputs, view).await;
            if self.claim.is_closed && !was_closed {
                tracing::error!(group = %cx.group(), "{} {CLOSED}", cx.name());
            }
            return Some(if self.claim.is_closed { TICK } else { OPENING });
        }

        if !cx.config().is_collection()
            && view
                .own
                .leading
                .is_none_or(|leading| leading.build.version != inputs.agreed_version())
        {
            self.propose(inputs, view, view.own.build, None).await;
            return Some(OPENING);
        }

        self.consider_challenger(inputs, view, checkpoints).await
    }

    /// At a confirmed leader: lets the build that has a majority of the voters take over, or declines it.
    /// Returns the time until the next step, if one is needed.
    async fn consider_challenger(
        &mut self,
        inputs: ResultsInputs<'_>,
        view: &SuccessionView,
        checkpoints: &Checkpoints,
    ) -> Option<Duration> {
        let challenger = view.challenger();
        self.tolerated.take_if(|build| Some(*build) != challenger);
        self.challenged.take_if(|(build, _)| Some(*build) != challenger);
        let Some(challenger) = challenger else {
            self.trial = None;
            return None;
        };

        let is_willing =
            view.others.iter().any(|voter| voter.claim.build == challenger && voter.is_willing);
        if self.tolerated.is_some() || !is_willing {
            self.claim.declines = Some(challenger);
            return None;
        }

        // The member that makes the majority has just started. Writes go on while it connects and catches up.
        let (_, since) = self.challenged.get_or_insert((challenger, Instant::now()));
        let left =
            inputs.cx.config().consensus().heartbeat_interval.saturating_sub(since.elapsed());
        if !left.is_zero() {
            return Some(left);
        }

        if let Some(to) = view.successor(challenger)
            && inputs.has_stable_members()
            && !self.awaits_trial(inputs, checkpoints, to).await
        {
            self.begin_build_change(to);
        }
        Some(if self.build_change.is_some() { Duration::ZERO } else { TICK })
    }

    /// Compares a state whose hash is too slow for a build change, while writes go on. Its last regular
    /// checkpoint may be hours old. Returns true until the result is known.
    async fn awaits_trial(
        &mut self,
        ResultsInputs { cx, active, peers, .. }: ResultsInputs<'_>,
        checkpoints: &Checkpoints,
        to: MemberId,
    ) -> bool {
        let now = Instant::now();
        let hash_time = checkpoints.hash_time();
        let Some(successor) = peers.results_of(&to) else { return false };
        if successor.differs || successor.is_exact || hash_time <= cx.core.limit() {
            return false;
        }

        let Some((index, until)) = self.trial else {
            self.trial =
                Some((cx.core.applied().index(), now + BUILD_CHANGE_PAUSE + hash_time * 2));
            checkpoints.log(cx, active).await;
            return true;
        };
        successor.exact_until < Some(index) && now < until
    }

    async fn continue_build_change(
        &mut self,
        inputs: ResultsInputs<'_>,
        view: &SuccessionView,
        checkpoints: &Checkpoints,
        BuildChange { to, started_at, is_logged }: BuildChange,
    ) {
        let ResultsInputs { cx, active, .. } = inputs;
        let node = active.node();
        node.hold_commands(true);

        let successor =
            match view.others.iter().find(|voter| voter.member == to && voter.may_respond) {
                Some(voter) if is_logged || view.own.exact_until.is_none() => voter.claim,
                _ => {
                    self.build_change = None;
                    return;
                }
            };

        let limit =
            (BUILD_CHANGE_PAUSE + checkpoints.hash_time() * HASHES) * (1 << self.failures.min(6));
        if started_at.elapsed() > limit {
            // Operators' alerts match this wording.
            tracing::warn!(group = %cx.group(), successor = %to, "{} could not hand over within {limit:.0?}, and goes on \
                with this build for now; see the log of the successor", cx.name());
            self.failures += 1;
            self.retry_at = Some(Instant::now() + limit * 4);
            self.build_change = None;
            return;
        }

        let index = node.applied().cursor.index();
        if index < node.last().index() {
            return;
        }

        let is_confirmed = successor.exact_until.is_none() && successor.leading == view.own.leading;
        if is_logged || is_confirmed {
            self.claim.successor = Some(to);
            if self.transfer_to(inputs, to) {
                tracing::info!(group = %cx.group(), successor = %to, "{} changes builds after command {index}; \
                    writes were held for {:.0?}", cx.name(), started_at.elapsed());
            }
            return;
        }

        let source = if successor.is_exact && successor.exact_until == Some(index) {
            None
        } else if skips_comparison() {
            Some(StateSource { member: to, compares_with: None })
        } else if checkpoints.hash_time() > cx.core.limit()
            && !successor.differs
            && self.trial.is_none_or(|(index, _)| successor.exact_until >= Some(index))
            && !successor.build.runs(view.own.leading)
        {
            checkpoints.log(cx, active).await;
            Some(StateSource { member: to, compares_with: Some(cx.core.local()) })
        } else {
            self.claim.successor = Some(to);
            return;
        };

        self.claim.successor = source.is_none().then_some(to);
        self.build_change = Some(BuildChange { to, started_at, is_logged: true });
        self.propose(inputs, view, successor.build, source).await;
    }

    /// At a leader that is not confirmed: passes leadership on, goes on from its own state, or closes.
    async fn find_state(&mut self, inputs: ResultsInputs<'_>, view: &SuccessionView) {
        let ResultsInputs { cx, active, store, .. } = inputs;
        let node = active.node();
        let (range, hashing) =
            cx.core.results().read(|state| (state.confirmation.unconfirmed(), state.hashing));
        let index = node.applied().cursor.index();

        match (view.decide(), range) {
            (Succession::Transfer(to), _) => {
                self.transfer_to(inputs, to);
                return;
            }
            // The replay is still being checked, or commands are in flight.
            _ if hashing > 0 && range.is_some() || index < node.last().index() => return,
            (Succession::Recompute, Some(range)) => {
                if range.is_of_other_build && store.is_some() && !self.is_accepted {
                    if !view.has_all_voters() && cx.core.health().age() < ABSENT_VOTERS {
                        return;
                    }
                    if range.differs_at.is_some() {
                        self.claim.is_closed = true;
                        return;
                    }
                }

                if std::mem::replace(&mut self.reported, index) != index {
                    report_recomputed(
                        &cx.core,
                        range.after,
                        index,
                        "no member with the acknowledged state is there",
                    );
                }
            }
            _ => {}
        }

        let source = range.map(|_| StateSource { member: node.me(), compares_with: None });
        self.propose(inputs, view, view.own.build, source).await;
    }

    async fn propose(
        &mut self,
        inputs: ResultsInputs<'_>,
        view: &SuccessionView,
        build: Build,
        source: Option<StateSource>,
    ) {
        let number = next_number(view);
        self.proposed = Some((number, Instant::now() + inputs.active.node().timing().election_max));
        let build = Build { version: inputs.agreed_version(), ..build };
        inputs.propose(ResultsEntry::Lead { number, build, source }).await;
    }

    /// Begins a transfer once it can succeed, since one that fails takes two leases.
    fn transfer_to(&mut self, inputs: ResultsInputs<'_>, to: MemberId) -> bool {
        let node = inputs.active.node().clone();
        if !inputs.has_stable_members()
            || !node.progress().iter().any(|progress| progress.member == to && progress.behind == 0)
        {
            return false;
        }

        let running = Arc::new(());
        self.transfer = Arc::downgrade(&running);
        inputs.cx.core.tasks().spawn("groups.transfer", async move {
            if let Err(error) = node.transfer_to(to).await {
                tracing::debug!(%to, %error, "a transfer of leadership has failed");
            }
            drop(running);
        });
        true
    }
}

fn next_number(view: &SuccessionView) -> u64 {
    view.own.leading.map_or(1, |leading| leading.number.saturating_add(1))
}

fn skips_comparison() -> bool {
    cfg_select! {
        any(test, feature = "faults") => {
            crate::test_hooks::faults::is_present(crate::test_hooks::faults::Fault::SkipsComparison)
        }
        _ => false,
    }
}
