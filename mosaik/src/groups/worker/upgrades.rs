//! Follows the formats of the members: chooses the format of a new log, and logs the switch.

use std::{cmp::Ordering, collections::BTreeMap, sync::Arc, time::Duration};

use tokio::{
    sync::oneshot::{self, error::TryRecvError},
    time::{Instant, sleep},
};

use super::{
    ReplicaFactory, context::WorkerContext, incarnation::ActiveIncarnation, peers::KnownPeers,
    ticks::OPENING,
};
use crate::{
    groups::{
        GroupCaller, Storage,
        consensus::raft::{RaftNode, SnapshotError},
        replica::{
            format::{
                Format, FormatBinding, FormatClaim, HoldReason, SwitchDecision, SwitchView,
                UpgradeHold,
            },
            state::{LogPayload, RestoreError, retained::apply_log},
        },
        types::{error::OperateError, ids::IncarnationId, index::Term},
    },
    id::PeerId,
};

/// The pause before a leader repeats a step towards the switch that has had no effect.
const RETRY: Duration = Duration::from_secs(1);
/// The pause before a leader repeats a transfer. Raft refuses one while the membership changes, and
/// the clients of a migrated type wait for the switch meanwhile.
const RETRY_TRANSFER: Duration = Duration::from_millis(50);
/// The pause before a member tries a migration again that has failed.
const RETRY_MIGRATION: Duration = Duration::from_secs(30);

/// The step that a leader takes towards a switch.
pub(super) enum UpgradeStep {
    /// Nothing, until the next event or this time.
    Wait(Option<Instant>),
    /// Passes the leadership to one of these members, and sends the result.
    Transfer(Vec<PeerId>, oneshot::Sender<Result<(), OperateError>>),
}

#[derive(Debug, Default)]
pub(super) struct Upgrades {
    /// The claim in the status that was published last.
    published: Option<FormatClaim>,
    /// The holds that this member has logged as the leader.
    logged: Vec<UpgradeHold>,
    retry_at: Option<Instant>,
    /// The earliest time at which an outdated leader again passes the leadership to an unchanged voter.
    hand_back_at: Option<Instant>,
    /// Receives the result of the last transfer.
    transfer: Option<oneshot::Receiver<Result<(), OperateError>>>,
    /// The end of an operator's request for the switch.
    requested_until: Option<Instant>,
    /// The number of voters of the incarnation that this member has left last.
    voters_before: u8,
    /// Receives whether the switch that is being tried works.
    trial: Option<oneshot::Receiver<bool>>,
    /// The earliest time of the next trial, after one has failed.
    next_trial: Option<Instant>,
    /// True if this member's last trial has worked.
    has_passed_trial: bool,
}

impl Upgrades {
    /// Returns true if the member's claim has changed since the last call.
    pub(super) fn take_change(&mut self, cx: &WorkerContext) -> bool {
        if self.requested_until.take_if(|until| *until <= Instant::now()).is_some() {
            cx.core.formats().set_requested(false);
        }
        self.next_trial.take_if(|at| *at <= Instant::now());

        let claim = cx.core.formats().claim();
        self.published.replace(claim) != Some(claim)
    }

    /// Announces an operator's request for the switch, for as long as a call would wait.
    pub(super) fn request(&mut self, cx: &WorkerContext) {
        self.requested_until = Some(Instant::now() + cx.core.limit());
        cx.core.formats().set_requested(true);
    }

    /// Returns the time at which the request ends, or a failed trial is repeated.
    pub(super) fn due(&self) -> Option<Instant> {
        self.requested_until.into_iter().chain(self.next_trial).min()
    }

    pub(super) fn on_left(&mut self, active: &ActiveIncarnation) {
        self.voters_before = u8::try_from(active.view().members.voters.len()).unwrap_or(u8::MAX);
    }

    pub(super) fn on_reformed(&self, cx: &WorkerContext) {
        let awaited = cx.core.formats().claim().awaited_voters;
        cx.core.formats().set_awaited_voters(awaited.max(self.voters_before));
    }

    /// Publishes the holds of the switch. A leader logs the switch once there is none.
    pub(super) async fn step(
        &mut self,
        cx: &WorkerContext,
        active: &ActiveIncarnation,
        peers: &KnownPeers,
    ) -> UpgradeStep {
        let formats = cx.core.formats();
        let flags = active.flags();
        let now = Instant::now();
        let logged = std::mem::take(&mut self.logged);
        let Some(view) = switch_view(cx, active, peers) else { return UpgradeStep::Wait(None) };

        let (is_due, leaders) = match view.decide() {
            SwitchDecision::Stay => {
                formats.set_holds(Vec::new());
                return UpgradeStep::Wait(None);
            }
            SwitchDecision::Wait(mut holds) => {
                for hold in &mut holds {
                    if cx.config().is_instance() && hold.reason == HoldReason::ByHand {
                        hold.reason = HoldReason::AwaitsOrder;
                    }
                }

                self.logged = if active.leads() { holds.clone() } else { Vec::new() };
                if active.leads() && self.logged != logged && !cx.config().is_instance() {
                    log_holds(cx, &holds);
                }
                let has_failed = holds.iter().any(|hold| hold.reason == HoldReason::MigrationFails);
                formats.set_holds(holds);

                // A member with the same defect would end at the switch, so each finds out for itself.
                let must_try = has_failed && !self.has_passed_trial && self.next_trial.is_none();
                if must_try && formats.claim().own != view.agreed {
                    self.poll_trial(cx, active);
                    return UpgradeStep::Wait(Some(now + OPENING));
                }

                // Timers and expiry are the leader's writes, and an outdated member cannot write.
                let leaders = view.unchanged_voters();
                if !flags.outdated || leaders.is_empty() {
                    return UpgradeStep::Wait(None);
                }
                (false, leaders)
            }
            SwitchDecision::Switch(ready) => {
                formats.set_holds(Vec::new());
                (true, ready)
            }
        };

        let is_able = flags.open && flags.yielded_to.is_none() && !active.view().changing;
        if !is_able || !active.is_established_leader(&active.view()) {
            return UpgradeStep::Wait(None);
        }
        if self.retry_at.is_some_and(|at| now < at) {
            return UpgradeStep::Wait(self.retry_at);
        }

        if !is_due {
            // A voter that is leaving passes the leadership back, and needs time to be removed.
            if self.hand_back_at.is_some_and(|at| now < at) {
                return UpgradeStep::Wait(self.hand_back_at);
            }
            self.hand_back_at = Some(now + RETRY);
        }
        if !is_due || !leaders.contains(&view.me) {
            return self.transfer_to(leaders, now);
        }

        self.log_switch(cx, active, flags.outdated, now).await;
        UpgradeStep::Wait(self.retry_at)
    }

    /// Proposes the switch, after a trial if a failure would lose the state, and sets the time of the next step.
    async fn log_switch(
        &mut self,
        cx: &WorkerContext,
        active: &ActiveIncarnation,
        is_outdated: bool,
        now: Instant,
    ) {
        self.retry_at = Some(now + RETRY);
        let own = &cx.core.formats().declared.own;

        // A failure at the switch ends all members, and a state in memory with them.
        if (is_outdated || own.has_hook)
            && cx.config().storage == Storage::Memory
            && !self.poll_trial(cx, active)
        {
            self.retry_at = Some(now + OPENING);
            return;
        }

        drop(Box::pin(active.node().propose(LogPayload::switch(cx.core.now_us(), own))).await);
    }

    /// Begins a transfer, unless the last one is still under way.
    fn transfer_to(&mut self, leaders: Vec<PeerId>, now: Instant) -> UpgradeStep {
        self.retry_at = Some(now + RETRY_TRANSFER);
        let last = self.transfer.as_mut().map(oneshot::Receiver::try_recv);
        if matches!(last, Some(Err(TryRecvError::Empty))) {
            return UpgradeStep::Wait(self.retry_at);
        }

        let (done, transfer) = oneshot::channel();
        self.transfer = Some(transfer);
        UpgradeStep::Transfer(leaders, done)
    }

    /// Tries the migration or `on_upgrade` on a copy of the state. Returns true once it has worked.
    fn poll_trial(&mut self, cx: &WorkerContext, active: &ActiveIncarnation) -> bool {
        let trial = self.trial.get_or_insert_with(|| spawn_trial(cx, active.node().clone()));

        let result = trial.try_recv();
        if result != Err(TryRecvError::Empty) {
            self.trial = None;
        }

        if let Ok(has_passed) = result {
            self.has_passed_trial = has_passed;
            self.next_trial = (!has_passed).then(|| Instant::now() + RETRY_MIGRATION);
            cx.core.formats().set_failed_trial(!has_passed);
        }
        result == Ok(true)
    }
}

/// Tries the migration in a task, which logs a failure. The receiver gets whether it has worked.
fn spawn_trial(cx: &WorkerContext, node: RaftNode) -> oneshot::Receiver<bool> {
    let core = cx.core.caller();
    let new_replica = cx.replica_factory.clone();
    let (done, trial) = oneshot::channel();

    cx.core.tasks().spawn("groups.migration", async move {
        let Some(result) = try_migration(&core, &new_replica, &node).await else { return };
        if let Err(error) = &result {
            let group = core.config().id.fmt_short();
            let name = &core.config().title.name;
            tracing::error!(%group, %error, "{name} cannot be migrated, and stays at its previous \
                version; correct `migrate` or `on_upgrade`, or roll back");
        }
        let _ = done.send(result.is_ok());
    });

    trial
}

/// Returns `None` if the member's log has ended meanwhile.
async fn try_migration(
    core: &GroupCaller,
    new_replica: &ReplicaFactory,
    node: &RaftNode,
) -> Option<Result<(), String>> {
    let replica = new_replica().with_base(core.formats().log()?.base);
    let switch = [(Term::zero(), LogPayload::switch(0, &core.config().formats.own))];
    let snapshot = loop {
        match node.encode_state().await {
            Err(SnapshotError::Interrupted) => return None,
            Err(SnapshotError::Storage(error)) => {
                let config = core.config();
                tracing::warn!(group = %config.id.fmt_short(), %error, "{} cannot try its migration on a copy of its state, and tries again; \
                    free space, or repair the disk", config.title.name);
                sleep(RETRY_MIGRATION).await;
            }
            encoded => break encoded,
        }
    };

    let apply = move || {
        let snapshot = snapshot.map_err(|error| error.to_string())?;
        apply_log(replica, Some((&snapshot).into()), &switch)
            .map(drop)
            .map_err(|error| error.to_string())
    };
    core.tasks().blocking("groups.migration", apply).await
}

fn log_holds(cx: &WorkerContext, holds: &[UpgradeHold]) {
    let text = Vec::from_iter(holds.iter().map(ToString::to_string)).join(", ");
    let is_due = holds.iter().all(|hold| hold.reason.yields_to_operator());
    let advice = if is_due { "; run `mosaik groups upgrade`" } else { "" };
    tracing::info!(group = %cx.group(), "{} waits to switch to newer types: {text}{advice}", cx.name());
}

/// Returns `None` if all members have the agreed format, or it is not known yet.
fn switch_view(
    cx: &WorkerContext,
    active: &ActiveIncarnation,
    peers: &KnownPeers,
) -> Option<SwitchView> {
    let formats = cx.core.formats();
    let me = cx.core.local();
    let claim = formats.claim();

    if claim.awaited_voters > 0
        && usize::from(claim.awaited_voters) <= active.view().members.voters.len()
    {
        formats.set_awaited_voters(0);
    }

    if !is_mixed(cx, peers) {
        formats.set_holds(Vec::new());
        return None;
    }

    let voters = active.view().members.configs.iter().flatten().copied().collect::<Vec<_>>();
    let own = (!cx.core.is_observer()).then_some((me, claim));
    let members = peers
        .statuses()
        .iter()
        .map(|(peer, status)| (*peer, status.member))
        .chain([(me, active.node().me())]);

    let restarted = members.filter(|(_, member)| !voters.contains(member)).map(|(peer, _)| peer);

    let agreed = claim.log?.agreed;
    if !active.flags().is_revealed {
        return None;
    }

    let mut claims = peers.claims().map(|(_, claim)| claim).chain([claim]);
    Some(SwitchView {
        restarted: restarted.collect(),
        me,
        agreed,
        voters: voters.iter().filter_map(|voter| cx.core.peer_of(voter)).collect(),
        writers: peers.claims_of_writers().chain(own).collect(),
        is_requested: claims.any(|claim| claim.is_requested && claim.own != agreed),
    })
}

/// Returns true if this member or a bonded one has another format than the agreed one.
pub(super) fn is_mixed(cx: &WorkerContext, peers: &KnownPeers) -> bool {
    let ours = cx.core.formats().claim();
    let mut claims = peers.claims().map(|(_, claim)| claim).chain([ours]);
    ours.log.is_some_and(|log| claims.any(|claim| claim.own != log.agreed))
}

/// Compares the agreed format of each rival that has another with this member's.
pub(super) fn rival_types(
    cx: &WorkerContext,
    peers: &KnownPeers,
) -> BTreeMap<IncarnationId, Option<Ordering>> {
    let formats = cx.core.formats();
    let Some(ours) = formats.claim().log else { return BTreeMap::new() };

    let mut rivals = BTreeMap::new();
    for (peer, claim) in peers.claims() {
        if let Some(theirs) = claim.log
            && theirs.agreed != ours.agreed
            && let Some(status) = peers.statuses().get(peer)
            && status.leading
            && let Some(incarnation) = status.incarnation
            && let Some(their_format) = formats.get(theirs.agreed)
            && let Some(our_format) = formats.get(ours.agreed)
        {
            let types = formats.declared.compare(&their_format, &our_format);
            let generations = theirs.generation.cmp(&ours.generation);
            rivals.insert(incarnation, types.map(|order| order.then(generations)));
        }
    }
    rivals
}

/// Chooses the base format of a new incarnation: the oldest of the bonded writers that this program
/// holds, so that all of them can join.
pub(super) fn found_log(cx: &WorkerContext, peers: &KnownPeers) -> Result<bool, RestoreError> {
    let formats = cx.core.formats();
    let mut base = formats.declared.own.clone();

    for format in peers.claims_of_writers().filter_map(|(_, claim)| formats.get(claim.own)) {
        let is_older = format.version() < base.version() || formats.declared.holds(&base, &format);
        if is_older && formats.declared.bind(&format).is_ok() {
            base = format;
        }
    }

    formats.set_awaited_voters(0);
    formats.begin_log(base.clone(), bind(cx, &base)?, 0);
    Ok(true)
}

fn bind(cx: &WorkerContext, format: &Arc<Format>) -> Result<FormatBinding, RestoreError> {
    cx.config().formats.bind(format).map_err(|error| RestoreError::Format(format.version(), error))
}

/// Takes the formats of an incarnation from its leader's claim. Returns false if none is known.
pub(super) fn join_log(
    cx: &WorkerContext,
    peers: &KnownPeers,
    incarnation: IncarnationId,
) -> Result<bool, RestoreError> {
    let formats = cx.core.formats();
    let members =
        peers.statuses().iter().filter(|(_, status)| status.incarnation == Some(incarnation));
    let logs = members.filter_map(|(peer, status)| {
        let claim = peers.claim(peer)?;
        Some((status, claim.log?, claim.awaited_voters))
    });
    let leader = logs.max_by_key(|(status, ..)| (status.leading, status.open));
    let Some((_, log, awaited_voters)) = leader else { return Ok(false) };
    let Some((base, agreed)) = formats.get(log.base).zip(formats.get(log.agreed)) else {
        return Ok(false);
    };

    formats.set_awaited_voters(awaited_voters);
    formats.begin_log(base, bind(cx, &agreed)?, log.generation);
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refused_transfer_is_repeated_soon_and_a_running_one_is_not() {
        let mut upgrades = Upgrades::default();
        let now = Instant::now();
        let UpgradeStep::Transfer(_, done) = upgrades.transfer_to(Vec::new(), now) else {
            panic!("the first transfer begins at once");
        };
        assert!(matches!(upgrades.transfer_to(Vec::new(), now), UpgradeStep::Wait(Some(_))));

        done.send(Err(OperateError::Timeout)).unwrap();
        assert!(upgrades.retry_at.unwrap() <= now + RETRY / 10);
        assert!(matches!(upgrades.transfer_to(Vec::new(), now), UpgradeStep::Transfer(..)));
    }
}
