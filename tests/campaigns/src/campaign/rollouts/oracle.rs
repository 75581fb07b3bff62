//! Compares all that callers and subscribers have received with the final state.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use mosaik::groups::Offset;

use super::{
    BuildPlan,
    shop::{Invoice, Sale, ShopOrder, ShopState},
};

/// The result of one seed.
#[derive(Debug, Default)]
pub struct RolloutOutcome {
    /// The violations found.
    pub findings: Vec<String>,
    /// The number of responses, panics, queried sales and items that were compared.
    pub compared: usize,
    /// The number of those that have changed within a reported range.
    pub changed: usize,
    /// The number of orders without a response.
    pub unknown: usize,
    /// The first and last index of each range that was reported as computed anew.
    pub recomputed: BTreeSet<(u64, u64)>,
    /// The number of times that a member loaded the leader's state.
    pub loads: u64,
    /// The number of times that a closed group was opened by accepting its results.
    pub reopened: usize,
    /// The virtual time that the run took.
    pub elapsed: Duration,
}

/// A result that a node has received.
#[derive(Clone, Copy, Debug)]
pub enum ShopResult {
    Response(Sale),
    Panic { index: u64, order: ShopOrder },
    Query(Sale),
    Item(Offset, Invoice),
}

#[derive(Default)]
pub struct ResultsOracle {
    pub outcome: RolloutOutcome,
    /// The results, each with the node that has received it.
    pub results: Vec<(usize, ShopResult)>,
    /// The changes of results, each with the index of its command.
    pub changes: Vec<(u64, String)>,
    /// The findings that count only if no command is computed anew, which renumbers items.
    pub irregularities: Vec<String>,
}

impl ResultsOracle {
    /// Returns the greatest index of an acknowledged sale.
    pub fn last_sale(&self) -> Option<u64> {
        let indexes = self.results.iter().filter_map(|(_, result)| match result {
            ShopResult::Response(sale) => Some(sale.invoice.index),
            _ => None,
        });
        indexes.max()
    }

    /// Returns the verdict. A run that has not come to its end has no final state.
    pub fn finish(mut self, plan: &BuildPlan, state: Option<ShopState>) -> RolloutOutcome {
        if let Some(state) = state {
            self.check_results(&state);
            self.check_build_changes(plan, &state);
        }
        let mut outcome = self.outcome;
        let ranges = &outcome.recomputed;
        if ranges.is_empty() {
            outcome.findings.extend(self.irregularities);
        } else if plan.is_orderly() {
            outcome.findings.push(format!("an orderly rollout has recomputed {ranges:?}"));
        }
        for (index, change) in self.changes {
            if ranges.iter().any(|(first, last)| (*first..=*last).contains(&index)) {
                outcome.changed += 1;
            } else {
                outcome.findings.push(format!("the result at {index} has changed: {change}"));
            }
        }
        outcome
    }

    fn check_results(&mut self, state: &ShopState) {
        let sales = BTreeMap::from_iter(state.sales.iter().map(|it| (it.invoice.order.id, it)));
        let items = BTreeMap::from_iter(state.items.iter().map(|it| (it.1.order.id, it)));
        if sales.len() != state.sales.len() {
            self.outcome.findings.push("an order was applied twice".into());
        }
        self.outcome.compared = self.results.len();
        for (node, result) in &self.results {
            let (index, order) = match *result {
                ShopResult::Response(Sale { invoice, .. })
                | ShopResult::Query(Sale { invoice, .. })
                | ShopResult::Item(_, invoice) => (invoice.index, invoice.order),
                ShopResult::Panic { index, order } => (index, order),
            };
            let sale = sales.get(&order.id).copied();
            let item = items.get(&order.id).copied();
            let is_kept = match *result {
                ShopResult::Response(seen) => sale.is_some_and(|it| it.invoice == seen.invoice),
                ShopResult::Panic { .. } => order.panics_in().is_some() && sale.is_none(),
                ShopResult::Query(seen) => sale == Some(&seen),
                ShopResult::Item(offset, invoice) => item == Some(&(offset, invoice)),
            };
            if !is_kept {
                let offset = item.map(|it| it.0);
                let change = format!("node {node} got {result:?}; now {sale:?} at {offset:?}");
                self.changes.push((index, change));
            }
        }
    }

    /// Checks that the behaviour changes at one index for each build change.
    fn check_build_changes(&mut self, plan: &BuildPlan, state: &ShopState) {
        let of_sale = |sale: &Sale| Some((sale.invoice.index, sale.build()?));
        let received = self.results.iter().filter_map(|(_, result)| match result {
            ShopResult::Response(sale) => of_sale(sale),
            ShopResult::Panic { index, order } => Some((*index, order.panics_in()?.0)),
            _ => None,
        });
        let mut turns = Vec::from_iter(received.chain(state.sales.iter().filter_map(of_sale)));
        turns.sort_by_key(|(index, _)| *index);
        turns.dedup_by_key(|(_, build)| *build);
        // A build may lead without an order that shows it, but the last one gets such orders.
        let mut due = plan.leading.iter();
        if !turns.iter().all(|(_, build)| due.any(|it| it == build))
            || turns.last().is_some_and(|(_, build)| Some(build) != plan.leading.last())
        {
            self.irregularities.push(format!("the behaviour has changed out of turn: {turns:?}"));
        }
    }
}
