//! Streams in a zone.

use mosaik::tickets::{Expiration, Tdx};
use mosaik_tests::node_log::NodeLog;

use super::*;

#[mosaik::stream("zones.cards", zone = "billing")]
#[derive(Debug)]
struct Card(Secret);

#[mosaik::stream("zones.notes", zone = billing())]
#[derive(Debug, PartialEq)]
struct Note(u8);

#[mosaik::stream("zones.lengths", datum = Sealed<usize>, zone = "billing")]
struct Lengths;

#[mosaik::network_test(sim)]
async fn three_hop_zone_leaks_nothing_to_an_outsider(hops: [Network; 3], outsider: Network) {
    let log = NodeLog::listen_at(tracing::Level::INFO);
    attest(&hops, &[&outsider]).await;
    let (mut tapped_cards, mut tapped_lengths) =
        (Card::consumer(&outsider), Lengths::consumer(&outsider));
    let (cards, mut cards_in) = (Card::producer(&hops[0]), Card::consumer(&hops[1]));
    let (lengths, mut lengths_in) = (Lengths::producer(&hops[1]), Lengths::consumer(&hops[2]));
    sleep(secs(5)).await;
    cards.send(Card(secret("card number"))).await.unwrap();
    lengths.send(cards_in.recv().await.unwrap().0.map(|card| card.len())).await.unwrap();
    assert_eq!(lengths_in.recv().await.unwrap().declassify("statistics"), 11);
    assert!(timeout(secs(10), tapped_cards.recv()).await.is_err());
    assert!(timeout(secs(10), tapped_lengths.recv()).await.is_err());
    assert_eq!((tapped_cards.refusals().count(), tapped_lengths.refusals().count()), (1, 1));
    assert_eq!([log.count("statistics"), log.count("card number")], [1, 0]);
    assert!(log.count("measurement") > 0, "{}", log.lines());
}

#[mosaik::network_test(sim)]
async fn producer_outside_the_zone_is_ignored(members: [Network; 1], outsider: Network) {
    attest(&members, &[&outsider]).await;
    let (producer, mut consumer) = (Note::producer(&outsider), Note::consumer(&members[0]));
    assert!(timeout(secs(20), producer.when().subscribed()).await.is_err());
    Domain::default().host(&outsider).install_own_ticket().await.unwrap();
    producer.send(Note(1)).await.unwrap();
    assert_eq!(consumer.recv().await, Some(Note(1)));
    expire_after(&outsider, 10).await;
    timeout(secs(11), consumer.when().unsubscribed()).await.unwrap();
}

#[mosaik::network_test(sim)]
async fn zone_of_a_type_holds_for_builders_too(members: [Network; 2], outsider: Network) {
    attest(&members, &[&outsider]).await;
    let producer = members[0].streams().produce::<Note>();
    let _tap = outsider.streams().consume::<Note>();
    assert!(timeout(secs(20), producer.when().subscribed()).await.is_err());
    let mut consumer = members[1].streams().consume::<Note>();
    producer.send(Note(1)).await.unwrap();
    assert_eq!(consumer.recv().await, Some(Note(1)));
}

#[mosaik::network_test(sim)]
async fn hop_cannot_send_a_sealed_value_elsewhere(members: [Network; 2]) {
    attest(&members, &[]).await;
    let open = members[0].streams().producer::<Secret>().with_stream_id("open").build().unwrap();
    let _open = members[1].streams().consumer::<Secret>().with_stream_id("open").build();
    open.when().subscribed().await;
    assert!(open.send(secret("card")).await.is_err());
    let (cards, mut consumer) = (Card::producer(&members[0]), Card::consumer(&members[1]));
    assert!(cards.send(Card(foreign_secret())).await.is_err());
    cards.send(Card(secret("card"))).await.unwrap();
    let Card(card) = consumer.recv().await.unwrap();
    assert_eq!(card, secret("card"));
    assert!(serde_json::to_string(&card).unwrap_err().to_string().contains("declassify"));
}

#[mosaik::network_test(sim)]
async fn peers_need_the_same_policy_and_all_its_requirements(members: [Network; 2]) {
    attest(&members, &[]).await;
    let key = SharedKey::new("staff");
    let show_key = |node: &Network| {
        node.discovery().add_ticket(key.issue(&node.local().id(), Expiration::Never)).unwrap();
    };
    let stricter = billing().require(key.clone());
    let producer = members[0].streams().producer::<u64>().zone(&stricter).build().unwrap();
    let consumer = |zone: &TrustZone| members[1].streams().consumer::<u64>().zone(zone).build();
    let (mut same, mut laxer) = (consumer(&stricter), consumer(&billing()));
    show_key(&members[0]);
    assert!(timeout(secs(20), producer.when().subscribed()).await.is_err());
    show_key(&members[1]);
    sleep(secs(5)).await;
    producer.send(1).await.unwrap();
    assert_eq!(same.recv().await, Some(1));
    assert!(timeout(secs(10), laxer.recv()).await.is_err());
}

#[mosaik::network_test(sim)]
async fn undefined_zone_admits_nobody_and_logs_an_error(here: Network, there: Network) {
    let log = NodeLog::listen();
    let (producer, _consumer) = (Card::producer(&here), Card::consumer(&there));
    assert!(timeout(secs(20), producer.when().subscribed()).await.is_err());
    assert_eq!(log.count("network.zones().define"), 2);
    let _ = TrustZone::new("any").require(Tdx::new());
    assert_eq!(log.count("call `require_mrtd`"), 1);
}

#[test]
fn each_place_that_declassifies_is_logged_once() {
    let log = NodeLog::listen_at(tracing::Level::INFO);
    for round in 0..100 {
        secret("card").declassify(&format!("receipt {round}"));
        secret("card").declassify("audit");
    }
    assert_eq!([log.count("receipt"), log.count("audit")], [1, 1]);
}
