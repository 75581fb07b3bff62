//! Handles with a timeout of their own.

use std::time::Duration;

use futures::future::join_all;
use mosaik::{
    Network,
    collections::{self, ConnectStruct},
    groups::{CommandError, QueryError, WithTimeout},
    testing::{Faults, simulate},
};
use mosaik_tests::secs;
use tokio::{
    join,
    time::{Instant, sleep},
};

/// Ten times the group's own timeout.
const OUTAGE: Duration = Duration::from_secs(20);
const LONG: Duration = Duration::from_secs(120);

#[mosaik::group_state("timeouts.list", quorum = 3)]
#[derive(Clone, Default)]
struct List(Vec<u64>);

#[mosaik::group_state]
impl List {
    pub fn push(&mut self, item: u64) -> usize {
        self.0.push(item);
        self.0.len()
    }

    pub fn items(&self) -> Vec<u64> {
        self.0.clone()
    }
}

#[mosaik::replicated("timeouts.bank", quorum = 3)]
struct Bank {
    accounts: Map<u8, u64>,
    log: Vec<u64>,
}

/// Opens the group on the first three nodes.
async fn members(nodes: &[Network]) -> [ListHandle; 3] {
    let members = [0, 1, 2].map(|at| nodes[at].join::<List>());
    join_all(members.iter().map(|member| member.when().online())).await;
    members
}

fn separate_members(nodes: &[Network]) {
    for (from, to) in [(0, 1), (1, 0), (0, 2), (2, 0), (1, 2), (2, 1)] {
        nodes.cut(from, to);
    }
}

async fn heal_later(nodes: &[Network]) {
    sleep(OUTAGE).await;
    nodes.heal();
}

#[mosaik::network_test(sim, seed = 1, seeds = 3)]
async fn calls_wait_out_an_outage_and_are_applied_once_in_order(nodes: [Network; 5]) {
    let members = members(&nodes).await;
    let client = nodes[3].client::<List>().with_timeout(LONG);
    let reader = nodes[4].reader::<List>().with_timeout(LONG);
    client.push(0).await.unwrap();
    reader.when().online().await;

    // The first commands reach the old leader, and the later ones find none.
    separate_members(&nodes);
    let leader = members.iter().find(|member| member.is_leader()).unwrap().with_timeout(LONG);
    let pushes = async {
        let early = join_all([leader.push(1), leader.push(2)]);
        let of_client = join_all([client.push(11), client.push(12)]);
        sleep(OUTAGE / 2).await;
        let late = (leader.push(3), client.once("key").push(13));
        join!(early, of_client, late.0, late.1)
    };
    let queries = async {
        sleep(OUTAGE / 4).await;
        std::assert_matches!(members[0].items().await, Err(QueryError::Offline(..)));
        join!(leader.items(), client.items(), reader.items())
    };
    let (pushes, queries, ()) = join!(pushes, queries, heal_later(&nodes));

    assert!(pushes.0.iter().chain(&pushes.1).all(Result::is_ok), "{pushes:?}");
    assert!(pushes.2.is_ok() && pushes.3.is_ok(), "{pushes:?}");
    assert!(queries.0.is_ok() && queries.1.is_ok() && queries.2.is_ok(), "{queries:?}");
    let (own, of_client): (Vec<u64>, Vec<u64>) =
        leader.items().await.unwrap().into_iter().partition(|item| *item < 10);
    assert_eq!((own, of_client), (vec![0, 1, 2, 3], vec![11, 12, 13]));
}

#[mosaik::network_test(sim, seed = 1)]
async fn each_call_fails_at_its_own_timeout(nodes: [Network; 1]) {
    let list = nodes[0].join::<List>();
    let started = Instant::now();
    let fail = async |list: ListHandle| {
        let (push, items) = join!(list.push(1), list.items());
        std::assert_matches!(push, Err(CommandError::Offline(..)));
        std::assert_matches!(items, Err(QueryError::Offline(..)));
        started.elapsed().as_millis() / 100
    };

    let short = Duration::from_millis(300);
    let handles = [list.with_timeout(secs(7)), list.clone(), list.with_timeout(short)];
    assert_eq!(join_all(handles.map(fail)).await, [70, 20, 3]);
}

#[mosaik::network_test(sim, seed = 1)]
async fn command_that_was_sent_times_out_and_is_resumed(nodes: [Network; 3]) {
    let members = members(&nodes).await;
    let leader = members.iter().find(|member| member.is_leader()).unwrap();
    leader.push(0).await.unwrap();

    separate_members(&nodes);
    let resumed = async {
        let outcome = leader.with_timeout(OUTAGE * 3 / 4).push(1).await;
        let Err(CommandError::Timeout(pending)) = outcome else { panic!("{outcome:?}") };
        pending.retry().await
    };
    join!(resumed, heal_later(&nodes)).0.unwrap();
    assert_eq!(leader.items().await.unwrap(), [0, 1]);
}

#[mosaik::network_test(sim, seed = 1, seeds = 3)]
async fn collections_and_transactions_wait_out_an_outage(nodes: [Network; 4]) {
    let writers = [0, 1, 2].map(|at| Bank::writer(&nodes[at]));
    let client = Bank::client(&nodes[3]).with_timeout(LONG);
    client.accounts().insert(0, 5).await.unwrap();
    let bank = writers[0].with_timeout(LONG);
    let log = writers[1].log().with_timeout(LONG);
    let accounts = Bank::client(&nodes[3]).accounts().with_timeout(LONG);

    separate_members(&nodes);
    let transaction = bank.transaction(|tx| {
        tx.accounts().insert(0, tx.accounts().get(&0).unwrap_or(0) + 1);
        Ok(())
    });
    let late = async {
        sleep(OUTAGE / 4).await;
        let plain = writers[2].log().push_back(9).await;
        std::assert_matches!(
            plain,
            Err(collections::Error::Offline(..) | collections::Error::Timeout(_))
        );
        join!(accounts.get(&7), client.log().push_back(3))
    };
    let (transaction, field, own, (read, of_client), ()) =
        join!(transaction, bank.log().push_back(1), log.push_back(2), late, heal_later(&nodes));

    transaction.unwrap();
    assert_eq!(read.unwrap(), None);
    let versions = [field.unwrap(), own.unwrap(), of_client.unwrap()];
    bank.when().reaches(versions.into_iter().max().unwrap()).await;
    let mut items = Vec::from_iter(bank.log().iter().filter(|item| *item != 9));
    items.sort_unstable();
    assert_eq!((items, bank.accounts().get(&0)), (vec![1, 2, 3], Some(6)));
}

#[test]
fn waiting_queries_share_one_search() {
    simulate(1, async |simulation| {
        let mut nodes = simulation.nodes_with_disks(4).await;
        let mut members = members(&nodes).await;
        let list = nodes[3].client::<List>().with_timeout(LONG);
        list.push(1).await.unwrap();
        list.items().await.unwrap();

        (0..2).for_each(|at| nodes.crash(at));
        let before = simulation.traffic(&nodes[3]).messages;
        let waiting = Vec::from_iter((0..1000).map(|_| {
            let list = list.clone();
            tokio::spawn(async move { list.items().await })
        }));
        sleep(secs(10)).await;
        let sent = simulation.traffic(&nodes[3]).messages - before;
        assert!(sent < 550, "{sent} messages");

        for at in 0..2 {
            nodes.restart(at).await;
            members[at] = nodes[at].join::<List>();
        }
        for query in waiting {
            assert_eq!(query.await.unwrap().unwrap(), [1]);
        }
    });
}

#[mosaik::network_test(sim)]
async fn query_that_is_no_longer_polled_holds_no_other_back(nodes: [Network; 4]) {
    let _members = members(&nodes).await;
    let list = nodes[3].client::<List>();

    let mut parked = std::pin::pin!(list.items().into_future());
    assert!(futures::poll!(&mut parked).is_pending());
    assert!(list.items().await.unwrap().is_empty());
}
