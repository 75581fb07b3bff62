//! The switch of types, which the directory orders.

use mosaik::{
    groups::{self, CommandError, Upgrade},
    testing::simulate,
};

use super::*;

mod old {
    #[mosaik::group_state("bank", quorum = 3, shards = super::SHARDS, key = u32, consensus = super::consensus())]
    #[derive(Clone, Debug, Default)]
    pub struct Notes(u32, super::Mail<Self>);

    #[mosaik::group_state]
    impl Notes {
        #[mail(_at)]
        fn touch(&mut self, _at: u32) {}
    }
}

#[mosaik::group_state(
    "bank",
    quorum = 3,
    shards = SHARDS,
    key = u32,
    consensus = consensus(),
    version = 1,
    compatible_with = 0
)]
#[derive(Clone, Debug, Default)]
pub struct Notes(u32, Mail<Self>);

#[mosaik::group_state]
impl Notes {
    #[mail(_at)]
    fn touch(&mut self, _at: u32) {}

    #[mail(_at)]
    fn add(&mut self, _at: u32) {
        self.0 += 1;
    }

    pub fn send(&mut self, to: u32) {
        self.1.add(to);
    }

    pub fn try_new_types(&mut self) {}

    pub fn received(&self) -> u32 {
        self.0
    }
}

async fn deploy(cluster: &mut Cluster, nodes: std::ops::RangeInclusive<usize>) {
    cluster.open = |node| node.shards().host::<Notes>(key());
    for node in nodes {
        cluster.restart(node).await;
        within(cluster.nodes[node].readiness().wait()).await.unwrap();
    }
    sleep(secs(10)).await;
}

/// Returns the number of shards that take the new command.
async fn switched(cluster: &Cluster) -> u32 {
    let notes = cluster.nodes[0].shards().client::<Notes>(key());
    let mut count = 0;
    for shard in 0..SHARDS {
        match notes.shard(shard).await.unwrap().try_new_types().await {
            Ok(()) => count += 1,
            Err(error) => std::assert_matches!(error, CommandError::NotYet(..)),
        }
    }
    count
}

#[test]
fn no_shard_switches_before_all_hosts_are_new_and_an_old_host_then_gets_none() {
    simulate(1, async |simulation| {
        let mut cluster = Cluster::founded::<old::Notes>(simulation, 5).await;
        assert!((0..SHARDS).any(|shard| !cluster.holders(shard).contains(&5)));
        deploy(&mut cluster, 1..=4).await;
        assert_eq!(switched(&cluster).await, 0);

        cluster.kill(5);
        sleep(secs(10)).await;
        assert_eq!(switched(&cluster).await, 0, "it may return with its copies");
        deploy(&mut cluster, 5..=5).await;
        assert_eq!(switched(&cluster).await, SHARDS);

        cluster.open = |node| node.shards().host::<old::Notes>(key());
        cluster.add(1).await;
        sleep(secs(10)).await;
        let report = cluster.report(6);
        assert!(report.refusal.is_some_and(|why| why.contains("lacks the types")));
        assert_eq!(report.planned, Some(Vec::new()));
    });
}

#[test]
fn service_that_upgrades_by_hand_follows_its_first_shard() {
    simulate(1, async |simulation| {
        let mut cluster = Cluster::empty::<old::Notes>(simulation).await;
        for _ in 0..3 {
            let settings = groups::Config::builder().with_upgrade(Upgrade::ByHand);
            cluster.add_with(|builder| builder.with_groups(settings)).await;
        }
        cluster.found("bank", 3).await.unwrap();
        deploy(&mut cluster, 1..=3).await;
        assert_eq!(switched(&cluster).await, 0);

        let (host, shard) = (cluster.nodes[1].local().id(), cluster.report(1).groups[0]);
        cluster.nodes[0].inspector().upgrade(host, shard, &key()).await.unwrap();
        sleep(secs(10)).await;
        assert_eq!(switched(&cluster).await, SHARDS);
    });
}

#[test]
fn mail_that_needs_the_new_types_waits_for_its_receiver() {
    simulate(1, async |simulation| {
        let mut cluster = Cluster::founded::<old::Notes>(simulation, 5).await;
        deploy(&mut cluster, 1..=4).await;
        let notes = cluster.nodes[0].shards().client::<Notes>(key());
        let of_old_host = cluster.report(5).held;
        let to = (0..).find(|key| of_old_host.contains(&notes.shard_of(key).unwrap())).unwrap();

        // One shard switches ahead of the others.
        let sender = (0..SHARDS).find(|shard| !of_old_host.contains(shard)).unwrap();
        let host = cluster.holders(sender)[0];
        let HostReport { held, groups, .. } = cluster.report(host);
        let group = groups[held.binary_search(&sender).unwrap()];
        let host = cluster.nodes[host].local().id();
        cluster.nodes[0].inspector().upgrade(host, group, &key()).await.unwrap();

        notes.shard(sender).await.unwrap().send(to).await.unwrap();
        let waits =
            |host: &HostReport| host.stuck_mail.iter().any(|text| text.contains("other types"));
        cluster.until("stuck", |hosts| hosts.iter().any(waits)).await;
        deploy(&mut cluster, 5..=5).await;
        within(async {
            while notes.received().await.unwrap().iter().sum::<u32>() != 1 {
                sleep(secs(1)).await
            }
        })
        .await;
    });
}
