//! The entering phase: a founder or joiner waits for its first log entry.

use super::{
    core::Formation,
    effect::{DiscardReason, Effect, FormationEvent},
    message::Message,
    phase::{EnteringPhase, MemberPhase, Phase},
};
use crate::{
    groups::{consensus::raft::Timing, types::ids::IncarnationId},
    id::PeerId,
};

impl Formation {
    /// Starts an empty log, and asks the leader to add this node. `founds` is true if the
    /// incarnation is not open yet.
    pub(super) fn join(
        &mut self,
        leader: PeerId,
        incarnation: IncarnationId,
        founds: bool,
    ) -> Phase {
        let timing = self.peers.get(&leader).map(|status| status.timing);
        self.timing = timing.filter(Timing::is_sane).unwrap_or(self.config.timing);
        self.emit(Effect::Start { incarnation, timing: self.timing, is_founder: false });
        Phase::Entering(self.entering(incarnation, founds))
    }

    pub(super) fn entering(&mut self, incarnation: IncarnationId, founds: bool) -> EnteringPhase {
        self.raft = None;
        self.has_just_started = true;
        self.event(match founds {
            true => {
                FormationEvent::Founding { incarnation, voters: self.expected_voters(incarnation) }
            }
            false => FormationEvent::Joining { incarnation },
        });
        EnteringPhase { incarnation, founds, leader_seen_at: self.now, request_at: self.now }
    }

    pub(super) fn step_entering(&mut self, mut entering: EnteringPhase) -> Phase {
        let incarnation = entering.incarnation;
        if self.raft.as_ref().is_some_and(|view| view.log_end.is_some()) {
            self.rejoins = None;
            self.was_removed = false;
            self.config.has_lost_log = false;
            self.event(FormationEvent::Entered { incarnation });
            return Phase::Member(MemberPhase::new(incarnation));
        }

        if let Some((leader, status)) = self.peers.leader_of(incarnation) {
            let leader = *leader;
            if status.yielded_to.is_some() {
                return Phase::Parting(self.abandon(incarnation, None, DiscardReason::NotJoined));
            }
            entering.leader_seen_at = self.now;
            self.request_join(&mut entering, leader);
        }

        let until = entering.leader_seen_at + self.config.abandon_after + self.spread;
        if self.is_due(until) {
            let reason =
                if entering.founds { DiscardReason::NoLeader } else { DiscardReason::NotJoined };
            return Phase::Parting(self.abandon(incarnation, None, reason));
        }
        Phase::Entering(entering)
    }

    fn request_join(&mut self, entering: &mut EnteringPhase, leader: PeerId) {
        if self.now >= entering.request_at {
            let incarnation = entering.incarnation;
            self.send(leader, Message::Join { incarnation, member: self.me });
            entering.request_at = self.now + self.config.retry;
        }
        self.wake_at(entering.request_at);
    }
}
