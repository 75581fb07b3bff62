//! Clients of collections and of replicated structs.

use futures::StreamExt;
use mosaik::{
    Network,
    collections::{
        CollectionConfig, ConnectStruct, Error, Locks, Map, MapCommand, Topic, WorkQueue,
    },
    groups::{OnceError, Quorum},
    tickets::{Expiration, SharedKey, TrustZone},
};
use mosaik_tests::secs;
use tokio::time::timeout;

use super::within;

#[mosaik::replicated("tests.shop", quorum = 1)]
struct Shop {
    prices: Map<String, u64>,
    tags: Set<u8>,
    sales: Vec<u64>,
    owner: Cell<String>,
    founded: Once<u16>,
    offers: PriorityQueue<u8, String, u64>,
    jobs: WorkQueue<u8>,
    visits: u64,
}

#[mosaik::network_test(sim, seed = 1)]
async fn client_writes_and_reads_each_kind(nodes: [Network; 2]) {
    let (writer, shop) = (Shop::writer(&nodes[0]), Shop::client(&nodes[1]));
    within(shop.online()).await;
    let tea = || "tea".to_owned();

    let version = shop.prices().insert(tea(), 3).await.unwrap();
    assert_eq!(writer.prices().get(&tea()), Some(3));
    assert_eq!(shop.prices().get(&tea()).await, Ok(Some(3)));
    assert_eq!(shop.prices().contains_key(&"rum".into()).await, Ok(false));
    assert_eq!(shop.prices().entries().await, Ok(vec![(tea(), 3)]));
    assert_eq!((shop.prices().len().await, writer.version()), (Ok(1), version));

    shop.tags().extend([4, 5]).await.unwrap();
    assert!(shop.tags().try_remove(&4).await.unwrap().1);
    assert_eq!(
        (shop.tags().contains(&5).await, shop.tags().elements().await),
        (Ok(true), Ok(vec![5]))
    );

    shop.sales().extend([1, 2, 3]).await.unwrap();
    assert_eq!(shop.sales().pop_front_and_get().await.unwrap().1, Some(1));
    assert_eq!((shop.sales().get(0).await, shop.sales().back().await), (Ok(Some(2)), Ok(Some(3))));
    assert_eq!((shop.sales().len().await, shop.sales().elements().await), (Ok(2), Ok(vec![2, 3])));

    shop.owner().write(tea()).await.unwrap();
    shop.visits().write(9).await.unwrap();
    assert!(shop.founded().try_write(1901).await.unwrap().1);
    assert_eq!(
        (shop.owner().get().await, shop.visits().get().await),
        (Ok(Some(tea())), Ok(Some(9)))
    );
    assert_eq!(shop.founded().get().await, Ok(Some(1901)));

    shop.offers().insert(2, tea(), 30).await.unwrap();
    assert_eq!(
        (shop.offers().get_min().await, shop.offers().len().await),
        (Ok(Some((2, tea(), 30))), Ok(1))
    );

    shop.jobs().push(1).await.unwrap();
    assert_eq!(shop.jobs().counts().await.unwrap().waiting, 1);
    assert_eq!(*within(writer.jobs().take()).await.unwrap(), 1);
}

#[mosaik::network_test(sim, seed = 1)]
async fn write_with_a_key_applies_once(nodes: [Network; 2]) {
    let (writer, shop) = (Shop::writer(&nodes[0]), Shop::client(&nodes[1]));
    within(shop.online()).await;
    let job = shop.jobs().once("job").push(1).await.unwrap();
    assert_eq!(writer.jobs().once("job").push(1).await, Ok(job));
    assert_eq!(writer.jobs().once("job").push(2).await, Err(Error::Once(2, OnceError::KeyReused)));
    assert_eq!(writer.jobs().len(), 1);

    let insert = || vec![ShopCommand::Prices(MapCommand::Insert("tea".into(), 3))];
    shop.execute_once("price", insert()).await.unwrap();
    shop.prices().clear().await.unwrap();
    shop.execute_once("price", insert()).await.unwrap();
    assert!(writer.prices().is_empty());
}

#[mosaik::network_test(sim, seed = 1)]
async fn client_is_offline_without_a_writer_and_holds_no_replica(nodes: [Network; 2]) {
    let client = Map::<u8, u8>::client(&nodes[1], "map");
    std::assert_matches!(within(client.insert(1, 2)).await, Err(Error::Offline((1, 2), _)));
    std::assert_matches!(within(client.get(&1)).await, Err(Error::Offline(..)));
    assert!(nodes[1].discovery().me().groups().is_empty());
    assert!(nodes[1].readiness().reasons().concat().contains("has no member"));

    let writer = Map::<u8, u8>::new_with_config(&nodes[0], "map", CollectionConfig::default());
    within(client.online()).await;
    within(client.insert(1, 3)).await.unwrap();
    within(nodes[1].readiness().wait()).await.unwrap();
    assert_eq!(writer.get(&1), Some(3));
    let owned = client.execute_many(vec![MapCommand::InsertWhileMember(1, 1)]).await;
    assert!(owned.unwrap_err().to_string().contains("is for members"));
    std::assert_matches!(client.once("a").clear().await, Err(Error::Once((), OnceError::Elastic)));
}

#[mosaik::network_test(sim, seed = 1)]
async fn topics_and_locks_serve_only_their_zone_and_ticket_holders(nodes: [Network; 4]) {
    let (trusted, clients) = (SharedKey::new("trusted"), SharedKey::new("clients"));
    let tickets = [(0, &trusted), (1, &trusted), (1, &clients), (2, &clients), (3, &trusted)];
    for (node, key) in tickets.map(|(at, key)| (&nodes[at], key)) {
        node.discovery().add_ticket(key.issue(&node.local().id(), Expiration::Never)).unwrap();
    }
    let members = SharedKey::new("members");
    nodes[0]
        .discovery()
        .add_ticket(members.issue(&nodes[0].local().id(), Expiration::Never))
        .unwrap();
    let config = CollectionConfig::default().with_quorum(Quorum::Strict(1));
    let config = config.require_ticket(members).admit_clients(clients);
    let config = config.zone(TrustZone::new("zone").require(trusted));
    let topic = |at: usize| Topic::<u8>::client_with_config(&nodes[at], "secrets", config.clone());
    let locks = |at: usize| Locks::<u8>::client_with_config(&nodes[at], "locks", config.clone());
    let _writers = (
        Topic::<u8>::new_with_config(&nodes[0], "secrets", config.clone()),
        Locks::<u8>::new_with_config(&nodes[0], "locks", config.clone()),
    );

    within(topic(1).push(7)).await.unwrap();
    let item = within(topic(1).subscribe("mailer").next()).await.unwrap().unwrap();
    assert_eq!(*item, 7);
    within(locks(1).lock(1)).await.unwrap().unlock().await.unwrap();
    // One is outside of the zone, and the other has no ticket of a client.
    for refused in [2, 3] {
        std::assert_matches!(topic(refused).push(8).await, Err(Error::Offline(..)));
        assert!(timeout(secs(20), topic(refused).after(Default::default()).next()).await.is_err());
        assert!(locks(refused).try_lock(1).await.is_err());
    }
}
