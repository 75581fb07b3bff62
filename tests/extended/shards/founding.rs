//! Only an operator founds a service, and only once.

use mosaik::{
    groups::CommandError,
    shards::Error,
    testing::{DiskFaults, simulate},
    tickets::{Expiration, SharedKey},
};

use super::*;

/// The same service with another number of shards.
#[mosaik::group_state("bank", quorum = 3, shards = 12, key = u32)]
#[derive(Clone, Default)]
struct WiderBank(u64);

#[mosaik::group_state]
impl WiderBank {
    #[key(account)]
    pub fn deposit(&mut self, account: u32) {
        self.0 += u64::from(account);
    }
}

fn staff() -> SharedKey {
    SharedKey::new("9f86d081884c7d659a2feaa0c55ad015")
}

#[mosaik::group_state("guarded", quorum = 1, shards = 2, key = u32, require_ticket = staff())]
#[derive(Clone, Default)]
struct Guarded(u64);

#[mosaik::group_state]
impl Guarded {
    #[key(account)]
    pub fn deposit(&mut self, account: u32) {
        self.0 += u64::from(account);
    }
}

/// Serde reads `Stop` as `Delete`, so no member opens with it.
#[derive(Clone, Debug, serde::Serialize, serde::Deserialize)]
enum Action {
    #[expect(dead_code, reason = "it never travels")]
    #[serde(skip)]
    Internal,
    Stop,
    Delete,
}

#[mosaik::group_state("unreadable", quorum = 1, shards = 2, key = u32)]
#[derive(Clone, Default)]
struct Unreadable(OrdMap<u32, Action>);

#[mosaik::group_state]
impl Unreadable {
    #[key(account)]
    pub fn record(&mut self, account: u32, action: Action) {
        self.0.insert(account, action);
    }
}

#[track_caller]
fn assert_unready(node: &Network, words: &str) {
    let reasons = node.readiness().reasons();
    assert!(reasons.iter().any(|reason| reason.contains(words)), "{reasons:?}");
}

#[test]
fn hosts_wait_for_the_operator_who_founds_once() {
    simulate(1, async |simulation| {
        let mut cluster = Cluster::unfounded::<Bank>(simulation, 2).await;
        assert_fails(cluster.found("bank", 3).await, "2 of 3 hosts of bank respond");
        assert_fails(cluster.found("bank", 2).await, "needs from 3 to");

        cluster.add(2).await;
        sleep(secs(30)).await;
        assert_unready(&cluster.nodes[1], "`mosaik found bank --hosts 4`");
        let wrong_key = cluster.nodes[0].shards().found("bank", GroupKey::random(), 4, secs(1));
        assert_fails(wrong_key.await, "check the name and the key");

        let (one, other) = tokio::join!(cluster.found("bank", 4), cluster.found("bank", 4));
        assert!(one.is_ok() != other.is_ok(), "{one:?} {other:?}");
        assert_eq!(cluster.found("bank", 4).await, Err(Error::Founded("bank".into())));
        for node in &cluster.nodes[1..] {
            timeout(secs(3), node.readiness().wait()).await.unwrap().unwrap();
        }
        cluster.until_spread(SHARDS, 4).await;
    });
}

#[test]
fn founding_that_a_restart_breaks_off_needs_empty_disks() {
    simulate(1, async |simulation| {
        let mut cluster = Cluster::unfounded::<Bank>(simulation, 3).await;
        let has_begun =
            cluster.until("begun", |reports| reports.iter().all(|host| !host.held.is_empty()));
        let cut = async {
            has_begun.await;
            cluster.nodes.partition(&[&[0], &[1, 2, 3]]);
            sleep(secs(10)).await;
        };
        tokio::select! {
            founded = cluster.found("bank", 3) => panic!("{founded:?}"),
            () = cut => {}
        }

        cluster.nodes.heal();
        cluster.restart(1).await;
        let repeated = cluster.nodes[0].shards().found("bank", key(), 3, secs(60)).await;
        assert_fails(repeated, "empty the data directories");
        assert!(cluster.reports().iter().all(|report| report.founding.is_err()));
    });
}

#[test]
fn new_hosts_found_no_empty_copy_while_the_old_are_down() {
    simulate(1, async |simulation| {
        let mut cluster = Cluster::founded::<Bank>(simulation, 3).await;
        let bank = cluster.bank();
        let accounts = fund(&bank).await;

        // The new hosts get a plan that names only them, from a service that then stops. Their build keeps
        // copies from moving before that.
        for _ in 0..3 {
            cluster.add_with(|builder| builder.with_build_id("new")).await;
        }
        sleep(secs(5)).await;
        let is_joining =
            |reports: &[HostReport]| reports[3..].iter().all(|host| !host.held.is_empty());
        tokio::select! {
            retired = try_join_all([1, 2, 3].map(|node| cluster.retire(node))) => panic!("{retired:?}"),
            () = cluster.until("joining", is_joining) => {}
        }
        for node in 1..=3 {
            cluster.nodes.cut_power(node);
            cluster.hosts[node] = None;
        }
        // Until discovery forgets the old hosts, their number alone keeps a group from being founded.
        sleep(secs(400)).await;
        let mut served = 0;
        for account in &accounts {
            let outcome = bank.with_timeout(secs(3)).deposit(*account, 0).await;
            std::assert_matches!(outcome, Ok(1000) | Err(CommandError::Offline(..)));
            served += u32::from(outcome.is_ok());
        }
        assert!(served < SHARDS);
        // The client would refuse an empty copy.
        let led: usize = cluster.reports().iter().map(|host| host.led.len()).sum();
        assert_eq!(led, served as usize, "an empty copy is led");

        for node in 1..=3 {
            cluster.restart(node).await;
        }
        cluster.retire(1).await.unwrap();
        assert_funds_are_whole(&bank).await;
    });
}

#[test]
#[should_panic = "Refused(FoundedAnew)"]
fn second_founding_of_a_shard_is_found() {
    let _fault = DeliberateFault::FoundsAgain.begin();
    new_hosts_found_no_empty_copy_while_the_old_are_down();
}

#[test]
fn newcomer_waits_while_it_sees_two_foundings() {
    simulate(1, async |simulation| {
        let mut cluster = Cluster::founded::<Bank>(simulation, 3).await;
        fund(&cluster.bank()).await;
        (1..=3).for_each(|node| cluster.kill(node));
        cluster.add(3).await;
        cluster.nodes[0].shards().found("bank", key(), 3, secs(30)).await.unwrap();

        for node in 1..=3 {
            cluster.restart(node).await;
        }
        sleep(secs(5)).await;
        let node = cluster.add_node(|builder| builder).await;
        let bank = cluster.nodes[node].shards().client::<Bank>(key());
        sleep(secs(10)).await;
        assert_unready(&cluster.nodes[node], "has been founded twice");

        (4..=6).for_each(|node| cluster.kill(node));
        within(bank.online()).await;
        assert_funds_are_whole(&bank.with_timeout(secs(30))).await;
    });
}

#[test]
fn another_number_of_shards_is_refused_everywhere() {
    simulate(1, async |simulation| {
        let mut cluster = Cluster::unfounded::<Bank>(simulation, 3).await;
        let other = cluster.add_node(|builder| builder).await;
        let wider = cluster.nodes[other].shards().host::<WiderBank>(key());
        assert_fails(cluster.found("bank", 4).await, "run one program on all");
        drop(wider);
        cluster.found("bank", 3).await.unwrap();

        let wider = cluster.nodes[other].shards().host::<WiderBank>(key());
        let client = cluster.nodes[0].shards().client::<WiderBank>(key());
        sleep(secs(10)).await;
        assert!(wider.report().held.is_empty());
        std::assert_matches!(client.deposit(1).await, Err(CommandError::Offline(..)));
        assert_unready(&cluster.nodes[0], "was founded with `shards = 6, quorum = 3`");

        cluster.nodes.restart(1).await;
        let node = &cluster.nodes[1];
        let error = within(node.run(node.shards().host::<WiderBank>(key()))).await.unwrap_err();
        assert!(error.to_string().contains("this program has `shards = 12"), "{error}");
    });
}

#[mosaik::network_test(sim, seed = 1)]
async fn host_without_a_data_directory_fails(node: Network) {
    let error = within(node.run(node.shards().host::<Bank>(key()))).await.unwrap_err();
    assert!(error.to_string().contains("data directory"), "{error}");
}

#[test]
fn run_ends_with_the_failure_of_a_shard_that_is_opened_later() {
    simulate(1, async |simulation| {
        let cluster = Cluster::unfounded::<Unreadable>(simulation, 1).await;
        tokio::select! {
            biased;
            ended = within(cluster.nodes[1].run(())) => {
                let error = ended.unwrap_err().to_string();
                assert!(error.contains("unreadable/") && error.contains("is read as"), "{error}");
            }
            founded = cluster.found("unreadable", 1) => panic!("{founded:?}"),
        }
    });
}

#[test]
fn simulation_that_awaits_a_restore_does_not_found_itself() {
    simulate(1, async |simulation| {
        let node = simulation.builder_with_disk().await_restore("guarded").build().await.unwrap();
        node.discovery().add_ticket(staff().issue(&node.local().id(), Expiration::Never)).unwrap();
        let host = node.shards().host::<Guarded>(key());
        assert!(timeout(secs(30), host.online()).await.is_err());
        assert_unready(&node, "waits for `mosaik restore guarded");
    });
}

#[test]
fn operators_and_clients_need_the_ticket() {
    simulate(1, async |simulation| {
        let admit = |node: &Network| {
            node.discovery()
                .add_ticket(staff().issue(&node.local().id(), Expiration::Never))
                .unwrap();
        };
        let mut cluster = Cluster::unfounded::<Guarded>(simulation, 1).await;
        admit(&cluster.nodes[1]);
        assert_fails(cluster.found("guarded", 1).await, "tickets");

        admit(&cluster.nodes[0]);
        cluster.found("guarded", 1).await.unwrap();
        let stranger = cluster.add_node(|builder| builder).await;
        let client = cluster.nodes[stranger].shards().client::<Guarded>(key());
        assert!(timeout(secs(20), client.online()).await.is_err());

        admit(&cluster.nodes[stranger]);
        within(client.online()).await;
        client.deposit(1).await.unwrap();
    });
}
