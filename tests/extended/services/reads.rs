//! A client's gathered and weak reads.

use std::time::Duration;

use futures::{FutureExt, future::join_all};
use mosaik::{
    Network,
    collections::{CollectionConfig, Map},
    groups::{Connect, QueryError, Quorum},
    testing::LinkQuality,
};
use tokio::time::Instant;

use super::{Journal, journals, key, open, pass, position, within};

async fn maps(nodes: &[Network]) -> Vec<Map<u8, String>> {
    let config = || CollectionConfig::default().with_quorum(Quorum::Strict(3));
    open(nodes, |node| Map::new_with_config(node, "texts", config()), Map::when).await
}

fn latency(ms: u64) -> LinkQuality {
    LinkQuality::default().with_latency(Duration::from_millis(ms))
}

#[test]
fn concurrent_queries_share_requests_and_fail_alone() {
    mosaik::testing::simulate(1, async |simulation| {
        let nodes = simulation.nodes(4).await;
        let _members = journals(&nodes).await;
        let client = Journal::client(&nodes[3], key());
        for line in 0..10 {
            client.write(line).await.unwrap();
        }
        client.line(0).await.unwrap();
        let before = simulation.traffic(&nodes[3]).messages;
        let lines =
            join_all((0..1000).map(|at| client.line(if at == 500 { 10 } else { at % 10 }))).await;
        let sent = simulation.traffic(&nodes[3]).messages - before;
        assert!(sent < 200, "{sent}");
        for (at, line) in (0..).zip(lines) {
            match at {
                500 => std::assert_matches!(line, Err(QueryError::Unanswerable(..))),
                _ => assert_eq!(line.unwrap(), at % 10),
            }
        }
    });
}

#[test]
fn callers_that_keep_reading_stay_in_one_request() {
    mosaik::testing::simulate(1, async |simulation| {
        let nodes = simulation.nodes(4).await;
        mosaik::testing::Faults::set_links(&nodes[..], latency(0));
        let _members = journals(&nodes).await;
        let client = Journal::client(&nodes[3], key());
        client.lines().await.unwrap();
        let messages = async |callers: usize| {
            let before = simulation.traffic(&nodes[3]).messages;
            let reads = (0..callers).map(|_| client.clone()).map(|client| {
                tokio::spawn(async move {
                    for _ in 0..50 {
                        client.lines().await.unwrap();
                    }
                })
            });
            futures::future::try_join_all(reads).await.unwrap();
            simulation.traffic(&nodes[3]).messages - before
        };
        let (one, many) = (messages(1).await, messages(20).await);
        assert!(many < one * 3 / 2, "{many} messages against {one}");
    });
}

#[mosaik::network_test(sim, seed = 1)]
async fn reads_beyond_the_size_of_one_response_get_their_own_results(nodes: [Network; 4]) {
    let writers = maps(&nodes).await;
    let text = |key: u8| key.to_string().repeat(400_000);
    for key in 0..8 {
        writers[0].insert(key, text(key)).await.unwrap();
    }
    let client = Map::<u8, String>::client(&nodes[3], "texts");
    assert_eq!(client.len().await.unwrap(), 8);
    join_all(
        (0..9).map(async |key| {
            assert!(client.get(&key).await.unwrap() == (key < 8).then(|| text(key)))
        }),
    )
    .await;
}

#[mosaik::network_test(sim, seed = 1)]
async fn small_reads_do_not_wait_for_a_large_result(nodes: [Network; 4]) {
    let writers = maps(&nodes).await;
    writers[0].insert(9, "x".repeat(2_000_000)).await.unwrap();
    let client = Map::<u8, String>::client(&nodes[3], "texts");
    assert_eq!(client.len().await.unwrap(), 1);
    nodes.set_links(latency(1).with_bandwidth(5_000_000));
    let started = Instant::now();
    let waits = join_all((0..10).map(async |key| {
        assert_eq!(client.get(&key).await.unwrap().is_some(), key == 9);
        started.elapsed()
    }))
    .await;
    assert!(waits[..9].iter().all(|wait| *wait < waits[9] / 4), "{waits:?}");

    // The first read goes alone, so the large one begins the shared request.
    let found =
        join_all([0, 9, 1].map(async |key| client.get(&key).await.unwrap().is_some())).await;
    assert_eq!(found, [false, true, false]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn query_behind_a_slow_one_of_its_request_is_retried_alone() {
    static GATE: std::sync::OnceLock<()> = std::sync::OnceLock::new();

    #[mosaik::group_state("tests.reads.gate", quorum = 1)]
    #[derive(Clone, Default)]
    struct Gate;

    #[mosaik::group_state]
    impl Gate {
        pub fn pass(&self, waits: bool) {
            if waits {
                GATE.wait();
            }
        }
    }

    let nodes = mosaik_tests::nodes::<2>().await;
    let _member = Gate::join(&nodes[0], key());
    let client = mosaik::groups::WithTimeout::with_timeout(
        &Gate::client(&nodes[1], key()),
        Duration::from_secs(30),
    );
    client.pass(false).await.unwrap();

    // The first goes alone, and the others share a request.
    let last = async {
        let result = client.pass(false).await;
        GATE.set(()).unwrap();
        result
    };
    let (first, slow, last) = tokio::join!(client.pass(false), client.pass(true), last);
    assert!(first.is_ok() && slow.is_ok() && last.is_ok(), "{slow:?} {last:?}");
}

#[test]
fn silent_member_gets_no_request_for_each_query() {
    mosaik::testing::simulate(1, async |simulation| {
        let nodes = simulation.nodes(4).await;
        let _members = journals(&nodes).await;
        let client = Journal::client(&nodes[3], key());
        client.lines().await.unwrap();
        (0..3).for_each(|member| mosaik::testing::Faults::cut(&nodes[..], 3, member));
        let before = simulation.traffic(&nodes[3]).messages;
        let (results, ()) = tokio::join!(join_all((0..200).map(|_| client.lines())), async {
            pass(1).await;
            mosaik::testing::Faults::heal(&nodes[..]);
        });
        assert!(results.iter().all(Result::is_ok));
        let sent = simulation.traffic(&nodes[3]).messages - before;
        assert!(sent < 200, "{sent} messages");
    });
}

#[mosaik::network_test(sim, seed = 1, seeds = 3)]
async fn weak_query_may_lag_but_has_the_clients_own_writes(nodes: [Network; 4]) {
    let members = journals(&nodes).await;
    let leader = position(&nodes, members[0].leader());
    let follower = (leader + 1) % 3;
    nodes.set_links(latency(2));
    nodes.set_link(leader, follower, latency(100));
    // The client keeps reading from the first member that it reaches.
    (0..3).filter(|it| *it != follower).for_each(|member| nodes.cut(3, member));
    let client = Journal::client(&nodes[3], key());
    client.lines().await.unwrap();
    nodes.heal();
    pass(2).await;

    let weak = client.weak();
    client.write(1).await.unwrap();
    assert_eq!(weak.lines().await.unwrap(), [1]);
    let first = weak.version_seen().unwrap();
    members[leader].write(2).await.unwrap();
    let started = Instant::now();
    assert_eq!((weak.lines().await.unwrap(), weak.version_seen()), (vec![1], Some(first)));
    assert!(started.elapsed() < Duration::from_millis(10), "{:?}", started.elapsed());

    let (_, _, strong) = tokio::join!(weak.lines(), weak.lines(), client.lines());
    assert_eq!(strong.unwrap(), [1, 2]);
    assert_eq!(weak.lines().await.unwrap(), [1, 2]);
    assert!(weak.version_seen() > Some(first) && client.version_seen().is_none());
}

#[mosaik::network_test(sim, seed = 1, seeds = 3)]
async fn weak_read_of_a_map_has_its_version_also_in_a_new_incarnation(mut nodes: [Network; 4]) {
    let client = Map::<u8, String>::client(&nodes[3], "texts");
    for writes in [20, 3] {
        let _writers = maps(&nodes).await;
        pass(10).await;
        let weak = client.weak();
        assert_eq!(weak.len().await.unwrap(), 0);
        for key in 0..writes {
            let version = client.insert(key, "tea".into()).await.unwrap();
            assert_eq!(weak.get(&key).await.unwrap().unwrap(), "tea");
            assert_eq!(weak.version_seen(), Some(version));
        }
        for node in 0..3 {
            nodes.restart(node).await;
        }
    }
}

// On one thread, which neither the query nor the command behind it may block.
#[tokio::test]
async fn slow_query_runs_once_and_blocks_no_thread_of_the_runtime() {
    use std::sync::{
        Barrier,
        atomic::{AtomicUsize, Ordering::Relaxed},
    };

    static RUNS: AtomicUsize = AtomicUsize::new(0);
    static END: Barrier = Barrier::new(2);
    const LIMIT: Duration = Duration::from_secs(6);

    fn patient() -> mosaik::groups::ConsensusConfig {
        mosaik::groups::ConsensusConfig::builder().with_query_timeout(LIMIT).build().unwrap()
    }

    #[mosaik::group_state("tests.reads.slow", quorum = 1, consensus = patient())]
    #[derive(Clone, Default)]
    struct Till(u64);

    #[mosaik::group_state]
    impl Till {
        pub fn add(&mut self) {
            self.0 += 1;
        }

        pub fn report(&self) -> u64 {
            RUNS.fetch_add(1, Relaxed);
            END.wait();
            self.0
        }
    }

    let nodes = mosaik_tests::nodes::<2>().await;
    let (member, client) = (Till::join(&nodes[0], key()), Till::client(&nodes[1], key()));
    within(client.online()).await;

    let write = async {
        let half_time = tokio::time::sleep(LIMIT * 11 / 20);
        mosaik_tests::eventually(LIMIT, "the query", || RUNS.load(Relaxed) == 1).await;
        assert!(member.add().now_or_never().is_none());
        half_time.await;
        END.wait();
    };
    let (report, ()) = tokio::join!(client.report(), write);
    assert_eq!((report.unwrap(), RUNS.load(Relaxed)), (0, 1));
    mosaik_tests::eventually(LIMIT, "the command", || member.read(|till| till.0) == 1).await;
}

#[tokio::test]
async fn waiting_query_that_is_no_longer_polled_holds_no_command_back() {
    use std::sync::{
        OnceLock,
        atomic::{AtomicUsize, Ordering::Relaxed},
    };

    static RUNS: AtomicUsize = AtomicUsize::new(0);
    static END: OnceLock<()> = OnceLock::new();
    const MAX_SLOW_QUERIES: usize = 16;

    #[mosaik::group_state("tests.reads.unpolled", quorum = 1)]
    #[derive(Clone, Default)]
    struct Till(u64);

    #[mosaik::group_state]
    impl Till {
        pub fn add(&mut self) -> u64 {
            self.0 += 1;
            self.0
        }

        pub fn report(&self) -> u64 {
            RUNS.fetch_add(1, Relaxed);
            END.wait();
            self.0
        }
    }

    let nodes = mosaik_tests::nodes::<1>().await;
    let member = Till::join(&nodes[0], key());
    within(member.when().online()).await;

    let mut reports = join_all((0..=MAX_SLOW_QUERIES).map(|_| member.report()));
    let are_running = || RUNS.load(Relaxed) == MAX_SLOW_QUERIES;
    tokio::select! {
        _ = &mut reports => panic!("the queries have ended early"),
        _ = mosaik_tests::eventually(Duration::from_secs(30), "the queries", are_running) => {}
    }
    END.set(()).unwrap();

    assert_eq!(within(member.add()).await.unwrap(), 1);
}

// On one thread too. The slow queries have all permits, so the command waits for the quick method alone.
#[tokio::test]
async fn quick_method_passes_slow_queries_and_blocks_no_thread_when_it_turns_slow() {
    use std::{
        pin::pin,
        sync::{
            Condvar, Mutex,
            atomic::{AtomicUsize, Ordering::Relaxed},
        },
    };

    static RUNS: AtomicUsize = AtomicUsize::new(0);
    static STAGE: Mutex<u8> = Mutex::new(0);
    static STAGE_CHANGED: Condvar = Condvar::new();
    const LIMIT: Duration = Duration::from_secs(20);
    const SLOW_QUERIES: usize = 16;

    fn begin_stage(stage: u8) {
        *STAGE.lock().unwrap() = stage;
        STAGE_CHANGED.notify_all();
    }

    /// Returns false if the runtime's thread has not begun that stage in time.
    fn run_until_stage(wanted: u8) -> bool {
        RUNS.fetch_add(1, Relaxed);
        let stage = STAGE.lock().unwrap();
        let waited = STAGE_CHANGED.wait_timeout_while(stage, LIMIT, |stage| *stage < wanted);
        !waited.unwrap().1.timed_out()
    }

    async fn wait_for_runs(count: usize) {
        mosaik_tests::eventually(LIMIT, "the queries", || RUNS.load(Relaxed) == count).await;
    }

    #[mosaik::group_state("tests.reads.turning", quorum = 1)]
    #[derive(Clone, Default)]
    struct Till(u64);

    #[mosaik::group_state]
    impl Till {
        pub fn add(&mut self) {
            self.0 += 1;
        }

        pub fn report(&self) -> bool {
            run_until_stage(1)
        }

        pub fn total(&self, stage: u8) -> bool {
            run_until_stage(stage)
        }
    }

    // No command yet: a checkpoint follows the first, and would hold the quick method back.
    let [node] = mosaik_tests::nodes::<1>().await;
    let member = Till::join(&node, key());
    within(member.when().online()).await;
    member.total(0).await.unwrap();

    let reports = join_all((0..SLOW_QUERIES).map(|_| member.report()));
    let total = async {
        wait_for_runs(SLOW_QUERIES + 1).await;
        member.total(2).await
    };
    let write = async {
        wait_for_runs(SLOW_QUERIES + 2).await;
        begin_stage(1);

        let mut add = pin!(member.add());
        let early = tokio::time::timeout(Duration::from_millis(500), &mut add).await;
        // This would block if the applier were waiting for the state's own lock.
        assert_eq!(member.read(|till| till.0), 0);
        begin_stage(2);
        if early.is_err() {
            add.await.unwrap();
        }
        early.is_err()
    };
    let (reports, total, has_waited) = tokio::join!(reports, total, write);

    assert!(reports.into_iter().all(|report| report.unwrap()));
    assert!(total.unwrap() && has_waited);
}

#[tokio::test]
#[ignore = "long"]
async fn query_that_hangs_takes_its_member_offline_until_it_returns() {
    use std::sync::{Mutex, OnceLock, mpsc};

    static END: Mutex<Option<mpsc::Receiver<()>>> = Mutex::new(None);
    static HAS_BEGUN: OnceLock<()> = OnceLock::new();
    const LIMIT: Duration = Duration::from_secs(60);

    #[mosaik::group_state("tests.reads.hanging", quorum = 1)]
    #[derive(Clone, Default)]
    struct Till(u64);

    #[mosaik::group_state]
    impl Till {
        pub fn add(&mut self) {
            self.0 += 1;
        }

        pub fn report(&self) {
            HAS_BEGUN.set(()).unwrap();
            END.lock().unwrap().take().unwrap().recv().unwrap_err();
        }
    }

    // A failure of the test drops the sender too, so that the runtime can end.
    let (end, ended) = mpsc::channel();
    *END.lock().unwrap() = Some(ended);

    let [node] = mosaik_tests::nodes::<1>().await;
    let member = Till::join(&node, key());
    within(member.when().online()).await;

    let write = async {
        mosaik_tests::eventually(LIMIT, "the query", || HAS_BEGUN.get().is_some()).await;
        assert!(member.add().now_or_never().is_none());
        tokio::time::timeout(LIMIT, member.when().offline()).await.unwrap();
        drop(end);
    };
    let (report, ()) = tokio::join!(member.report(), write);
    report.unwrap();

    within(member.when().online()).await;
    mosaik_tests::eventually(LIMIT, "the command", || member.read(|till| till.0) == 1).await;
}
