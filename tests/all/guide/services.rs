//! The blocks of `services.md` that are not the auction's.

use futures::StreamExt;
use mosaik::{
    Network,
    collections::{CollectionConfig, Locks, Topic},
    groups::Storage,
};

#[mosaik::network_test(sim, disk, seed = 1)]
async fn topic_and_locks(nodes: [Network; 4]) -> anyhow::Result<()> {
    let open = |network| {
        let config = CollectionConfig::default().with_storage(Storage::Disk);
        let exports = Locks::<String>::new_with_config(network, "exports", config);
        (Topic::<String>::new(network, "orders"), exports)
    };
    let writers = Vec::from_iter(nodes[..3].iter().map(open));
    writers[0].0.when().online().await;
    let [_, _, _, network] = nodes;

    let orders = Topic::<String>::client(&network, "orders");
    orders.push("tea".into()).await?;

    let mut billing = orders.subscribe("billing");
    assert_eq!(billing.next().await.unwrap()?.done().await?, "tea");

    let upload = async |token: u64| assert!(token > 0);
    let exports = Locks::<String>::client(&network, "exports");
    exports.while_holding("may".into(), async |token| upload(token).await).await?;
    Ok(())
}
