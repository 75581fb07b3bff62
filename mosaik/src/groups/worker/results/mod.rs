//! Acts on what `groups/member/results` decides; its `protocol.md` has the rules.

mod checkpoints;
mod hashing;
mod leadership;
mod loading;
mod schedule;
mod stop;

use std::{cmp::Reverse, time::Duration};

use tokio::{
    sync::oneshot,
    time::{Instant, timeout},
};

use self::{
    checkpoints::Checkpoints,
    leadership::Leadership,
    loading::{StateLoader, StateSenders},
};
use super::{
    changes::MembershipChanges, context::WorkerContext, incarnation::ActiveIncarnation,
    peers::KnownPeers, spec,
};
use crate::groups::{
    GroupEvent, Index, LeadershipPreference, MemberState, OperateError,
    consensus::autopilot::VotingPreference,
    member::results::{
        NOT_DETERMINISTIC, PeerResults, ResultsClaim, ResultsEntry, ResultsState, SuccessionView,
        VoterResults,
    },
    replica::state::MAX_RESPONSES,
    storage::DiskStore,
    types::ids::{MemberId, precedence},
};

pub(super) use self::{
    hashing::{HashedCheckpoint, spawn_hashing},
    stop::snapshot_at_stop,
};

/// The most log entries that a voter may lack when a build change to it begins.
const MAX_BEHIND: u64 = 256;

/// A read-only view of the worker's other parts.
#[derive(Clone, Copy)]
pub(super) struct ResultsInputs<'a> {
    pub(super) cx: &'a WorkerContext,
    pub(super) active: &'a ActiveIncarnation,
    pub(super) peers: &'a KnownPeers,
    pub(super) changes: &'a MembershipChanges,
    /// `None` for a member in memory.
    pub(super) store: Option<&'a DiskStore>,
}

impl ResultsInputs<'_> {
    async fn propose(&self, entry: ResultsEntry) {
        drop(Box::pin(self.active.node().propose(entry.payload())).await);
    }

    fn agreed_version(&self) -> u32 {
        self.cx.core.formats().log().map_or(0, |log| log.binding.agreed.version())
    }

    fn has_stable_members(&self) -> bool {
        let view = self.active.view();
        !view.changing && !view.members.joint
    }

    /// Returns true if a reader computes its state with another build, and is not known to differ.
    fn has_unverified_reader(&self) -> bool {
        self.peers.results(self.active.id()).any(|(member, claim)| {
            !claim.build.runs(claim.leading)
                && !claim.differs
                && self.peers.preference(&member) == Some(VotingPreference::Observer)
        })
    }

    /// Passes the claims of the peers to the replica.
    fn share_claims(&self) {
        let Self { cx, active, peers, .. } = self;
        let leader = active.view().leader.and_then(|leader| peers.results_of(&leader));
        let claims = peers.results(active.id());
        let leading =
            claims.filter_map(|(_, claim)| claim.leading).max_by_key(|leading| leading.number);
        let is_upgraded = cx.core.formats().is_upgraded();
        let leads = active.leads();

        cx.core.results().update(|state| {
            state.peers = PeerResults { leading, leader };
            if let Some(leading) = leading {
                state.confirmation.on_claim(leading);
            }

            state.was_led |= match leader {
                Some(claim) => claim.exact_until.is_none(),
                None => leads && state.confirmation.is_confirmed(),
            };

            if is_upgraded {
                state.findings.excess = None;
            }
        });
    }

    fn succession(&self) -> SuccessionView {
        let Self { cx, active, peers, changes, .. } = self;
        let node = active.node();
        let progress = node.progress();
        let lease = node.timing().election_max;
        let own = cx.core.results().read(ResultsState::claim);
        let view = active.view();

        let voters = &view.members.voters;
        let mut others = Vec::new();
        for member in voters {
            let Some(claim) = peers.results_of(member) else { continue };
            let responsive = progress.iter().find(|other| {
                other.member == *member && other.acknowledged.is_some_and(|age| age <= lease)
            });
            others.push(VoterResults {
                member: *member,
                claim,
                may_respond: responsive.is_some()
                    || view.led_since.is_some_and(|at| at.elapsed() < lease),
                is_eligible: responsive.is_some_and(|other| other.behind <= MAX_BEHIND)
                    && !changes.is_leaving(member),
                is_willing: peers.preference(member) == Some(VotingPreference::Normal)
                    || cx.config().preference != LeadershipPreference::Normal,
            });
        }

        // Of equal voters, the last is chosen.
        let order =
            |member| cx.core.peer_of(&member).map(|peer| precedence(&cx.config().id, &peer));
        others.sort_by_cached_key(|voter| Reverse(order(voter.member)));

        SuccessionView { own, votes: voters.contains(&node.me()), others, voters: voters.len() }
    }
}

/// Keeps the results of one Raft node final.
#[derive(Debug, Default)]
pub(super) struct ResultsKeeper {
    pub(super) checkpoints: Checkpoints,
    pub(super) senders: StateSenders,
    loader: StateLoader,
    leadership: Option<Leadership>,
    /// True if the last leader has named this member as its successor.
    is_successor: bool,
    awaits_build_change: bool,
    /// The difference that was logged last.
    differs_at: Option<Index>,
    /// The last command that this member may have acknowledged as the leader.
    led_until: Index,
    /// The claim that was published last, and whether the group was closed.
    published: Option<(ResultsClaim, bool)>,
}

impl ResultsKeeper {
    /// Runs after each input of the worker. Returns the time until it must run again.
    pub(super) async fn step(&mut self, inputs: ResultsInputs<'_>) -> Option<Duration> {
        let ResultsInputs { cx, active, .. } = inputs;
        let results = cx.core.results();

        inputs.share_claims();
        self.log_difference(cx);
        self.checkpoints.step(inputs).await;

        let view = inputs.succession();
        let is_confirmed = view.own.exact_until.is_none();
        let term = active.view().term;
        let leads = active.leads();
        self.leadership.take_if(|leadership| !leads || leadership.term != term);

        let pause = if leads {
            let was_successor = std::mem::take(&mut self.is_successor);
            let tolerated = if was_successor { view.challenger() } else { None };
            let leadership =
                self.leadership.get_or_insert_with(|| Leadership::new(term, tolerated));

            self.awaits_build_change = !is_confirmed;
            if is_confirmed {
                self.led_until = cx.core.applied().index();
            }
            leadership.step(inputs, &view, &self.checkpoints).await
        } else {
            self.follow(inputs, &view);
            self.loader.step(inputs, &self.checkpoints)
        };

        let leadership = self.leadership.as_ref();
        results.update(|state| {
            state.leader = leadership.map(|leadership| leadership.claim).unwrap_or_default()
        });
        let holds_commands = !is_confirmed || leadership.is_some_and(Leadership::holds_commands);
        active.node().hold_commands(holds_commands);

        pause
    }

    /// At a member that does not lead: records what its leader's claim means for it.
    fn follow(&mut self, inputs: ResultsInputs<'_>, view: &SuccessionView) {
        let results = inputs.cx.core.results();
        let leader = results.read(|state| state.peers.leader);
        if let Some(claim) = leader {
            self.is_successor = claim.leader.successor == Some(inputs.active.node().me());
        }

        let own = Some(view.own.build);
        let awaits_leader = leader.is_some_and(|claim| {
            claim.exact_until.is_some() || view.challenger() == own && claim.leader.declines != own
        });
        // Its calls would wait for its load, and the leader may be the only confirmed member.
        let awaits_load = results.read(|state| {
            let confirmation = &state.confirmation;
            confirmation.runs_leading_build()
                && confirmation.unconfirmed().is_some_and(|range| range.is_of_other_build)
        });
        self.awaits_build_change = awaits_leader || awaits_load;
    }

    fn log_difference(&mut self, cx: &WorkerContext) {
        let results = cx.core.results();
        let state = results.read(|shared| shared.confirmation.clone());
        let before = std::mem::replace(&mut self.differs_at, state.differs_at());
        if before == self.differs_at {
            return;
        }
        let (Some(range), Some(index)) = (state.unconfirmed(), self.differs_at) else { return };

        let group = cx.group();
        let name = cx.name();
        if range.is_of_other_build && cx.core.is_observer() {
            return tracing::warn!(%group, %index, "{name} differs on this reader, whose build is not the members'; \
                its own state is of no use until they run the same build. \
                Finish the rollout, or run the members' program here");
        }
        if range.is_of_other_build {
            return tracing::info!(%group, %index, "{name} has other results with this build than were acknowledged, \
                and does not answer from them");
        }

        tracing::error!(%group, %index, "{name} differs from the agreed state on this node; {NOT_DETERMINISTIC}");
        results.update(|shared| shared.findings.on_difference(Instant::now()));
        if range.after < self.led_until {
            report_recomputed(
                &cx.core,
                range.after,
                state.applied(),
                "this node has led it with a state that differs",
            );
        }
    }

    /// Returns true if the member's status is to be published again.
    pub(super) fn take_change(&mut self, cx: &WorkerContext) -> bool {
        let current = cx.core.results().read(|state| (state.claim(), state.is_closed()));
        let has_changed = self.published.replace(current) != Some(current);
        if has_changed {
            // The leader must still have the responses when an unconfirmed member requests them.
            let (claim, _) = current;
            let window = if claim.exact_until.is_some() { MAX_RESPONSES } else { usize::MAX };
            cx.core.queue().update(|calls, _| calls.set_window(window));
        }
        has_changed
    }

    pub(super) fn awaits_build_change(&self) -> bool {
        self.awaits_build_change
    }

    /// At the leader: begins a build change to a voter that [needs a comparison](needs_comparison).
    pub(super) fn begin_build_change(&mut self, to: MemberId) {
        if let Some(leadership) = &mut self.leadership {
            leadership.begin_build_change(to);
        }
    }

    /// At the leader: opens a closed group. The caller may have stopped waiting.
    pub(super) fn accept(
        &mut self,
        cx: &WorkerContext,
        done: oneshot::Sender<Result<(), OperateError>>,
    ) {
        let Some(leadership) =
            self.leadership.as_mut().filter(|leadership| leadership.claim.is_closed)
        else {
            let _ = done
                .send(Err(OperateError::Unsuitable(cx.core.local(), "its group is not closed")));
            return;
        };

        leadership.is_accepted = true;

        let mut states = cx.core.results().subscribe();
        let limit = cx.core.limit();
        cx.core.tasks().spawn("groups.accept", async move {
            let opened =
                timeout(limit, states.wait_for(|state| state.confirmation.is_confirmed())).await;
            let _ = done.send(opened.map(drop).or(Err(OperateError::Timeout)));
        });
    }
}

/// Returns true if leadership can go to this member only after its state has been compared.
pub(super) fn needs_comparison(cx: &WorkerContext, peers: &KnownPeers, member: &MemberId) -> bool {
    peers.results_of(member).is_some_and(|claim| {
        let leading = cx.core.results().read(|state| state.confirmation.leading());
        claim.exact_until.is_some() || !claim.build.runs(leading)
    })
}

/// Returns true if this member reforms only by hand: the acknowledged state is on other disks.
pub(super) fn awaits_other_state(cx: &WorkerContext) -> bool {
    spec::is_on_disk(cx.config())
        && cx.core.results().read(|state| state.confirmation.differs_by_build())
}

/// Reports that the commands after `after`, up to `last`, may not have their acknowledged results.
pub(super) fn report_recomputed(core: &MemberState, after: Index, last: Index, cause: &str) {
    if after >= last {
        return;
    }

    let first = after.next();
    tracing::error!(group = %core.config().id.fmt_short(), "{} has computed commands {first} to {last} anew, because {cause}; \
        their results may differ from the acknowledged ones. \
        Check whether callers have acted on those", core.config().title.name);
    core.results().update(|state| state.findings.recomputed = Some((first.0, last.0)));
    core.emit(GroupEvent::Recomputed { first, last });
}
