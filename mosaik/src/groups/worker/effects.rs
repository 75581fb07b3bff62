//! Executes the effects of the formation.

use std::collections::VecDeque;

use tokio::time::Instant;

use super::{
    Worker,
    messages::{WorkerNotice, encode, now_us},
    node::LogStart,
};
use crate::groups::{
    event::{GroupEvent, LeaveReason},
    formation::{DiscardReason, Effect, FormationEvent, FormationProposal},
    raft::RaftNode,
    state::{Control, LogPayload},
};

impl Worker {
    /// Executes the effects in order, followed by those that their results cause.
    pub(super) async fn carry_out(&mut self, effects: Vec<Effect>) {
        let mut effects = VecDeque::from(effects);
        while let Some(effect) = effects.pop_front() {
            let input = match effect {
                Effect::Send { to, message } => {
                    if let Some(bond) = self.bonds.get(&to) {
                        // If this fails, the formation repeats the message or the bond ends.
                        let _ = bond.send(encode(&WorkerNotice::Formation(message)));
                    }
                    None
                }
                Effect::Broadcast(status) => {
                    self.bonds.tell(encode(&status));
                    None
                }
                Effect::Start { incarnation, timing, is_founder } => {
                    let start = if is_founder { LogStart::Founded } else { LogStart::Joined };
                    self.start(incarnation, timing, start).await
                }
                Effect::Reform { incarnation, timing } => self.reform(incarnation, timing).await,
                Effect::HandOver { leader, incarnation, has_lost } => {
                    self.begin_handover(leader, incarnation, has_lost)
                }
                Effect::Release => {
                    self.release().await;
                    None
                }
                Effect::Discard { reason: DiscardReason::Removed, .. }
                    if self.departure.as_ref().is_some_and(|it| it.is_for_good) =>
                {
                    // The member stops next, and must not join again.
                    return self.departure.iter_mut().for_each(|it| it.is_removed = true);
                }
                Effect::Discard { reason, retain, .. } => Some(self.part(reason, retain).await),
                Effect::Abandon { incarnation, log_end, reason } => {
                    Some(self.abandon(incarnation, log_end, reason).await)
                }
                Effect::Propose(proposal) => {
                    self.propose(proposal).await;
                    None
                }
                Effect::AddMember(member) => {
                    self.members.joining.insert(member);
                    self.look_after_members().await;
                    None
                }
                Effect::Event(event) => {
                    self.tell_event(event);
                    None
                }
            };
            if let Some(input) = input {
                effects.extend(self.formation.on(input, Instant::now()));
            }
        }
    }

    async fn propose(&self, proposal: FormationProposal) {
        let Some(running) = &self.running else { return };
        let control = match proposal {
            FormationProposal::Open => return self.open(running).await,
            FormationProposal::Dissolve => Control::Dissolve,
            FormationProposal::Yield { winner } if winner == running.node.incarnation() => {
                Control::Resume
            }
            FormationProposal::Yield { winner } => Control::Yield { winner },
        };
        self.log(&running.node, &control).await;
    }

    /// Proposes a control entry if this node leads. The caller retries if it is not applied.
    pub(super) async fn log(&self, node: &RaftNode, control: &Control) {
        drop(Box::pin(node.propose(LogPayload::control(now_us(&self.clock), control))).await);
    }

    /// Lists the nodes that could found the group, and for how long disconnected ones still count.
    fn describe_founders(&self) -> String {
        let own = (!self.core.is_observer()).then(|| self.core.local());
        let (mut connected, mut remembered) = (Vec::new(), Vec::new());
        connected.extend(own.map(|own| format!("{} (this node)", own.fmt_short())));
        for (peer, is_connected) in self.formation.other_founders() {
            let name = peer.fmt_short();
            match self.discovery.remembered_for(peer).filter(|_| !is_connected) {
                Some(left) => remembered.push(format!("{name} for {} s", left.as_secs() + 1)),
                None => connected.push(name.to_string()),
            }
        }
        let mut founders = connected.join(", ");
        if !remembered.is_empty() {
            founders.push_str("; not connected, and still counted: ");
            founders.push_str(&remembered.join(", "));
        }
        founders
    }

    fn tell_event(&mut self, event: FormationEvent) {
        let group = self.core.config().group_id();
        match event {
            FormationEvent::TooManyFounders { seen, limit } => {
                let founders = self.describe_founders();
                let name = &self.core.config().title.name;
                tracing::warn!(group = %group.fmt_short(), seen, limit, "{name}: too many nodes would found a strict group, and \
                    two halves of them might: {founders}. If all are meant to, set `expected_founders` \
                    to at least {seen} on each. Otherwise it is founded when enough of them have said \
                    goodbye or are forgotten. A node that keeps its key (--data-dir) counts once, \
                    however often it starts");
                self.core.tell(GroupEvent::TooManyFounders { founders: seen, limit });
            }
            FormationEvent::QuorumUnrecoverable { dead, voters, .. } => {
                tracing::error!(group = %group.fmt_short(), dead, voters, "the group has lost its quorum for good");
                self.core.tell(GroupEvent::QuorumUnrecoverable { dead, voters });
            }
            FormationEvent::Merged { kept, dropped, .. } => {
                super::handover::report_merge(&self.core, self.members.commands_of(kept), dropped);
            }
            FormationEvent::Entered { incarnation } => {
                tracing::debug!(group = %group.fmt_short(), %incarnation, "joined an incarnation");
                if let Some(running) = &mut self.running {
                    running.entered = true;
                }
                self.core.tell(GroupEvent::Entered);
            }
            FormationEvent::Left { reason: DiscardReason::Deserted, .. } => {
                tracing::warn!(group = %group.fmt_short(), "all voters are gone, and the group restarts: the state \
                    on this node is discarded");
            }
            FormationEvent::Founding { voters, .. } => {
                self.core.tell(GroupEvent::Founding { voters });
            }
            other => tracing::debug!(group = %group.fmt_short(), event = ?other, "formation"),
        }
    }
}

impl From<DiscardReason> for LeaveReason {
    fn from(reason: DiscardReason) -> Self {
        match reason {
            DiscardReason::Removed => Self::Removed,
            // After `Entered`, these occur only during founding, when the group has no commands.
            DiscardReason::Dissolved | DiscardReason::NoLeader | DiscardReason::NotJoined => {
                Self::Dissolved
            }
            DiscardReason::Yielded { .. } => Self::Yielded,
            DiscardReason::Deserted => Self::Deserted,
            DiscardReason::Failed => Self::Failed,
            DiscardReason::Reforming => Self::Reforming,
            DiscardReason::RolledBack => Self::RolledBack,
        }
    }
}
