//! The callers and subscribers of a rollout.

use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use futures::StreamExt;
use mosaik::groups::{GroupEvent, Offset, OutboxError};
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};
use tokio::{
    sync::{
        Notify,
        broadcast::{Receiver, error::RecvError},
    },
    time::{sleep, timeout},
};

use super::{
    BuildPlan,
    oracle::{ResultsOracle, ShopResult},
    shop::{OrderResult, Sale, ShopChange, ShopLink, ShopOrder},
};

/// The mean time between two calls in the whole group.
const CALL_INTERVAL: Duration = Duration::from_millis(200);

/// The state that the tasks of a run share.
pub struct ShopLoad {
    pub plan: BuildPlan,
    /// Ends the callers' pauses, so that a light load has calls in progress when a node stops.
    pub burst: Notify,
    state: Mutex<ShopLoadState>,
}

pub struct ShopLoadState {
    pub oracle: ResultsOracle,
    /// The responses to orders with a key.
    pub keyed: Vec<Sale>,
    /// The offset of the last item that each node has received. It outlasts a restart.
    pub cursors: Vec<Offset>,
    pub is_ending: bool,
    orders: u64,
    rng: StdRng,
}

enum ShopCall {
    Order { change: Option<ShopChange>, has_key: bool },
    Repeat(Sale),
    Query,
}

impl ShopLoad {
    pub fn new(plan: BuildPlan, nodes: usize, seed: u64) -> Self {
        let state = ShopLoadState {
            oracle: ResultsOracle::default(),
            keyed: Vec::new(),
            cursors: vec![Offset::START; nodes],
            is_ending: false,
            orders: 0,
            rng: StdRng::seed_from_u64(!seed),
        };
        Self { plan, burst: Notify::new(), state: Mutex::new(state) }
    }

    pub fn state(&self) -> MutexGuard<'_, ShopLoadState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn fail(&self, finding: String) {
        self.state().oracle.outcome.findings.push(finding);
    }

    fn record(&self, node: usize, result: ShopResult) {
        tracing::debug!(node, ?result);
        self.state().oracle.results.push((node, result));
    }

    /// Makes calls until the run ends.
    pub async fn call(self: Arc<Self>, node: usize, shop: Arc<dyn ShopLink>) {
        while let Some(call) = self.next_call() {
            match call {
                ShopCall::Order { change, has_key } => {
                    _ = self.order(node, &*shop, change, has_key).await
                }
                ShopCall::Repeat(first) => self.repeat(node, &*shop, first).await,
                ShopCall::Query => self.query(node, &*shop).await,
            }
            let share = self.state().rng.random_range(0.0..2.0);
            let pause = CALL_INTERVAL.mul_f64(share * (self.plan.members + 1) as f64);
            if timeout(pause, self.burst.notified()).await.is_ok() {
                sleep(pause / 100).await;
            }
        }
    }

    fn next_call(&self) -> Option<ShopCall> {
        let ShopLoadState { rng, keyed, is_ending: false, .. } = &mut *self.state() else {
            return None;
        };
        Some(match (rng.random_range(0..10), keyed.choose(rng)) {
            (0..2, _) => ShopCall::Query,
            (2, Some(first)) => ShopCall::Repeat(*first),
            _ => {
                // Panics are rare, since each costs a replay of the log.
                let change = self.plan.changes.choose(rng).copied().filter(|it| {
                    !matches!(it, ShopChange::MendedPanic | ShopChange::NewPanic)
                        || rng.random_bool(0.25)
                });
                ShopCall::Order { change, has_key: rng.random_bool(0.3) }
            }
        })
    }

    /// Submits a new order, and returns true if it gets a result.
    pub async fn order(
        &self,
        node: usize,
        shop: &dyn ShopLink,
        change: Option<ShopChange>,
        has_key: bool,
    ) -> bool {
        self.state().orders += 1;
        let order = ShopOrder { id: self.state().orders, change };
        match shop.submit(order, has_key).await {
            OrderResult::Sold(sale) if sale.invoice.order == order => {
                self.state().keyed.extend(has_key.then_some(sale));
                self.record(node, ShopResult::Response(sale));
            }
            OrderResult::Panicked { index } => {
                self.record(node, ShopResult::Panic { index, order })
            }
            OrderResult::Unknown => {
                self.state().oracle.outcome.unknown += 1;
                return false;
            }
            other => self.fail(format!("node {node} got {other:?} for {order:?}")),
        }
        true
    }

    /// Repeats an order with its key, and expects the first response.
    pub async fn repeat(&self, node: usize, shop: &dyn ShopLink, first: Sale) {
        let again = shop.submit(first.invoice.order, true).await;
        if again != OrderResult::Unknown && again != OrderResult::Sold(first) {
            let change = format!("node {node} repeated the key of {first:?}, and got {again:?}");
            self.state().oracle.changes.push((first.invoice.index, change));
        }
    }

    async fn query(&self, node: usize, shop: &dyn ShopLink) {
        let acknowledged = self.state().oracle.last_sale();
        let Some(sales) = shop.last_sales().await else { return };
        let last = sales.first().map_or(0, |it| it.invoice.index);
        if let Some(index) = acknowledged.filter(|index| *index > last) {
            let change = format!("a later query of node {node} ends at {last}");
            self.state().oracle.changes.push((index, change));
        }
        for sale in sales {
            self.record(node, ShopResult::Query(sale));
        }
    }

    /// Reads the items that this node has not received yet.
    pub async fn subscribe(self: Arc<Self>, node: usize, shop: Arc<dyn ShopLink>) {
        let mut items = shop.outbox().after(self.state().cursors[node]);
        while let Some(item) = items.next().await {
            let irregularity = match item {
                Ok(item) => {
                    let offset = item.offset();
                    self.record(node, ShopResult::Item(offset, *item));
                    let last = std::mem::replace(&mut self.state().cursors[node], offset);
                    (offset.sequence() != last.sequence() + 1)
                        .then(|| format!("node {node} got the item {offset} after {last}"))
                }
                Err(OutboxError::GroupTerminated) => return,
                Err(error) => Some(format!("the subscription of node {node} failed: {error}")),
            };
            self.state().oracle.irregularities.extend(irregularity);
        }
    }

    /// Records what a member reports of its results.
    pub async fn watch(self: Arc<Self>, node: usize, mut events: Receiver<GroupEvent>) {
        loop {
            match events.recv().await {
                Ok(GroupEvent::Recomputed { first, last, .. }) => {
                    self.state().oracle.outcome.recomputed.insert((first.into(), last.into()));
                }
                Ok(event @ GroupEvent::Diverged { .. }) if self.plan.is_orderly() => {
                    self.fail(format!("node {node} has emitted {event:?}"));
                }
                Err(RecvError::Closed) => return,
                _ => {}
            }
        }
    }
}
