//! Retained logs and their handovers, one batch at a time, with faults between the steps.

use std::collections::VecDeque;

use super::{
    raft::{Kind, Raft},
    world::World,
};
use crate::groups::{
    consensus::formation::{HandoverOutcome, Input},
    replica::{
        replay::{Handover, HandoverTerms, ReplayBatch, tests::replica},
        state::{FrozenReplica, LogPayload, retained::RetainedLog},
    },
    types::{
        ids::IncarnationId,
        index::{Index, Term},
    },
};

/// The steps after which a request times out.
const HANDOVER_TIMEOUT: u32 = 40;

pub(super) struct PendingHandover {
    pub(super) leader: usize,
    pub(super) to: IncarnationId,
    pub(super) has_lost: bool,
    /// `None` until the leader has sent its summary.
    pub(super) batches: Option<VecDeque<ReplayBatch>>,
    /// The steps since the current batch was sent.
    pub(super) waited: u32,
}

impl Raft {
    /// Returns the state after the first `len` entries.
    pub(super) fn retain(&self, len: usize, replay_limit: usize) -> (IncarnationId, FrozenReplica) {
        let incarnation = self.incarnation;
        let mut log = RetainedLog {
            error: None,
            incarnation,
            term: Term(self.term),
            snapshot: None,
            entries: Vec::new(),
            committed: Index::zero(),
        };
        for entry in &self.log[..len] {
            match &entry.kind {
                Kind::Snapshot(bytes, _) => log.snapshot = Some(bytes.clone().into()),
                Kind::Item(item) => log.entries.push((Term(entry.term), item.clone())),
                Kind::Blank | Kind::Config { .. } => {}
            }
        }
        (incarnation, log.apply_to(replica(replay_limit)).unwrap())
    }
}

impl World {
    pub(super) fn hand_over(&mut self, host: usize) {
        let Some(mut handover) = self.hosts[host].handover.take() else { return };
        match self.advance_handover(host, &mut handover) {
            Some(outcome) => {
                self.note(|| format!("{host}: handover {outcome:?}"));
                self.strike_soon(&[host, handover.leader]);
                self.input(host, Input::HandedOver(handover.to, outcome));
            }
            None => self.hosts[host].handover = Some(handover),
        }
    }

    fn advance_handover(
        &mut self,
        host: usize,
        handover: &mut PendingHandover,
    ) -> Option<HandoverOutcome> {
        let is_up = self.is_reachable(host, handover.leader) && handover.waited < HANDOVER_TIMEOUT;
        let time_us = self.time_us();
        let leader = self.rafts[handover.leader].as_mut();
        let Some(leader) =
            leader.filter(|raft| is_up && raft.incarnation == handover.to && raft.is_online())
        else {
            return Some(HandoverOutcome::Failed);
        };
        let Some(batches) = &mut handover.batches else {
            let sender = &self.hosts[host];
            let (from, state) = sender.retained.as_ref().expect("a handover needs a log");
            let is_replayed = sender.client.pending.is_some() && self.plan.replays();
            let terms = HandoverTerms {
                from: *from,
                to: handover.to,
                sender: sender.peer,
                session: is_replayed.then_some(sender.client.session),
                replays: self.plan.replays(),
                has_lost: handover.has_lost,
                is_observer: sender.observer,
                uncommitted: sender.uncommitted,
                shares_commands: true,
            };
            let Handover::Send { batches, discarded } =
                Handover::plan(state.retained(), &leader.replica.summary(), terms)
            else {
                return Some(HandoverOutcome::Refused);
            };
            self.oracle.handed_over(state, &leader.replica, &batches, discarded);
            handover.batches = Some(batches.into());
            return None;
        };
        let Some(batch) = batches.front() else { return Some(HandoverOutcome::Accepted) };
        handover.waited += 1;
        if leader.replica.includes(batch) {
            batches.pop_front();
            handover.waited = 0;
        } else if handover.waited == 1 {
            leader.propose(Kind::Item(
                LogPayload::replay(time_us, batch, leader.logged(), 0).unwrap(),
            ));
            self.strike_soon(&[host, handover.leader]);
        }
        None
    }
}
