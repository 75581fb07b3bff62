//! Checks that each result of an order is the same wherever and whenever it is seen.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem::discriminant,
};

use mosaik::groups::{Offset, ResultsReport};

use super::{
    node::{ShopContents, ShopEvent},
    shop::{Sale, SaleReceipt, ShopBuild, StoredSale},
};

/// One part of an order's result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum OrderResult {
    /// `None` if the order has changed nothing.
    Sale(Option<Sale>),
    Greeting(Option<ShopBuild>),
    Bonus(Option<ShopBuild>),
    Offset(Offset),
}

/// A process, and the way in which it has seen a result.
type ResultSource = (u64, &'static str);

#[derive(Debug, Default)]
pub struct ShopChecker {
    /// The last report of each member's process.
    pub reports: BTreeMap<u64, ResultsReport>,
    /// The responses to `ReportState` that the driver has not taken yet.
    pub contents: BTreeMap<u64, ShopContents>,
    /// The offset of the last item that each process has got.
    pub positions: BTreeMap<u64, Offset>,
    /// The build whose result was seen first, by index.
    pub computed_by: BTreeMap<u64, ShopBuild>,
    /// The index of each order and the first value of each part of its result, by key.
    orders: BTreeMap<u64, (u64, Vec<(OrderResult, ResultSource)>)>,
    /// The first change of a result, by index.
    changes: BTreeMap<u64, String>,
    recomputed: BTreeSet<(u64, u64)>,
    /// The findings that only recomputed commands can explain.
    alarms: Vec<String>,
    was_closed: bool,
}

impl ShopChecker {
    pub fn add(&mut self, process: u64, event: ShopEvent) {
        match event {
            ShopEvent::Response(SaleReceipt { sale, greeting }) => {
                self.add_sale((process, "a response"), sale, OrderResult::Greeting(greeting));
            }
            ShopEvent::Panicked { key, kind, index } => {
                self.computed_by.extend(kind.panics_in().map(|build| (index, build)));
                self.compare((process, "a panic"), key, index, OrderResult::Sale(None));
            }
            ShopEvent::Queried { key, index, stored } => {
                self.add_stored((process, "a query"), key, index, stored);
            }
            ShopEvent::Item(offset, sale) => {
                let previous = self.positions.insert(process, offset).unwrap_or(Offset::START);
                if offset.sequence() != previous.sequence() + 1 {
                    self.alarms
                        .push(format!("process {process} got item {offset} after {previous}"));
                }
                self.add_sale((process, "an item"), sale, OrderResult::Offset(offset));
            }
            ShopEvent::Results(report) => {
                self.was_closed |= report.is_closed;
                self.recomputed.extend(report.recomputed);
                let problem = report.problem.as_ref().filter(|_| !report.is_closed);
                self.alarms.extend(problem.map(|it| format!("process {process}: the shop {it}")));
                self.reports.insert(process, report);
            }
            ShopEvent::Recomputed(first, last) => _ = self.recomputed.insert((first, last)),
            ShopEvent::Alarm(text) => self.alarms.push(format!("process {process}: {text}")),
            ShopEvent::Contents(contents) => _ = self.contents.insert(process, contents),
        }
    }

    /// Compares each order with the state in which a process has ended.
    pub fn add_final_state(&mut self, process: u64, contents: &ShopContents) {
        let source = (process, "the final state");
        for (offset, sale) in &contents.items {
            self.add_sale(source, *sale, OrderResult::Offset(*offset));
        }
        let sales = BTreeMap::from_iter(contents.sales.iter().map(|it| (it.sale.key, *it)));
        for (key, index) in Vec::from_iter(self.orders.iter().map(|(key, it)| (*key, it.0))) {
            self.add_stored(source, key, index, sales.get(&key).copied());
        }
    }

    fn add_stored(
        &mut self,
        source: ResultSource,
        key: u64,
        index: u64,
        stored: Option<StoredSale>,
    ) {
        match stored {
            Some(it) => self.add_sale(source, it.sale, OrderResult::Bonus(it.bonus)),
            None => self.compare(source, key, index, OrderResult::Sale(None)),
        }
    }

    fn add_sale(&mut self, source: ResultSource, sale: Sale, detail: OrderResult) {
        self.compare(source, sale.key, sale.index, OrderResult::Sale(Some(sale)));
        self.compare(source, sale.key, sale.index, detail);
    }

    fn compare(&mut self, source: ResultSource, key: u64, index: u64, result: OrderResult) {
        if let OrderResult::Sale(Some(Sale { fee: Some(build), .. }))
        | OrderResult::Greeting(Some(build))
        | OrderResult::Bonus(Some(build)) = result
        {
            self.computed_by.entry(index).or_insert(build);
        }
        let (_, parts) = self.orders.entry(key).or_insert((index, Vec::new()));
        match parts.iter().find(|(first, _)| discriminant(first) == discriminant(&result)) {
            None => parts.push((result, source)),
            Some(first) if first.0 != result => {
                let [first, later] = [*first, (result, source)].map(|(result, (process, way))| {
                    format!("{result:?} in {way} of process {process}")
                });
                let change = format!("the order at {index} has {first}, and {later}");
                self.changes.entry(index).or_insert(change);
            }
            Some(_) => {}
        }
    }

    /// Returns the violations of a run that has deployed this many times.
    pub fn violations(&self, has_kills: bool, deployments: usize) -> Vec<String> {
        let is_reported = |index: u64| {
            has_kills
                && self.recomputed.iter().any(|(first, last)| (*first..=*last).contains(&index))
        };
        let changes = self.changes.iter().filter(|(index, _)| !is_reported(**index));
        let mut all = Vec::from_iter(changes.map(|(_, change)| change.clone()));
        if !has_kills || self.recomputed.is_empty() {
            all.extend_from_slice(&self.alarms);
        }
        if !has_kills {
            all.extend(self.was_closed.then(|| "the group was closed without a kill".into()));
            all.extend(self.recomputed.iter().map(|(first, last)| {
                format!("commands {first} to {last} were computed anew without a kill")
            }));
            let switches = self.switches();
            if switches.len() > deployments {
                all.push(format!("the behaviour has changed too often, at {switches:?}"));
            }
        }
        all
    }

    /// Returns the indices at which the results begin to be those of another build.
    fn switches(&self) -> Vec<u64> {
        let pairs = self.computed_by.values().zip(self.computed_by.iter().skip(1));
        pairs.filter_map(|(before, (index, build))| (before != build).then_some(*index)).collect()
    }

    /// Describes what has happened to the results.
    pub fn summary(&self) -> String {
        let loads: u64 = self.reports.values().map(|report| report.loads).sum();
        let mut parts = vec![format!("{} build changes, {loads} loads", self.switches().len())];
        parts.extend(self.was_closed.then(|| "closed".into()));
        parts.extend(
            self.recomputed.iter().map(|(first, last)| format!("{first} to {last} recomputed")),
        );
        parts.push(format!("{} results changed", self.changes.len()));
        parts.join(", ")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn response(index: u64, build: ShopBuild) -> ShopEvent {
        let sale = Sale { key: index, index, number: 0, fee: None };
        ShopEvent::Response(SaleReceipt { sale, greeting: Some(build) })
    }

    #[test]
    fn changed_result_needs_a_kill_and_a_report_of_its_index() {
        let mut checker = ShopChecker::default();
        checker.add(1, response(7, ShopBuild::Old));
        checker.add(2, response(7, ShopBuild::New));
        checker.add(2, ShopEvent::Recomputed(1, 6));
        assert_eq!(checker.violations(true, 1).len(), 1);
        checker.add(2, ShopEvent::Recomputed(7, 7));
        assert!(checker.violations(true, 1).is_empty());
        assert!(checker.violations(false, 1)[0].starts_with("the order at 7"));
    }

    #[test]
    fn behaviour_changes_once_for_each_deployment() {
        let mut checker = ShopChecker::default();
        (1..=3).for_each(|index| checker.add(1, response(index, ShopBuild::new(index == 2))));
        assert!(checker.violations(false, 2).is_empty());
        assert_eq!(
            checker.violations(false, 1),
            ["the behaviour has changed too often, at [2, 3]"]
        );
    }
}
