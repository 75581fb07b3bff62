//! The work of each role.

use std::{pin::pin, sync::Arc, time::Duration};

use anyhow::Result;
use futures::{FutureExt, StreamExt, TryStreamExt};
use mosaik::{
    Bytes, Network,
    collections::{CollectionClient, CollectionConfig, LockGuard, Locks, Map, Topic},
    groups::{ClientOf, Configure, Storage, WithTimeout},
    network::{Readiness, Roles},
    pipelines::{ItemError, Pipeline},
    streams::{Consumer, Producer},
};
use mosaik_extended_tests::ledger::employ;
use tokio::{
    task::JoinSet,
    time::{Instant, sleep, timeout},
};

use super::{
    Place,
    bank::{self, BankCopy, Batch, first::Bank},
    confidential::zone_of,
    journal::{Journal, Service},
};
use crate::secs;

/// The bytes that the bank logs in a second, all with the payments of the client.
pub(super) const LOG_RATE: usize = 32_000;
/// The time for which a member may be ready without serving.
const READY_GRACE: Duration = Duration::from_secs(30);

#[mosaik::function("campaign.check")]
async fn check(id: u64) -> u64 {
    id
}

#[mosaik::pipeline("campaign.orders", key = id, through(check), into = Bank::place)]
async fn orders(id: u64);

#[mosaik::pipeline("campaign.imports", into = Bank::import)]
async fn imports(batch: Batch) -> bool;

#[mosaik::stream("campaign.rates")]
#[derive(Clone)]
struct Rate(u64);

impl Place {
    pub(super) fn roles(self) -> Roles {
        let own = match self {
            Self::Member(_) | Self::Outsider(_) => "member",
            Self::Api => "api",
            Self::Feeder => "feeder",
            Self::Worker(_) => "worker",
            Self::Reader => "reader",
            Self::Host(_) => "host",
        };
        let all = Roles::new([
            ("api", 1),
            ("feeder", 1),
            ("worker", 2),
            ("member", 3),
            ("reader", 1),
            ("host", 0),
        ]);
        all.and_then(|roles| roles.run(own)).expect("the roles are valid")
    }

    pub(super) const fn services(self) -> &'static [Service] {
        use Service::{Copy, Lock, Map, Payments, Pipeline, Queries, Stream, Timer, Topic};

        match self {
            Self::Member(_) => &[Copy, Queries, Timer],
            Self::Api => &[Payments, Pipeline, Topic, Map],
            Self::Worker(_) => &[Lock, Stream, Map],
            Self::Reader => &[Copy, Queries, Timer, Map],
            Self::Host(_) => &[Service::Transfers],
            Self::Feeder | Self::Outsider(_) => &[],
        }
    }
}

/// One run of the program on one machine. Dropping it ends its work.
pub(super) struct Program {
    pub(super) copy: Option<Arc<dyn BankCopy>>,
    task: ProgramTask,
    tasks: JoinSet<()>,
    handles: Vec<Box<dyn Send>>,
}

/// The context of each task of a program.
#[derive(Clone)]
struct ProgramTask {
    place: Place,
    journal: Journal,
}

impl Program {
    pub(super) fn start(
        node: &Network,
        place: Place,
        has_new_types: bool,
        journal: &Journal,
    ) -> Self {
        if !matches!(place, Place::Outsider(_)) {
            employ(node);
        }

        let task = ProgramTask { place, journal: journal.clone() };
        let mut program = Self { copy: None, task, tasks: JoinSet::new(), handles: Vec::new() };
        match place {
            Place::Member(_) | Place::Outsider(_) => program.open_copy(node, has_new_types),
            Place::Api => program.start_api(node),
            Place::Feeder => program.start_feeder(node),
            Place::Worker(_) => program.start_worker(node),
            Place::Host(_) => {
                let (host, transfers) = super::wallet::start(node, place, journal.clone());
                program.handles.push(Box::new(host));
                program.tasks.spawn(transfers);
            }
            Place::Reader => {
                program.open_copy(node, has_new_types);
                let map = Map::<u8, u64>::reader_with_config(node, "campaign.map", in_memory());
                program.tasks.spawn(program.task.clone().watch_map(move || map.get(&0)));
            }
        }
        program
    }

    fn open_copy(&mut self, node: &Network, has_new_types: bool) {
        let open = if has_new_types { bank::second::open } else { bank::first::open };
        let copy = open(node, self.task.place == Place::Reader);

        self.tasks.spawn(self.task.clone().check_copy(copy.clone()));
        self.tasks.spawn(self.task.clone().query(copy.clone(), node.readiness().clone()));
        self.copy = Some(copy);
    }

    fn start_api(&mut self, node: &Network) {
        let (bank, task) =
            (Bank::client_as(node, bank::key(), zone_of(node)), || self.task.clone());
        let (topic, locks, map) = open_collections(node);

        self.tasks.spawn(task().pay(bank.clone()));
        self.tasks.spawn(task().pay_without_key(bank.with_timeout(secs(20))));
        self.tasks.spawn(task().order(orders::open(node, &bank)));
        self.tasks.spawn(task().deposit(topic));
        self.tasks.spawn(task().write_map(map));
        self.tasks.spawn(task().produce(Rate::producer(node)));
        self.handles.push(Box::new(locks));
    }

    fn start_feeder(&mut self, node: &Network) {
        let bank = Bank::client_as(node, bank::key(), zone_of(node));
        let topic = Topic::<u64>::client(node, "campaign.deposits");
        let imports = imports::open(node, &bank);

        self.tasks.spawn(async move {
            loop {
                let ended = feed(&topic, &bank, &imports).await;
                tracing::info!(has_failed = ended.is_err(), "the feeder starts again");
                sleep(secs(1)).await;
            }
        });
    }

    fn start_worker(&mut self, node: &Network) {
        let (bank, task) =
            (Bank::client_as(node, bank::key(), zone_of(node)), || self.task.clone());
        let (topic, locks, map) = open_collections(node);

        self.tasks.spawn(task().send_mail(bank));
        self.tasks.spawn(task().hold_lock(locks));
        self.tasks.spawn(task().consume(Rate::consumer(node)));
        self.tasks.spawn(task().watch_map(move || map.get(&0)));
        self.handles.push(Box::new((topic, check::serve(node).expect("a new handler"))));
    }
}

fn in_memory() -> CollectionConfig {
    CollectionConfig::default().with_storage(Storage::Memory)
}

/// The topic and the locks are on disk, and the map is as it is by default.
fn open_collections(node: &Network) -> (Topic<u64>, Locks<u8>, Map<u8, u64>) {
    let map = Map::new_with_config(node, "campaign.map", in_memory());
    (Topic::new(node, "campaign.deposits"), Locks::new(node, "campaign.locks"), map)
}

/// The guide's feeder.
async fn feed(
    topic: &CollectionClient<Topic<u64>>,
    bank: &ClientOf<Bank>,
    imports: &Pipeline<Batch, bool>,
) -> Result<()> {
    let history = bank.history().await?;
    let mut after = bank.imported().await?;
    let mut batches = pin!(topic.after(after).ready_chunks(256).take_until(history.ended()));

    while let Some(deliveries) = batches.next().await {
        let mut batch = Batch { after, items: Vec::new() };
        for delivery in deliveries {
            let delivery = delivery?;
            after = delivery.offset();
            batch.items.push((after, *delivery));
        }
        if !imports.submit(batch).await?.await? {
            break;
        }
    }
    Ok(())
}

impl ProgramTask {
    fn on_served(&self, service: Service) {
        self.journal.lock().on_served(self.place, service);
    }

    fn next_id(&self) -> u64 {
        self.journal.lock().next_id()
    }

    /// Repeats each payment with its key until it is acknowledged.
    async fn pay(self, bank: ClientOf<Bank>) {
        let ballast = Bytes::from(vec![0; LOG_RATE]);
        loop {
            let (id, sent_at) = (self.next_id(), Instant::now());
            while bank.once(id).pay(id, ballast.clone()).await.is_err() {
                sleep(secs(1)).await;
            }

            self.journal.lock().on_acknowledged(id, sent_at);
            self.on_served(Service::Payments);
            sleep(secs(1)).await;
        }
    }

    /// Only the handle's timeout carries these payments through an outage.
    async fn pay_without_key(self, bank: ClientOf<Bank>) {
        loop {
            let (id, sent_at) = (self.next_id(), Instant::now());
            if bank.place(id).await.is_ok() {
                self.journal.lock().on_acknowledged(id, sent_at);
            }
            sleep(secs(3)).await;
        }
    }

    async fn order(self, orders: Pipeline<u64, ()>) {
        loop {
            let (id, sent_at) = (self.next_id(), Instant::now());
            let Ok(receipt) = orders.submit(id).await else { return };
            match receipt.await {
                Ok(()) => {
                    self.journal.lock().on_acknowledged(id, sent_at);
                    self.on_served(Service::Pipeline);
                }
                Err(ItemError::Failed { .. }) => drop(self.journal.lock().failed.insert(id)),
                Err(_) => {}
            }
            sleep(secs(1)).await;
        }
    }

    async fn deposit(self, topic: Topic<u64>) {
        loop {
            if self.journal.lock().is_load_over {
                self.journal.lock().deposits = Some(topic.len() as u64);
            } else if topic.push(1).await.is_ok() {
                self.on_served(Service::Topic);
            }
            // Long enough for the feeder to be idle, so that a restore leaves no call of it in doubt.
            sleep(secs(5)).await;
        }
    }

    async fn write_map(self, map: Map<u8, u64>) {
        loop {
            if map.insert(0, self.next_id()).await.is_ok() {
                self.on_served(Service::Map);
            }
            sleep(secs(2)).await;
        }
    }

    async fn watch_map(self, read: impl Fn() -> Option<u64>) {
        loop {
            let before = self.next_id();
            sleep(secs(3)).await;
            if read() > Some(before) {
                self.on_served(Service::Map);
            }
        }
    }

    async fn produce(self, rates: Producer<Rate>) {
        loop {
            // It fails when the node stops, and consumers count only what arrives.
            let _ = timeout(secs(1), rates.send(Rate(self.next_id()))).await;
            sleep(secs(1)).await;
        }
    }

    async fn consume(self, mut rates: Consumer<Rate>) {
        let mut last = 0;
        while let Some(Rate(rate)) = rates.next().await {
            if rate <= std::mem::replace(&mut last, rate) {
                self.journal.lock().report("streams", "an item is repeated or out of order");
            }
            self.on_served(Service::Stream);
        }
    }

    async fn send_mail(self, bank: ClientOf<Bank>) {
        loop {
            let mut mail = bank.mail().subscribe_or_wait("mailer");
            while let Ok(Some(item)) = mail.try_next().await {
                self.journal.lock().mailed.insert(*item);
                if item.done().await.is_err() {
                    break;
                }
            }
            sleep(secs(1)).await;
        }
    }

    async fn hold_lock(self, locks: Locks<u8>) {
        loop {
            if let Some(guard) = locks.lock(0).await.ok().filter(LockGuard::is_held).map(Arc::new) {
                self.journal.lock().on_locked(&guard);
                self.on_served(Service::Lock);
                sleep(secs(3)).await;
            }
            sleep(secs(1)).await;
        }
    }

    async fn check_copy(self, copy: Arc<dyn BankCopy>) {
        let mut ticks = u32::MAX;
        loop {
            if let Some(books) = copy.books() {
                self.journal.lock().check_copy(self.place, &books, copy.staleness());
                if books.ticks > std::mem::replace(&mut ticks, books.ticks) {
                    self.on_served(Service::Timer);
                }
            }
            sleep(secs(1)).await;
        }
    }

    /// As the guide says, a member that is offline stays ready: its whole group may be. The reader has a limit.
    async fn query(self, copy: Arc<dyn BankCopy>, readiness: Readiness) {
        let mut is_true_at = Instant::now();
        loop {
            let serves = timeout(secs(5), copy.serves()).await == Ok(true);
            if serves {
                self.on_served(Service::Queries);
            }

            let is_offline = copy.when().online().now_or_never().is_none();
            if serves || !readiness.is_ready() || is_offline && self.place != Place::Reader {
                is_true_at = Instant::now();
            } else if is_true_at.elapsed() > READY_GRACE {
                let violation = format!("{:?} is ready, and serves no query", self.place);
                self.journal.lock().report("readiness", violation);
            }
            sleep(secs(2)).await;
        }
    }
}
