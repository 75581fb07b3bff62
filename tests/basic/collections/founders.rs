//! Many nodes start a strict collection or group together.

use mosaik::{
    Network,
    collections::{CollectionConfig, CollectionEvent, Map},
    futures::future::join_all,
    groups::{GroupKey, JoinError, Quorum},
    testing::{Faults, simulate},
};
use mosaik_tests::{node_log::NodeLog, secs, within};

use super::online;

fn open(node: &Network, expected: Option<usize>) -> Map<u8, u8> {
    let config = CollectionConfig::default().with_quorum(Quorum::Strict(3));
    let config = expected.into_iter().fold(config, CollectionConfig::with_expected_founders);
    Map::writer_with_config(node, "many", config)
}

#[test]
#[ignore = "long"]
fn only_a_majority_of_twenty_writers_founds_their_collection() {
    simulate(7, async |simulation| {
        let nodes = simulation.nodes(20).await;
        let places: Vec<usize> = (0..20).collect();
        nodes.partition(&[&places[..11], &places[11..]]);
        // The last one lacks the setting.
        let expected = |at: usize| (at < 19).then_some(20);
        let maps: Vec<_> = places.iter().map(|at| open(&nodes[*at], expected(*at))).collect();
        let mut events = maps[11].events();
        join_all(maps[..11].iter().map(|it| online(it.when()))).await;
        let version = maps[0].insert(1, 1).await.unwrap();
        let event = within(secs(20), "the minority's report", events.recv()).await;
        let is_short =
            matches!(event, Ok(CollectionEvent::TooFewWriters { writers: 8, needed: 11, .. }));
        assert!(is_short, "{event:?}");
        nodes.heal();
        let joined = join_all(maps.iter().map(|it| it.when().reaches(version)));
        within(secs(30), "the entry at all writers", joined).await;
    });
}

#[mosaik::network_test(sim, seed = 1)]
async fn warning_about_too_many_founders_names_the_setting(nodes: [Network; 6]) {
    let log = NodeLog::listen();
    let maps: Vec<_> = nodes.iter().map(|node| open(node, None)).collect();
    let event = within(secs(20), "the report", maps[0].events().recv()).await;
    std::assert_matches!(event, Ok(CollectionEvent::TooManyWriters { .. }));
    let reasons = nodes[0].readiness().reasons();
    assert!(reasons.iter().any(|it| it.contains("`expected_founders`")), "{reasons:?}");
    assert!(log.count("set `expected_founders` to at least 6") > 0, "{}", log.lines());
}

#[mosaik::replicated("tests.many", quorum = 3, expected_founders = 6)]
struct Shared {
    number: Cell<u8>,
}

#[mosaik::group_state("tests.many.group", quorum = 3, expected_founders = 6)]
#[derive(Clone, Default)]
struct Number(u8);

#[mosaik::group_state]
impl Number {
    pub fn set(&mut self, number: u8) {
        self.0 = number;
    }
}

#[mosaik::network_test(sim, seed = 1)]
async fn attributes_take_expected_founders(nodes: [Network; 6]) {
    let structs: Vec<_> = nodes.iter().map(Shared::writer).collect();
    let key = || GroupKey::from_secret("many");
    let groups: Vec<_> = nodes.iter().map(|node| Number::join(node, key())).collect();
    join_all(structs.iter().map(|it| online(it.when()))).await;
    within(secs(20), "the group", join_all(groups.iter().map(|it| it.when().online()))).await;
}

#[mosaik::network_test(sim, seed = 1)]
async fn expected_founders_must_fit_the_other_settings(nodes: [Network; 1]) {
    let strict = Quorum::Strict;
    for (quorum, max_voters, expected) in
        [(Quorum::Elastic, 5, 20), (strict(3), 5, 2), (strict(3), 5, 65), (strict(1), 1, 2)]
    {
        let builder = nodes[0].groups().with_key(GroupKey::from_secret("many")).with_quorum(quorum);
        let joined =
            builder.with_max_voters(max_voters).with_expected_founders(expected).try_join();
        std::assert_matches!(joined, Err(JoinError::ExpectedFounders(_)), "{quorum:?}, {expected}");
    }
}
