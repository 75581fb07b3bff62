//! Transfers go on while hosts lose power or their disks, links are cut, shards move, and backups are made.

use mosaik::testing::{DiskFaults, simulate};
use rand::RngExt;
use tokio::sync::watch;

use super::{backup::Backup, *};

async fn inject(cluster: &mut Cluster, random: &mut StdRng) {
    let running =
        Vec::from_iter((1..cluster.hosts.len()).filter(|node| cluster.hosts[*node].is_some()));
    let count = random.random_range(1..=running.len());
    let some = Vec::from_iter(running.sample(random, count).copied());
    let pause = Duration::from_millis(random.random_range(0..8000));

    match random.random_range(0..6) {
        0 | 1 => {
            some.iter().for_each(|node| cluster.nodes.cut_power(*node));
            sleep(pause).await;
            for node in some {
                cluster.restart(node).await;
            }
        }
        2 => {
            let others =
                Vec::from_iter(running.iter().copied().filter(|node| !some.contains(node)));
            cluster.nodes.partition(&[&some, &others]);
            sleep(if random.random_ratio(1, 3) { REPLACE_AFTER + pause } else { pause }).await;
            cluster.nodes.heal();
        }
        3 => cluster.add(random.random_range(1..3)).await,
        // It goes on beside the next faults, or is refused.
        4 => _ = timeout(pause, cluster.retire(some[0])).await,
        _ => {
            // A disk is lost for good, but only while each shard has three copies.
            let is_whole = |hosts: &[HostReport]| {
                let copies: usize = hosts.iter().map(|host| host.groups.len()).sum();
                copies == 3 * (SHARDS as usize + 1)
                    && hosts.iter().any(|host| host.moving == Some(0))
            };
            cluster.until("settled", is_whole).await;
            cluster.kill(some[0]);
            cluster.add(1).await;
            cluster.retire(some[0]).await.unwrap_or_default();
        }
    }
    sleep(pause / 4).await;
}

fn run(seed: u64) {
    simulate(seed, async |simulation| {
        let mut cluster = Cluster::founded::<Bank>(simulation, 4).await;
        let bank = cluster.bank();
        let accounts = fund(&bank).await;

        let mut random = StdRng::seed_from_u64(seed);
        let operator = cluster.nodes[0].clone();
        let backup = watch::Sender::new(None);
        // The faults make many fail, and their holds lapse.
        let backups = async {
            loop {
                let slowly = async |shard| sleep(Duration::from_millis(300) * shard).await;
                if let Ok(finished) = Backup::with(&operator, false, slowly).await {
                    backup.send_replace(Some(finished));
                }
                sleep(secs(5)).await;
            }
        };
        let faults = async {
            for _ in 0..6 {
                inject(&mut cluster, &mut random).await;
            }
            within(backup.subscribe().wait_for(Option::is_some)).await.unwrap();
        };
        tokio::select! {
            () = transfer_for_ever(&bank, &accounts, seed) => {}
            () = backups => {}
            () = faults => {}
        }

        cluster.until_settled(SHARDS).await;
        assert_funds_are_whole(&bank).await;

        drop(bank);
        cluster.replace_hosts::<Bank>().await;
        backup.send_replace(None).unwrap().restore(&cluster).await.unwrap();
        assert_funds_are_whole(&cluster.bank()).await;
    });
}

#[test]
fn no_coin_is_lost_or_made() {
    run(0);
}

/// `SEEDS=1..200` chooses others.
#[test]
#[ignore = "long"]
fn no_coin_is_lost_or_made_in_further_seeds() {
    let seeds = std::env::var("SEEDS").unwrap_or_else(|_| "1..6".into());
    let (first, end) = seeds.split_once("..").expect("SEEDS is a range such as 1..200");
    for seed in first.parse().unwrap()..end.parse().unwrap() {
        println!("seed {seed}");
        run(seed);
    }
}
