//! A linearizability checker: a depth-first search for an order of the operations that respects
//! real time and the sequential model. Each object is checked by itself.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, HashSet};

use serde::{Deserialize, Serialize};

use super::model::{ObjectAction, ObjectState};

/// The most search positions for one object; beyond it the history is undecided. A typical history
/// takes one position an operation.
pub const SEARCH_LIMIT: usize = 300_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum OperationResult {
    /// The operation took effect, and found its object in this state.
    Found(ObjectState),
    /// The operation took effect before it returned, but its response is unknown.
    Committed,
    /// The operation never takes effect.
    Refused,
    /// The operation takes effect at most once, at any time after it was invoked.
    Unknown,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClientOperation {
    pub node: usize,
    pub key: u8,
    pub action: ObjectAction,
    pub result: OperationResult,
    pub invoked_us: u64,
    pub returned_us: u64,
}

impl ClientOperation {
    /// Returns the time by which the operation must have taken effect, if it must.
    fn deadline_us(&self) -> Option<u64> {
        (self.result != OperationResult::Unknown).then_some(self.returned_us)
    }

    pub const fn found(&self) -> Option<ObjectState> {
        if let OperationResult::Found(state) = self.result { Some(state) } else { None }
    }

    fn is_relevant(&self) -> bool {
        self.found().is_some()
            || self.action != ObjectAction::Read && self.result != OperationResult::Refused
    }
}

#[derive(Debug, PartialEq, Eq)]
pub enum Linearizability {
    Holds,
    /// The longest valid order ends in `state`, and cannot be extended by `operation`.
    Violated {
        operation: ClientOperation,
        state: ObjectState,
    },
    Undecided,
}

/// Checks a history, with at most `limit` search positions for each object.
pub fn check(history: &[ClientOperation], limit: usize) -> Linearizability {
    let mut objects = BTreeMap::<u8, Vec<_>>::new();
    for operation in history.iter().filter(|operation| operation.is_relevant()) {
        objects.entry(operation.key).or_default().push(*operation);
    }
    let mut overall = Linearizability::Holds;
    for mut operations in objects.into_values() {
        operations.sort_by_key(|operation| operation.invoked_us);
        match search(&operations, limit) {
            Linearizability::Holds => {}
            Linearizability::Undecided => overall = Linearizability::Undecided,
            violated @ Linearizability::Violated { .. } => return violated,
        }
    }
    overall
}

/// A partial order: all operations before `next`, except the `open` ones, have led to `state`.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
struct SearchPosition {
    next: usize,
    open: Vec<usize>,
    state: ObjectState,
}

impl SearchPosition {
    /// Opens the operations that may come next in real time. Returns the open one with the first
    /// deadline, or `None` if the order is complete.
    fn advance(&mut self, operations: &[ClientOperation]) -> Option<ClientOperation> {
        loop {
            let open = self.open.iter().map(|index| operations[*index]);
            let due = open.filter(|it| it.deadline_us().is_some()).min_by_key(|it| it.returned_us);
            match operations.get(self.next) {
                Some(next) if due.is_none_or(|due| next.invoked_us <= due.returned_us) => {
                    self.open.push(self.next);
                    self.next += 1;
                }
                _ => return due,
            }
        }
    }

    /// Returns the open operations that are worth trying next, the most promising last.
    fn candidates(&self, operations: &[ClientOperation]) -> Vec<usize> {
        // The count of writes never falls, so an operation that found fewer can never follow.
        let mut found = self.open.iter().filter_map(|index| operations[*index].found());
        if found.any(|found| found.writes < self.state.writes) {
            return Vec::new();
        }
        let mut fitting = self.open.clone();
        fitting.retain(|index| operations[*index].found().is_none_or(|found| found == self.state));
        // A read changes nothing, so taking it at once excludes no order.
        if let Some(read) = fitting.iter().find(|it| operations[**it].action == ObjectAction::Read)
        {
            return vec![*read];
        }
        fitting.sort_by_key(|index| operations[*index].found().is_some());
        fitting
    }
}

fn search(operations: &[ClientOperation], limit: usize) -> Linearizability {
    let (mut stack, mut visited) = (vec![SearchPosition::default()], HashSet::new());
    let (mut furthest_us, mut verdict) = (None, Linearizability::Undecided);
    while let Some(mut position) = stack.pop() {
        let Some(due) = position.advance(operations) else { return Linearizability::Holds };
        if !visited.insert(position.clone()) {
            continue;
        }
        if visited.len() > limit {
            return Linearizability::Undecided;
        }
        if due.deadline_us() > furthest_us {
            furthest_us = due.deadline_us();
            let state = position.state;
            let mut open = position.open.iter().map(|index| operations[*index]);
            let stale = open.find(|it| it.found().is_some_and(|found| found.writes < state.writes));
            verdict = Linearizability::Violated { operation: stale.unwrap_or(due), state };
        }
        for index in position.candidates(operations) {
            let open = position.open.iter().copied().filter(|open| *open != index).collect();
            let state = position.state.after(operations[index].action);
            stack.push(SearchPosition { next: position.next, open, state });
        }
    }
    verdict
}
