//! Second handles, and builders that add to a declaration.

use mosaik::{
    Network,
    collections::{CollectionConfig, Map},
    discovery::PeerInfo,
    groups::{ConsensusConfig, GroupConfig, GroupKey, JoinError, OnRivals, Quorum, Storage},
    streams::producer::{BuilderError, OnLag, SendError},
    testing,
    tickets::DryRun,
};
use mosaik_tests::node_log::NodeLog;

use super::{
    Open, StaffClients, StaffOnly, StaffOnlyCommand, builder, customers, issue, key, staff, within,
};

fn has_label(label: &'static str) -> impl Fn(&PeerInfo) -> bool {
    move |peer| peer.label(label).is_some()
}

#[mosaik::stream("guards.bytes", datum = u8, require_ticket = staff())]
struct Private;

#[mosaik::stream("guards.bytes", datum = u8, require = has_label("east"))]
struct East;

#[mosaik::stream("guards.bytes", datum = u8, require = has_label("west"))]
struct West;

#[mosaik::network_test(sim)]
async fn second_producer_fails_if_the_first_lacks_its_requirements(node: Network) {
    let log = NodeLog::listen();
    let streams = node.streams();
    let _first = streams.producer_for::<East>().require_ticket(DryRun(staff())).build().unwrap();

    let second = streams.producer_for::<Private>().build();
    std::assert_matches!(
        second,
        Err(BuilderError::RequirementMismatch { option: "require_ticket", .. })
    );
    std::assert_matches!(West::producer(&node).try_send(1), Err(SendError::Closed(_)));
    assert_eq!(log.count("without this `require`"), 1);

    std::assert_matches!(East::producer(&node).try_send(1), Err(SendError::Offline(_)));
    let laxer = streams.producer::<u8>().with_stream_id("guards.bytes").build();
    std::assert_matches!(laxer, Err(BuilderError::AlreadyExists(_)));
}

#[mosaik::network_test(sim)]
async fn second_builder_with_requirements_of_its_own_gets_the_existing_producer(node: Network) {
    let streams = node.streams();
    let _first = streams.producer_for::<East>().require(has_label("billing")).build().unwrap();

    let plain = || streams.producer::<u8>().with_stream_id("guards.bytes");
    for second in [
        plain().require(has_label("billing")),
        plain().require_ticket(staff()),
        streams.producer_for::<East>().require(has_label("billing")),
    ] {
        std::assert_matches!(second.build(), Err(BuilderError::AlreadyExists(_)));
    }
}

#[mosaik::stream("guards.tuned", retain = 3, buffer = 9, on_lag = "disconnect", require_ticket = staff())]
struct Tuned;

#[mosaik::network_test(sim)]
async fn builder_replaces_declared_values_and_adds_to_requirements(node: Network) {
    let builder = || node.streams().producer::<Tuned>();
    let producer = builder().on_lag(OnLag::Block).require_ticket(customers()).build().unwrap();
    let config = producer.config();
    assert_eq!((config.retain, config.buffer_size, config.on_lag), (3, 9, OnLag::Block));
    assert_eq!(config.ticket_validators.len(), 2);

    let other = builder().with_stream_id("guards.other").build().unwrap();
    assert_eq!((other.config().retain, other.config().ticket_validators.len()), (0, 0));
}

#[mosaik::network_test(sim)]
async fn second_member_fails_if_the_first_lacks_its_validators(node: Network) {
    let open = || builder::<Open>(&node).require_ticket(DryRun(customers()));
    let _first = open().admit_clients(customers()).join();

    for (second, option) in [
        (open().require_ticket(staff()), "validators"),
        (open().admit_clients(staff()), "clients"),
        (open().require_cursor_ticket(staff()), "require_cursor_ticket"),
    ] {
        let error = second.try_join().unwrap_err();
        std::assert_matches!(error, JoinError::ConfigMismatch { field, .. } if field == option);
    }
    open().try_join().unwrap();
    open().admit_clients(customers()).try_join().unwrap();
}

#[mosaik::network_test(sim)]
async fn clients_of_the_builder_need_only_its_ticket(nodes: [Network; 2]) {
    let member = builder::<StaffClients>(&nodes[0]).admit_clients(customers()).join();
    issue(&customers(), &nodes[1]);

    let client = builder::<StaffClients>(&nodes[1]).client_by_ticket(*member.id());
    within(client.online()).await;
}

mosaik::collection!(Salaries = Map<u8, u8>, "guards.map", require_ticket: staff());

#[mosaik::network_test(sim)]
async fn second_collection_fails_if_the_first_lacks_its_validators(node: Network) {
    let config = || CollectionConfig::default().require_ticket(DryRun(customers()));
    let _first = Map::<u8, u8>::writer_with_config(&node, "guards.map", config());
    let with_clients =
        Map::writer_with_config(&node, "guards.map", config().admit_clients(staff()));

    for (second, option) in
        [(Salaries::writer(&node), "validators"), (with_clients, "another clients")]
    {
        let error = second.insert(1, 1).await.unwrap_err().to_string();
        assert!(error.contains(option), "{error}");
    }
}

#[mosaik::network_test(sim)]
async fn repeated_validator_is_neither_doubled_nor_relaxed(node: Network) {
    let _declared = StaffOnly::join(&node, key());
    builder::<StaffOnly>(&node).require_ticket(staff()).try_join().unwrap();
    builder::<StaffOnly>(&node).require_ticket(DryRun(staff())).try_join().unwrap();
}

#[mosaik::network_test(sim)]
async fn builder_joins_a_member_that_has_the_ticket_and_does_not_require_it(nodes: [Network; 2]) {
    for node in &nodes {
        issue(&staff(), node);
    }
    let before = Open::join(&nodes[0], key());
    within(before.when().online()).await;
    before.add().await.unwrap();

    let after = builder::<StaffOnly>(&nodes[1]).try_join().unwrap();
    within(after.when().online()).await;
    assert_eq!(after.read(|state| state.0), 1);
}

#[mosaik::network_test(sim, disk)]
async fn state_stored_without_the_declared_tickets_opens_with_them(mut nodes: [Network; 1]) {
    let before = Open::join(&nodes[0], key());
    within(before.when().online()).await;
    assert_eq!(before.add().await.unwrap(), 1);
    testing::reconfigure(&mut nodes, 0, |node| node).await;

    issue(&staff(), &nodes[0]);
    let after = builder::<StaffOnly>(&nodes[0]).try_join().unwrap();
    within(after.when().online()).await;
    after.execute(StaffOnlyCommand::Add {}).await.unwrap();
    assert_eq!((after.id(), after.read(|state| state.0)), (before.id(), 2));
}

#[mosaik::group_state(
    "guards.durable",
    quorum = 3,
    max_voters = 3,
    expected_founders = 7,
    storage = "disk",
    consensus = ConsensusConfig::fast()
)]
#[derive(Clone, Default)]
struct Durable(bool);

#[mosaik::group_state]
impl Durable {
    pub fn set(&mut self) {
        self.0 = true;
    }
}

#[mosaik::group_state("guards.lenient", quorum = majority)]
#[derive(Clone, Default)]
struct Lenient(bool);

#[mosaik::group_state]
impl Lenient {
    pub fn set(&mut self) {
        self.0 = true;
    }
}

#[mosaik::network_test(sim, disk)]
async fn builder_takes_every_declared_option(node: Network) {
    let builder = |key| node.groups().with_key(GroupKey::from_secret(key));
    let options = |config: &GroupConfig| {
        (config.quorum(), config.max_voters(), config.expected_founders(), config.storage())
    };

    let group = builder("a").with_state_machine(Durable::default()).try_join().unwrap();
    assert_eq!(*group.config().consensus(), ConsensusConfig::fast());
    assert_eq!(options(group.config()), (Quorum::Strict(3), 3, Some(7), Storage::Disk));

    let own = builder("b").with_quorum(Quorum::Elastic).with_storage(Storage::Memory);
    let group = own.with_state_machine(Durable::default()).try_join().unwrap();
    assert_eq!(options(group.config()), (Quorum::Elastic, 3, None, Storage::Memory));

    let group = builder("c").with_state_machine(Lenient::default()).try_join().unwrap();
    let config = group.config();
    assert_eq!((config.quorum(), config.on_rivals()), (Quorum::Majority, OnRivals::Replay));
}

#[mosaik::network_test(sim)]
async fn builder_refuses_a_declared_disk_that_the_node_lacks(node: Network) {
    let joined = node.groups().with_key(key()).with_state_machine(Durable::default()).try_join();
    std::assert_matches!(joined, Err(JoinError::Storage(_)));
}
