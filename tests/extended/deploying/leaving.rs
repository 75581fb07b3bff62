//! Leaving a group: the transfer of leadership before a member stops, and its report of lost state.

use std::time::Duration;

use mosaik::{
    Network,
    collections::{CollectionConfig, Map},
    futures::future::join_all,
    groups::{ConsensusConfig, Quorum},
    testing::{Faults, LinkQuality},
};
use mosaik_tests::{node_log::NodeLog, secs, within};
use tokio::time::{Instant, sleep};

use super::{fill, ready, simulated, simulated_with, start, stock, stock_with};

/// Each of the steps takes longer than the half second that all of them once had.
#[test]
fn either_of_two_writers_leaves_over_a_slow_link_without_blocking_the_other() {
    for leaver in [0, 1] {
        simulated(async |simulation| {
            let mut nodes = simulation.nodes(2).await;
            let config = CollectionConfig::default().with_consensus_config(ConsensusConfig::wan());
            let maps = [0, 1].map(|at| stock_with(&nodes[at], config.clone()));
            fill(&maps[0], 10).await;
            join_all(nodes.iter().map(ready)).await;
            nodes.set_links(LinkQuality::default().with_latency(Duration::from_millis(200)));
            let log = NodeLog::listen();
            nodes.remove(leaver).shutdown().await;
            within(secs(1), "a write", maps[1 - leaver].insert(10, 10)).await.unwrap();
            assert_eq!(log.lines(), "");
        });
    }
}

#[test]
fn two_of_three_writers_leave_together_without_blocking_the_third() {
    for stays in 0..3 {
        simulated(async |simulation| {
            let mut nodes = simulation.nodes(3).await;
            let maps: Vec<_> = nodes.iter().map(stock).collect();
            fill(&maps[0], 10).await;
            join_all(nodes.iter().map(ready)).await;
            let (_node, log) = (nodes.remove(stays), NodeLog::listen());
            within(secs(2), "leaving", join_all(nodes.into_iter().map(Network::shutdown))).await;
            within(secs(1), "a write", maps[stays].insert(10, 10)).await.unwrap();
            assert_eq!((maps[stays].len(), log.lines()), (11, String::new()));
        });
    }
}

#[test]
fn all_writers_leave_together_at_once_and_report_the_loss() {
    for quorum in [Quorum::Elastic, Quorum::Strict(3)] {
        simulated(async |simulation| {
            let nodes = simulation.nodes(3).await;
            let config = CollectionConfig::default().with_quorum(quorum);
            let maps: Vec<_> = nodes.iter().map(|node| stock_with(node, config.clone())).collect();
            fill(&maps[0], 10).await;
            join_all(nodes.iter().map(ready)).await;
            let log = NodeLog::listen();
            within(secs(2), "leaving", join_all(nodes.into_iter().map(Network::shutdown))).await;
            assert!(log.count("map shop.stock loses its 10 entries") > 0, "{}", log.lines());
        });
    }
}

#[test]
fn last_writer_reports_what_is_lost_although_a_reader_stays() {
    simulated(async |simulation| {
        let mut nodes = simulation.nodes(2).await;
        let (map, _empty) = (stock(&nodes[0]), Map::<u8, u8>::new(&nodes[0], "empty"));
        let reader = Map::<u64, u64>::reader(&nodes[1], "shop.stock");
        fill(&map, 10).await;
        within(secs(10), "the reader", reader.when().online()).await;
        let log = NodeLog::listen();
        within(secs(1), "leaving", nodes.remove(0).shutdown()).await;
        assert_eq!(log.count("loses"), 1, "{}", log.lines());
        assert_eq!(
            log.count("map shop.stock loses its 10 entries: this node leaves with the only copy"),
            1
        );
    });
}

/// The state takes about 3 s on the link.
#[test]
fn only_copy_is_handed_to_a_writer_that_has_just_started() {
    for (limit, is_enough) in [(secs(9), true), (secs(1), false)] {
        simulated(async |simulation| {
            let old = start(simulation.builder().with_shutdown_timeout(limit), []).await;
            let mut nodes = vec![start(simulation.builder(), [&old]).await, old];
            let map = stock(&nodes[1]);
            for _ in 0..30 {
                fill(&map, 2000).await;
            }
            nodes.set_links(LinkQuality::default().with_bandwidth(80_000));
            let new = stock(&nodes[0]);
            sleep(Duration::from_millis(100)).await;
            let (log, stopped) = (NodeLog::listen(), Instant::now());
            nodes.remove(1).shutdown().await;
            assert!(stopped.elapsed() < limit + secs(1), "{:?}", stopped.elapsed());
            if is_enough {
                within(secs(1), "a write", new.insert(2000, 0)).await.unwrap();
                assert_eq!((new.len(), log.lines()), (2001, String::new()));
            } else {
                assert_eq!(
                    log.count("no other writer has taken the only copy over in time"),
                    1,
                    "{}",
                    log.lines()
                );
            }
        });
    }
}

/// With this seed, the new writer renews its bond while the survivor leaves.
#[test]
fn survivor_of_two_writers_reforms_to_hand_its_copy_over() {
    simulated_with(4, async |simulation| {
        let mut nodes = simulation.nodes(2).await;
        let maps: Vec<_> = nodes.iter().map(stock).collect();
        fill(&maps[0], 10).await;
        join_all(nodes.iter().map(ready)).await;
        nodes.restart(1).await;
        let new = stock(&nodes[1]);
        sleep(secs(1)).await;
        nodes.remove(0).shutdown().await;
        within(secs(1), "a write", new.insert(10, 10)).await.unwrap();
        assert_eq!(new.len(), 11);
    });
}

#[test]
fn member_that_is_cut_off_does_not_wait_for_the_whole_limit() {
    simulated(async |simulation| {
        let mut nodes = simulation.nodes(3).await;
        let maps: Vec<_> = nodes.iter().map(stock).collect();
        fill(&maps[0], 10).await;
        join_all(nodes.iter().map(ready)).await;
        nodes.partition(&[&[0], &[1, 2]]);
        within(secs(6), "leaving", nodes.remove(0).shutdown()).await;
    });
}

#[test]
fn shutdown_beside_a_silent_peer_keeps_a_short_limit() {
    simulated(async |simulation| {
        let (mut nodes, limit) = (simulation.nodes(1).await, Duration::from_millis(200));
        nodes.push(start(simulation.builder().with_shutdown_timeout(limit), &nodes).await);
        ready(&nodes[1]).await;
        nodes.partition(&[&[0], &[1]]);
        let stopped = Instant::now();
        nodes.remove(1).shutdown().await;
        assert!(stopped.elapsed() < limit + Duration::from_millis(50), "{:?}", stopped.elapsed());
    });
}

#[test]
fn shutdown_long_after_the_drain_still_hands_over() {
    simulated(async |simulation| {
        let mut nodes = simulation.nodes(2).await;
        let maps: Vec<_> = nodes.iter().map(stock).collect();
        join_all(nodes.iter().map(ready)).await;
        nodes[0].drain().await;
        sleep(secs(60)).await;
        nodes.remove(0).shutdown().await;
        within(secs(1), "a write", maps[1].insert(10, 10)).await.unwrap();
    });
}

#[test]
fn successor_of_a_leader_does_not_send_the_log_again() {
    simulated(async |simulation| {
        let mut nodes = simulation.nodes(3).await;
        let open = |node: &Network| Map::<u8, String>::new(node, "pages");
        let maps: Vec<_> = nodes.iter().map(open).collect();
        join_all(nodes.iter().map(ready)).await;
        for _ in 0..100 {
            maps[0].insert(0, "x".repeat(20_000)).await.unwrap();
        }
        nodes.set_links(LinkQuality::default().with_bandwidth(100_000));
        for _ in 0..2 {
            let leader = nodes[0].topology().leaders.into_values().next();
            let at = nodes.iter().position(|it| Some(it.local().id()) == leader).unwrap();
            within(secs(1), "leaving", nodes.remove(at).shutdown()).await;
            within(secs(1), "a write", open(&nodes[0]).insert(1, String::new())).await.unwrap();
        }
    });
}
