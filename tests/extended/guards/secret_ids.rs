//! A collection's id that is given as such stays on its node.

use mosaik::{
    Network, UniqueId,
    collections::{CollectionConfig, Map, Set},
    groups::GroupKey,
    inspect::{EntryQuery, InspectError, InspectRefusal},
    network::RotatedKeys,
    testing,
};
use mosaik_tests::node_log::NodeLog;

use super::within;

const ID: &str = "9f86d081884c7d659a2feaa0c55ad015a3bf4f1b2b0b822cd15d6c15b0f00a08";

#[mosaik::replicated("9F86D081884C7D659A2FEAA0C55AD015A3BF4F1B2B0B822CD15D6C15B0F00A08")]
struct Payroll {
    salaries: Map<u8, u8>,
}

mosaik::collection!(Salaries = Map<u8, u8>, "9f86d081884c7d659a2feaa0c55ad015a3bf4f1b2b0b822cd15d6c15b0f00a08");

/// Returns all that the first node reports to the second.
async fn published(nodes: &[Network]) -> String {
    let report = nodes[1].inspector().describe(nodes[0].local().addr()).await.unwrap();
    format!("{report:?} {}", serde_json::to_string(&report).unwrap()).to_lowercase()
}

#[mosaik::network_test(sim)]
async fn id_is_in_no_report_or_log_and_is_needed_to_read(nodes: [Network; 2]) {
    let log = NodeLog::listen_at(tracing::Level::INFO);
    let payroll = Payroll::writer(&nodes[0]);
    let salaries = Salaries::writer(&nodes[0]);
    let named = CollectionConfig::default().with_name(format!("set of {ID}"));
    let set = Set::<u8>::writer_with_config(&nodes[0], ID, named);
    for when in [payroll.when(), salaries.when(), set.when()] {
        within(when.online()).await;
    }

    let seen = published(&nodes).await + &log.lines().to_lowercase();
    assert!(!seen.contains(&ID[..8]), "{seen}");

    let (inspector, peer) = (nodes[1].inspector(), nodes[0].local().id());
    for group in [*payroll.group_id(), *salaries.group_id(), *set.group_id()] {
        let mut query = EntryQuery::default();
        let read = inspector.collection(peer, group, &query).await.unwrap().read().await;
        std::assert_matches!(read, Err(InspectError::Refused(InspectRefusal::WrongKey)));

        query.store_id = Some(UniqueId::from(ID));
        inspector.collection(peer, group, &query).await.unwrap().read().await.unwrap();
    }
}

#[mosaik::network_test(sim)]
async fn id_in_an_operators_flag_is_not_reported(mut nodes: [Network; 2]) {
    let keys = RotatedKeys::new("new");
    testing::reconfigure(&mut nodes, 0, |node| node.with_rotated_keys(ID, keys).await_restore(ID))
        .await;
    // Replaces the connection of the first run.
    within(nodes[0].inspector().status(nodes[1].local().addr())).await.unwrap();

    let seen = published(&nodes).await;
    assert!(seen.contains("is to be restored") && !seen.contains(&ID[..8]), "{seen}");
}

#[mosaik::network_test(sim)]
async fn text_of_a_key_does_not_become_a_name(nodes: [Network; 2]) {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "hush-hush\n").unwrap();
    let map = Map::<u8, u8>::writer(&nodes[0], *GroupKey::from_file(&file).unwrap().secret());
    let _other = Map::<u8, u8>::writer(&nodes[0], *GroupKey::from_secret("hush-too").secret());
    within(map.when().online()).await;

    assert!(!published(&nodes).await.contains("hush"));
}
