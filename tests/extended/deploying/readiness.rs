//! When a node is ready, and when it stays so.

use mosaik::{
    Network,
    collections::{CollectionConfig, Map},
    futures::future::join_all,
    groups::{GroupKey, Quorum},
    testing::{Faults, LinkQuality},
};
use mosaik_tests::{Counter, secs, within};
use tokio::time::{Instant, sleep};

use super::{fill, ready, reasons, simulated, start, stock, stock_with};

#[test]
#[ignore = "long"]
fn rolling_restart_that_waits_for_readiness_keeps_a_map_in_memory() {
    for (count, quorum) in [(2, Quorum::Elastic), (3, Quorum::Strict(3)), (5, Quorum::Elastic)] {
        simulated(async |simulation| {
            let open =
                |node: &Network| stock_with(node, CollectionConfig::default().with_quorum(quorum));
            let mut nodes = simulation.nodes(count).await;
            let mut maps: Vec<_> = nodes.iter().map(open).collect();
            fill(&maps[0], 100).await;
            join_all(nodes.iter().map(ready)).await;
            for round in 0..2 * count as u64 {
                let stopped = Instant::now();
                drop(maps.remove(0));
                nodes.remove(0).shutdown().await;
                maps[0].insert(1000 + round, 0).await.unwrap();
                assert!(
                    stopped.elapsed() < secs(1),
                    "{count} nodes paused for {:?}",
                    stopped.elapsed()
                );
                let node = start(simulation.builder(), &nodes).await;
                let map = open(&node);
                ready(&node).await;
                assert_eq!(map.len() as u64, 101 + round);
                nodes.push(node);
                maps.push(map);
            }
        });
    }
}

#[test]
fn node_stays_ready_through_a_lost_quorum_and_a_late_group() {
    simulated(async |simulation| {
        let nodes = simulation.nodes(3).await;
        let strict = || CollectionConfig::default().with_quorum(Quorum::Strict(3));
        let first = stock_with(&nodes[0], strict());
        sleep(secs(30)).await;
        assert!(
            reasons(&nodes[0]).starts_with("map shop.stock: needs 3 writers"),
            "{}",
            reasons(&nodes[0])
        );
        let _others = [1, 2].map(|at| stock_with(&nodes[at], strict()));
        ready(&nodes[0]).await;
        (1..3).for_each(|at| nodes.crash(at));
        let _late = Map::<u8, u8>::writer_with_config(&nodes[0], "late", strict());
        within(secs(10), "the outage", first.when().offline()).await;
        sleep(secs(60)).await;
        assert_eq!(reasons(&nodes[0]), "");
    });
}

#[test]
fn node_waits_for_the_groups_that_a_slow_main_has_not_opened() {
    simulated(async |simulation| {
        let nodes = simulation.nodes(1).await;
        let old = stock(&nodes[0]);
        fill(&old, 10).await;
        let [slow, stateless, explicit] = [(); 3].map(|()| start(simulation.builder(), &nodes));
        let (slow, stateless, explicit) = tokio::join!(slow, stateless, explicit);
        explicit.readiness().opened_all();
        sleep(secs(5)).await;
        assert!(reasons(&slow).contains("has not opened yet"), "{}", reasons(&slow));
        assert!(explicit.readiness().is_ready());
        let new = stock(&slow);
        ready(&slow).await;
        assert_eq!(new.len(), 10);
        within(secs(6), "the end of the wait", ready(&stateless)).await;
    });
}

#[test]
fn readiness_hold_does_not_consume_the_wait_for_groups() {
    simulated(async |simulation| {
        let nodes = simulation.nodes(1).await;
        let _old = stock(&nodes[0]);
        let slow = start(simulation.builder(), &nodes).await;
        let guard = slow.readiness().hold("another group catches up");
        sleep(secs(30)).await;
        drop(guard);
        sleep(secs(5)).await;
        assert!(reasons(&slow).contains("has not opened yet"), "{}", reasons(&slow));
    });
}

#[test]
fn guard_holds_readiness_back_and_groups_opened_meanwhile_count() {
    simulated(async |simulation| {
        let node = start(simulation.builder(), []).await;
        let guard = node.readiness().hold("the cache is cold");
        sleep(secs(60)).await;
        assert_eq!(reasons(&node), "the cache is cold");
        let map = stock_with(&node, CollectionConfig::default().with_quorum(Quorum::Strict(3)));
        drop(guard);
        sleep(secs(60)).await;
        assert!(reasons(&node).contains("map shop.stock"), "{}", reasons(&node));
        drop(map);
        ready(&node).await;
        let _again = node.readiness().hold("maintenance");
        assert_eq!(reasons(&node), "maintenance");
        let readiness = node.readiness().clone();
        node.shutdown().await;
        let error = readiness.wait().await.unwrap_err().to_string();
        assert_eq!(error, "the node will not be ready: the node is leaving");
    });
}

#[mosaik::group_state("deploying.audit", quorum = 3, ready = false)]
#[derive(Clone, Default)]
struct Audit;

#[mosaik::group_state]
impl Audit {
    pub fn note(&mut self) {}
}

#[mosaik::replicated("deploying.cache", quorum = 3, ready = false)]
struct Cache {
    hits: u64,
}

mosaik::collection!(Hints = Map<u8, u8>, "deploying.hints", ready: false);

#[mosaik::network_test(sim)]
async fn declaration_can_opt_out_of_readiness(nodes: [Network; 2]) {
    let other = Map::<u8, String>::new(&nodes[1], "deploying.hints");
    other.when().online().await;
    let node = &nodes[0];
    let _offline =
        (Audit::join(node, GroupKey::from_secret("key")), Cache::writer(node), Hints::writer(node));
    sleep(secs(20)).await;
    assert_eq!(reasons(node), "");
}

#[test]
fn member_is_offline_while_it_is_thousands_of_commands_behind() {
    for is_new in [true, false] {
        simulated(async |simulation| {
            let nodes = simulation.nodes(2).await;
            let join = |at: usize, machine: Counter| {
                nodes[at]
                    .groups()
                    .with_key(GroupKey::from_secret("lag"))
                    .with_state_machine(machine)
                    .with_quorum(Quorum::Elastic)
                    .join()
            };
            let writer = join(0, Counter::default());
            let write = || writer.execute_many(vec![1 << 40; 500]);
            let early = (!is_new).then(|| join(1, Counter::observer()));
            sleep(secs(5)).await;
            if let Some(reader) = &early {
                nodes.partition(&[&[0], &[1]]);
                within(secs(20), "the cut", reader.when().offline()).await;
                sleep(secs(7)).await;
            }
            for _ in 0..40 {
                write().await.unwrap();
            }
            nodes.set_link(0, 1, LinkQuality::default().with_bandwidth(40_000));
            nodes.heal();
            let reader = early.unwrap_or_else(|| join(1, Counter::observer()));
            // The writes go on while the member catches up, at a third of what its link carries.
            let writes = async {
                loop {
                    write().await.unwrap();
                    sleep(secs(1) / 4).await;
                }
            };
            tokio::select! {
                () = within(secs(120), "the catch-up", reader.when().online()) => {}
                () = writes => {}
            }
            let behind = writer.committed().0 - reader.committed().0;
            assert!(behind < 2000, "online while {behind} commands behind");
        });
    }
}
