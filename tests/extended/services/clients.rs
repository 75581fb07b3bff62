//! Clients of a state machine.

use std::time::Duration;

use futures::future::{join_all, try_join_all};
use mosaik::{
    Bytes, Network,
    collections::{Error, Map},
    groups::{CommandError, Connect, GroupKey, QueryError, Quorum, RequestRefusal},
    testing::{self, LinkQuality, assert_no_divergence},
    tickets::{DryRun, Expiration, SharedKey, TrustZone},
};
use mosaik_tests::{Counter, node_log::NodeLog};
use tokio::time::{Instant, sleep};

use super::{
    Journal, JournalCommand, JournalQuery, found, journals, key, pass, position, resume, within,
};

fn issue(key: &SharedKey, node: &Network) {
    node.discovery().add_ticket(key.issue(&node.local().id(), Expiration::Never)).unwrap();
}

#[mosaik::network_test(sim, seed = 1)]
async fn client_has_the_commands_and_queries_of_a_member(nodes: [Network; 4]) {
    let members = journals(&nodes).await;
    let client = Journal::client(&nodes[3], key());
    assert_eq!(within(client.write(7)).await.unwrap(), 1);
    assert_eq!(within(members[1].write(8)).await.unwrap(), 2);
    assert_eq!(within(client.lines()).await.unwrap(), [7, 8]);
    assert_eq!(&within(client.caller()).await.unwrap(), nodes[3].local().id().as_bytes());
    assert_eq!((client.id(), members[0].bonds().len()), (members[0].id(), 2));

    let panicked = within(client.write(u64::MAX)).await;
    std::assert_matches!(panicked, Err(CommandError::Panicked { .. }));
    let panicked = within(client.line(9)).await;
    std::assert_matches!(&panicked, Err(QueryError::Unanswerable(_, why)) if why.contains("panicked"));
    // A node may be a member and a client at once.
    assert_eq!(within(Journal::client(&nodes[1], key()).write(9)).await.unwrap(), 3);
    assert_eq!(within(members[1].write(10)).await.unwrap(), 4);
    assert_no_divergence(&nodes).await;
}

#[mosaik::network_test(sim, seed = 1, seeds = 4)]
#[ignore = "long"]
async fn commands_apply_once_and_in_order_while_leaders_are_lost(nodes: [Network; 4]) {
    let members = journals(&nodes).await;
    let client = Journal::client(&nodes[3], key());
    within(client.online()).await;
    let writes = async {
        let mut writes = Vec::new();
        for line in 0..600 {
            writes.push(tokio::spawn(client.write(line)));
            sleep(Duration::from_millis(20)).await;
        }
        writes
    };
    let faults = async {
        for _ in 0..2 {
            sleep(Duration::from_millis(1511)).await;
            let leader = position(&nodes, members[0].leader());
            // The leader applies a call whose response is lost, and is then cut off.
            nodes.cut(leader, 3);
            sleep(Duration::from_millis(100)).await;
            nodes.partition(&[&[leader], &Vec::from_iter((0..4).filter(|it| *it != leader))]);
            pass(3).await;
            nodes.heal();
            pass(1).await;
        }
    };
    let (mut applied, (writes, ())) = (Vec::new(), tokio::join!(writes, faults));
    for (line, write) in (0..).zip(writes) {
        match within(write).await.unwrap() {
            Err(CommandError::Offline(..)) => {}
            outcome => {
                applied.push(line);
                assert_eq!(within(resume(outcome)).await, applied.len());
            }
        }
    }
    assert!(applied.len() > 500, "{}", applied.len());
    assert_eq!(within(client.lines()).await.unwrap(), applied);
}

#[mosaik::network_test(sim, seed = 1)]
async fn client_follows_a_new_leader_without_a_timeout(nodes: [Network; 4]) {
    let members = journals(&nodes).await;
    let client = Journal::client(&nodes[3], key());
    within(client.write(1)).await.unwrap();
    let leader = position(&nodes, members[0].leader());
    nodes.crash(leader);
    let (write, survivor) = (tokio::spawn(client.write(2)), &members[(leader + 1) % 3]);
    within(survivor.when().leader_changed()).await;
    let elected = Instant::now();
    assert_eq!(resume(within(write).await.unwrap()).await, 2);
    assert!(elected.elapsed() < Duration::from_millis(700), "{:?}", elected.elapsed());
    assert_eq!(within(client.lines()).await.unwrap(), [1, 2]);
}

#[mosaik::network_test(sim, seed = 1)]
async fn idle_client_continues_after_its_session_is_gone(mut nodes: [Network; 4]) {
    let members = journals(&nodes).await;
    let client = Journal::client(&nodes[3], key());
    within(client.write(1)).await.unwrap();
    // Each of these has a session of its own, and a node has at most 16.
    for line in 0..16 {
        let other = nodes[3].groups().with_key(key()).with_state_machine(Journal::default());
        within(other.client().execute(super::JournalCommand::Write { line })).await.unwrap();
    }
    assert_eq!(within(client.write(2)).await.unwrap(), 18);

    drop(members);
    for node in 0..3 {
        nodes.restart(node).await;
    }
    let _members = journals(&nodes).await;
    pass(5).await;
    assert_eq!(within(client.write(3)).await.unwrap(), 1);
}

#[mosaik::network_test(sim, disk, seed = 1)]
async fn session_survives_a_restart_of_all_members(mut nodes: [Network; 4]) {
    let _members = journals(&nodes).await;
    let client = Journal::client(&nodes[3], key());
    for line in 1..=120 {
        within(client.write(line)).await.unwrap();
    }
    (0..3).for_each(|node| nodes.crash(node));
    let write = tokio::spawn(client.write(0));
    for node in 0..3 {
        nodes.restart(node).await;
    }
    let _members = journals(&nodes).await;
    assert_eq!(within(resume(write.await.unwrap())).await, 121);
}

#[mosaik::group_state("tests.counter", quorum = 3, require_ticket = SharedKey::new("members"), clients = SharedKey::new("clients"))]
#[derive(Clone, Default)]
struct Guarded(u64);

#[mosaik::group_state]
impl Guarded {
    pub fn add(&mut self) -> u64 {
        self.0 += 1;
        self.0
    }

    pub fn total(&self) -> u64 {
        self.0
    }
}

#[mosaik::network_test(sim, seed = 1)]
async fn client_needs_the_key_and_the_members_tickets_or_its_own_ticket(nodes: [Network; 6]) {
    nodes[..4].iter().for_each(|node| issue(&SharedKey::new("members"), node));
    issue(&SharedKey::new("clients"), &nodes[4]);
    let members = found(&nodes, |node| Guarded::join(node, key())).await;
    let group = *members[0].id();
    let refused = [
        Guarded::client_by_ticket(&nodes[3], group),
        Guarded::client(&nodes[3], GroupKey::from_secret("another")),
        Guarded::client(&nodes[5], key()),
        Guarded::client_by_ticket(&nodes[5], group),
    ];
    for client in refused {
        std::assert_matches!(within(client.add()).await, Err(CommandError::Offline(..)));
        std::assert_matches!(within(client.total()).await, Err(QueryError::Offline(..)));
    }
    assert_eq!(within(Guarded::client(&nodes[3], key()).add()).await.unwrap(), 1);
    let client = Guarded::client_by_ticket(&nodes[4], group);
    assert_eq!(within(client.add()).await.unwrap(), 2);
    assert_eq!(within(client.total()).await.unwrap(), 2);
}

#[mosaik::network_test(sim, seed = 1)]
async fn group_without_clients_admits_nobody_by_its_id(nodes: [Network; 4]) {
    let members = journals(&nodes).await;
    let builder = nodes[3].groups().with_key(key()).with_state_machine(Journal::default());
    let builder = builder.require_ticket(DryRun(SharedKey::new("members")));
    let client = builder.client_by_ticket(*members[0].id());

    let written = within(client.execute(JournalCommand::Write { line: 1 })).await;
    let Err(CommandError::Offline(_, cause)) = written else { panic!("{written:?}") };
    assert!(!cause.to_string().contains("no leader"), "{cause}");
    let read = within(client.query(JournalQuery::Lines {})).await;
    std::assert_matches!(read, Err(QueryError::Offline(_, of_query)) if of_query == cause);
}

#[mosaik::network_test(sim, seed = 1)]
async fn client_of_a_group_in_a_zone_must_be_in_it(nodes: [Network; 3]) {
    let (trusted, clients) = (SharedKey::new("trusted"), SharedKey::new("clients"));
    nodes[..2].iter().for_each(|node| issue(&trusted, node));
    issue(&clients, &nodes[2]);
    let declare = |node: usize| {
        let builder = nodes[node].groups().with_key(key()).with_state_machine(Counter::default());
        let zone = TrustZone::new("zone").require(trusted.clone());
        builder.with_quorum(Quorum::Strict(1)).zone(zone).admit_clients(clients.clone())
    };
    let member = declare(0).join();
    within(member.when().online()).await;
    assert_eq!(*within(declare(1).client().execute(2)).await.unwrap(), 2);
    for outsider in [declare(2).client(), declare(2).client_by_ticket(*member.id())] {
        std::assert_matches!(within(outsider.execute(1)).await, Err(CommandError::Offline(..)));
    }
}

#[test]
#[ignore = "long"]
fn many_clients_write_and_then_cost_nothing() {
    testing::simulate(1, |sim| async move {
        let nodes = sim.nodes(23).await;
        let members = journals(&nodes).await;
        let idle_messages = async || {
            pass(120).await;
            let sent = || nodes[..3].iter().map(|node| sim.traffic(node).messages).sum::<u64>();
            let before = (sent(), members[0].log_position());
            pass(60).await;
            assert_eq!(members[0].log_position(), before.1);
            sent() - before.0
        };
        let without = idle_messages().await;
        let clients =
            Vec::from_iter((0..200).map(|it| Journal::client(&nodes[3 + it % 20], key())));
        let mut counts = within(join_all(clients.iter().map(|client| client.write(1)))).await;
        counts.sort_by_key(|count| *count.as_ref().unwrap());
        assert!(counts.into_iter().map(Result::unwrap).eq(1..=200));
        let with = idle_messages().await;
        assert!(with < without + without / 5, "{with} messages, and {without} without clients");
    });
}

/// A type of an earlier release may have these names.
mod own_names {
    #[mosaik::group_state("tests.names", quorum = 1)]
    #[derive(Clone, Default)]
    pub struct Shop;

    #[mosaik::group_state]
    impl Shop {
        pub fn once(&mut self) -> u8 {
            1
        }
    }

    impl Shop {
        pub fn client() -> u8 {
            2
        }
    }

    pub struct ShopClient;
}

#[mosaik::network_test(sim, seed = 1)]
async fn methods_of_the_user_win(nodes: [Network; 1]) {
    let (shop, _) = (own_names::Shop::join(&nodes[0], key()), own_names::ShopClient);
    within(shop.when().online()).await;
    assert_eq!((within(shop.once()).await.unwrap(), own_names::Shop::client()), (1, 2));
    let client = <own_names::Shop as Connect>::client(&nodes[0], key());
    assert_eq!(within(client.once()).await.unwrap(), 1);
}

#[mosaik::network_test(sim, seed = 1)]
async fn client_on_the_node_of_each_member_reaches_the_leader(nodes: [Network; 3]) {
    let _members = journals(&nodes).await;
    for (node, count) in nodes.iter().zip(1..) {
        let client = Journal::client(node, key());
        assert_eq!(within(client.write(7)).await.unwrap(), count);
        assert_eq!(within(client.lines()).await.unwrap().len(), count);
    }
}

#[mosaik::network_test(sim, seed = 1, seeds = 3)]
async fn follower_passes_on_the_calls_of_a_client_without_a_link_to_the_leader(
    nodes: [Network; 4],
) {
    let members = journals(&nodes).await;
    let client = Journal::client(&nodes[3], key());
    within(client.write(0)).await.unwrap();
    // The leader applies the next call, whose response is lost.
    nodes.cut(position(&nodes, members[0].leader()), 3);
    assert_eq!(within(resume(client.write(1).await)).await, 2);
    for line in 2..12 {
        pass(line % 4 * 2).await;
        assert_eq!(client.write(line).await.unwrap() as u64, line + 1);
    }
    assert_eq!(client.lines().await.unwrap(), Vec::from_iter(0..12));
    assert_eq!(&client.caller().await.unwrap(), nodes[3].local().id().as_bytes());
}

#[mosaik::network_test(sim, seed = 1)]
async fn node_is_ready_once_its_client_is_accepted_and_through_an_outage(mut nodes: [Network; 6]) {
    let _members = journals(&nodes).await;
    let _maps = super::open(&nodes, |node| Map::<u8, u8>::new(node, "map"), Map::when).await;
    nodes.restart(3).await;
    let right = Journal::client(&nodes[3], key());
    nodes.restart(4).await;
    let _wrong_key = Journal::client(&nodes[4], GroupKey::from_secret("another"));
    nodes.restart(5).await;
    let _wrong_types = Map::<u8, String>::client(&nodes[5], "map");
    pass(2).await;
    assert_eq!(nodes[3].readiness().reasons(), [""; 0]);
    pass(30).await;
    for (node, cause) in [(4, "check the key"), (5, "a string here")] {
        let reasons = nodes[node].readiness().reasons().concat();
        assert!(reasons.contains(cause), "{reasons}");
    }
    (0..3).for_each(|node| nodes.crash(node));
    for _ in 0..5 {
        assert!(right.write(1).await.is_err() && nodes[3].readiness().is_ready());
    }
    pass(10).await;
    let report = nodes[4].inspector().status(nodes[3].local().id()).await.unwrap();
    assert_eq!(Vec::from_iter(report.client_outages.keys()), [right.id()]);
}

#[mosaik::network_test(sim, seed = 1)]
async fn wrong_key_on_a_ready_node_is_reported(nodes: [Network; 2]) {
    within(nodes[0].readiness().wait()).await.unwrap();
    let client = Journal::client(&nodes[0], key());
    pass(10).await;
    let report = nodes[1].inspector().status(nodes[0].local().id()).await.unwrap();
    assert!(report.client_outages[client.id()].contains("check the key"));
}

#[mosaik::network_test(sim, seed = 1)]
async fn refused_client_makes_a_ready_node_unready_until_it_has_its_ticket(nodes: [Network; 4]) {
    nodes[..3].iter().for_each(|node| issue(&SharedKey::new("members"), node));
    let _members = found(&nodes, |node| Guarded::join(node, key())).await;
    within(nodes[3].readiness().wait()).await.unwrap();
    let _client = Guarded::client(&nodes[3], key());
    pass(10).await;
    assert!(nodes[3].readiness().reasons().concat().contains("refuses this client"));
    issue(&SharedKey::new("members"), &nodes[3]);
    within(nodes[3].readiness().wait()).await.unwrap();
}

#[mosaik::network_test(sim, seed = 1)]
async fn client_sends_its_last_commands_when_its_node_stops(nodes: [Network; 4]) {
    let members = journals(&nodes).await;
    let [_, _, _, node] = nodes;
    let client = Journal::client(&node, key());
    node.drain().await;
    drop((client.write(7), client));
    node.shutdown().await;
    assert_eq!(members[0].lines().await.unwrap(), [7]);
}

#[mosaik::network_test(sim, seed = 1)]
async fn burst_waits_on_a_client_and_on_a_follower(nodes: [Network; 4]) {
    let maps = super::open(&nodes, |node| Map::<u8, Bytes>::new(node, "map"), Map::when).await;
    let client = Map::<u8, Bytes>::client(&nodes[3], "map");
    nodes.set_links(LinkQuality::default().with_latency(Duration::from_millis(100)));
    let value = Bytes::from(vec![7; 512 * 1024]);
    for writer in [Some(&maps[1]), Some(&maps[2]), None] {
        let started = Instant::now();
        let insert = |_| {
            writer.map_or_else(|| client.insert(0, value.clone()), |it| it.insert(0, value.clone()))
        };
        assert!(join_all((0..12).map(insert)).await.iter().all(Result::is_ok));
        assert!(writer.is_some() || started.elapsed() > Duration::from_secs(2));
    }
}

#[mosaik::network_test(sim, seed = 1)]
async fn call_of_a_client_does_not_wait_for_the_previous_request(nodes: [Network; 4]) {
    let _members = journals(&nodes).await;
    let client = Journal::client(&nodes[3], key());
    within(client.write(0)).await.unwrap();
    nodes.set_links(LinkQuality::default().with_latency(Duration::from_millis(100)));
    let timed = async |line: u64| {
        sleep(Duration::from_millis(line * 30)).await;
        let started = Instant::now();
        assert_eq!(client.write(line).await.unwrap() as u64, line + 1);
        started.elapsed()
    };
    let alone = timed(1).await;
    let mut times = join_all((2..100).map(timed)).await;
    times.sort();
    assert!(times[80] < alone * 13 / 10, "{alone:?} alone, and {times:?}");
}

#[mosaik::network_test(sim, seed = 1)]
async fn burst_waits_on_a_link_that_carries_no_full_request_in_time(nodes: [Network; 4]) {
    let maps = super::open(&nodes, |node| Map::<u8, Bytes>::new(node, "map"), Map::when).await;
    let client = Map::<u8, Bytes>::client(&nodes[3], "map");
    nodes.set_links(
        LinkQuality::default().with_latency(Duration::from_millis(25)).with_bandwidth(400_000),
    );
    let value = Bytes::from(vec![7; 10_000]);

    client.clear().await.unwrap();
    try_join_all((0..300).map(|_| client.insert(0, value.clone()))).await.unwrap();
    for member in &maps {
        try_join_all((0..300).map(|_| member.insert(0, value.clone()))).await.unwrap();
    }
}

#[mosaik::network_test(sim, seed = 1)]
async fn refused_read_of_a_collection_has_its_cause(nodes: [Network; 4]) {
    let _maps = super::open(&nodes, |node| Map::<Bytes, u8>::new(node, "map"), Map::when).await;
    let client = Map::<Bytes, u8>::client(&nodes[3], "map");
    assert_eq!(client.get(&Bytes::new()).await, Ok(None));
    assert_eq!(
        client.get(&vec![0; 10 << 20].into()).await,
        Err(Error::Request((), RequestRefusal::TooLarge))
    );
}

#[mosaik::group_state("tests.lengths", quorum = 1)]
#[derive(Clone, Default)]
struct Lengths;

#[mosaik::group_state]
impl Lengths {
    pub fn length(&self, text: Bytes) -> usize {
        text.len()
    }
}

#[mosaik::network_test(sim, seed = 1)]
async fn oversized_query_has_its_cause_and_is_logged_once(nodes: [Network; 2]) {
    let log = NodeLog::listen();
    let _member = Lengths::join(&nodes[0], key());
    let client = Lengths::client(&nodes[1], key());
    within(client.online()).await;
    for _ in 0..2 {
        let error = client.length(vec![0; 10 << 20].into()).await.unwrap_err();
        assert!(error.to_string().contains("too large"), "{error}");
    }
    assert_eq!(log.count("refuses a request of a peer: it is too large"), 1);
}
