//! The examples of the chapter on operating a network.

use mosaik::{
    Network,
    collections::{CollectionConfig, Map},
    groups::GroupKey,
    inspect::EntryQuery,
};

#[mosaik::network_test(sim)]
async fn inspecting(nodes: [Network; 2]) -> anyhow::Result<()> {
    let (network, peer) = (&nodes[0], nodes[1].local().id());
    let _prices = nodes[1].streams().produce::<u64>();

    let report = network.inspector().describe(peer).await?;
    for stream in report.streams() {
        println!("{}: {:?}", stream.name(), stream.options);
    }

    assert_eq!(report.streams().count(), 1);
    Ok(())
}

#[mosaik::network_test(sim)]
async fn secret_id(nodes: [Network; 2]) -> anyhow::Result<()> {
    let (network, key_file) = (&nodes[0], &tempfile::NamedTempFile::new()?);
    std::fs::write(key_file, "n4bQgYhMfWWaL+qgxVrQFQ==\n")?;

    let id = *GroupKey::from_file(key_file)?.secret();
    let config = CollectionConfig::default().with_name("hr.salaries");
    let salaries = Map::<String, u64>::writer_with_config(network, id, config);

    salaries.when().online().await;
    let (inspector, mut query) = (nodes[1].inspector(), EntryQuery::default());
    for store_id in [None, Some(id)] {
        query.store_id = store_id;
        let view = inspector.collection(network.local().id(), *salaries.group_id(), &query).await?;
        assert_eq!(view.read().await.is_ok(), store_id.is_some());
    }
    Ok(())
}
