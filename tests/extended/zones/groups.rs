//! Groups and collections in a zone.

use mosaik::{
    collections::{CollectionConfig, Error, Map, WorkQueue},
    groups::{GroupKey, Quorum},
    tee::Endorsements,
    tickets::Expiration,
};
use mosaik_tests::{Counter, execute_with_retry};
use simulated_tee::tdx::TcbEvaluation;

use super::*;

#[mosaik::group_state("zones.vault", quorum = elastic, on_rivals = "keep-winner", zone = "billing", snapshot_every = 10)]
#[derive(Clone, Default)]
struct Vault {
    card: Option<Secret>,
}

#[mosaik::group_state]
impl Vault {
    pub fn replace(&mut self, card: Secret) -> Option<Secret> {
        self.card.replace(card)
    }

    pub fn card(&self) -> Option<Secret> {
        self.card.clone()
    }
}

#[mosaik::replicated("zones.books", zone = "billing", snapshot_every = 10)]
struct Books {
    cards: Map<Secret, Secret>,
    history: Vec<Secret>,
    blocked: Set<Secret>,
    due: PriorityQueue<u8, u8, Secret>,
    last: Cell<Secret>,
}

mosaik::collection!(Cards = Map<u8, Secret>, "zones.cards", zone: "billing");

#[mosaik::network_test(sim)]
async fn group_replicates_sealed_state_to_members_only(members: [Network; 2], outsider: Network) {
    attest(&members, &[&outsider]).await;
    let join = |node: &Network| Vault::join(node, GroupKey::from_secret("vault"));
    let (first, outside, card) = (join(&members[0]), join(&outsider), secret("card"));
    first.when().online().await;
    for round in 0..50 {
        assert_eq!(first.replace(card.clone()).await.unwrap().is_some(), round > 0);
    }
    assert!(first.replace(foreign_secret()).await.is_err());
    sleep(secs(10)).await;
    let late = join(&members[1]);
    assert_eq!(late.card().await.unwrap(), Some(card.clone()));
    assert_eq!(late.replace(secret("next")).await.unwrap(), Some(card));
    assert_eq!(outside.read(|vault| vault.card.clone()), None);
}

#[mosaik::network_test(sim)]
async fn collections_keep_sealed_keys_and_values(members: [Network; 2], outsider: Network) {
    attest(&members, &[&outsider]).await;
    let (books, outside) = (Books::writer(&members[0]), Books::reader(&outsider));
    let (name, card) = (secret("name"), secret("card"));
    books.cards().extend([(name.clone(), name.clone())]).await.unwrap();
    let update = card.clone();
    books.cards().entry(name.clone()).update(move |_| Some(update.clone())).await.unwrap();
    books.due().insert(1, 1, card.clone()).await.unwrap();
    books.last().write(card.clone()).await.unwrap();
    for _ in 0..50 {
        books.history().push_back(card.clone()).await.unwrap();
    }
    sleep(secs(10)).await;

    let late = Books::writer(&members[1]);
    eventually(secs(30), "the state", || late.history().len() == 50).await;
    assert_eq!(late.cards().get(&name), Some(card.clone()));
    let blocked = late.transaction(|tx| {
        let card = tx.cards().take(&name).unwrap();
        assert_eq!(tx.due().entries(), [(1, 1, card.clone())]);
        let stays_sealed = |it: &Secret| assert!(serde_json::to_string(it).is_err());
        tx.blocked().extend([card.clone(), card].into_iter().inspect(stays_sealed));
        Ok(tx.history().elements().len())
    });
    assert_eq!(blocked.await.unwrap(), 50);
    eventually(secs(5), "the transaction", || books.blocked().contains(&card)).await;
    assert!(outside.history().is_empty());
}

#[mosaik::network_test(sim)]
async fn work_queue_hands_out_sealed_jobs(members: [Network; 2]) {
    attest(&members, &[]).await;
    let config = || CollectionConfig::default().zone(billing());
    let [here, there] =
        members.each_ref().map(|node| WorkQueue::<Secret>::new_with_config(node, "jobs", config()));
    here.push(secret("card")).await.unwrap();
    let job = there.take().await.unwrap();
    assert_eq!(*job, secret("card"));
    job.done().await.unwrap();
}

#[mosaik::network_test(sim)]
async fn collection_outside_the_zone_refuses_sealed_values(node: Network) {
    let open = Map::<u8, Secret>::new(&node, "zones.cards");
    std::assert_matches!(open.insert(1, secret("card")).await, Err(Error::Encoding(..)));
}

#[mosaik::network_test(sim)]
#[ignore = "long"]
async fn member_whose_ticket_has_expired_gets_no_later_write(members: [Network; 3]) {
    attest(&members, &[]).await;
    let cards = members.each_ref().map(Cards::writer);
    let version = cards[0].insert(1, secret("early")).await.unwrap();
    cards[2].when().reaches(version).await;
    expire_after(&members[2], 60).await;
    sleep(secs(120)).await;
    cards[0].insert(2, secret("late")).await.unwrap();
    sleep(secs(20)).await;
    assert_eq!(cards.map(|it| it.contains_key(&2)), [true, true, false]);
}

#[mosaik::network_test(sim)]
async fn zone_of_a_state_holds_for_the_builder_too(members: [Network; 2], outsider: Network) {
    attest(&members, &[&outsider]).await;
    let join = |node: &Network| {
        node.groups()
            .with_key(GroupKey::from_secret("vault"))
            .with_state_machine(Vault::default())
            .join()
    };
    let groups = [&members[0], &members[1], &outsider].map(join);
    sleep(secs(20)).await;
    assert_eq!(groups.each_ref().map(|it| it.bonds().len()), [1, 1, 0]);
}

#[mosaik::network_test(sim)]
async fn order_of_requirements_splits_no_group(here: Network, there: Network) {
    let maps = [(&here, ["a", "b"]), (&there, ["b", "a"])].map(|(node, keys)| {
        let zone =
            keys.map(SharedKey::new).into_iter().fold(TrustZone::new("zone"), |zone, key| {
                node.discovery()
                    .add_ticket(key.issue(&node.local().id(), Expiration::Never))
                    .unwrap();
                zone.require(key)
            });
        Map::<u8, u8>::new_with_config(node, "map", CollectionConfig::default().zone(zone))
    });
    maps[0].insert(1, 1).await.unwrap();
    eventually(secs(20), "the entry", || maps[1].contains_key(&1)).await;
}

#[mosaik::network_test(sim)]
#[ignore = "long"]
async fn member_does_not_follow_a_revoked_majority(nodes: [Network; 3]) {
    let mut members = Vec::new();
    for node in &nodes {
        Domain::default().host(node).install_own_ticket().await.unwrap();
        let store = Endorsements::new();
        let zone =
            TrustZone::new("zone").require(Domain::validator().with_endorsements(store.clone()));
        let group = node
            .groups()
            .with_key(GroupKey::from_secret("key"))
            .with_state_machine(Counter::default());
        members.push((group.with_quorum(Quorum::Strict(3)).zone(zone).join(), store));
    }
    sleep(secs(20)).await;
    members.sort_by_key(|(group, _)| group.is_leader());
    let [(follower, store), _, (leader, _)] = &members[..] else { unreachable!() };
    for (evaluation, is_revoked, total) in [(21, false, 1), (22, true, 1), (23, false, 3)] {
        store
            .add(&TcbEvaluation { evaluation, is_revoked, ..TcbEvaluation::default() }.collateral())
            .unwrap();
        sleep(secs(10)).await;
        execute_with_retry(leader, 1).await.unwrap();
        sleep(secs(if total == 3 { 60 } else { 5 })).await;
        assert_eq!(follower.read(|it| it.total), total);
    }
}

mod first {
    use super::Secret;

    #[mosaik::group_state("zones.safe", quorum = 3, zone = "billing", version = 1)]
    #[derive(Clone, Default)]
    pub struct Safe(pub Option<Secret>);

    #[mosaik::group_state]
    impl Safe {
        pub fn put(&mut self, card: Secret) {
            self.0 = Some(card);
        }
    }
}

#[mosaik::group_state("zones.safe", quorum = 3, zone = "billing", version = 2, migrate = from_first)]
#[derive(Clone, Default)]
struct Safe(Vec<Secret>);

fn from_first(old: first::Safe) -> Safe {
    Safe(Vec::from_iter(old.0))
}

#[mosaik::group_state]
impl Safe {
    pub fn cards(&self) -> Vec<Secret> {
        self.0.clone()
    }
}

#[mosaik::network_test(sim)]
async fn state_with_sealed_values_is_migrated(members: [Network; 3]) {
    attest(&members, &[]).await;
    let key = GroupKey::from_secret("safe");
    let mut old = Vec::from_iter(members.iter().map(|node| first::Safe::join(node, key)));

    let mut new = Vec::new();
    for node in members[1..].iter().rev() {
        old[0].when().online().await;
        // The second card passes through the earlier version of the upgraded member.
        old[0].put(secret(&format!("card {}", new.len()))).await.unwrap();
        old.pop().unwrap().leave().await.unwrap();
        new.push(Safe::join(node, key));
        sleep(secs(20)).await;
    }

    for member in &new {
        assert_eq!(member.cards().await.unwrap(), [secret("card 1")]);
    }
}
