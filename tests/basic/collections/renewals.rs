//! Entries that end by themselves, on whole nodes in virtual time: how long they stay, and renewing
//! them.

use mosaik::{
    Network,
    collections::{CollectionConfig, Error, Map, MapChange},
    futures::{StreamExt, future::try_join_all},
    groups::ConsensusConfig,
    testing::Faults,
};
use mosaik_tests::{eventually, secs};
use tokio::time::{Duration, Instant, sleep};

use super::{config, done, online, reach};

type Jobs = Map<String, String>;

fn key(text: &str) -> String {
    text.to_owned()
}

/// Returns the time that an `insert_while_member` entry outlives its killed node.
async fn after_a_crash(nodes: &[Network; 3], config: CollectionConfig) -> Duration {
    let jobs = [0, 1, 2].map(|at| Jobs::writer_with_config(&nodes[at], "jobs", config.clone()));
    for jobs in &jobs {
        online(jobs.when()).await;
    }
    // It needs time to become a voter.
    sleep(secs(10)).await;
    let version = done(jobs[2].insert_while_member(key("dig"), key("worker 2"))).await;
    done(jobs[1].insert_while_member(key("fill"), key("worker 1"))).await;
    reach(jobs[0].when(), version).await;
    nodes.crash(2);
    let killed = Instant::now();
    eventually(secs(4000), "the end of the entry", || !jobs[0].contains_key(&key("dig"))).await;
    let stayed = killed.elapsed();
    // A live member keeps its entry.
    sleep(secs(10)).await;
    assert!(jobs[0].contains_key(&key("fill")));
    stayed
}

#[mosaik::network_test(sim, seed = 1, seeds = 4)]
async fn entries_of_a_dead_node_expire_after_member_timeout(nodes: [Network; 3]) {
    let stayed = after_a_crash(&nodes, config().with_member_timeout(secs(2))).await;
    assert!((secs(1)..secs(6)).contains(&stayed), "{stayed:?}");
}

#[mosaik::network_test(sim, seed = 1, seeds = 2)]
async fn thousands_of_entries_expire_in_one_version(nodes: [Network; 3]) {
    const ENTRIES: u32 = 5000;
    let config = config().with_member_timeout(secs(2));
    let open = |at: usize| Map::<u32, u32>::writer_with_config(&nodes[at], "many", config.clone());
    let maps = [0, 1, 2].map(open);
    for map in &maps {
        online(map.when()).await;
    }
    sleep(secs(10)).await;
    done(try_join_all((0..ENTRIES).map(|key| maps[2].insert_while_member(key, 0)))).await;
    done(maps[0].insert(ENTRIES, 0)).await;
    let mut changes = maps[0].changes();
    nodes.crash(2);
    let lagged = changes.next().await.unwrap().unwrap_err();
    assert_eq!(maps[0].iter().collect::<Vec<_>>(), [(ENTRIES, 0)]);
    assert!(maps[0].len() == 1 && lagged.version <= maps[0].version());

    // An expired key is a new one, and a listener gets nothing but that change.
    done(maps[1].insert(ENTRIES - 1, 1)).await;
    let change = changes.next().await.unwrap().unwrap().change;
    assert_eq!(change, MapChange::Inserted { key: ENTRIES - 1, value: 1, before: None });
    // Another deadline does not wait for the 40 writes that free the entries.
    let inserted = done(maps[0].insert_for(ENTRIES + 1, 0, Duration::ZERO)).await;
    let removed = changes.by_ref().skip(1).next().await.unwrap().unwrap();
    assert_eq!(removed.change, MapChange::Removed { key: ENTRIES + 1, value: 0 });
    assert!(removed.version.0.0 <= inserted.0.0 + 5, "{inserted} {}", removed.version);
    // The leader stops writing once the entries are freed.
    sleep(secs(10)).await;
    let version = maps[0].version();
    sleep(secs(10)).await;
    assert!(maps[0].version() == version && maps[0].iter().eq(maps[1].iter()));
}

#[mosaik::network_test(sim, seed = 1)]
async fn member_timeout_that_is_too_short_or_too_long_is_refused(nodes: [Network; 1]) {
    for timeout in [secs(1), secs(3601)] {
        let jobs =
            Jobs::writer_with_config(&nodes[0], "refused", config().with_member_timeout(timeout));
        let refused = jobs.insert(key("dig"), key("")).await;
        assert_eq!(refused, Err(Error::Failed(jobs.failure().unwrap().into())));
    }
}

#[mosaik::network_test(sim, seed = 1, seeds = 4)]
async fn entry_is_renewed_without_its_value(nodes: [Network; 2]) {
    let one = Jobs::writer_with_config(&nodes[0], "renewed", config());
    let two = Jobs::writer_with_config(&nodes[1], "renewed", config());
    online(one.when()).await;
    online(two.when()).await;
    assert!(!done(one.renew(&key("dig"), secs(5))).await.1, "there is none yet");
    // It sees what was called before it.
    let inserted = one.insert_for(key("dig"), key("worker 1"), secs(5));
    let renewed = one.renew(&key("dig"), secs(5));
    let version = done(inserted).await;
    assert!(done(renewed).await.1);
    reach(two.when(), version).await;
    let mut changes = two.changes_since(two.version());
    for round in 0..10 {
        sleep(secs(3)).await;
        let by = if round % 2 == 0 { &one } else { &two };
        assert!(done(by.renew(&key("dig"), secs(5))).await.1, "round {round}");
    }
    assert_eq!(two.get(&key("dig")), Some(key("worker 1")));
    let renewed = Instant::now();
    let end = changes.next().await.unwrap().unwrap();
    let removed = MapChange::Removed { key: key("dig"), value: key("worker 1") };
    assert_eq!(end.change, removed, "renewing is no change");
    assert!((secs(4)..secs(7)).contains(&renewed.elapsed()), "{:?}", renewed.elapsed());
    assert!(!done(one.renew(&key("dig"), secs(5))).await.1);
    assert!(one.is_empty(), "it does not come back");
}

#[mosaik::replicated("tests.renewals", consensus = ConsensusConfig::fast(), member_timeout = secs(5))]
pub struct Works {
    pub jobs: Map<String, String>,
    pub busy: Set<String>,
}

#[mosaik::network_test(sim, seed = 1)]
async fn sets_and_transactions_renew_as_well(nodes: [Network; 1]) {
    let works = Works::writer(&nodes[0]);
    online(works.when()).await;
    done(works.busy().insert_for(key("ann"), secs(5))).await;
    done(works.jobs().insert_for(key("dig"), key("ann"), secs(5))).await;
    done(works.busy().insert_for(key("bob"), secs(5))).await;
    assert!(!done(works.busy().renew(&key("eve"), secs(60))).await.1);
    assert!(done(works.busy().renew(&key("bob"), secs(60))).await.1);
    let renewed = done(works.transaction(|tx| {
        let jobs =
            [tx.jobs().renew(&key("dig"), secs(60)), tx.jobs().renew(&key("fill"), secs(60))];
        Ok((jobs, tx.busy().renew(&key("ann"), secs(60))))
    }))
    .await;
    assert_eq!(renewed, ([true, false], true));
    sleep(secs(30)).await;
    assert_eq!((works.busy().len(), works.jobs().len()), (2, 1));
    eventually(secs(60), "the end", || works.busy().is_empty() && works.jobs().is_empty()).await;
}
