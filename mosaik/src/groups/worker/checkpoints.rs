//! Checkpoints: members compare digests of their states to detect divergence.

use std::collections::{BTreeMap, VecDeque};

use tokio::{sync::mpsc, time::Instant};

use super::{
    Worker, WorkerTaskReport,
    applier::Checkpoint,
    messages::{CheckpointId, WorkerNotice, encode},
};
use crate::{
    groups::{event::GroupEvent, index::Index, member::IncarnationId, raft::Role, state::Control},
    id::{Digest, PeerId},
    system::tasks::Tasks,
};

/// The shortest time between two checkpoints.
const EVERY: std::time::Duration = std::time::Duration::from_secs(10);
/// The number of checkpoints whose digests are kept; beyond it the oldest is dropped.
const KEPT: usize = 8;

/// The digests of the last checkpoints, this member's and the others'.
#[derive(Debug, Default)]
pub(super) struct Digests {
    of: VecDeque<(CheckpointId, BTreeMap<PeerId, Digest>)>,
    /// The time and the command index of the last checkpoint logged or reached here.
    last: Option<(Instant, Index)>,
    /// The last command that was undecodable or panicked here, and that the leader was notified of.
    refused: Index,
    /// True if a command was undecodable or panicked at a member, and no checkpoint has followed.
    doubted: bool,
}

impl Digests {
    /// Requests an early checkpoint, because a member could not apply a command.
    pub(super) fn doubt(&mut self) {
        self.doubted = true;
    }

    /// Records a digest, and returns the peers newly found to differ from `me`.
    fn add(&mut self, me: PeerId, peer: PeerId, mark: CheckpointId, digest: Digest) -> Vec<PeerId> {
        let place = match self.of.iter().position(|(known, _)| *known == mark) {
            Some(place) => place,
            None => {
                if self.of.len() >= KEPT {
                    self.of.pop_front();
                }
                self.of.push_back((mark, BTreeMap::new()));
                self.of.len() - 1
            }
        };
        let digests = &mut self.of[place].1;
        digests.insert(peer, digest);
        let Some(own) = digests.get(&me).copied() else { return Vec::new() };
        // Each peer is reported once, when the later of the two digests arrives.
        let differs = |(other, theirs): (&PeerId, &Digest)| {
            let is_new = peer == me || *other == peer;
            (is_new && *other != me && *theirs != own).then_some(*other)
        };
        digests.iter().filter_map(differs).collect()
    }
}

/// Computes the digest of each checkpoint on a blocking thread, until the Raft node ends.
pub(super) async fn digest(
    incarnation: IncarnationId,
    mut checkpoints: mpsc::Receiver<Checkpoint>,
    tasks: Tasks,
    told: mpsc::Sender<WorkerTaskReport>,
) {
    while let Some((mark, frozen)) = checkpoints.recv().await {
        let digest = tasks.blocking("groups.digest", move || frozen.digest()).await;
        if let Some(Ok(digest)) = digest
            && told.send(WorkerTaskReport::Digest { incarnation, mark, digest }).await.is_err()
        {
            return;
        }
    }
}

impl Worker {
    /// Returns true if a leader has a checkpoint to log, or another member one to ask for.
    pub(super) fn owes_checkpoint(&self) -> bool {
        let Some(running) = &self.running else { return false };
        if running.view.borrow().role != Role::Leader {
            return running.flags.borrow().refused > self.digests.refused;
        }
        let index = self.core.applied().index();
        match self.digests.last {
            None => !index.is_zero(),
            Some((_, before)) => {
                self.digests.doubted || index >= before + self.core.config().snapshot_every()
            }
        }
    }

    /// Logs a checkpoint if this member leads and one is due. Another member requests one after a
    /// command that it could not apply.
    pub(super) async fn checkpoint(&mut self) {
        let Some(running) = &self.running else { return };
        let leads = running.view.borrow().role == Role::Leader;
        let refused = running.flags.borrow().refused;
        if refused > self.digests.refused && (leads || self.tell_refused(refused)) {
            self.digests.refused = refused;
            self.digests.doubt();
        }
        let (now, index) = (Instant::now(), self.core.applied().index());
        if leads
            && self.owes_checkpoint()
            && self.digests.last.is_none_or(|(at, _)| at + EVERY <= now)
        {
            let node = running.node.clone();
            self.digests.last = Some((now, index));
            self.digests.doubted = false;
            self.log(&node, &Control::Checkpoint).await;
        }
    }

    /// Notifies the leader of a command that this member could not apply, so that it checks the
    /// states. Returns false if the notice was not sent.
    fn tell_refused(&self, index: Index) -> bool {
        let Some(running) = &self.running else { return false };
        let leader = running.view.borrow().leader;
        let bond = leader.and_then(|leader| self.bonds.member(&leader));
        let word = WorkerNotice::Refused { incarnation: running.node.incarnation(), index };
        bond.is_some_and(|bond| bond.send(encode(&word)).is_ok())
    }

    /// Sends this member's digest to its peers, and compares it with theirs.
    pub(super) fn digested(
        &mut self,
        incarnation: IncarnationId,
        mark: CheckpointId,
        digest: Digest,
    ) {
        if !self.is_in(incarnation) {
            return;
        }
        // If this member becomes leader, the next checkpoint is not due at once.
        self.digests.last = Some((Instant::now(), mark.index));
        self.digests.doubted &= mark.index < self.digests.refused;
        let word = encode(&WorkerNotice::Digest { incarnation, mark, digest });
        for bond in self.bonds.bonds() {
            // If this fails, the peer compares at the next checkpoint.
            let _ = bond.send(word.clone());
        }
        let me = self.core.local();
        self.compare(me, mark, digest);
    }

    pub(super) fn compare(&mut self, from: PeerId, mark: CheckpointId, digest: Digest) {
        let me = self.core.local();
        for peer in self.digests.add(me, from, mark, digest) {
            let (group, index) = (self.core.config().group_id(), mark.index);
            tracing::error!(group = %group.fmt_short(), peer = %peer.fmt_short(), %index, "a member's state differs from that of this one");
            self.core.tell(GroupEvent::Diverged { peer, index });
        }
    }

    pub(super) fn forget_digests(&mut self) {
        self.digests = Digests::default();
    }
}

#[cfg(test)]
mod tests {
    use iroh::SecretKey;

    use super::*;
    use crate::groups::index::Term;

    #[test]
    fn who_differs_is_told_once_whoever_comes_first() {
        let [me, a, b] = [1, 2, 3].map(|seed| SecretKey::from_bytes(&[seed; 32]).public());
        let (same, other) = (Digest::from("same"), Digest::from("other"));
        let mut digests = Digests::default();
        let mark = |index| CheckpointId { index: Index(index), term: Term(1), time_us: 5 };
        assert_eq!(digests.add(me, a, mark(1), other), []);
        assert_eq!(digests.add(me, me, mark(1), same), [a]);
        assert_eq!(digests.add(me, b, mark(1), same), []);
        assert_eq!(digests.add(me, b, mark(2), other), []);
        assert_eq!(digests.add(me, me, mark(2), other), []);
        for index in 3..100 {
            digests.add(me, b, mark(index), other);
        }
        assert_eq!(digests.of.len(), KEPT);
    }

    #[test]
    fn checkpoints_after_the_same_command_are_not_mixed_up() {
        let [me, a] = [1, 2].map(|seed| SecretKey::from_bytes(&[seed; 32]).public());
        let mark = |term, time_us| CheckpointId { index: Index(7), term: Term(term), time_us };
        let mut digests = Digests::default();
        assert_eq!(digests.add(me, me, mark(1, 10), Digest::from("first")), []);
        // The peer is ahead.
        assert_eq!(digests.add(me, a, mark(2, 20), Digest::from("second")), []);
        assert_eq!(digests.add(me, a, mark(1, 20), Digest::from("third")), []);
        assert_eq!(digests.add(me, a, mark(1, 10), Digest::from("first")), []);
        assert_eq!(digests.add(me, me, mark(2, 20), Digest::from("second")), []);
    }
}
