//! The delays that callers of the example's 32 shards see, in virtual time.

#[path = "../../../examples/wallet/state.rs"]
mod wallet;

use std::cell::Cell;

use futures::{TryStreamExt, future::join_all};
use mosaik::testing::{Deployments, simulate};
use tokio::time::Instant;

use self::wallet::Wallet;
use super::*;

/// Returns a player of each shard, with coins.
async fn players(wallet: &ShardedClientOf<Wallet>) -> Vec<String> {
    let names = || (0..).map(|number| format!("player {number}"));
    let of = |shard| names().find(|name| wallet.shard_of(name) == Ok(shard)).unwrap();
    let players = Vec::from_iter((0..32).map(of));
    try_join_all(players.iter().map(|name| wallet.deposit(name.clone(), 100_000))).await.unwrap();
    players
}

/// Runs `work` while each shard takes ten transfers a second, to all shards in turn. Returns the longest of them.
async fn longest_call(
    wallet: &ShardedClientOf<Wallet>,
    work: impl Future<Output = ()>,
) -> Duration {
    let players = players(wallet).await;
    let longest = Cell::new(Duration::ZERO);
    let load = players.iter().enumerate().map(async |(first, from)| {
        for to in players.iter().cycle().skip(first) {
            let since = Instant::now();
            wallet.transfer(from.clone(), to.clone(), 1).await.unwrap().unwrap();
            longest.set(longest.get().max(since.elapsed()));
            sleep(Duration::from_millis(100)).await;
        }
    });

    tokio::select! {
        _ = join_all(load) => {}
        () = work => {}
    }
    longest.get()
}

#[test]
#[ignore = "long"]
fn growth_from_three_to_nine_hosts_is_quick_and_hardly_delays_calls() {
    simulate(1, async |simulation| {
        let mut cluster = Cluster::founded::<Wallet>(simulation, 3).await;
        let wallet = cluster.nodes[0].shards().client::<Wallet>(key());
        let mut took = Duration::ZERO;
        let growth = async {
            let since = Instant::now();
            cluster.add(6).await;
            cluster.until_spread(32, 9).await;
            took = since.elapsed();
        };

        let longest = longest_call(&wallet, growth).await;
        println!("it took {took:?}, and the longest call {longest:?}");
        assert!(took < secs(30) && longest <= Duration::from_millis(100));
    });
}

#[test]
#[ignore = "long"]
fn rollout_of_nine_hosts_moves_no_copy_and_hardly_delays_calls() {
    simulate(1, async |simulation| {
        let mut cluster = Cluster::founded::<Wallet>(simulation, 9).await;
        let wallet = cluster.nodes[0].shards().client::<Wallet>(key());
        let held =
            |cluster: &Cluster| Vec::from_iter(cluster.reports().into_iter().map(|host| host.held));
        let before = held(&cluster);
        let rollout = async {
            for node in 1..=9 {
                cluster.nodes.deploy(node, "new").await;
                cluster.hosts[node] = Some((cluster.open)(&cluster.nodes[node]));
                within(cluster.nodes[node].readiness().wait()).await.unwrap();
                assert_eq!(held(&cluster), before);
            }
            cluster.until_settled(32).await;
        };

        let longest = longest_call(&wallet, rollout).await;
        println!("the longest call took {longest:?}");
        assert!(longest <= Duration::from_millis(200));
    });
}

#[test]
#[ignore = "long"]
fn median_mail_takes_under_twenty_milliseconds() {
    simulate(1, async |simulation| {
        let cluster = Cluster::founded::<Wallet>(simulation, 3).await;
        let wallet = cluster.nodes[0].shards().client::<Wallet>(key());
        let players = players(&wallet).await;

        // The other transfers have one coin.
        let mut delays = Vec::new();
        let measure = async {
            // A host's first mail to a shard also opens a session there.
            sleep(secs(4)).await;
            for (shard, to) in (0..).zip(&players) {
                let from = &players[(shard as usize + 7) % 32];
                let receiver = wallet.shard(shard).await.unwrap();
                let mut events =
                    receiver.received().after(receiver.received().end().await.unwrap());
                let mut next_coins = async || events.try_next().await.unwrap().unwrap().coins;
                // The first event shows that the subscription is open.
                next_coins().await;
                wallet.transfer(from.clone(), to.clone(), 2).await.unwrap().unwrap();

                let since = Instant::now();
                while next_coins().await != 2 {}
                delays.push(since.elapsed());
            }
        };
        longest_call(&wallet, measure).await;

        delays.sort();
        println!("from the sender's response to the receiver's event: {:?}", delays[16]);
        assert!(delays[16] < Duration::from_millis(20));
    });
}
