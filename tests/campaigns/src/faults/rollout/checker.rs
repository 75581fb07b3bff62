//! Judges the reports of a rollout's nodes. Processes are named by their numbers, and times count
//! from 1970.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    time::Duration,
};

use serde::{Deserialize, Serialize};

use super::node::{ClientTarget, Exchange, NodeEvent, ReplicaState};
use crate::campaign::groups::{
    journal::{Extent, MARK},
    oracle::{Oracle, Place, Reply},
};

/// The longest times of a rollout.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct RolloutTimes {
    /// From a client's first attempt until its operation succeeds, or its node is signalled to
    /// stop.
    pub wait: Duration,
    /// From SIGTERM to the exit.
    pub stop: Duration,
    /// From the start of a process until it is ready.
    pub start: Duration,
}

impl RolloutTimes {
    #[must_use]
    pub fn max(self, other: Self) -> Self {
        Self {
            wait: self.wait.max(other.wait),
            stop: self.stop.max(other.stop),
            start: self.start.max(other.start),
        }
    }
}

impl fmt::Display for RolloutTimes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [wait, stop, start] = [self.wait, self.stop, self.start].map(|it| it.as_secs_f64());
        write!(f, "longest wait {wait:.2} s, stop {stop:.2} s, start {start:.2} s")
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClientWait {
    pub span: Duration,
    pub began: Duration,
    pub process: u64,
    pub target: ClientTarget,
}

#[derive(Debug, Default)]
pub struct RolloutChecker {
    /// The start of the rollout. Earlier waits belong to the founding, and do not count.
    pub began: Option<Duration>,
    pub longest_wait: Option<ClientWait>,
    pub operations: usize,
    pub violations: Vec<String>,
    /// The errors of calls from nodes that were not signalled to stop.
    pub failed_calls: Vec<String>,
    /// The receiver, the thing received, and its sender.
    pub exchanges: BTreeSet<(u64, Exchange, u64)>,
    /// The responses to `ReportState` that the driver has not taken yet.
    pub states: BTreeMap<u64, ReplicaState>,
    /// The processes that have reported `ClientsStopped`, until the driver takes them.
    pub idle: BTreeSet<u64>,
    /// The time of each write's acknowledgement.
    acknowledged: BTreeMap<(ClientTarget, u64), Duration>,
    /// The start of each operation in progress, by process.
    pending: BTreeMap<(u64, ClientTarget, u64), Duration>,
    stopped: BTreeSet<u64>,
    /// The beginnings and the responses of the writes to the group: the time, the entry, the response.
    appends: Vec<(Duration, u64, Option<Reply>)>,
}

impl RolloutChecker {
    pub fn add(&mut self, process: u64, at: Duration, event: NodeEvent) {
        let is_stopped = self.stopped.contains(&process);
        if let NodeEvent::Began(ClientTarget::Group, key) = event {
            self.appends.push((at, key, None));
        }
        match event {
            NodeEvent::Appended { entry, extent } => {
                let applied = |[length, digest, origin]: [u64; 3]| {
                    Reply::Applied(Extent { length, digest, origin })
                };
                self.appends.push((at, entry, Some(extent.map_or(Reply::Committed, applied))));
            }
            NodeEvent::Began(..) | NodeEvent::CallFailed(_) if is_stopped => {}
            NodeEvent::Began(target, key) => drop(self.pending.insert((process, target, key), at)),
            NodeEvent::Acknowledged(target, key) => {
                self.operations += 1;
                if target != ClientTarget::Function {
                    self.acknowledged.insert((target, key), at);
                }
                if let Some(began) = self.pending.remove(&(process, target, key)) {
                    self.end_wait(process, target, began, at);
                }
            }
            NodeEvent::CallFailed(error) => {
                self.failed_calls.push(format!("a call of process {process} failed: {error}"));
            }
            NodeEvent::Received(what, from) => drop(self.exchanges.insert((process, what, from))),
            NodeEvent::ClientsStopped => drop(self.idle.insert(process)),
            NodeEvent::State(state) => drop(self.states.insert(process, state)),
            NodeEvent::Violation(text) => {
                self.violations.push(format!("process {process}: {text}"))
            }
        }
    }

    /// Ends the waits of a process, whose clients a load balancer would now send elsewhere. The writes
    /// that it still acknowledges count.
    pub fn stop(&mut self, process: u64, at: Duration) {
        self.stopped.insert(process);
        let pending = Vec::from_iter(self.pending.extract_if(.., |key, _| key.0 == process));
        for ((_, target, _), began) in pending {
            self.end_wait(process, target, began, at);
        }
    }

    fn end_wait(&mut self, process: u64, target: ClientTarget, began: Duration, ended: Duration) {
        let Some(began) = self.began.map(|rollout| rollout.max(began)) else { return };
        let wait = ClientWait { span: ended.saturating_sub(began), began, process, target };
        self.longest_wait = self.longest_wait.max(Some(wait));
    }

    /// Returns true if a process has had a write to each object acknowledged after this time.
    pub fn has_served(&self, process: u64, since: Duration) -> bool {
        [ClientTarget::Group, ClientTarget::Map]
            .into_iter()
            .all(|it| self.has_written(process, it, since))
    }

    pub fn has_written(&self, process: u64, target: ClientTarget, since: Duration) -> bool {
        let keys = (target, process << 32)..(target, (process + 1) << 32);
        self.acknowledged.range(keys).any(|(_, at)| *at > since)
    }

    /// Checks the responses of a versioned journal against its final entries: they must be
    /// linearizable unless the group has reformed, and no mark may be lost.
    pub fn check_journal(&mut self, entries: &[u64], has_reformed: bool) {
        let (mut oracle, mut floors) = (Oracle::new(true), BTreeMap::new());
        (oracle.has_reformed, oracle.requires_reports) = (has_reformed, true);
        // Of equal times, a beginning goes first.
        self.appends.sort_by_key(|(at, _, reply)| (*at, reply.is_some()));
        for (_, entry, reply) in self.appends.iter().copied() {
            let Some(reply) = reply else {
                let place = Place { node: 0, run: (entry >> 32) as u32 };
                [entry, entry | MARK].into_iter().for_each(|entry| oracle.calls(entry, place));
                floors.insert(entry, oracle.read_floor());
                continue;
            };
            if let Some(floor) = floors.remove(&(entry & !MARK)) {
                oracle.record_outcome(entry ^ MARK, floor.clone(), Reply::Refused);
                oracle.record_outcome(entry, floor, reply);
            }
        }
        oracle.check_final_state(entries);
        self.violations.append(&mut oracle.findings);
    }

    /// Describes the writes that were acknowledged before this time and that a replica lacks.
    pub fn missing(&self, state: &ReplicaState, before: Duration) -> Option<String> {
        let mut missing = self.acknowledged.clone();
        missing.retain(|_, at| *at < before);
        let due = missing.len();
        for (target, keys) in &state.keys {
            keys.iter().for_each(|key| _ = missing.remove(&(*target, key & !MARK)));
        }
        let ((target, key), _) = missing.first_key_value()?;
        let count = missing.len();
        Some(format!("{count} of {due} acknowledged writes, such as key {key} of the {target}"))
    }
}

#[cfg(test)]
mod tests {
    use super::{
        ClientTarget::{Function, Group, Map},
        NodeEvent::{Acknowledged, Began, CallFailed},
        *,
    };
    use crate::secs;

    #[test]
    fn a_write_is_missing_even_if_a_stopping_node_acknowledged_it() {
        let mut checker = RolloutChecker::default();
        checker.add(1, secs(1), Acknowledged(Group, 7));
        checker.add(1, secs(1), Acknowledged(Function, 8));
        checker.stop(1, secs(2));
        checker.add(1, secs(3), Acknowledged(Map, 7));
        let state = ReplicaState {
            keys: [(Group, vec![7]), (Map, vec![8])].into(),
            ..ReplicaState::default()
        };
        assert_eq!(checker.missing(&state, secs(3)), None);
        let missing = checker.missing(&state, secs(4)).unwrap();
        assert_eq!(missing, "1 of 2 acknowledged writes, such as key 7 of the map");
    }

    #[test]
    fn a_wait_counts_from_the_start_of_the_rollout_to_the_stop_of_its_node() {
        let mut checker = RolloutChecker { began: Some(secs(10)), ..RolloutChecker::default() };
        checker.add(1, secs(1), Began(Map, 1));
        checker.add(2, secs(11), Began(Group, 2));
        checker.add(1, secs(12), Acknowledged(Map, 1));
        assert_eq!(checker.longest_wait.unwrap().span, secs(2));
        checker.stop(2, secs(14));
        checker.add(2, secs(20), Acknowledged(Group, 2));
        let unanswered = ClientWait { span: secs(3), began: secs(11), process: 2, target: Group };
        assert_eq!(checker.longest_wait, Some(unanswered));

        checker.add(1, secs(21), CallFailed("cut".into()));
        checker.add(2, secs(21), CallFailed("the node has left".into()));
        assert_eq!(checker.failed_calls, ["a call of process 1 failed: cut"]);
    }
}
