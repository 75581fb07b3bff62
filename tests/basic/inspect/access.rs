//! An operator sees and does no more than its keys and tickets allow.

use futures::StreamExt;
use mosaik::{
    GroupId, Network, PeerId, UniqueId,
    collections::{CollectionConfig, Map},
    groups::{Consistency, GroupKey},
    inspect::{EntryQuery, InspectRefusal, Inspector, TapMode},
    testing::simulate,
    tickets::{Expiration, SharedKey, TrustZone},
};
use mosaik_tests::{eventually, secs, within};

use super::{Reading, Total, json, only_group, refused};

/// Returns the refusals of a backup, a restore and a recovery.
async fn operations(
    inspector: &Inspector,
    member: PeerId,
    group: GroupId,
    key: &GroupKey,
) -> [InspectRefusal; 3] {
    let backup = inspector.backup(member, group, key, Consistency::Weak, Vec::new(), drop).await;
    let restore = inspector.restore(member, group, key, &b"a backup"[..], drop).await;
    [refused(backup), refused(restore), refused(inspector.recover(member, group, key).await)]
}

#[mosaik::network_test(sim)]
async fn taps_watches_and_calls_need_the_ticket_for_as_long_as_they_last(nodes: [Network; 2]) {
    let (key, peer, inspector) =
        (SharedKey::new("secret"), nodes[1].local().id(), nodes[0].inspector());
    nodes[1].discovery().add_ticket(key.issue(&peer, Expiration::Never)).unwrap();
    let producer = nodes[1].streams().producer::<Reading>().require_ticket(key.clone());
    let producer = producer.build().unwrap();
    let config = CollectionConfig::default().require_ticket(key.clone());
    let map = Map::<u8, u8>::new_with_config(&nodes[1], "inspect.guarded", config);
    let handler = nodes[1].functions().handler().require_ticket(key.clone());
    let handler = handler.serve(async |(): (), _| Ok::<_, ()>(1_u8)).unwrap();
    within(secs(10), "the map", map.when().online()).await;
    let view =
        inspector.collection(peer, only_group(&nodes).await.id, &EntryQuery::default()).await;
    let view = view.unwrap();
    let tap = || inspector.tap(peer, *producer.stream_id(), TapMode::All);
    let call = async || inspector.call(peer, *handler.function_id(), &json("null"), secs(5)).await;
    assert_eq!(refused(tap().await), InspectRefusal::NotAllowed);
    assert_eq!(refused(view.read().await), InspectRefusal::NotAllowed);
    assert_eq!(refused(call().await), InspectRefusal::NotAllowed);
    assert_eq!(refused(view.put(&[json("1"), json("1")]).await), InspectRefusal::NotAllowed);

    let ticket = key.issue(&nodes[0].local().id(), Expiration::Never);
    nodes[0].discovery().add_ticket(ticket.clone()).unwrap();
    let is_known = || {
        let catalog = nodes[1].discovery().catalog();
        catalog.peers().any(|it| it.update_version() == nodes[0].discovery().me().update_version())
    };
    eventually(secs(10), "the record", is_known).await;
    let (mut tap, mut watch) = (tap().await.unwrap(), view.watch().await.unwrap().skip(1));
    assert_eq!(call().await.unwrap().next().await, Some(Ok(json("1"))));
    nodes[0].discovery().remove_ticket(ticket.id());
    assert_eq!(
        refused(within(secs(3), "the end", tap.next()).await.unwrap()),
        InspectRefusal::NotAllowed
    );
    assert_eq!(
        refused(within(secs(3), "the end", watch.next()).await.unwrap()),
        InspectRefusal::NotAllowed
    );
}

#[mosaik::network_test(sim)]
async fn group_is_changed_only_with_its_key(nodes: [Network; 4]) {
    let key = GroupKey::random();
    let totals: Vec<_> = nodes[1..].iter().map(|node| Total::join(node, key)).collect();
    within(secs(30), "the group", totals[0].when().online()).await;
    let (group, leader) = (*totals[0].id(), totals[0].leader().unwrap());
    let inspector = nodes[0].inspector();
    for wrong in [GroupKey::random(), GroupKey::new(group), GroupKey::from_secret("inspect.total")]
    {
        assert_eq!(
            refused(inspector.step_down(leader, group, &wrong).await),
            InspectRefusal::WrongKey
        );
        assert_eq!(
            refused(inspector.evict(leader, group, &wrong, leader).await),
            InspectRefusal::WrongKey
        );
        assert_eq!(
            operations(inspector, leader, group, &wrong).await,
            [const { InspectRefusal::WrongKey }; 3]
        );
    }
    assert_eq!(totals[0].leader(), Some(leader));
}

#[mosaik::network_test(sim)]
async fn collection_with_a_secret_id_is_read_only_with_that_id(nodes: [Network; 2]) {
    let id = UniqueId::random();
    let map = Map::<u8, u8>::new(&nodes[1], id);
    within(secs(10), "the map", map.when().online()).await;
    let (group, mut query) = (only_group(&nodes).await, EntryQuery::default());
    assert_eq!(group.name, None);
    let (inspector, peer) = (nodes[0].inspector(), nodes[1].local().id());
    let view = inspector.collection(peer, group.id, &query).await.unwrap();
    assert_eq!(refused(view.read().await), InspectRefusal::WrongKey);
    query.store_id = Some(id);
    inspector.collection(peer, group.id, &query).await.unwrap().read().await.unwrap();
}

#[mosaik::network_test(sim)]
async fn trust_zone_values_are_never_shown(nodes: [Network; 2]) {
    let (key, peer) = (SharedKey::new("secret"), nodes[1].local().id());
    let zone = TrustZone::new("billing").require(key.clone());
    for node in &nodes {
        node.discovery().add_ticket(key.issue(&node.local().id(), Expiration::Never)).unwrap();
    }
    let producer = nodes[1].streams().producer::<Reading>().zone(zone.clone()).build().unwrap();
    let config = CollectionConfig::default().zone(zone.clone());
    let map = Map::<u8, u8>::new_with_config(&nodes[1], "inspect.sealed", config);
    let handler = nodes[1].functions().handler().zone(zone);
    let handler = handler.serve(async |(): (), _| Ok::<_, ()>(1_u8)).unwrap();
    within(secs(10), "the map", map.when().online()).await;
    let group = only_group(&nodes).await.id;
    for inspector in nodes.iter().map(Network::inspector) {
        let tap = inspector.tap(peer, *producer.stream_id(), TapMode::All).await;
        let view = inspector.collection(peer, group, &EntryQuery::default()).await.unwrap();
        let call = inspector.call(peer, *handler.function_id(), &json("null"), secs(5)).await;
        let put = refused(view.put(&[json("1"), json("1")]).await);
        let key = GroupKey::new(UniqueId::from("inspect.sealed"));
        let [backup, restore, _] = operations(inspector, peer, group, &key).await;
        for refusal in
            [refused(tap), refused(view.read().await), refused(call), put, backup, restore]
        {
            assert_eq!(refusal, InspectRefusal::InTrustZone);
        }
    }
}

#[test]
fn node_without_inspection_answers_pings_only() {
    simulate(1, async |simulation| {
        let operator = simulation.builder().build().await.unwrap();
        let closed = simulation.builder().with_inspection(false).build().await.unwrap();
        let (producer, address) = (Reading::producer(&closed), closed.local().addr());
        let inspector = operator.inspector();
        inspector.ping(address.clone()).await.unwrap();
        assert_eq!(refused(inspector.describe(address.clone()).await), InspectRefusal::Disabled);
        let tap = inspector.tap(address.id, *producer.stream_id(), TapMode::All).await;
        assert_eq!(refused(tap), InspectRefusal::Disabled);
        let key = GroupKey::random();
        let total = Total::join(&closed, key);
        let refusals = operations(inspector, address.id, *total.id(), &key).await;
        assert_eq!(refusals, [const { InspectRefusal::Disabled }; 3]);
        assert_eq!(closed.inspector().describe(address).await.unwrap().producers.len(), 1);
    });
}

#[mosaik::network_test(sim)]
async fn taps_are_limited_and_leave_capacity_for_other_requests(nodes: [Network; 3]) {
    let open = |name| nodes[0].streams().producer::<u8>().with_stream_id(name).build().unwrap();
    let (producers, peer) = (["a", "b", "c", "d"].map(open), nodes[0].local().id());
    let tap = |by: usize, of: usize| {
        nodes[by].inspector().tap(peer, *producers[of].stream_id(), TapMode::All)
    };
    let mut taps = Vec::new();
    for number in 0..48 {
        if number == 16 {
            assert_eq!(refused(tap(1, 0).await), InspectRefusal::Busy);
        }
        taps.push(tap(1, number / 16).await.unwrap());
    }
    assert_eq!(refused(tap(2, 3).await), InspectRefusal::Busy);
    nodes[1].inspector().describe(peer).await.unwrap();
    drop(taps);
    tokio::time::sleep(secs(1)).await;
    assert!(tap(1, 0).await.is_ok());
}

#[mosaik::data]
#[serde(try_from = "String")]
struct CardNumber(String);

impl TryFrom<String> for CardNumber {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        if text.starts_with("4111") { Err(format!("{text} is no card")) } else { Ok(Self(text)) }
    }
}

#[mosaik::network_test(sim)]
async fn report_contains_no_item(nodes: [Network; 2]) {
    let producer = nodes[0].streams().producer::<String>().with_stream_id("cards").build().unwrap();
    let consumer = nodes[1].streams().consumer::<CardNumber>().with_stream_id("cards").build();
    tokio::spawn(consumer.clone().count());
    for _ in 0..16 {
        within(secs(10), "a send", producer.send("4111 1111".into())).await.unwrap();
    }
    let quotes = || consumer.refusals().any(|(_, error)| error.to_string().contains("4111 1111"));
    eventually(secs(10), "the refusal", quotes).await;
    let report = nodes[1].inspector().describe(nodes[1].local().id()).await.unwrap();
    assert_eq!(
        report.consumers[0].refusals[0].1,
        "its datums cannot be decoded; see this node's log"
    );
}
