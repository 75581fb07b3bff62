//! Clients that are admitted by ticket recognize members by ticket.

use mosaik::{
    Network,
    collections::{CollectionConfig, Map},
    groups::{Connect, JoinError},
};
use mosaik_tests::{eventually, secs};

use super::{Open, ServesCustomers, builder, customers, issue, key, staff, within};

#[mosaik::network_test(sim)]
async fn member_that_admits_clients_must_require_a_ticket(node: Network) {
    let group = builder::<Open>(&node).admit_clients(customers()).try_join();
    assert_eq!(group.unwrap_err(), JoinError::UncheckedMembers);

    let config = CollectionConfig::default().admit_clients(customers());
    let map = Map::<u8, u8>::writer_with_config(&node, "guards.map", config);
    let error = map.insert(1, 1).await.unwrap_err().to_string();
    assert!(error.contains("pose as a member"), "{error}");
}

#[mosaik::network_test(sim)]
async fn client_by_ticket_that_requires_none_calls_nobody(server: Network, user: Network) {
    issue(&staff(), &server);
    issue(&customers(), &user);
    let member = ServesCustomers::join(&server, key());
    within(member.when().online()).await;

    let unchecked = Open::client_by_ticket(&user, *member.id());
    assert!(unchecked.add().await.is_err());
    let is_named = || user.readiness().reasons().concat().contains("members' `require_ticket`");
    eventually(secs(30), "the cause", is_named).await;

    let checked = ServesCustomers::client_by_ticket(&user, *member.id());
    assert_eq!(checked.add().await.unwrap(), 1);
}

#[mosaik::network_test(sim)]
async fn client_of_a_collection_does_not_call_an_unchecked_writer(server: Network, user: Network) {
    let writer = Map::<u8, u8>::writer(&server, "guards.map");
    within(writer.when().online()).await;

    let config = CollectionConfig::default().admit_clients(customers());
    let client = Map::<u8, u8>::client_with_config(&user, "guards.map", config);
    assert!(client.insert(1, 1).await.is_err());
    assert!(writer.is_empty());
}
