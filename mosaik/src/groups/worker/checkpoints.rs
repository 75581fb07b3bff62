//! Checkpoints: members compare digests of their states to detect divergence.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

use tokio::{sync::mpsc, time::Instant};

use super::{
    WorkerTaskReport,
    applier::Checkpoint,
    context::WorkerContext,
    incarnation::ActiveIncarnation,
    messages::{CheckpointId, WorkerNotice, encode},
};
use crate::{
    groups::{MemberState, event::GroupEvent, index::Index, member::IncarnationId, state::Control},
    id::{Digest, PeerId},
    schema::EncodeError,
};

/// The shortest time between two checkpoints.
const EVERY: std::time::Duration = std::time::Duration::from_secs(10);
/// The number of checkpoints whose digests are kept; beyond it the oldest is dropped.
const KEPT: usize = 8;

/// Decides when a checkpoint is due, and compares the digests.
#[derive(Debug, Default)]
pub(super) struct Checkpoints {
    /// The digests of the last checkpoints, this member's and the others'.
    digests: VecDeque<(CheckpointId, BTreeMap<PeerId, Digest>)>,
    /// The time and the command index of the last checkpoint logged or reached here.
    last: Option<(Instant, Index)>,
    /// The last command that was undecodable or panicked here, and that the leader was notified of.
    refused: Index,
    /// True if a command was undecodable or panicked at a member, and no checkpoint has followed.
    is_requested: bool,
    /// True while members have different types.
    is_mixed: bool,
    /// True if a checkpoint is then due after any command, since `apply` may exceed the agreed format.
    is_eager: bool,
}

/// The state of a member that decides whether a checkpoint is due.
#[derive(Clone, Copy, Debug)]
pub(super) struct CheckpointView {
    leads: bool,
    /// The last command that was undecodable or panicked here.
    refused: Index,
    applied: Index,
    /// The number of commands between two regular checkpoints.
    interval: u64,
}

impl CheckpointView {
    pub(super) fn new(cx: &WorkerContext, active: &ActiveIncarnation) -> Self {
        Self {
            leads: active.leads(),
            refused: active.flags().refused,
            applied: cx.core.applied().index(),
            interval: cx.config().snapshot_every(),
        }
    }
}

impl Checkpoints {
    /// Requests an early checkpoint, because a member could not apply a command.
    pub(super) fn request(&mut self) {
        self.is_requested = true;
    }

    pub(super) fn set_mixed(&mut self, cx: &WorkerContext, is_mixed: bool) {
        (self.is_mixed, self.is_eager) = (is_mixed, is_mixed && !cx.config().is_collection());
    }

    /// Returns true if a leader has a checkpoint to log, or another member one to request.
    pub(super) fn is_pending(&self, view: CheckpointView) -> bool {
        match self.last {
            _ if !view.leads => view.refused > self.refused,
            None => !view.applied.is_zero(),
            Some((_, before)) if self.is_eager && view.applied > before => true,
            Some((_, before)) => self.is_requested || view.applied >= before + view.interval,
        }
    }

    /// Returns true if this member is to log a checkpoint. Another member than the leader passes a
    /// command that it could not apply to `notify_leader`, until that returns true.
    fn poll(
        &mut self,
        view: CheckpointView,
        now: Instant,
        notify_leader: impl FnOnce(Index) -> bool,
    ) -> bool {
        if view.refused > self.refused && (view.leads || notify_leader(view.refused)) {
            self.refused = view.refused;
            self.request();
        }
        let is_due = view.leads
            && self.is_pending(view)
            && self.last.is_none_or(|(at, _)| at + EVERY <= now);
        if is_due {
            self.last = Some((now, view.applied));
            self.is_requested = false;
        }
        is_due
    }

    /// Records that this member has reached a checkpoint. If it becomes leader, the next one is not
    /// due at once.
    fn on_reached(&mut self, index: Index, now: Instant) {
        self.last = Some((now, index));
        self.is_requested &= index < self.refused;
    }

    /// Records a digest, and returns the peers newly found to differ from `me`.
    fn add(&mut self, me: PeerId, peer: PeerId, mark: CheckpointId, digest: Digest) -> Vec<PeerId> {
        let position = match self.digests.iter().position(|(known, _)| *known == mark) {
            Some(position) => position,
            None => {
                if self.digests.len() >= KEPT {
                    self.digests.pop_front();
                }
                self.digests.push_back((mark, BTreeMap::new()));
                self.digests.len() - 1
            }
        };
        let digests = &mut self.digests[position].1;
        digests.insert(peer, digest);
        let Some(own) = digests.get(&me).copied() else { return Vec::new() };
        // Each peer is reported once, when the later of the two digests arrives.
        let differs = |(other, theirs): (&PeerId, &Digest)| {
            let is_new = peer == me || *other == peer;
            (is_new && *other != me && *theirs != own).then_some(*other)
        };
        digests.iter().filter_map(differs).collect()
    }

    /// Returns the entry of a checkpoint if this member leads and one is due. Another member requests
    /// one after a command that it could not apply.
    pub(super) fn tick(
        &mut self,
        cx: &WorkerContext,
        active: &ActiveIncarnation,
    ) -> Option<Control> {
        let notify_leader = |index| {
            let leader = active.view().leader;
            let bond = leader.and_then(|leader| cx.bonds.member(&leader));
            let notice = WorkerNotice::Refused { incarnation: active.id(), index };
            bond.is_some_and(|bond| bond.send(encode(&notice)).is_ok())
        };
        self.poll(CheckpointView::new(cx, active), Instant::now(), notify_leader)
            .then_some(if self.is_mixed { Control::MixedCheckpoint } else { Control::Checkpoint })
    }

    /// Sends this member's digest to its peers, and compares it with theirs.
    pub(super) fn on_own_digest(
        &mut self,
        cx: &WorkerContext,
        incarnation: IncarnationId,
        mark: CheckpointId,
        digest: Digest,
    ) {
        self.on_reached(mark.index, Instant::now());
        // A peer that misses it compares at the next checkpoint.
        cx.broadcast(&WorkerNotice::Digest { incarnation, mark, digest });
        self.compare(cx, cx.core.local(), mark, digest);
    }

    /// Records a digest, and reports the peers whose states differ from this member's.
    pub(super) fn compare(
        &mut self,
        cx: &WorkerContext,
        from: PeerId,
        mark: CheckpointId,
        digest: Digest,
    ) {
        let index = mark.index;
        for peer in self.add(cx.core.local(), from, mark, digest) {
            tracing::error!(group = %cx.group(), peer = %peer.fmt_short(), %index, "a member's state differs from that of this one");
            cx.core.divergence.get_or_init(|| {
                let (name, me) = (&cx.config().title.name, cx.core.local().fmt_short());
                format!(
                    "{name} differs between the members {me} and {} after command {index}; `apply` \
                     must be deterministic, and change its effect only with `ctx.version()`",
                    peer.fmt_short()
                )
            });
            cx.core.emit(GroupEvent::Diverged { peer, index });
        }
    }
}

/// Reports that the state has more than the agreed format holds. `excess` names that part.
pub(super) fn report_excess(core: &MemberState, index: Index, excess: &str) {
    let (group, name) = (core.config().group_id().fmt_short(), &core.config().title.name);
    let text = format!(
        "{name} has used {excess} before the switch, and differs from members \
        without it; change that only where `ctx.upgraded()` is true"
    );
    tracing::error!(%group, %index, "{text}");
    core.divergence.get_or_init(|| text);
    core.emit(GroupEvent::Diverged { peer: core.local(), index });
}

/// Computes the digest of each checkpoint on a blocking thread, until the Raft node ends.
pub(super) async fn digest(
    incarnation: IncarnationId,
    mut checkpoints: mpsc::Receiver<Checkpoint>,
    core: Arc<MemberState>,
    reports: mpsc::Sender<WorkerTaskReport>,
) {
    while let Some((mark, frozen)) = checkpoints.recv().await {
        let digest = core.tasks().blocking("groups.digest", move || frozen.digest()).await;
        if let Some(Err(EncodeError::Unreadable(excess))) = &digest {
            report_excess(&core, mark.index, excess);
        }
        if let Some(Ok(digest)) = digest
            && reports.send(WorkerTaskReport::Digest { incarnation, mark, digest }).await.is_err()
        {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use iroh::SecretKey;

    use super::*;
    use crate::groups::index::Term;

    #[test]
    fn divergent_peer_is_reported_once_in_either_order() {
        let [me, a, b] = [1, 2, 3].map(|seed| SecretKey::from_bytes(&[seed; 32]).public());
        let (same, other) = (Digest::from("same"), Digest::from("other"));
        let mut checkpoints = Checkpoints::default();
        let mark = |index| CheckpointId { index: Index(index), term: Term(1), time_us: 5 };
        assert_eq!(checkpoints.add(me, a, mark(1), other), []);
        assert_eq!(checkpoints.add(me, me, mark(1), same), [a]);
        assert_eq!(checkpoints.add(me, b, mark(1), same), []);
        assert_eq!(checkpoints.add(me, b, mark(2), other), []);
        assert_eq!(checkpoints.add(me, me, mark(2), other), []);
        for index in 3..100 {
            checkpoints.add(me, b, mark(index), other);
        }
        assert_eq!(checkpoints.digests.len(), KEPT);
    }

    #[test]
    fn checkpoints_after_the_same_command_are_not_mixed_up() {
        let [me, a] = [1, 2].map(|seed| SecretKey::from_bytes(&[seed; 32]).public());
        let mark = |term, time_us| CheckpointId { index: Index(7), term: Term(term), time_us };
        let mut checkpoints = Checkpoints::default();
        assert_eq!(checkpoints.add(me, me, mark(1, 10), Digest::from("first")), []);
        // The peer is ahead.
        assert_eq!(checkpoints.add(me, a, mark(2, 20), Digest::from("second")), []);
        assert_eq!(checkpoints.add(me, a, mark(1, 20), Digest::from("third")), []);
        assert_eq!(checkpoints.add(me, a, mark(1, 10), Digest::from("first")), []);
        assert_eq!(checkpoints.add(me, me, mark(2, 20), Digest::from("second")), []);
    }

    fn view(leads: bool, applied: u64, refused: u64) -> CheckpointView {
        CheckpointView { leads, applied: Index(applied), refused: Index(refused), interval: 100 }
    }

    #[test]
    fn leader_logs_after_first_command_interval_or_refusal_at_a_limited_rate() {
        let (mut checkpoints, now) = (Checkpoints::default(), Instant::now());
        let mut poll = |applied, refused, periods| {
            checkpoints.poll(
                view(true, applied, refused),
                now + EVERY * periods,
                |_| unreachable!(),
            )
        };
        assert!(!poll(0, 0, 0) && poll(1, 0, 0));
        assert!(!poll(101, 0, 0) && poll(101, 0, 1));
        assert!(!poll(200, 0, 2) && poll(200, 200, 2) && !poll(200, 200, 3));
    }

    #[test]
    fn follower_notifies_its_leader_of_a_refusal_until_that_succeeds() {
        let (mut checkpoints, now) = (Checkpoints::default(), Instant::now());
        let follower = view(false, 9, 7);
        assert!(!checkpoints.poll(follower, now, |_| false) && checkpoints.is_pending(follower));
        assert!(!checkpoints.poll(follower, now, |index| index == Index(7)));
        assert!(!checkpoints.is_pending(follower));
        // As leader it would owe a checkpoint, until one covers the refused command.
        checkpoints.on_reached(Index(6), now);
        assert!(checkpoints.is_pending(view(true, 9, 7)));
        checkpoints.on_reached(Index(7), now);
        assert!(!checkpoints.is_pending(view(true, 9, 7)));
    }
}
