//! Clients, keys and outboxes while the types change.

use futures::{FutureExt, StreamExt};
use mosaik::{
    Network,
    collections::{CollectionConfig, Error, Locks, Map, Topic},
    groups::{CommandError, Connect, Offset, OutboxError, QueryError},
    testing::{Deployments, assert_no_divergence},
};

use super::{found, key, open, pass, position, within};

mod old {
    use mosaik::groups::Outbox;

    #[mosaik::data]
    #[derive(Clone, Debug, PartialEq)]
    pub struct Sale {
        pub total: u64,
    }

    #[mosaik::group_state("tests.services.till", quorum = 3)]
    #[derive(Clone, Default)]
    pub struct Till {
        pub total: u64,
        #[outbox(keep = "64 MiB")]
        pub sales: Outbox<Sale>,
    }

    #[mosaik::group_state]
    impl Till {
        pub fn add(&mut self, amount: u64) -> Sale {
            self.total += amount;
            self.sales.push(Sale { total: self.total });
            Sale { total: self.total }
        }

        pub fn total(&self) -> u64 {
            self.total
        }
    }
}

mod new {
    use mosaik::groups::Outbox;

    #[mosaik::data]
    #[derive(Clone, Debug, PartialEq)]
    pub struct Sale {
        pub note: Option<String>,
        pub total: u64,
    }

    #[mosaik::group_state("tests.services.till", quorum = 3)]
    #[derive(Clone, Default)]
    pub struct Till {
        #[outbox(keep = "64 MiB")]
        pub notes: Outbox<String>,
        pub total: u64,
        #[outbox(keep = "64 MiB")]
        pub sales: Outbox<Sale>,
    }

    #[mosaik::group_state]
    impl Till {
        pub fn add(&mut self, note: Option<String>, amount: u64) -> Sale {
            self.total += amount;
            note.iter().for_each(|note| self.notes.push(note.clone()));
            self.sales.push(Sale { note: note.clone(), total: self.total });
            Sale { note, total: self.total }
        }

        pub fn is_empty(&self) -> bool {
            self.total == 0
        }

        pub fn total(&self) -> u64 {
            self.total
        }
    }
}

mod migrated {
    #[mosaik::group_state("tests.services.till", quorum = 3, version = 1, migrate = |old: super::old::Till| Till(old.total * 100))]
    #[derive(Clone, Default)]
    pub struct Till(u64);

    #[mosaik::group_state]
    impl Till {
        pub fn add_cents(&mut self, cents: u64) -> u64 {
            self.0 += cents;
            self.0
        }

        pub fn total(&self) -> u64 {
            self.0
        }
    }
}

#[mosaik::network_test(sim, seed = 1)]
async fn old_and_new_clients_work_through_a_compatible_change(mut nodes: [Network; 5]) {
    let _members = found(&nodes, |node| old::Till::join(node, key())).await;
    let (old, new) = (old::Till::client(&nodes[3], key()), new::Till::client(&nodes[4], key()));
    let mut old_sales = old.sales().subscribe("old");
    let mut notes = new.notes().subscribe("new");
    let note = tokio::spawn(async move { notes.next().await.unwrap().unwrap().done().await });
    assert_eq!(within(old.once("first").add(1)).await.unwrap().total, 1);
    std::assert_matches!(within(new.is_empty()).await, Err(QueryError::Unanswerable(..)));

    let (mut members, mut total) = (Vec::new(), 1);
    for node in 0..3 {
        let refused = within(new.add(Some("a".into()), 1)).await;
        std::assert_matches!(refused, Err(CommandError::NotYet(..)));
        assert_eq!(within(new.add(None, 1)).await.unwrap().total, total + 1);
        assert_eq!(within(old.add(1)).await.unwrap().total, total + 2);
        total += 2;
        assert_eq!(within(new.total()).await.unwrap(), total);
        assert_eq!(
            within(old_sales.next()).await.unwrap().unwrap().done().await.unwrap().total,
            node as u64 + 1
        );
        nodes.restart(node).await;
        members.push(new::Till::join(&nodes[node], key()));
        pass(15).await;
        assert_no_divergence(&nodes).await;
    }
    within(members[0].when().upgraded()).await;
    assert_eq!(within(new.add(Some("b".into()), 1)).await.unwrap().total, 8);
    assert_eq!(within(old.add(1)).await.unwrap().total, 9);
    assert_eq!(
        (within(old.total()).await.unwrap(), within(new.is_empty()).await.unwrap()),
        (9, false)
    );
    assert_eq!(within(note).await.unwrap().unwrap(), "b");
    // The key is compared, and its response read, in either version.
    assert_eq!(within(new.once("first").add(None, 1)).await.unwrap().total, 1);
    assert_eq!(within(old.once("first").add(1)).await.unwrap().total, 1);

    let totals = old_sales.take(6).map(|sale| sale.unwrap().total).collect::<Vec<_>>();
    assert_eq!(within(totals).await, [4, 5, 6, 7, 8, 9]);
    let noted = within(new.sales().after(Offset::START).skip(7).next()).await.unwrap().unwrap();
    assert_eq!(noted.note.as_deref(), Some("b"));
    assert_no_divergence(&nodes).await;
}

#[mosaik::network_test(sim, disk, seed = 1)]
async fn migration_outdates_old_clients_and_keeps_the_keys(mut nodes: [Network; 5]) {
    let _members = found(&nodes, |node| old::Till::join(node, key())).await;
    let (old, new) =
        (old::Till::client(&nodes[3], key()), migrated::Till::client(&nodes[4], key()));
    within(old.once("first").add(1)).await.unwrap();
    std::assert_matches!(within(new.add_cents(1)).await, Err(CommandError::NotYet(..)));
    let why = "has not migrated from version 0";
    std::assert_matches!(within(new.total()).await, Err(QueryError::Unanswerable(_, it)) if it.contains(why));
    assert!(nodes[4].readiness().reasons().concat().contains(why));
    for node in 0..3 {
        nodes.restart(node).await;
    }
    let _members = found(&nodes, |node| migrated::Till::join(node, key())).await;
    pass(5).await;
    within(nodes[4].readiness().wait()).await.unwrap();
    let refused = within(old.add(1)).await.unwrap_err().to_string();
    assert!(nodes[3].readiness().reasons().concat().contains("works in version 1"));
    assert!(refused.contains("too old") && refused.contains("version 1"), "{refused}");
    // The types of the query are the same, and its unit is not.
    std::assert_matches!(within(old.total()).await, Err(QueryError::Unanswerable(..)));
    let repeated = within(new.once("first").add_cents(100)).await;
    std::assert_matches!(repeated, Err(CommandError::Undecodable { .. }));
    assert_eq!(within(new.add_cents(1)).await.unwrap(), 101);
}

#[mosaik::network_test(sim, disk, seed = 1)]
async fn old_client_of_a_collection_reads_but_cannot_overwrite_after_the_switch(
    mut nodes: [Network; 3],
) {
    let _writer = Map::<u8, old::Sale>::new(&nodes[0], "sales");
    let old = Map::<u8, old::Sale>::client(&nodes[1], "sales");
    let new = Map::<u8, new::Sale>::client(&nodes[2], "sales");
    let noted = || new::Sale { note: Some("a".into()), total: 2 };
    within(old.online()).await;
    within(old.insert(1, old::Sale { total: 1 })).await.unwrap();
    std::assert_matches!(within(new.insert(2, noted())).await, Err(Error::NotYet(..)));
    assert_eq!(within(new.get(&1)).await, Ok(Some(new::Sale { note: None, total: 1 })));

    nodes.restart(0).await;
    let writer = Map::<u8, new::Sale>::new(&nodes[0], "sales");
    within(writer.when().upgraded()).await;
    pass(5).await;
    within(new.insert(2, noted())).await.unwrap();
    assert_eq!(within(old.get(&2)).await, Ok(Some(old::Sale { total: 2 })));
    let refused = within(old.insert(2, old::Sale { total: 3 })).await;
    std::assert_matches!(&refused, Err(Error::Outdated(_, why)) if why.contains("note"));
    assert_eq!(within(old.remove_and_get(&1)).await.unwrap().1, Some(old::Sale { total: 1 }));
    assert_eq!(writer.get(&2), Some(noted()));
}

#[mosaik::network_test(sim, seed = 1)]
async fn topic_keeps_its_offsets_and_serves_old_subscribers_after_the_switch(
    mut nodes: [Network; 5],
) {
    let _writers = open(&nodes, |node| Topic::<old::Sale>::new(node, "sales"), Topic::when).await;
    let (client, reader) = (
        Topic::<old::Sale>::client(&nodes[3], "sales"),
        Topic::<old::Sale>::reader(&nodes[4], "sales"),
    );
    let mut subscriptions = [client.subscribe("client"), reader.subscribe("reader")];
    let first = within(client.push(old::Sale { total: 1 })).await.unwrap();
    let mut writers = Vec::new();
    for node in 0..3 {
        nodes.restart(node).await;
        writers.push(Topic::<new::Sale>::new(&nodes[node], "sales"));
        pass(15).await;
    }
    within(writers[0].when().upgraded()).await;
    within(writers[0].push(new::Sale { note: Some("a".into()), total: 2 })).await.unwrap();
    within(client.push(old::Sale { total: 3 })).await.unwrap();
    for subscription in &mut subscriptions {
        for total in 1..=3 {
            let sale = within(subscription.next()).await.unwrap().unwrap();
            assert_eq!(sale.offset() == first, total == 1);
            assert_eq!(sale.done().await, Ok(old::Sale { total }));
        }
        within(subscription.flush()).await.unwrap();
    }
    assert_no_divergence(&nodes).await;
}

#[mosaik::network_test(sim, seed = 1, seeds = 4)]
#[ignore = "long"]
async fn timers_run_and_clients_read_while_a_member_waits_for_a_migration(mut nodes: [Network; 4]) {
    #[mosaik::group_state("tests.services.clock", quorum = 3)]
    #[derive(Clone, Default)]
    struct Clock(u64);

    #[mosaik::group_state]
    impl Clock {
        pub fn ticks(&self) -> u64 {
            self.0
        }

        #[timer(every = "1s")]
        fn tick(&mut self) {
            self.0 += 1;
        }
    }

    #[mosaik::group_state("tests.services.clock", quorum = 3, version = 1, migrate = |_: Clock| Stopped)]
    #[derive(Clone, Default)]
    struct Stopped;

    #[mosaik::group_state]
    impl Stopped {}

    let clocks = found(&nodes, |node| Clock::join(node, key())).await;
    nodes.restart(0).await;
    let _waiting = Stopped::join(&nodes[0], key());
    pass(15).await;
    let leader = &clocks[position(&nodes, clocks[1].leader())];
    within(leader.transfer_to(nodes[0].local().id())).await.unwrap();
    pass(2).await;
    let client = Clock::client(&nodes[3], key());
    let before = within(client.ticks()).await.unwrap();
    pass(10).await;
    assert!(within(client.ticks()).await.unwrap() >= before + 9);
}

#[mosaik::network_test(sim, disk, seed = 1)]
async fn migrated_lock_stays_taken_until_its_holder_has_lost_it(mut nodes: [Network; 4]) {
    let _old = open(&nodes, |node| Locks::<u8>::new(node, "locks"), Locks::when).await;
    let client = Locks::<u8>::client(&nodes[3], "locks");
    let guard = within(client.lock(7)).await.unwrap();
    for node in 0..3 {
        nodes.restart(node).await;
    }
    let config = CollectionConfig::default().with_version(1);
    let config = config.with_migration::<Locks<u8>, Locks<String>>(0, |old| old.map(u8::to_string));
    let migrated = |node: &Network| Locks::<String>::new_with_config(node, "locks", config.clone());
    let new = open(&nodes, migrated, Locks::when).await;
    assert_eq!(new[0].snapshot().0.token(&"7".into()), Some(guard.token()));
    let next = within(new[0].lock("7".into())).await.unwrap();
    assert!(next.token() > guard.token() && guard.lost().now_or_never().is_some());
    assert_no_divergence(&nodes).await;
}

/// Migrates the state, keeps the earlier commands, and gives a query a parameter.
mod in_cents {
    use super::old::{self, Sale};

    #[mosaik::group_state("tests.services.till", quorum = 3, version = 1, migrate = |old: old::Till| Till(old.total * 100))]
    #[derive(Clone, Default)]
    pub struct Till(u64);

    #[mosaik::group_state]
    impl Till {
        pub fn add_cents(&mut self, cents: u64) {
            self.0 += cents;
        }

        pub fn add(&mut self, amount: u64) -> Sale {
            self.0 += amount * 100;
            Sale { total: self.total(None) }
        }

        pub fn total(&self, at_most: Option<u64>) -> u64 {
            (self.0 / 100).min(at_most.unwrap_or(u64::MAX))
        }
    }
}

#[mosaik::network_test(sim, seed = 1)]
async fn query_is_not_answered_without_its_new_parameter(nodes: [Network; 4]) {
    let members = found(&nodes, |node| old::Till::join(node, key())).await;
    members[0].add(5).await.unwrap();
    let client = in_cents::Till::client(&nodes[3], key());
    assert_eq!(within(client.total(None)).await.unwrap(), 5);
    let refused = within(client.total(Some(1))).await;
    std::assert_matches!(&refused, Err(QueryError::Unanswerable(_, why)) if why.contains("at_most"));
}

#[mosaik::network_test(sim, disk, seed = 1, seeds = 3)]
#[ignore = "long"]
async fn no_request_fails_if_clients_are_replaced_before_a_migration(mut nodes: [Network; 4]) {
    let _old = found(&nodes, |node| old::Till::join(node, key())).await;
    let client = in_cents::Till::client(&nodes[3], key());
    within(nodes[3].readiness().wait()).await.unwrap();
    std::assert_matches!(within(client.add_cents(1)).await, Err(CommandError::NotYet(..)));
    let load = async {
        for total in 1.. {
            assert_eq!(client.add(1).await.unwrap().total, total);
            assert_eq!(client.total(None).await.unwrap(), total);
            tokio::time::sleep(std::time::Duration::from_millis(20)).await;
        }
    };
    let mut new = Vec::new();
    let rollout = async {
        for node in 0..3 {
            nodes[node].drain().await;
            nodes.deploy(node, "cents").await;
            new.push(in_cents::Till::join(&nodes[node], key()));
            within(nodes[node].readiness().wait()).await.unwrap();
        }
    };
    tokio::select! {
        () = load => {}
        () = rollout => {}
    }
    within(client.add_cents(1)).await.unwrap();
}

#[mosaik::network_test(sim, seed = 1)]
async fn old_subscriber_passes_an_item_that_it_cannot_hold(nodes: [Network; 4]) {
    #[mosaik::data]
    #[derive(Clone, Debug, PartialEq)]
    enum Earlier {
        Ok(u8),
    }

    let writers =
        open(&nodes, |node| Topic::<Result<u8, u8>>::new(node, "events"), Topic::when).await;
    writers[0].extend((0..=200).map(|n| if n == 100 { Err(n) } else { Ok(n) })).await.unwrap();
    let client = Topic::<Earlier>::client(&nodes[3], "events");
    // The first subscriber ends at the error, and so has not passed the item.
    for numbers in [0..=100, 100..=200] {
        let mut events = client.subscribe("billing");
        for number in numbers {
            match within(events.next()).await.unwrap() {
                Err(OutboxError::Undecodable { reason, .. }) if number == 100 => {
                    assert!(reason.contains("Err"))
                }
                event => assert_eq!(event.unwrap().done().await, Ok(Earlier::Ok(number))),
            }
        }
        within(events.flush()).await.unwrap();
    }
    writers[0].push(Ok(201)).await.unwrap();
    assert_eq!(
        *within(client.subscribe("billing").next()).await.unwrap().unwrap(),
        Earlier::Ok(201)
    );
}

#[mosaik::network_test(sim, seed = 1)]
async fn changed_queries_fail_alone(nodes: [Network; 2]) {
    macro_rules! shelf {
        ($name:ident, $label:ty, $renamed:ident) => {
            #[mosaik::group_state("tests.services.shelf", quorum = 1)]
            #[derive(Clone, Default)]
            struct $name;

            #[mosaik::group_state]
            impl $name {
                pub fn label(&self) -> $label {
                    Default::default()
                }

                pub fn find(&self, _label: $label) {}

                pub fn $renamed(&self) {}

                pub fn count(&self) -> u8 {
                    7
                }
            }
        };
    }
    shelf!(Numbered, u32, width);
    shelf!(Named, String, length);

    let member = Numbered::join(&nodes[0], key());
    within(member.when().online()).await;
    let client = Named::client(&nodes[1], key());
    assert_eq!(within(client.count()).await.unwrap(), 7);

    let errors = [
        ("Label", client.label().await.unwrap_err()),
        ("Find", client.find("a".into()).await.unwrap_err()),
        ("Length", client.length().await.unwrap_err()),
    ];
    for (query, error) in errors {
        std::assert_matches!(&error, QueryError::Unanswerable(_, why) if why.contains(query));
    }
}
