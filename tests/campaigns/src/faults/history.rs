//! Collects the events of a run, and judges them.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    fs,
    path::Path,
};

use anyhow::{Context, Result};

use super::{
    checker::{ClientOperation, Linearizability, OperationResult, SEARCH_LIMIT, check},
    elastic::TokenHistory,
    model::{GROUP_KEY, ObjectAction, ObjectState},
    protocol::{HistoryEvent, HistoryLine},
    services::ServiceHistory,
    verdict::{FaultRunVerdict, ReplayCounts},
};

const NO_FINAL_STATE: &str = "not every member reported a final state";

/// The progress that one node has reported. Times are zero before the first event of their kind.
#[derive(Debug, Default)]
pub struct MemberProgressReport {
    pub started_us: u64,
    pub replaced_us: u64,
    pub log_filled_us: u64,
    /// The latest invocation of a successful write to the group.
    pub group_write_us: u64,
    /// The latest invocation of a successful write to the map.
    pub map_write_us: u64,
    pub are_clients_stopped: bool,
    pub state: Option<Vec<ObjectState>>,
}

#[derive(Debug, Default)]
pub struct RunHistory {
    pub operations: Vec<ClientOperation>,
    pub members: BTreeMap<usize, MemberProgressReport>,
    pub tokens: TokenHistory,
    services: ServiceHistory,
    is_elastic: bool,
    /// The index of each client's unfinished operation.
    pending: HashMap<u64, usize>,
    /// The nodes that have led with each fencing token.
    leaders: BTreeMap<u64, BTreeSet<usize>>,
    pub violations: Vec<String>,
    /// The number of operations that returned a response.
    pub responses: usize,
}

impl RunHistory {
    pub fn load(path: &Path) -> Result<Self> {
        let text = fs::read_to_string(path).with_context(|| path.display().to_string())?;
        let mut history = Self::default();
        for (line, number) in text.lines().zip(1..) {
            let line = serde_json::from_str(line);
            history.add(line.with_context(|| format!("{}:{number}", path.display()))?);
        }
        Ok(history)
    }

    /// Adds a line. The lines of each node must come in their order.
    pub fn add(&mut self, HistoryLine { at_us, node, event }: HistoryLine) {
        let Some(node) = node else { return };
        let member = self.members.entry(node).or_default();
        match event {
            HistoryEvent::Step(_) => {}
            HistoryEvent::Started => member.started_us = at_us,
            HistoryEvent::Invoked { client, key, action } => {
                self.pending.insert(client, self.operations.len());
                let (result, invoked_us, returned_us) = (OperationResult::Unknown, at_us, u64::MAX);
                self.operations.push(ClientOperation {
                    node,
                    key,
                    action,
                    result,
                    invoked_us,
                    returned_us,
                });
            }
            HistoryEvent::Returned { client, result } => {
                let Some(index) = self.pending.remove(&client) else {
                    return self
                        .violations
                        .push(format!("client {client} returned without a call"));
                };
                let operation = &mut self.operations[index];
                (operation.result, operation.returned_us) = (result, at_us);
                self.responses += usize::from(operation.found().is_some());
                if operation.found().is_some() && operation.action != ObjectAction::Read {
                    let latest = match operation.key {
                        GROUP_KEY => &mut member.group_write_us,
                        _ => &mut member.map_write_us,
                    };
                    *latest = operation.invoked_us.max(*latest);
                }
            }
            HistoryEvent::Leads { token } => {
                _ = self.leaders.entry(token).or_default().insert(node)
            }
            HistoryEvent::Replaced(node) => {
                self.members.entry(node).or_default().replaced_us = at_us
            }
            HistoryEvent::LogFilled => member.log_filled_us = at_us,
            HistoryEvent::ClientsStopped => member.are_clients_stopped = true,
            HistoryEvent::State(state) => member.state = Some(state),
            HistoryEvent::Token(event) => {
                self.is_elastic = true;
                if let Some(invoked_us) = self.tokens.add(node, at_us, event) {
                    member.group_write_us = invoked_us.max(member.group_write_us);
                    self.responses += 1;
                }
            }
            HistoryEvent::Service(event) => self.services.add(node, event),
            HistoryEvent::Violation(text) => self.violations.push(format!("node {node}: {text}")),
        }
    }

    /// Returns the leader of the latest term that had one.
    pub fn leader(&self) -> Option<usize> {
        self.leaders.last_key_value()?.1.first().copied()
    }

    pub fn evaluate(&self) -> FaultRunVerdict {
        if self.is_elastic { self.check_elastic() } else { self.check_strict() }
    }

    fn check_elastic(&self) -> FaultRunVerdict {
        let is_complete = self.tokens.states.len() == self.members.len();
        FaultRunVerdict {
            operations: self.responses,
            replays: Some(ReplayCounts {
                reformings: self.tokens.reformings,
                changed: self.tokens.changed(),
            }),
            violations: [self.violations.clone(), self.tokens.check()].concat(),
            undecided: Vec::from_iter((!is_complete).then(|| NO_FINAL_STATE.into())),
            ..FaultRunVerdict::default()
        }
    }

    /// Checks linearizability, one leader a term, and that all members ended in the same state.
    fn check_strict(&self) -> FaultRunVerdict {
        let (mut violations, mut undecided) = (Vec::new(), Vec::new());
        match check(&self.operations, SEARCH_LIMIT) {
            Linearizability::Holds => {}
            Linearizability::Undecided => undecided.push("the checker reached its limit".into()),
            Linearizability::Violated { operation, state } => {
                let ClientOperation { node, key, action, result, invoked_us, .. } = operation;
                violations.push(format!(
                    "not linearizable: {action:?} of key {key} on node {node} at {invoked_us} us \
                     returned {result:?} after {state:?}"
                ));
            }
        }
        for (token, nodes) in self.leaders.iter().filter(|(_, nodes)| nodes.len() > 1) {
            violations.push(format!("two leaders in a term: nodes {nodes:?} with token {token}"));
        }
        violations.extend_from_slice(&self.violations);
        violations.extend(self.services.check());
        let states: Vec<_> = self.members.values().filter_map(|it| it.state.as_ref()).collect();
        if states.windows(2).any(|pair| pair[0] != pair[1]) {
            violations.push(format!("the members differ after healing: {states:?}"));
        }
        if states.is_empty() || states.len() < self.members.len() {
            undecided.push(NO_FINAL_STATE.into());
        }
        let (operations, terms) = (self.responses, self.leaders.len());
        FaultRunVerdict { operations, terms, violations, undecided, ..FaultRunVerdict::default() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Judges one event of each of two nodes.
    fn evaluate(events: [HistoryEvent; 2]) -> FaultRunVerdict {
        let mut history = RunHistory::default();
        for (node, event) in events.into_iter().enumerate() {
            history.add(HistoryLine { at_us: 1, node: Some(node), event });
        }
        history.evaluate()
    }

    #[test]
    fn two_leaders_in_a_term_are_a_violation() {
        let leads = |token| HistoryEvent::Leads { token };
        assert!(evaluate([leads(1), leads(1)]).is_violation());
        assert!(!evaluate([leads(1), leads(2)]).is_violation());
    }

    #[test]
    fn a_run_passes_only_if_all_members_end_equal() {
        let state = |value| HistoryEvent::State(vec![ObjectState::of_entry(Some(value))]);
        assert!(evaluate([state(1), state(1)]).has_passed());
        assert!(evaluate([state(1), state(2)]).is_violation());
        assert!(!evaluate([state(1), HistoryEvent::Started]).has_passed());
    }
}
