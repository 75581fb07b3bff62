//! Growing, retiring and replacing.

use mosaik::{
    discovery,
    shards::Error,
    testing::{Deployments, DiskCondition, DiskFaults, simulate},
};

use super::*;

/// Returns the names of the groups of which a node is a member.
async fn memberships(cluster: &Cluster, node: usize) -> Vec<String> {
    let node = &cluster.nodes[node];
    let report = node.inspector().status(node.local().id()).await.unwrap();
    report.members.into_iter().filter_map(|member| member.declaration.intent).collect()
}

#[test]
fn added_host_takes_its_share_and_a_retired_one_hands_it_over() {
    simulate(1, async |simulation| {
        let mut cluster = Cluster::founded::<Bank>(simulation, 3).await;
        let bank = cluster.bank();
        fund(&bank).await;
        std::assert_matches!(cluster.retire(1).await, Err(Error::Refused(why)) if why.contains("2 running hosts"));
        std::assert_matches!(cluster.retire(0).await, Err(Error::Refused(why)) if why.contains("is no host"));

        cluster.add(3).await;
        cluster.until_spread(SHARDS, 6).await;
        for node in 1..=3 {
            cluster.retire(node).await.unwrap();
            cluster.kill(node);
        }
        assert_funds_are_whole(&bank).await;

        // It may not have learned of its last eviction, and stays retired.
        sleep(REPLACE_AFTER * 2).await;
        cluster.restart(3).await;
        sleep(secs(10)).await;
        assert!(cluster.report(3).refusal.is_some_and(|why| why.contains("is retired")));
        assert_eq!(memberships(&cluster, 3).await, [""; 0]);
        cluster.restart(3).await;
        assert_eq!(memberships(&cluster, 3).await, [""; 0], "its disk holds no group");
    });
}

#[test]
fn host_is_retired_right_after_its_successor_has_started() {
    simulate(1, async |simulation| {
        let mut cluster = Cluster::founded::<Bank>(simulation, 3).await;
        let bank = cluster.bank();
        fund(&bank).await;

        for old in 1..=3 {
            cluster.add(1).await;
            cluster.retire(old).await.unwrap();
            cluster.kill(old);
        }
        assert_funds_are_whole(&bank).await;
    });
}

#[test]
fn short_stop_moves_nothing_and_a_long_one_is_repaired() {
    simulate(1, async |simulation| {
        let mut cluster = Cluster::founded::<Bank>(simulation, 4).await;
        let bank = cluster.bank();
        fund(&bank).await;
        let held = |cluster: &Cluster| [2, 3, 4].map(|node| cluster.report(node).held);
        let before = held(&cluster);

        cluster.kill(1);
        sleep(REPLACE_AFTER - secs(5)).await;
        assert_eq!(held(&cluster), before);
        cluster.restart(1).await;
        cluster.until_spread(SHARDS, 4).await;
        assert_eq!(held(&cluster), before);

        cluster.kill(1);
        cluster.until_spread(SHARDS, 3).await;
        cluster.kill(2);
        assert_funds_are_whole(&bank).await;

        // It returns with copies that the shards have evicted, and gets a new share.
        cluster.restart(2).await;
        cluster.restart(1).await;
        cluster.until_spread(SHARDS, 4).await;
        assert_funds_are_whole(&bank).await;
    });
}

#[test]
fn host_whose_disk_has_failed_is_replaced() {
    simulate(1, async |simulation| {
        let mut cluster = Cluster::founded::<Bank>(simulation, 4).await;
        let bank = cluster.bank();
        cluster.nodes.set_disk(1, DiskCondition::FailingWrites);
        fund(&bank).await;

        let has_all = |host: &HostReport| host.held.len() == SHARDS as usize;
        let is_repaired = |hosts: &[HostReport]| {
            hosts[1..].iter().all(has_all) && hosts.iter().any(|host| host.moving == Some(0))
        };
        cluster.until("repaired", is_repaired).await;
        cluster.kill(2);
        assert_funds_are_whole(&bank).await;
    });
}

#[test]
fn dead_host_is_retired_at_once() {
    simulate(1, async |simulation| {
        let mut cluster = Cluster::founded::<Bank>(simulation, 4).await;
        cluster.kill(2);
        timeout(REPLACE_AFTER / 2, cluster.retire(2)).await.unwrap().unwrap();
        assert!((0..SHARDS).all(|shard| cluster.holders(shard) == [1, 3, 4]));
    });
}

#[test]
fn move_to_a_host_that_dies_costs_no_copy() {
    simulate(1, async |simulation| {
        let mut cluster = Cluster::founded::<Bank>(simulation, 3).await;
        cluster.add(1).await;
        let is_planned = |host: &HostReport| host.planned.as_ref().is_some_and(|all| all.len() > 1);
        cluster.until("planned", |hosts| is_planned(&hosts[3])).await;
        let moving = cluster.report(4).planned.unwrap().pop().unwrap();
        cluster.kill(4);
        sleep(secs(10)).await;

        let leader = (1..=3).find(|node| cluster.report(*node).led.contains(&moving)).unwrap();
        let node = &cluster.nodes[leader];
        let members = node.inspector().status(node.local().id()).await.unwrap().members;
        let name = Some(format!("bank/{moving}"));
        let member = members.into_iter().find(|member| member.declaration.intent == name).unwrap();
        assert_eq!(member.health.unwrap().tolerated_failures, Some(1), "a copy is lost");
    });
}

#[test]
#[should_panic = "a copy is lost"]
fn early_eviction_is_found() {
    let _fault = DeliberateFault::EvictsEarly.begin();
    move_to_a_host_that_dies_costs_no_copy();
}

#[test]
fn eviction_without_a_successor_bars_no_holder() {
    simulate(1, async |simulation| {
        let cluster = Cluster::founded::<Bank>(simulation, 3).await;
        let (leader, group) = cluster.leader(0).await;
        let follower = leader % 3 + 1;
        let [leader_id, follower_id] =
            [leader, follower].map(|node| cluster.nodes[node].local().id());

        let evicted =
            cluster.nodes[0].inspector().evict(leader_id, group, &key(), follower_id).await;
        sleep(secs(10)).await;
        assert_eq!(cluster.nodes[follower].readiness().reasons(), [""; 0]);
        assert!(evicted.unwrap_err().to_string().contains("no other member can take its vote"));
    });
}

#[test]
fn new_host_waits_until_all_run_one_build() {
    simulate(1, async |simulation| {
        let mut cluster = Cluster::founded::<Bank>(simulation, 3).await;
        cluster.add_with(|builder| builder.with_build_id("new")).await;
        let paused = Some("its hosts run different builds".to_owned());
        cluster.until("paused", |hosts| hosts.iter().any(|host| host.paused == paused)).await;

        for node in 1..=3 {
            assert!(cluster.report(4).held.is_empty());
            cluster.nodes.deploy(node, "new").await;
            cluster.hosts[node] = Some((cluster.open)(&cluster.nodes[node]));
            within(cluster.nodes[node].readiness().wait()).await.unwrap();
        }
        cluster.until_spread(SHARDS, 4).await;
    });
}

#[test]
fn each_shard_spans_the_sites_and_a_lost_site_fills_no_other() {
    simulate(1, async |simulation| {
        let mut cluster = Cluster::empty::<Bank>(simulation).await;
        for site in ["a", "b", "c", "a", "b", "c"] {
            let settings = discovery::Config::builder().with_failure_domain(site);
            cluster.add_with(|builder| builder.with_discovery(settings)).await;
        }
        cluster.found("bank", 6).await.unwrap();
        let sites = |cluster: &Cluster, shard| {
            let mut sites =
                Vec::from_iter(cluster.holders(shard).iter().map(|node| (node - 1) % 3));
            sites.sort_unstable();
            sites
        };
        assert!((0..SHARDS).all(|shard| sites(&cluster, shard) == [0, 1, 2]));

        cluster.kill(1);
        cluster.kill(4);
        sleep(REPLACE_AFTER * 2).await;
        assert!((0..SHARDS).all(|shard| sites(&cluster, shard) == [1, 2]));
        fund(&cluster.bank()).await;
    });
}
