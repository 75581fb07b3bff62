//! The program of each machine, and the results that it has got.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, MutexGuard},
};

use futures::{StreamExt, TryStreamExt};
use mosaik::{
    Network,
    collections::{Cell, Error, Map, Topic},
    groups::{GroupKey, OperateError},
    private::groups::GroupStateImplBlock,
    streams::Producer,
};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep},
};

use crate::secs;

#[mosaik::group_state("defaults.invoices", quorum = 3)]
#[derive(Clone, Default)]
struct Invoices(BTreeSet<u64>);

#[mosaik::group_state]
impl Invoices {
    /// Returns the invoice's number.
    pub fn issue(&mut self, id: u64) -> usize {
        self.0.insert(id);
        self.0.len()
    }

    pub fn ids(&self) -> BTreeSet<u64> {
        self.0.clone()
    }
}

/// The number of the program's run, and that of the item.
#[mosaik::stream("defaults.readings")]
#[derive(Clone)]
struct Reading(u64, u64);

/// The acknowledged results of all runs.
#[derive(Default)]
pub(super) struct Results {
    pub(super) findings: Vec<String>,
    /// True while no run begins a write.
    pub(super) is_paused: bool,
    last_id: u64,
    pub(super) increments: u64,
    /// The increments that have begun, and have not failed with "nothing was written".
    possible_increments: u64,
    /// The run that has won each seat.
    seats: BTreeMap<u64, u64>,
    /// The id of each invoice, by its number.
    invoices: BTreeMap<usize, u64>,
    orders: BTreeSet<u64>,
    billed: BTreeSet<u64>,
    /// The number of items that each run has sent, and that have arrived from it.
    sent: BTreeMap<u64, u64>,
    received: BTreeMap<u64, u64>,
    /// The runs that may have taken their last items along.
    pub(super) killed: BTreeSet<u64>,
    /// The start of each run's latest round in which all writes have succeeded.
    pub(super) served_at: BTreeMap<u64, Instant>,
}

impl Results {
    fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    fn require(&mut self, holds: bool, finding: &str) {
        if !holds && !self.findings.iter().any(|known| known == finding) {
            self.findings.push(finding.to_owned());
        }
    }

    /// Checks that every acknowledged order and reading has arrived.
    pub(super) fn check_deliveries(&mut self) {
        self.require(self.orders.is_subset(&self.billed), "topic: an order is never billed");

        let has_arrived = |(run, sent): (&u64, &u64)| {
            self.killed.contains(run) || self.received.get(run) == Some(sent)
        };
        self.require(self.sent.iter().all(has_arrived), "stream: a run's last items are lost");
    }
}

#[derive(Clone, Default)]
pub(super) struct Journal(Arc<Mutex<Results>>);

impl Journal {
    pub(super) fn lock(&self) -> MutexGuard<'_, Results> {
        self.0.lock().expect("no holder panics")
    }
}

/// One run of the program on a writer's machine.
pub(super) struct Writer {
    pub(super) run: u64,
    journal: Journal,
    count: Cell<u64>,
    seats: Map<u64, u64>,
    invoices: InvoicesHandle,
    orders: Topic<u64>,
    readings: Producer<Reading>,
}

impl Writer {
    /// Returns the program, and its tasks. Dropping those ends its work.
    pub(super) fn start(node: &Network, journal: &Journal) -> (Arc<Self>, JoinSet<()>) {
        let builder = node.groups().with_key(GroupKey::from_secret("invoices"));
        let writer = Arc::new(Self {
            run: journal.lock().next_id(),
            journal: journal.clone(),
            count: Cell::new(node, "defaults.count"),
            seats: Map::new(node, "defaults.seats"),
            invoices: Invoices::open(builder.with_state_machine(Invoices::default()).join()),
            orders: Topic::new(node, "defaults.orders"),
            readings: Reading::producer(node),
        });
        node.readiness().opened_all();

        let mut tasks = JoinSet::new();
        tasks.spawn(writer.clone().write());
        tasks.spawn(writer.clone().bill());
        tasks.spawn(writer.clone().produce());
        (writer, tasks)
    }

    async fn write(self: Arc<Self>) {
        loop {
            sleep(secs(2)).await;
            if self.journal.lock().is_paused {
                continue;
            }

            let began = Instant::now();
            let served = tokio::join!(self.increment(), self.book(), self.invoice(), self.order());
            if served == (true, true, true, true) {
                self.journal.lock().served_at.insert(self.run, began);
            }
        }
    }

    async fn increment(&self) -> bool {
        self.journal.lock().possible_increments += 1;
        let counted = self.count.update(|count| Some(count.unwrap_or(0) + 1)).await;

        let mut results = self.journal.lock();
        match counted {
            Ok(_) => results.increments += 1,
            Err(Error::Offline(..) | Error::Conflict(())) => results.possible_increments -= 1,
            Err(_) => {}
        }
        counted.is_ok()
    }

    /// All runs compete for the same few seats at a time.
    async fn book(&self) -> bool {
        let seat = self.journal.lock().next_id() / 32;
        let Ok((_, has_won)) = self.seats.try_exchange(seat, None, Some(self.run)).await else {
            return false;
        };

        let mut results = self.journal.lock();
        let is_second = has_won && results.seats.insert(seat, self.run).is_some();
        results.require(!is_second, "map: a seat is sold twice");
        true
    }

    async fn invoice(&self) -> bool {
        let id = self.journal.lock().next_id();
        let Ok(number) = self.invoices.issue(id).await else {
            return false;
        };

        let mut results = self.journal.lock();
        let is_new = results.invoices.insert(number, id).is_none();
        results.require(is_new, "group: a number is given twice");
        true
    }

    async fn order(&self) -> bool {
        let id = self.journal.lock().next_id();
        let is_pushed = self.orders.push(id).await.is_ok();
        self.journal.lock().orders.extend(is_pushed.then_some(id));
        is_pushed
    }

    async fn bill(self: Arc<Self>) {
        loop {
            let mut orders = self.orders.subscribe_or_wait("billing");
            while let Ok(Some(order)) = orders.try_next().await {
                self.journal.lock().billed.insert(*order);
                if order.done().await.is_err() {
                    break;
                }
            }
            sleep(secs(1)).await;
        }
    }

    async fn produce(self: Arc<Self>) {
        let mut sent = 0;
        loop {
            sleep(secs(1)).await;
            let is_paused = self.journal.lock().is_paused;
            if !is_paused && self.readings.send(Reading(self.run, sent)).await.is_ok() {
                sent += 1;
                self.journal.lock().sent.insert(self.run, sent);
            }
        }
    }

    /// Recovers each group that has lost its majority, as an operator would.
    pub(super) async fn recover(&self) -> Result<(), OperateError> {
        let (count, seats, invoices, orders) = tokio::join!(
            self.count.recover(),
            self.seats.recover(),
            self.invoices.recover(),
            self.orders.recover()
        );

        // One that needs no recovery says so.
        let needs_one = |outcome: &_| !matches!(outcome, Err(OperateError::Unsuitable(..)));
        [count, seats, invoices, orders].into_iter().filter(needs_one).collect()
    }

    /// Checks this node's copies against the acknowledged results.
    pub(super) async fn check_copies(&self) {
        let issued = self.invoices.ids().await.expect("the group serves");
        let count = self.count.read().unwrap_or(0);

        let mut results = self.journal.lock();
        let is_counted = (results.increments..=results.possible_increments).contains(&count);
        results.require(is_counted, "cell: the count is not that of the increments");
        let has_seats = results.seats.iter().all(|(seat, run)| self.seats.get(seat) == Some(*run));
        results.require(has_seats, "map: a sold seat is lost");
        let has_invoices = results.invoices.values().all(|id| issued.contains(id));
        results.require(has_invoices, "group: an invoice is lost");
    }
}

/// The program of the machine that only reads. It checks that no seat changes hands, and no item is skipped.
pub(super) async fn read(node: Network, journal: Journal) {
    let seats = Map::<u64, u64>::reader(&node, "defaults.seats");
    let mut readings = Reading::consumer(&node);

    while let Some(Reading(run, number)) = readings.next().await {
        let mut results = journal.lock();
        let expected = results.received.insert(run, number + 1).unwrap_or(0);
        results.require(number == expected, "stream: an item is skipped or repeated");

        let is_true = |(seat, run): (&u64, &u64)| seats.get(seat).is_none_or(|seen| seen == *run);
        let agrees = results.seats.iter().all(is_true);
        results.require(agrees, "map: a reader sees another buyer");
    }
}
