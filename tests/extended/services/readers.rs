//! Readers that tail a member. The first sixteen nodes of each test are the members.

use futures::{FutureExt, StreamExt, future::join_all};
use mosaik::{
    Bytes, GroupId, Network,
    collections::{CollectionConfig, CollectionEvent, CollectionEvents, Map, Topic, Vec as List},
    inspect::{MemberRole, Survey},
    testing::LinkQuality,
    tickets::{Expiration, SharedKey, TrustZone},
};
use mosaik_tests::secs;

use super::{pass, within};

const MEMBERS: usize = 16;

fn is_member(node: &Network, group: &GroupId) -> bool {
    node.discovery().me().groups().contains(group)
}

/// Opens a reader on each node from `first` to the last member's.
async fn observers<R>(nodes: &[Network], first: usize, open: impl Fn(&Network) -> R) -> Vec<R> {
    let observers = nodes[first..MEMBERS].iter().map(open).collect();
    pass(3).await;
    observers
}

async fn next_event(events: &mut CollectionEvents) -> CollectionEvent {
    within(events.recv()).await.unwrap()
}

#[mosaik::network_test(sim, disk, seed = 1)]
#[ignore = "long"]
async fn surplus_readers_tail_and_miss_no_change_when_their_sources_die(nodes: [Network; 26]) {
    let writer = Map::<u8, u8>::new(&nodes[0], "scores");
    let readers = Vec::from_iter(nodes[1..].iter().map(|it| Map::<u8, u8>::reader(it, "scores")));
    within(join_all(readers.iter().map(|it| it.when().online()))).await;
    pass(3).await;
    let is_member = |at: &usize| is_member(&nodes[*at], writer.group_id());
    let (observers, tailing): (Vec<_>, Vec<_>) = (1..nodes.len()).partition(is_member);
    assert!(observers.len() <= MEMBERS, "{observers:?}");
    let mut changes = Vec::from_iter(tailing.iter().map(|at| readers[at - 1].changes()));

    let first = writer.insert(1, 1).await.unwrap();
    observers[1..].iter().for_each(|at| nodes.crash(*at));
    let second = writer.insert(2, 2).await.unwrap();
    for changes in &mut changes {
        for version in [first, second] {
            assert_eq!(within(changes.next()).await.unwrap().unwrap().version, version);
        }
    }

    // Others take the places of the dead observers.
    pass(400).await;
    assert!(tailing.iter().filter(|at| is_member(at)).count() >= MEMBERS / 2 - 2);
    let third = writer.insert(3, 3).await.unwrap();
    within(join_all(tailing.iter().map(|at| readers[at - 1].when().reaches(third)))).await;
}

#[mosaik::network_test(sim, seed = 1)]
#[ignore = "long"]
async fn tailing_reader_loads_snapshots_and_follows_its_writers_fate(mut nodes: [Network; 17]) {
    let config = CollectionConfig::default().snapshot_every(4);
    let open = |node: &Network| Map::<u8, Bytes>::reader_with_config(node, "large", config.clone());
    let writer = Map::<u8, Bytes>::writer_with_config(&nodes[0], "large", config.clone());
    let _observers = observers(&nodes, 1, open).await;
    for key in 0..8 {
        writer.insert(key, vec![key; 400_000].into()).await.unwrap();
    }
    for member in 0..MEMBERS {
        nodes.set_link(member, MEMBERS, LinkQuality::default().with_bandwidth(200_000));
    }
    let reader = open(&nodes[MEMBERS]);
    let mut events = reader.events();
    // The sources make newer snapshots while it loads one.
    for _ in 0..20 {
        writer.insert(0, Bytes::new()).await.unwrap();
        pass(1).await;
    }
    assert_eq!(next_event(&mut events).await, CollectionEvent::Online);
    assert_eq!((reader.version(), reader.get(&7)), (writer.version(), writer.get(&7)));
    assert!(!is_member(&nodes[MEMBERS], reader.group_id()));
    within(nodes[MEMBERS].readiness().wait()).await.unwrap();
    let (inspector, mut survey) = (nodes[1].inspector(), Survey::default());
    survey.refresh(inspector, nodes.iter().map(|it| it.local().id()).collect(), secs(5)).await;
    let overview = inspector.overview(&survey);
    let shown = overview.groups[0].members.iter().find(|it| it.peer == nodes[MEMBERS].local().id());
    assert_eq!(shown.unwrap().role, MemberRole::Observer);

    nodes.crash(0);
    assert_eq!(next_event(&mut events).await, CollectionEvent::Offline);
    assert_eq!(next_event(&mut events).await, CollectionEvent::NoWriters);
    let mut backup = Vec::new();
    assert_eq!(within(reader.backup_local(&mut backup)).await.unwrap(), reader.version());
    assert!(reader.len() == 8 && backup.len() > 7 * 400_000);

    nodes.restart(0).await;
    let _empty = Map::<u8, Bytes>::writer_with_config(&nodes[0], "large", config.clone());
    assert_eq!(next_event(&mut events).await, CollectionEvent::Replaced);
    assert_eq!(next_event(&mut events).await, CollectionEvent::Online);
    assert!(reader.is_empty());
}

#[mosaik::network_test(sim, seed = 1)]
#[ignore = "long"]
async fn tailing_reader_joins_to_back_up_subscribe_or_write(nodes: [Network; 19]) {
    let open = |node: &Network| Topic::<u8>::reader(node, "lines");
    let writers = [0, 1, 2].map(|at| Topic::<u8>::new(&nodes[at], "lines"));
    let _observers = observers(&nodes, 3, open).await;
    let first = within(writers[0].push(1)).await.unwrap();
    let readers = [16, 17, 18].map(|at| open(&nodes[at]));
    let mut lines = readers[0].after(first);
    within(writers[0].push(2)).await.unwrap();
    assert_eq!(*within(lines.next()).await.unwrap().unwrap(), 2);
    within(join_all(readers.iter().map(|it| it.when().online()))).await;
    let members =
        || nodes[MEMBERS..].iter().filter(|it| is_member(it, readers[0].group_id())).count();
    assert_eq!(members(), 0);

    within(readers[0].backup(&mut Vec::new())).await.unwrap();
    let line = within(readers[1].subscribe("mailer").next()).await.unwrap().unwrap();
    assert_eq!(*line, 1);
    let writer = Topic::<u8>::new(&nodes[18], "lines");
    assert_eq!(within(writer.push(3)).await.unwrap().sequence(), 3);
    assert_eq!(*within(lines.next()).await.unwrap().unwrap(), 3);
    pass(40).await;
    assert_eq!(members(), 3);
}

#[mosaik::network_test(sim, seed = 1)]
#[ignore = "long"]
async fn tailing_needs_the_tickets_of_a_member(nodes: [Network; 18]) {
    let (members, clients) = (SharedKey::new("members"), SharedKey::new("clients"));
    let issue = |key: &SharedKey, node: &Network| {
        node.discovery().add_ticket(key.issue(&node.local().id(), Expiration::Never)).unwrap();
    };
    nodes[..17].iter().for_each(|node| issue(&members, node));
    issue(&clients, &nodes[17]);
    let config =
        CollectionConfig::default().require_ticket(members.clone()).admit_clients(clients.clone());
    let zone = SharedKey::new("zone");
    nodes.iter().for_each(|node| issue(&zone, node));
    let config = config.zone(TrustZone::new("zone").require(zone));
    let open = |node: &Network| Map::<u8, u8>::reader_with_config(node, "guarded", config.clone());
    let writer = Map::<u8, u8>::writer_with_config(&nodes[0], "guarded", config.clone());
    let _observers = observers(&nodes, 1, open).await;
    let version = within(writer.insert(1, 1)).await.unwrap();
    let (admitted, refused) = (open(&nodes[16]), open(&nodes[17]));
    within(admitted.when().reaches(version)).await;
    assert!(!is_member(&nodes[16], writer.group_id()));
    pass(40).await;
    assert!(refused.is_empty() && refused.when().online().now_or_never().is_none());

    issue(&members, &nodes[17]);
    within(refused.when().reaches(version)).await;
    assert!(!is_member(&nodes[17], writer.group_id()));
}

#[mosaik::network_test(sim, seed = 1)]
#[ignore = "long"]
async fn tailing_readers_follow_a_switch_as_far_as_their_types_allow(mut nodes: [Network; 19]) {
    let writers = [0, 1, 2].map(|at| List::<u8>::new(&nodes[at], "widths"));
    let _observers = observers(&nodes, 3, |node| List::<i32>::reader(node, "widths")).await;
    let (old, new) =
        (List::<u8>::reader(&nodes[16], "widths"), List::<i32>::reader(&nodes[17], "widths"));
    let unfit = List::<String>::reader(&nodes[18], "widths");
    let event = next_event(&mut unfit.events()).await;
    std::assert_matches!(event, CollectionEvent::ConfigMismatch { .. });
    drop(unfit);
    within(writers[0].push_back(200)).await.unwrap();
    let mut writers = Vec::new();
    for at in 0..3 {
        nodes.restart(at).await;
        writers.push(List::<i32>::new(&nodes[at], "widths"));
        pass(5).await;
    }
    within(new.when().upgraded()).await;
    let version = writers[0].push_back(201).await.unwrap();
    within(old.when().reaches(version)).await;
    within(new.when().reaches(writers[0].push_back(-1).await.unwrap())).await;
    pass(1).await;
    assert_eq!(Vec::from_iter(old.iter()), [200, 201]);
    assert_eq!(Vec::from_iter(new.iter()), [200, 201, -1]);
    assert!(old.failure().unwrap().to_string().contains("the range of"));
    assert!(!is_member(&nodes[17], new.group_id()));
}

#[mosaik::data]
#[derive(Debug, PartialEq)]
struct Fragile(u8);

impl Clone for Fragile {
    fn clone(&self) -> Self {
        assert_ne!(self.0, 13, "on purpose");
        Self(self.0)
    }
}

#[mosaik::network_test(sim, seed = 1)]
async fn tailing_reader_skips_a_write_that_panics(nodes: [Network; 17]) {
    let open = |node: &Network| List::<Fragile>::reader(node, "fragile");
    let writer = List::<Fragile>::new(&nodes[0], "fragile");
    let _observers = observers(&nodes, 1, open).await;
    let reader = open(&nodes[MEMBERS]);
    within(reader.when().online()).await;
    assert!(writer.extend([Fragile(1), Fragile(13)]).await.is_err());
    within(reader.when().reaches(writer.push_back(Fragile(2)).await.unwrap())).await;
    assert_eq!(Vec::from_iter(reader.iter()), [Fragile(2)]);
    assert!(!is_member(&nodes[MEMBERS], reader.group_id()));
}

#[mosaik::network_test(sim, disk, seed = 1)]
#[ignore = "long"]
async fn restarted_reader_gives_up_its_log_unless_it_votes(mut nodes: [Network; 18]) {
    let open = |node: &Network| Map::<u8, u8>::reader(node, "stored");
    let writer = Map::<u8, u8>::new(&nodes[0], "stored");
    let mut observers = observers(&nodes, 1, open).await;
    within(writer.insert(1, 1)).await.unwrap();
    pass(1).await;
    observers.remove(0);
    pass(1).await;
    let _successors = [16, 17].map(|at| open(&nodes[at]));
    pass(3).await;
    nodes.restart(1).await;
    let former_observer = open(&nodes[1]);
    pass(10).await;
    assert!(!is_member(&nodes[1], writer.group_id()));
    let version = within(writer.insert(2, 2)).await.unwrap();
    within(former_observer.when().reaches(version)).await;

    nodes.restart(0).await;
    let former_writer = open(&nodes[0]);
    pass(10).await;
    assert!(is_member(&nodes[0], writer.group_id()) && former_writer.len() == 2);
    nodes.crash(0);
    let _enlisted = Map::<u8, u8>::new(&nodes[1], "stored");
    pass(5).await;
    assert_eq!(former_observer.version(), version);
}

#[mosaik::network_test(sim, seed = 1)]
async fn tailing_reader_follows_a_restore(nodes: [Network; 17]) {
    let (original, mut backup) = (Map::<u8, u8>::new(&nodes[0], "original"), Vec::new());
    within(original.insert(1, 1)).await.unwrap();
    within(original.backup(&mut backup)).await.unwrap();
    let open = |node: &Network| Map::<u8, u8>::reader(node, "restored");
    let writer = Map::<u8, u8>::new(&nodes[0], "restored");
    let _observers = observers(&nodes, 1, open).await;
    let reader = open(&nodes[MEMBERS]);
    within(reader.when().online()).await;
    within(writer.restore(&backup[..])).await.unwrap();
    within(reader.when().reaches(writer.insert(2, 2).await.unwrap())).await;
    assert_eq!(reader.get(&1), Some(1));
}

#[mosaik::network_test(sim, seed = 1)]
#[ignore = "long"]
async fn staleness_of_either_kind_of_reader_grows_while_it_is_cut_off(nodes: [Network; 17]) {
    let writer = Map::<u8, u8>::new(&nodes[0], "scores");
    let observers = observers(&nodes, 1, |node| Map::<u8, u8>::reader(node, "scores")).await;
    let tailing = Map::<u8, u8>::reader(&nodes[MEMBERS], "scores");
    assert_eq!(tailing.staleness(), std::time::Duration::MAX);

    let readers = [&observers[0], &tailing];
    within(join_all(readers.map(|reader| reader.when().online()))).await;
    pass(20).await;
    assert!(!is_member(&nodes[MEMBERS], writer.group_id()));
    assert!(readers.iter().all(|reader| reader.staleness() < secs(3)));

    let others = Vec::from_iter((2..MEMBERS).chain([0]));
    nodes.partition(&[&others, &[1], &[MEMBERS]]);
    pass(20).await;
    assert!(readers.iter().all(|reader| (secs(20)..secs(23)).contains(&reader.staleness())));

    nodes.heal();
    let is_current = || readers.iter().all(|reader| reader.staleness() < secs(3));
    mosaik_tests::eventually(secs(60), "their return", is_current).await;
}

#[mosaik::network_test(sim, seed = 1)]
#[ignore = "long"]
async fn staleness_of_either_kind_of_reader_includes_its_lag(nodes: [Network; 17]) {
    let open = |node: &Network| Map::<u8, (u64, Bytes)>::reader(node, "quotes");
    let writer = Map::<u8, (u64, Bytes)>::new(&nodes[0], "quotes");
    let observers = observers(&nodes, 1, open).await;
    let tailing = open(&nodes[MEMBERS]);

    let readers = [&observers[0], &tailing];
    within(join_all(readers.map(|reader| reader.when().online()))).await;
    assert!(!is_member(&nodes[MEMBERS], writer.group_id()));
    for (from, to) in (0..MEMBERS).flat_map(|from| [(from, 1), (from, MEMBERS)]) {
        nodes.set_link(from, to, LinkQuality::default().with_bandwidth(25_000));
    }

    for second in 1..=20 {
        writer.insert(0, (second, vec![1; 50_000].into())).await.unwrap();
        pass(1).await;
        for reader in readers {
            // The first write that it lacks is this old.
            let age = secs(second - reader.get(&0).map_or(0, |(written, _)| written));
            assert!(
                reader.staleness() + secs(1) / 10 >= age,
                "{:?} of {age:?}",
                reader.staleness()
            );
            assert!(second < 20 || age > secs(5), "the reader has not lagged");
        }
    }
}
