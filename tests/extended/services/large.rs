//! Large states: panics, slow clones, and the limit.

use std::{
    cell::Cell,
    collections::HashMap,
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use futures::{FutureExt, future::join_all};
use mosaik::{
    Bytes, Network,
    collections::{CollectionConfig, Error, Map, Topic, WorkQueue},
    groups::{
        CommandError, ConsensusConfig, Consistency, Outbox, QueryError, Quorum, StateReport,
        WithTimeout,
    },
    testing::assert_no_divergence,
};
use mosaik_tests::{eventually, node_log::NodeLog, secs};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, timeout};

use super::{found, journals, key, open, pass, position, within};

async fn report(node: &Network) -> StateReport {
    node.inspector().status(node.local().id()).await.unwrap().members[0].state.unwrap()
}

#[mosaik::group_state("tests.large.orders", quorum = 3, snapshot_every = 10)]
#[derive(Clone, Default)]
struct Orders {
    placed: mosaik::imbl::Vector<u64>,
    #[serde(skip)]
    placed_since_decoding: usize,
}

#[mosaik::group_state]
impl Orders {
    pub fn place(&mut self, order: u64) {
        self.placed.push_back(order);
        self.placed_since_decoding += 1;
        assert_ne!(order, 0, "on purpose");
    }
}

#[mosaik::network_test(sim, seed = 1, seeds = 3)]
async fn panics_are_undone_without_decoding(nodes: [Network; 3]) {
    let members = found(&nodes, |node| Orders::join(node, key())).await;
    for order in 1..=25 {
        members[0].place(order).await.unwrap();
    }
    let outcomes = join_all([26, 0, 27, 0, 0, 28].map(|order| members[0].place(order))).await;
    let panicked =
        Vec::from_iter(outcomes.iter().map(|it| matches!(it, Err(CommandError::Panicked { .. }))));
    assert_eq!(panicked, [false, true, false, true, true, false]);
    pass(20).await;
    for member in &members {
        assert!(member.read(|it| it.placed.iter().copied().eq(1..=28)));
        assert_eq!(member.read(|it| it.placed_since_decoding), 28);
    }
    assert_eq!(report(&nodes[0]).await.bytes, 1 + 28);
    assert_no_divergence(&nodes).await;
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(from = "u64", into = "u64")]
struct SharedTotal(Arc<Mutex<u64>>);

impl From<u64> for SharedTotal {
    fn from(total: u64) -> Self {
        Self(Arc::new(Mutex::new(total)))
    }
}

impl From<SharedTotal> for u64 {
    fn from(total: SharedTotal) -> Self {
        *total.0.lock().unwrap()
    }
}

#[mosaik::group_state("tests.large.shared", quorum = 3, snapshot_every = 20)]
#[derive(Clone, Default)]
struct SharedBank(SharedTotal);

#[mosaik::group_state]
impl SharedBank {
    /// Panics at 0 before it changes anything, and at 100 with a changed and poisoned total.
    pub fn deposit(&mut self, amount: u64) {
        assert_ne!(amount, 0, "on purpose");
        let mut total = self.0.0.lock().unwrap();
        *total += amount;
        assert_ne!(amount, 100, "on purpose");
    }
}

#[mosaik::network_test(sim, seed = 1, seeds = 3)]
async fn panic_repeats_no_command_in_a_state_that_clones_share(nodes: [Network; 3]) {
    let members = found(&nodes, |node| SharedBank::join(node, key())).await;

    // The first panics come before anything shows the sharing.
    for amounts in [&[0][..], &[0, 1, 1, 0, 1], &[1, 100, 1]] {
        let outcomes = join_all(amounts.iter().map(|amount| members[0].deposit(*amount))).await;
        assert!(outcomes.iter().map(Result::is_ok).eq(amounts.iter().map(|amount| *amount == 1)));
    }

    pass(20).await;
    for member in &members {
        assert_eq!(member.read(|bank| u64::from(bank.0.clone())), 5);
    }
}

#[mosaik::network_test(sim, disk, seed = 1, seeds = 3)]
async fn checkpoint_of_a_state_that_clones_share_has_no_later_command(mut nodes: [Network; 3]) {
    let members = found(&nodes, |node| SharedBank::join(node, key())).await;
    // The pause puts a checkpoint between the two.
    members[0].deposit(1).await.unwrap();
    pass(20).await;
    members[0].deposit(1).await.unwrap();

    let log = NodeLog::listen();
    (0..3).for_each(|node| nodes.crash(node));
    for node in 0..3 {
        nodes.restart(node).await;
    }
    let members = found(&nodes, |node| SharedBank::join(node, key())).await;
    pass(20).await;

    assert_eq!(members[0].read(|bank| u64::from(bank.0.clone())), 2);
    assert_eq!(log.count("differs from the agreed state"), 0);
}

#[mosaik::group_state("tests.large.grown", quorum = 3)]
#[derive(Clone, Default)]
struct GrownBank(SharedBank, String);

#[mosaik::group_state]
impl GrownBank {
    pub fn grow(&mut self) {
        self.1 = "x".repeat(100_000);
    }

    pub fn deposit(&mut self, amount: u64) {
        self.0.deposit(amount);
    }
}

#[mosaik::network_test(sim, seed = 1)]
async fn panic_repeats_no_command_if_a_large_state_first_shows_its_sharing(nodes: [Network; 3]) {
    for panicking in [0, 100] {
        let key = mosaik::groups::GroupKey::from_secret(format!("bank {panicking}").as_str());
        let members = found(&nodes, |node| GrownBank::join(node, key)).await;
        // Each checkpoint renews the clone.
        for _ in 0..3 {
            members[0].grow().await.unwrap();
            pass(15).await;
        }

        for amount in [1, 1, 1, panicking, 1] {
            assert_eq!(members[0].deposit(amount).await.is_ok(), amount == 1);
        }
        assert_eq!(members[0].read(|bank| u64::from(bank.0.0.clone())), 4);
    }
}

/// Stands for an `Arc` with serde's feature `rc`.
#[derive(Default)]
struct Shared<T>(Arc<T>);

impl<T> Clone for Shared<T> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<T: Serialize> Serialize for Shared<T> {
    fn serialize<S: serde::Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        T::serialize(&self.0, out)
    }
}

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Shared<T> {
    fn deserialize<D: serde::Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        T::deserialize(input).map(|value| Self(Arc::new(value)))
    }
}

#[mosaik::group_state("tests.large.huge", quorum = 1, snapshot_every = 2)]
#[derive(Clone, Default)]
struct HugeBank {
    total: Shared<Mutex<u64>>,
    ballast: String,
}

#[mosaik::group_state]
impl HugeBank {
    pub fn grow(&mut self) {
        self.ballast = "x".repeat(33 << 20);
    }

    pub fn deposit(&mut self, amount: u64) -> u64 {
        *self.total.0.lock().unwrap() += amount;
        assert_eq!(amount, 1, "on purpose");
        *self.total.0.lock().unwrap()
    }
}

#[mosaik::network_test(sim, disk, seed = 1)]
async fn panic_is_undone_in_a_state_with_a_lock_that_is_too_large_to_probe(
    mut nodes: [Network; 1],
) {
    let bank = HugeBank::join(&nodes[0], key());
    within(bank.when().online()).await;
    bank.grow().await.unwrap();
    nodes[0].clone().shutdown().await;

    nodes.restart(0).await;
    let bank = HugeBank::join(&nodes[0], key());
    within(bank.when().online()).await;
    assert!(report(&nodes[0]).await.bytes > 1 << 20, "the size is known before a checkpoint");
    bank.deposit(1).await.unwrap();
    pass(60).await;
    bank.deposit(100).await.unwrap_err();
    assert_eq!(bank.deposit(1).await.unwrap(), 2);
}

/// Each of its encodings has another order.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(from = "HashMap<u8, u8>", into = "HashMap<u8, u8>")]
struct Rates;

impl From<HashMap<u8, u8>> for Rates {
    fn from(_: HashMap<u8, u8>) -> Self {
        Self
    }
}

impl From<Rates> for HashMap<u8, u8> {
    fn from(_: Rates) -> Self {
        (0..20).zip(0..20).collect()
    }
}

#[mosaik::group_state("tests.large.varying", quorum = 1)]
#[derive(Clone, Default)]
struct VaryingBank(SharedTotal, Rates);

#[mosaik::group_state]
impl VaryingBank {
    pub fn deposit(&mut self, amount: u64) -> u64 {
        assert_ne!(amount, 0, "on purpose");
        *self.0.0.lock().unwrap() += amount;
        self.0.clone().into()
    }
}

#[mosaik::network_test(sim, seed = 1)]
async fn panic_repeats_no_command_in_a_shared_state_whose_encoding_varies(nodes: [Network; 1]) {
    let bank = VaryingBank::join(&nodes[0], key());
    within(bank.when().online()).await;

    bank.deposit(10).await.unwrap();
    bank.deposit(0).await.unwrap_err();
    assert_eq!(bank.deposit(1).await.unwrap(), 11);
}

// On real threads, where commands run while a snapshot is written.
#[tokio::test(flavor = "multi_thread")]
async fn snapshot_of_a_state_that_clones_share_has_no_later_command() {
    let nodes = mosaik_tests::nodes::<3>().await;
    let members = nodes.each_ref().map(|node| SharedBank::join(node, key()));
    within(members[0].when().online()).await;
    members[0].deposit(1).await.unwrap();
    members[0].deposit(0).await.unwrap_err();

    for _ in 0..3 {
        let writers = members.iter().map(|member| async move {
            for _ in 0..50 {
                member.deposit(1).await.unwrap();
            }
        });
        join_all(writers).await;
        members[0].deposit(0).await.unwrap_err();
    }

    for (member, total) in members.iter().zip(452..) {
        member.deposit(1).await.unwrap();
        assert_eq!(member.read(|bank| u64::from(bank.0.clone())), total);
    }
}

#[mosaik::network_test(sim, seed = 1)]
async fn caller_that_keeps_panicking_is_slowed_down_alone(nodes: [Network; 3]) {
    let members = journals(&nodes).await;
    let member = &members[position(&nodes, members[0].leader())];
    let count = async |line| {
        let end = Instant::now() + secs(2);
        let mut calls = 0;
        while Instant::now() < end {
            let outcome = member.write(line).await;
            assert_eq!(matches!(outcome, Err(CommandError::Panicked { .. })), line == u64::MAX);
            calls += 1;
        }
        calls
    };
    let (panics, writes) = tokio::join!(count(u64::MAX), count(1));
    assert!(panics <= 24 && writes > 5 * panics, "{panics} panics, {writes} writes");
}

#[mosaik::network_test(sim, seed = 1)]
async fn timer_that_keeps_panicking_is_slowed_down_alone(nodes: [Network; 1]) {
    #[mosaik::group_state("tests.large.timers", quorum = 1)]
    #[derive(Clone, Default)]
    struct Ticks(u64);

    #[mosaik::group_state]
    impl Ticks {
        #[timer(every = "10ms")]
        fn fail(&mut self) {
            panic!("on purpose");
        }

        #[timer(every = "10ms")]
        fn tick(&mut self) {
            self.0 += 1;
        }
    }

    let member = Ticks::join(&nodes[0], key());
    within(member.when().online()).await;
    pass(2).await;
    let ticks = member.read(|it| it.0);
    let panics = member.committed().0 - ticks;
    assert!(ticks >= 195 && (4..=25).contains(&panics), "{ticks} ticks, {panics} panics");
}

#[mosaik::network_test(sim, seeds = 3)]
async fn idle_members_free_what_the_last_command_has_removed(nodes: [Network; 3]) {
    #[mosaik::group_state("tests.large.cache", quorum = 3)]
    #[derive(Clone, Default)]
    struct Cache {
        #[serde(skip)]
        rows: Arc<()>,
    }

    #[mosaik::group_state]
    impl Cache {
        pub fn replace_rows(&mut self) {
            self.rows = Arc::new(());
        }
    }

    let members = found(&nodes, |node| Cache::join(node, key())).await;
    members[0].replace_rows().await.unwrap();
    pass(20).await;
    let rows_of = |member: &CacheHandle| member.read(|cache| Arc::downgrade(&cache.rows));
    let rows = Vec::from_iter(members.iter().map(rows_of));

    members[0].replace_rows().await.unwrap();
    pass(20).await;
    assert!(rows.iter().all(|rows| rows.strong_count() == 0));
}

static GATE: Mutex<()> = Mutex::new(());
static GATED_CLONES: AtomicUsize = AtomicUsize::new(0);

/// While it is true, its clone waits for [`GATE`], and then takes 100 ms.
#[derive(Default, Serialize, Deserialize)]
struct SlowClone(bool);

impl Clone for SlowClone {
    fn clone(&self) -> Self {
        if self.0 {
            GATED_CLONES.fetch_add(1, Relaxed);
            drop(GATE.lock());
            std::thread::sleep(Duration::from_millis(100));
        }
        Self(self.0)
    }
}

#[mosaik::group_state("tests.large.slow", quorum = 1)]
#[derive(Clone, Default)]
struct Archive(SlowClone);

#[mosaik::group_state]
impl Archive {
    pub fn grow(&mut self) {
        self.0.0 = true;
    }

    pub fn fail(&mut self) {
        panic!("on purpose");
    }
}

// On one thread, which a clone must not block.
#[tokio::test]
#[expect(clippy::await_holding_lock, reason = "it blocks the clone, not this task")]
async fn slow_clone_delays_neither_the_report_of_a_panic_nor_reads_and_is_reported() {
    let [node] = mosaik_tests::nodes::<1>().await;
    let archive = Archive::join(&node, key());
    within(archive.when().online()).await;
    archive.grow().await.unwrap();
    std::assert_matches!(archive.fail().await, Err(CommandError::Panicked { .. }));

    let gate = GATE.lock().unwrap();
    let clones = GATED_CLONES.load(Relaxed);
    let next = archive.committed() + 1_u64;
    assert!(archive.fail().now_or_never().is_none());
    eventually(secs(30), "a clone", || GATED_CLONES.load(Relaxed) > clones).await;
    // An `apply` that takes this long counts as hung.
    assert!(timeout(secs(6), archive.when().offline()).await.is_err());
    assert!(archive.read(|it| it.0.0));
    drop(gate);
    eventually(secs(30), "the command", || archive.committed() >= next).await;
    archive.grow().await.unwrap();
    assert!(report(&node).await.slow_clone_ms >= Some(100));
}

static DECODER_GATE: Mutex<()> = Mutex::new(());

thread_local! {
    /// True on the thread that closes [`DECODER_GATE`]. A checkpoint may copy the state there meanwhile.
    static PASSES_GATE: Cell<bool> = const { Cell::new(false) };
}

/// Decoding it waits for [`DECODER_GATE`].
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(from = "u8", into = "u8")]
struct SlowDecode;

impl From<u8> for SlowDecode {
    fn from(_: u8) -> Self {
        if !PASSES_GATE.get() {
            drop(DECODER_GATE.lock());
        }
        Self
    }
}

impl From<SlowDecode> for u8 {
    fn from(_: SlowDecode) -> Self {
        0
    }
}

/// Clones share its total, so it is rebuilt from its encoding.
#[mosaik::group_state("tests.large.rebuilt", quorum = 1)]
#[derive(Clone, Default)]
struct RebuiltBank {
    total: Shared<Mutex<u64>>,
    slow: SlowDecode,
    #[outbox(keep = 10)]
    deposits: Outbox<u64>,
}

#[mosaik::group_state]
impl RebuiltBank {
    pub fn deposit(&mut self, amount: u64) {
        *self.total.0.lock().unwrap() += amount;
        self.deposits.push(amount);
        assert_eq!(amount, 1, "on purpose");
    }

    pub fn total(&self) -> u64 {
        *self.total.0.lock().unwrap()
    }
}

#[tokio::test]
#[expect(clippy::await_holding_lock, reason = "it blocks the rebuild, not this task")]
async fn rebuild_leaves_outboxes_in_the_status_and_weak_queries_their_timeout() {
    let [node] = mosaik_tests::nodes::<1>().await;
    let bank = RebuiltBank::join(&node, key());
    let outboxes = async || {
        let mut status = node.inspector().status(node.local().id()).await.unwrap();
        status.members.remove(0).services.unwrap().outboxes
    };
    within(bank.when().online()).await;
    bank.deposit(1).await.unwrap();
    bank.deposit(2).await.unwrap_err();
    bank.deposit(1).await.unwrap();
    let before = outboxes().await;
    assert_eq!(before[0].len, 2);

    PASSES_GATE.set(true);
    let gate = DECODER_GATE.lock().unwrap();
    assert!(bank.deposit(2).now_or_never().is_none());
    let total =
        |bank: &RebuiltBankHandle| bank.query(RebuiltBankQuery::Total {}, Consistency::Weak);
    eventually(secs(30), "the rebuild", || total(&bank).now_or_never().is_none()).await;
    assert_eq!(outboxes().await, before);
    let hurried = bank.with_timeout(Duration::from_millis(10));
    std::assert_matches!(total(&hurried).await, Err(QueryError::Offline(_, cause)) if !cause.to_string().contains("no leader"));

    let waiting = total(&bank);
    drop(gate);
    std::assert_matches!(within(waiting).await.unwrap().result, RebuiltBankAnswer::Total(2));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn method_whose_panics_overload_the_group_is_refused() {
    #[derive(Default, Serialize, Deserialize)]
    struct Ballast(u8);

    impl Clone for Ballast {
        fn clone(&self) -> Self {
            std::thread::sleep(Duration::from_millis(100));
            Self(self.0)
        }
    }

    #[mosaik::group_state("tests.large.overload", quorum = 3)]
    #[derive(Clone, Default)]
    struct Heavy(Ballast);

    #[mosaik::group_state]
    impl Heavy {
        pub fn set(&mut self, value: u8) -> u8 {
            assert_ne!(value, 0, "on purpose");
            std::mem::replace(&mut self.0.0, value)
        }

        pub fn get(&mut self) -> u8 {
            self.0.0
        }
    }

    let nodes = mosaik_tests::nodes::<3>().await;
    let members = found(&nodes, |node| Heavy::join(node, key())).await;
    let leader = position(&nodes, members[0].leader());
    for (heavy, name) in [(&members[leader], "leader"), (&members[(leader + 1) % 3], "follower")] {
        let before = heavy.once(name).set(1).await.unwrap();
        for burst in [1_u64, 25] {
            let last = heavy.committed() + burst;
            (0..burst).for_each(|_| drop(heavy.set(0).now_or_never()));
            eventually(secs(60), "the panics", || heavy.committed() >= last).await;
        }
        let keyed = heavy.once(name);
        let fed = heavy.feed(HeavyCommand::Set { value: 2 });
        let (fed, refused, repeated, other) =
            tokio::join!(fed, heavy.set(2), keyed.set(1), heavy.get());
        assert!(fed.unwrap_err().to_string().contains("it was not run"));
        assert!(refused.unwrap_err().to_string().contains("it was not run"));
        assert_eq!((repeated.unwrap(), other.unwrap()), (before, 1));
        within(async { while heavy.set(3).await.is_err() {} }).await;
    }
}

fn limited() -> CollectionConfig {
    let consensus = ConsensusConfig::builder().with_state_limit(10_500).build().unwrap();
    CollectionConfig::default().with_quorum(Quorum::Strict(3)).with_consensus_config(consensus)
}

fn value(bytes: usize) -> Bytes {
    vec![1; bytes].into()
}

#[mosaik::network_test(sim, disk, seed = 1)]
async fn full_map_refuses_growth_and_allows_all_else(mut nodes: [Network; 4]) {
    let writer = |node: &Network| Map::<u8, Bytes>::new_with_config(node, "full", limited());
    let maps = open(&nodes, writer, Map::when).await;
    let client = Map::<u8, Bytes>::client(&nodes[3], "full");
    for key in 0..10 {
        assert_eq!(report(&nodes[0]).await.is_near_limit(), key > 8);
        maps[0].insert(key, value(1000)).await.unwrap();
    }
    for map in &maps {
        std::assert_matches!(map.insert(10, value(1000)).await, Err(Error::Full(..)));
    }
    std::assert_matches!(client.insert(0, value(2000)).await, Err(Error::Full(..)));
    client.insert(0, value(1000)).await.unwrap();
    maps[1].backup(&mut Vec::new()).await.unwrap();
    maps[1].remove(&1).await.unwrap();
    let version = maps[1].insert(11, value(1000)).await.unwrap();

    nodes.restart(0).await;
    let restarted = writer(&nodes[0]);
    within(restarted.when().reaches(version)).await;
    assert_eq!((restarted.len(), restarted.get(&10)), (10, None));
    assert_no_divergence(&nodes).await;
}

#[mosaik::network_test(sim, seed = 1)]
async fn full_topic_repeats_the_response_to_a_key_and_full_queue_hands_out_jobs(
    nodes: [Network; 3],
) {
    let topics =
        open(&nodes, |node| Topic::new_with_config(node, "full", limited()), Topic::when).await;
    let first = topics[0].once("first").push(value(10_000)).await.unwrap();
    assert_eq!(topics[1].once("first").push(value(10_000)).await, Ok(first));
    std::assert_matches!(topics[1].once("first").push(value(9000)).await, Err(Error::Once(..)));
    std::assert_matches!(topics[1].once("second").push(value(9000)).await, Err(Error::Full(..)));
    topics[1].once("second").push(value(1)).await.unwrap();

    let queues =
        open(&nodes, |node| WorkQueue::new_with_config(node, "full", limited()), WorkQueue::when)
            .await;
    queues[0].push(value(10_485)).await.unwrap();
    std::assert_matches!(queues[0].push(value(1)).await, Err(Error::Full(..)));
    within(queues[1].take()).await.unwrap().done().await.unwrap();
    queues[0].push(value(10_485)).await.unwrap();
}
