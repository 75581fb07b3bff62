//! Locks, on members and on clients.

use std::{cell::RefCell, future::pending, time::Duration};

use futures::{FutureExt, StreamExt, future::join_all};
use mosaik::{
    Network,
    collections::{CollectionConfig, ConnectStruct, Error, LockError, Locks, Topic, TxError},
    groups::ConsensusConfig,
    testing::{DiskCondition, assert_no_divergence},
};
use tokio::time::{Instant, sleep, timeout};

use super::{open, pass, run_and_stop, within};

async fn locks(nodes: &[Network], id: &str) -> Vec<Locks<u8>> {
    open(nodes, |node| Locks::new(node, id), Locks::when).await
}

#[mosaik::network_test(sim, seed = 1)]
#[ignore = "long"]
async fn waiters_are_served_in_order_at_two_writes_each(nodes: [Network; 4]) {
    let (members, client) = (locks(&nodes, "locks").await, Locks::<u8>::client(&nodes[3], "locks"));
    let first = within(members[0].lock(1)).await.unwrap();
    assert!(within(client.try_lock(1)).await.unwrap().is_none());
    assert!(within(client.try_lock(2)).await.unwrap().is_some());
    let served = RefCell::new(Vec::new());
    let waiter = async |number: u64| {
        sleep(Duration::from_millis(100 * number)).await;
        let serve = async |token| served.borrow_mut().push((number, token));
        match members.get(number as usize % 4) {
            Some(member) => member.while_holding(1, serve).await,
            None => client.while_holding(1, serve).await,
        }
    };
    let release = async {
        pass(11).await;
        // Only the holder writes while they wait, every 2.5 s.
        let idle = members[0].version();
        pass(10).await;
        let before = members[0].version();
        assert_eq!(before.0.0 - idle.0.0, 4);
        assert_eq!(members[0].snapshot().0.iter().next(), Some((&1, first.token(), 100)));
        drop(first);
        before
    };
    let (outcomes, before) =
        within(async { tokio::join!(join_all((0..100).map(waiter)), release) }).await;
    assert!(outcomes.iter().all(Result::is_ok));
    let served = served.take();
    assert!(
        served.len() == 100 && served.is_sorted_by(|a, b| a.0 < b.0 && a.1 < b.1),
        "{served:?}"
    );
    pass(1).await;
    assert_eq!(members[0].version().0.0 - before.0.0, 2 * 100 + 1);
    assert_eq!((members[1].token(&1), within(client.token(&1)).await), (None, Ok(None)));
}

#[mosaik::network_test(sim, seed = 1, seeds = 3)]
async fn work_of_a_cut_off_holder_ends_before_the_next_begins(nodes: [Network; 4]) {
    let (members, client) = (locks(&nodes, "locks").await, Locks::<u8>::client(&nodes[3], "locks"));
    let held = client.while_holding(1, |_| pending::<()>()).map(|lost| (lost, Instant::now()));
    let next = async {
        pass(20).await;
        nodes.partition(&[&[0, 1, 2], &[3]]);
        let token = members[0].token(&1).unwrap();
        assert!(members[0].lock(1).await.unwrap().token() > token);
        Instant::now()
    };
    let ((lost, lost_at), taken_at) = within(async { tokio::join!(held, next) }).await;
    assert_eq!(lost, Err(LockError::Lost));
    assert!(taken_at - lost_at > Duration::from_secs(1), "{:?}", taken_at - lost_at);
    let offline = within(client.try_lock(2)).await.unwrap_err();
    std::assert_matches!(offline, LockError::Write(Error::Offline(..)));
}

#[mosaik::network_test(sim, seed = 1, seeds = 3)]
#[ignore = "long"]
async fn holder_and_waiter_outlast_the_loss_of_each_member(nodes: [Network; 5]) {
    let members = locks(&nodes, "locks").await;
    let [holder, waiter] = [3, 4].map(|node| Locks::<u8>::client(&nodes[node], "locks"));
    let guard = within(holder.lock(1)).await.unwrap();
    let mut waiting = Box::pin(waiter.lock(1));
    for member in 0..3 {
        assert!(timeout(Duration::from_secs(5), &mut waiting).await.is_err());
        nodes.partition(&[&[member], &Vec::from_iter((0..5).filter(|it| *it != member))]);
        assert!(timeout(Duration::from_secs(9), &mut waiting).await.is_err());
        nodes.heal();
        assert!(guard.is_held());
    }
    pass(5).await;
    within(guard.unlock()).await.unwrap();
    assert!(within(waiting).await.unwrap().is_held());
    drop(members);
}

#[mosaik::network_test(sim, seed = 1)]
async fn cancelled_waiter_and_stopped_node_hold_nobody_up(nodes: [Network; 4]) {
    let (members, client) = (locks(&nodes, "locks").await, Locks::<u8>::client(&nodes[3], "locks"));
    let guard = within(client.lock(1)).await.unwrap();
    let [_, _, _, last] = nodes;
    let cancelled = timeout(Duration::from_secs(1), members[1].lock(1));
    let stop = async {
        pass(2).await;
        drop((guard, client));
        last.drain().await;
        last.shutdown().await;
        Instant::now()
    };
    let (cancelled, next, stopped_at) =
        within(async { tokio::join!(cancelled, members[1].lock(1), stop) }).await;
    assert!(cancelled.is_err() && next.is_ok() && stopped_at.elapsed() < Duration::from_secs(1));
}

#[mosaik::network_test(sim, seed = 1)]
async fn waiter_that_is_no_longer_polled_costs_one_lease(nodes: [Network; 3]) {
    let members = locks(&nodes, "locks").await;
    let guard = within(members[0].lock(1)).await.unwrap();
    let mut stalled = Box::pin(members[1].lock(1));
    assert!(timeout(Duration::from_secs(1), &mut stalled).await.is_err());
    let (released_at, release) = (Instant::now(), pass(1).map(|()| drop(guard)));
    let (next, ()) = within(async { tokio::join!(members[1].lock(1), release) }).await;
    assert!(next.is_ok() && released_at.elapsed() < Duration::from_secs(12));
}

#[mosaik::network_test(sim, seed = 1)]
async fn holder_learns_of_a_new_group_and_does_not_keep_it_from_being_restored(
    mut nodes: [Network; 4],
) {
    let (members, client) = (locks(&nodes, "locks").await, Locks::<u8>::client(&nodes[3], "locks"));
    let (mut backup, guard) = (Vec::new(), within(client.lock(1)).await.unwrap());
    within(members[0].backup(&mut backup)).await.unwrap();
    for node in 0..3 {
        nodes.restart(node).await;
    }
    let members = locks(&nodes, "locks").await;
    within(guard.lost()).await;
    drop(guard);
    pass(15).await;
    assert!(members[0].version() > Default::default(), "the client has reached it");
    within(members[0].restore(&backup[..])).await.unwrap();
}

#[mosaik::network_test(sim, disk, seed = 1)]
async fn token_grows_across_a_restart_and_a_restore(mut nodes: [Network; 3]) {
    let members = locks(&nodes, "locks").await;
    let (mut backup, held) = (Vec::new(), within(members[0].lock(1)).await.unwrap());
    within(members[0].backup(&mut backup)).await.unwrap();
    let last = within(members[0].lock(2)).await.unwrap().token();
    (0..3).for_each(|node| nodes.cut_power(node));
    for node in 0..3 {
        nodes.restart(node).await;
    }
    let (stored, restored) = (locks(&nodes, "locks").await, locks(&nodes, "restored").await);
    within(restored[0].restore(&backup[..])).await.unwrap();
    for members in [&stored, &restored] {
        assert_eq!(members[0].token(&1), Some(held.token()));
    }
    for members in [&stored, &restored] {
        assert!(within(members[1].lock(1)).await.unwrap().token() > last);
    }
    assert_no_divergence(&nodes).await;
}

#[mosaik::replicated("tests.services.reports", quorum = 3)]
struct Reports {
    authors: Locks<String>,
    text: String,
}

#[mosaik::network_test(sim, seed = 1)]
async fn transaction_of_a_revoked_holder_is_aborted(nodes: [Network; 4]) {
    let (writers, key) =
        (open(&nodes, Reports::writer, ReportsWriter::when).await, || "may".to_owned());
    let guard = within(writers[0].authors().lock(key())).await.unwrap();
    let write = |text: &'static str| {
        let token = guard.token();
        writers[0].transaction(move |tx| {
            tx.require(tx.authors().holds(&key(), token), "the lock is lost")?;
            tx.text().set(text.into());
            Ok(())
        })
    };
    within(write("draft")).await.unwrap();
    assert_eq!(within(Reports::client(&nodes[3]).authors().revoke(key())).await, Ok(true));
    assert!(guard.is_held(), "it does not know yet");
    assert_eq!(within(write("late")).await, Err(TxError::Aborted("the lock is lost".into())));
    within(guard.lost()).await;
    assert_eq!(writers[1].text().read().as_deref(), Some("draft"));
}

#[mosaik::network_test(sim, seed = 1, seeds = 3)]
async fn clients_that_stop_in_order_leave_no_claim(nodes: [Network; 7]) {
    let members = locks(&nodes, "locks").await;
    let _guard = within(members[0].lock(1)).await.unwrap();
    let [_, _, _, clients @ ..] = nodes;
    // Each waits or holds, in `main` or in a task that outlives it.
    for (node, (key, is_spawned)) in
        clients.into_iter().zip([(1, false), (1, true), (2, false), (2, true)])
    {
        let client = Locks::<u8>::client(&node, "locks");
        let work = async move { client.while_holding(key, |_| pending::<()>()).await };
        run_and_stop(
            node,
            async |_| if is_spawned { tokio::spawn(work).await.unwrap() } else { work.await },
        )
        .await;
        pass(1).await;
        let held = members[0].snapshot().0;
        assert_eq!(Vec::from_iter(held.iter().map(|(key, _, waiters)| (*key, waiters))), [(1, 0)]);
    }
}

#[mosaik::network_test(sim, seed = 1, seeds = 3)]
async fn crashed_waiters_cost_one_lease_together_and_the_others_keep_their_order(
    mut nodes: [Network; 10],
) {
    let _members = locks(&nodes, "locks").await;
    let mut waiters = Vec::new();
    for node in &nodes[3..] {
        let client = Locks::<u8>::client(node, "locks");
        waiters.push(tokio::spawn(async move { client.lock(1).await }));
        pass(1).await;
    }
    [3, 4, 5, 7, 8].into_iter().for_each(|node| nodes.crash(node));
    let crashed_at = Instant::now();
    nodes.restart(7).await;
    for living in [6, 9] {
        drop(within(&mut waiters[living - 3]).await.unwrap().unwrap());
    }
    assert!(crashed_at.elapsed() < Duration::from_secs(11), "{:?}", crashed_at.elapsed());
    assert_no_divergence(&nodes[..3]).await;
}

#[mosaik::network_test(sim, disk, seed = 1)]
async fn lock_and_subscriber_work_while_commits_outlast_the_timeout(nodes: [Network; 4]) {
    let _members = locks(&nodes, "locks").await;
    let topics = open(&nodes, |node| Topic::<u8>::new(node, "sales"), Topic::when).await;
    topics[0].push(7).await.unwrap();
    (0..3).for_each(|node| nodes.set_disk(node, DiskCondition::Slow(Duration::from_secs(1))));
    let hasty = ConsensusConfig::builder()
        .with_forward_timeout(Duration::from_millis(900))
        .build()
        .unwrap();
    let config = CollectionConfig::default().with_consensus_config(hasty);
    let client = Locks::<u8>::client_with_config(&nodes[3], "locks", config.clone());
    within(client.while_holding(1, |_| pass(12))).await.unwrap();
    let mut sales =
        Topic::<u8>::client_with_config(&nodes[3], "sales", config).subscribe_or_wait("mailer");
    assert_eq!(*within(sales.next()).await.unwrap().unwrap(), 7);
}
