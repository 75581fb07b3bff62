//! The client: keys, single shards, all shards, and outboxes.

use std::collections::BTreeMap;

use futures::{FutureExt, TryStreamExt, future::join_all};
use mosaik::{
    groups::{CommandError, JoinError, QueryError},
    pipelines::{End, SubmitError},
    shards::Error,
    testing::simulate,
};

use super::*;

#[mosaik::network_test(sim, disk, seed = 1)]
async fn simulation_founds_by_itself_and_each_call_reaches_the_shard_of_its_key(
    nodes: [Network; 4],
) {
    let _hosts = [0, 1, 2].map(|node| nodes[node].shards().host::<Bank>(key()));
    let bank = nodes[3].shards().client::<Bank>(key());
    within(bank.online()).await;

    let accounts = accounts(&bank);
    for (account, coins) in accounts.iter().zip(1..) {
        assert_eq!(bank.deposit(*account, coins).await.unwrap(), coins);
    }
    assert_eq!(bank.total().await.unwrap(), [1, 2, 3, 4, 5, 6]);
    assert_eq!(bank.weak().balance(accounts[4]).await.unwrap(), 5);

    // Each shard keeps its own keys.
    for (account, balance) in [(0, 11), (0, 11), (1, 12)] {
        assert_eq!(bank.once("request").deposit(accounts[account], 10).await.unwrap(), balance);
    }

    assert_eq!(bank.shard(2).await.unwrap().close_all().await.unwrap(), 1);
    assert_eq!(bank.total().await.unwrap(), [11, 12, 0, 4, 5, 6]);
    assert_eq!(bank.shard(6).await.unwrap_err(), Error::NoSuchShard { shard: 6, shards: 6 });
    std::assert_matches!(bank.once("request").shard(0).await, Err(Error::Refused(_)));
}

#[test]
fn commands_before_the_founding_keep_their_order_or_come_back() {
    simulate(1, async |simulation| {
        let cluster = Cluster::unfounded::<Bank>(simulation, 3).await;
        let hurried = cluster.nodes[0].shards().client::<Bank>(key());
        std::assert_matches!(hurried.deposit(1, 100).await, Err(CommandError::Offline(back, _)) if back.len() == 1);
        let refusal = hurried.refusal().unwrap();
        assert!(refusal.contains("`mosaik found bank --hosts 3`"));
        std::assert_matches!(hurried.total().await, Err(QueryError::Offline(_, cause)) if cause.to_string() == refusal);

        let bank = cluster.bank();
        let [first, dropped, last] = [1, 2, 4].map(|coins| bank.deposit(1, coins));
        drop(dropped);
        cluster.found("bank", 3).await.unwrap();
        assert_eq!([last.await.unwrap(), first.await.unwrap()], [7, 1]);
    });
}

#[test]
fn wait_for_the_founding_id_counts_against_the_timeout() {
    simulate(1, async |simulation| {
        let mut cluster = Cluster::founded::<Bank>(simulation, 3).await;
        (1..=3).for_each(|node| cluster.kill(node));

        let bank = cluster.bank().with_timeout(secs(20));
        let calls = timeout(secs(21), async { tokio::join!(bank.deposit(1, 1), bank.balance(1)) });
        let (outcomes, ()) = tokio::join!(calls, async {
            sleep(secs(5)).await;
            cluster.restart(1).await;
        });
        assert_eq!(bank.refusal(), None);
        std::assert_matches!(
            outcomes,
            Ok((Err(CommandError::Offline(..)), Err(QueryError::Offline(..))))
        );
    });
}

#[test]
fn subscription_merges_the_shards_and_resumes_in_each() {
    simulate(1, async |simulation| {
        let cluster = Cluster::founded::<Bank>(simulation, 3).await;
        let bank = cluster.bank();
        let mut deposits = bank.deposits().subscribe_or_wait("audit");
        let accounts = fund(&bank).await;

        let mut seen = BTreeMap::new();
        while seen.len() < accounts.len() {
            let item = within(deposits.try_next()).await.unwrap().unwrap();
            assert_eq!(seen.insert(item.shard(), item.done().await.unwrap()), None);
        }
        assert_eq!(Vec::from_iter(seen.into_values()), accounts);
        deposits.flush().await.unwrap();
        drop(deposits);

        bank.deposit(accounts[3], 1).await.unwrap();
        let mut deposits = bank.deposits().subscribe("audit");
        let item = within(deposits.try_next()).await.unwrap().unwrap();
        assert_eq!((item.shard(), item.offset().sequence()), (3, 2));

        let mut successor = bank.deposits().subscribe("audit");
        within(successor.try_next()).await.unwrap();
        let error = within(deposits.try_next()).await.unwrap_err();
        assert_eq!(deposits.flush().await, Err(error));
    });
}

#[test]
fn other_shards_serve_while_one_and_the_directory_are_down() {
    simulate(1, async |simulation| {
        let mut cluster = Cluster::founded::<Bank>(simulation, 9).await;
        let accounts = fund(&cluster.bank()).await;

        // The directory is placed as the first shard is.
        let lost = cluster.holders(0);
        lost[..2].iter().for_each(|node| cluster.kill(*node));
        let is_up = Vec::from_iter((0..SHARDS).map(|shard| cluster.holders(shard).len() >= 2));
        sleep(secs(5)).await;
        assert!(cluster.reports().iter().all(|report| report.moving.is_none()));

        let restarted = (1..=9).find(|node| !lost.contains(node)).unwrap();
        cluster.restart(restarted).await;
        cluster.nodes.restart(0).await;
        within(cluster.nodes[restarted].readiness().wait()).await.unwrap();
        let bank = cluster.bank().with_timeout(secs(5));

        let outcomes = join_all(accounts.iter().map(|account| bank.deposit(*account, 1))).await;
        assert!(is_up.contains(&true) && is_up.contains(&false));
        for (outcome, is_up) in outcomes.into_iter().zip(is_up) {
            std::assert_matches!(
                (&outcome, is_up),
                (Ok(1001), true) | (Err(CommandError::Offline(..)), false),
                "{outcome:?}"
            );
        }
        std::assert_matches!(bank.total().await, Err(QueryError::Offline(..)));
        assert_eq!(cluster.nodes[0].readiness().wait().now_or_never(), Some(Ok(())));
    });
}

#[mosaik::network_test(sim, disk, seed = 1)]
async fn builder_refuses_to_join_a_sharded_type_as_one_group(node: Network) {
    let joined = node.groups().with_key(key()).with_state_machine(Bank::default()).try_join();
    assert_eq!(joined.unwrap_err(), JoinError::NotSingle);
}

#[test]
fn pipeline_refuses_to_end_in_one_shard() {
    simulate(1, async |simulation| {
        let cluster = Cluster::founded::<Bank>(simulation, 3).await;
        let shard = cluster.bank().shard(0).await.unwrap();
        let end = End::command(&*shard, |account| BankCommand::Deposit { account, coins: 1 });

        let pipeline = cluster.nodes[0].pipelines().builder::<u32, BankReply>("deposits").open(end);
        let refusal = pipeline.submit(7_u32).await.err();
        std::assert_matches!(refusal, Some(SubmitError::Unusable(7, why)) if why.contains("one shard"));
    });
}
