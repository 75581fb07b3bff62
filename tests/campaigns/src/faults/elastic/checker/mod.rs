//! Checks that each acknowledged write is present at the end of a run, or was reported.
//!
//! A write is *firm* if it was acknowledged, no replay has listed it, and a member that has it has
//! survived. The final state must agree with the response of every firm write.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, HashMap};

use super::model::{TokenAction, TokenEvent, TokenOutcome};

#[derive(Debug)]
struct TokenWrite {
    node: usize,
    action: TokenAction,
    outcome: TokenOutcome,
    invoked_us: u64,
    returned_us: u64,
    /// True if its node lost its memory before all members were seen to have the write.
    is_at_risk: bool,
    /// True if its node was offline or changed its leader meanwhile, so that it may have run in two halves.
    is_interrupted: bool,
}

impl TokenWrite {
    /// Returns the token in the response, if there was a response.
    fn response(&self) -> Option<Option<u64>> {
        match self.outcome {
            TokenOutcome::Acknowledged { token, .. } => Some(token),
            _ => None,
        }
    }
}

/// The events of an elastic run.
#[derive(Debug, Default)]
pub struct TokenHistory {
    writes: Vec<TokenWrite>,
    /// The position of each client's unfinished write.
    pending: HashMap<u64, usize>,
    /// The highest version that each client has seen.
    versions: HashMap<u64, u64>,
    /// The tokens that replays have given to each listed write, by node and version.
    changed: BTreeMap<(usize, u64), BTreeSet<u64>>,
    shared_until_us: u64,
    violations: Vec<String>,
    pub reformings: usize,
    /// The leader of each member that is online, and the time since which it follows that one.
    pub leaders: BTreeMap<usize, (usize, u64)>,
    /// The tokens that each member reported last.
    pub states: BTreeMap<usize, Vec<u64>>,
}

impl TokenHistory {
    /// Adds an event. If it acknowledges a write, returns the time at which that was invoked.
    pub fn add(&mut self, node: usize, at_us: u64, event: TokenEvent) -> Option<u64> {
        match event {
            TokenEvent::Invoked { client, action, version } => {
                self.see_version(client, version, version);
                self.pending.insert(client, self.writes.len());
                self.writes.push(TokenWrite {
                    node,
                    action,
                    outcome: TokenOutcome::Unknown,
                    invoked_us: at_us,
                    returned_us: u64::MAX,
                    is_at_risk: false,
                    is_interrupted: !self.leaders.contains_key(&node),
                });
            }
            TokenEvent::Returned { client, outcome } => {
                if let TokenOutcome::Acknowledged { versions, .. } = &outcome {
                    self.see_version(client, versions.end().saturating_sub(1), *versions.end());
                }
                let write = &mut self.writes[self.pending.remove(&client)?];
                (write.outcome, write.returned_us) = (outcome, at_us);
                return write.response().map(|_| write.invoked_us);
            }
            TokenEvent::Changed { caller, version, popped } => {
                self.changed.entry((caller, version)).or_default().extend(popped);
            }
            TokenEvent::Reformed => self.reformings += 1,
            TokenEvent::Follows(leader) => {
                self.leaders.remove(&node);
                self.leaders.extend(leader.map(|leader| (node, (leader, at_us))));
                for position in self.pending.values() {
                    let write = &mut self.writes[*position];
                    write.is_interrupted |= write.node == node;
                }
            }
            TokenEvent::Holds(tokens) => _ = self.states.insert(node, tokens),
            TokenEvent::Shared { until_us } => self.shared_until_us = until_us,
            TokenEvent::LostMemory => {
                for write in self.writes.iter_mut().filter(|write| write.node == node) {
                    write.is_at_risk |= write.returned_us >= self.shared_until_us;
                }
            }
        }
        None
    }

    /// Checks that the client has seen no version above `most`, and records `seen`.
    fn see_version(&mut self, client: u64, most: u64, seen: u64) {
        if let Some(before) = self.versions.insert(client, seen).filter(|before| *before > most) {
            self.violations.push(format!("client {client} got version {seen} after {before}"));
        }
    }

    /// Returns the number of writes that replays have listed.
    pub fn changed(&self) -> usize {
        self.changed.len()
    }

    pub fn are_states_equal(&self) -> bool {
        self.states.values().all(|state| Some(state) == self.states.values().next())
    }

    /// Returns the violations. The states must be from after the last write.
    pub fn check(&self) -> Vec<String> {
        let mut violations = self.violations.clone();
        let Some(state) = self.states.values().next() else { return violations };
        if !self.are_states_equal() {
            let sizes = Vec::from_iter(self.states.values().map(Vec::len));
            violations.push(format!("the members differ after healing, with {sizes:?} tokens"));
        }
        if self.writes.iter().any(|it| matches!(it.action, TokenAction::Exchange { .. })) {
            self.check_exchanges(state.first().copied(), &mut violations);
        } else {
            self.check_tokens(state, &mut violations);
        }
        violations
    }

    fn is_listed(&self, write: &TokenWrite) -> bool {
        let TokenOutcome::Acknowledged { versions, .. } = &write.outcome else { return false };
        versions.clone().any(|version| self.changed.contains_key(&(write.node, version)))
    }

    /// Returns the response of a write that is firm.
    fn firm_response(&self, write: &TokenWrite) -> Option<Option<u64>> {
        write.response().filter(|_| !write.is_at_risk && !self.is_listed(write))
    }

    /// Returns the writes that may have taken effect.
    fn submitted(&self) -> impl Iterator<Item = &TokenWrite> {
        self.writes.iter().filter(|write| write.outcome != TokenOutcome::Refused)
    }

    fn check_tokens(&self, state: &[u64], violations: &mut Vec<String>) {
        let mut present = BTreeSet::new();
        for token in state.iter().filter(|token| !present.insert(**token)) {
            violations.push(format!("token {token} is present twice"));
        }
        let mut unexplained = present.clone();
        // The tokens that must be present unless they were taken, and those that may have been taken.
        let (mut due, mut taken) = (BTreeSet::new(), BTreeSet::new());
        taken.extend(self.changed.values().flatten().copied());
        let (mut firmly_taken, mut unknown_pops) = (BTreeSet::new(), 0);
        for write in self.submitted() {
            let firm = self.firm_response(write);
            match write.action {
                // No report excuses a missing token, since an addition cannot conflict.
                TokenAction::Add(token) => {
                    unexplained.remove(&token);
                    due.extend(write.response().filter(|_| !write.is_at_risk).map(|_| token));
                    continue;
                }
                TokenAction::Remove(token) if firm != Some(None) => _ = taken.insert(token),
                // If it ran in two halves, the response of the one that stayed may be unknown.
                TokenAction::Pop
                    if write.response().is_none() || write.is_at_risk && write.is_interrupted =>
                {
                    unknown_pops += 1;
                }
                _ => {}
            }
            taken.extend(write.response().flatten());
            let Some(token) = firm.flatten() else { continue };
            if present.contains(&token) {
                violations.push(format!("token {token} was taken, and is back without a report"));
            }
            if !firmly_taken.insert(token) {
                violations.push(format!("token {token} was taken twice without a report"));
            }
        }
        let vanished = &(&due - &present) - &taken;
        if vanished.len() > unknown_pops {
            let first = Vec::from_iter(vanished.iter().take(5));
            violations.push(format!("{} tokens vanished, such as {first:?}", vanished.len()));
        }
        violations.extend(unexplained.iter().map(|it| format!("token {it} was never accepted")));
    }

    /// The exchanges that took effect form a chain that ends in the last token.
    fn check_exchanges(&self, mut last: Option<u64>, violations: &mut Vec<String>) {
        let mut exchanges = BTreeMap::new();
        for write in self.submitted() {
            if let TokenAction::Exchange { expected, new } = write.action {
                exchanges.insert(new, (expected, self.firm_response(write)));
            }
        }
        while let Some(token) = last {
            let Some((expected, firm)) = exchanges.remove(&token) else {
                return violations.push(format!("token {token} was never accepted"));
            };
            if firm == Some(None) {
                violations.push(format!("the exchange for {token} failed, and took effect"));
            }
            last = expected;
        }
        for (token, _) in exchanges.iter().filter(|(_, (_, firm))| firm.flatten().is_some()) {
            violations.push(format!("the exchange for {token} vanished without a report"));
        }
    }
}
