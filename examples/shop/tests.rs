use mosaik::{Network, primitives::json::Json};

use crate::state::{Choice, Shop};

#[mosaik::network_test(sim, disk, seeds = 3)]
async fn purchase_survives_the_leader(nodes: [Network; 5]) -> anyhow::Result<()> {
    let servers = [0, 1, 2].map(|at| nodes[at].join::<Shop>());
    let [first, second] = [3, 4].map(|at| nodes[at].client::<Shop>());
    first.online().await;
    first.open(2, Json(10.into())).await?;
    let choice = |seat| Choice { seat, buyer: "Ada".into() };
    assert!(first.hold(choice(2)).await?.is_some());
    let order = first.once("a").buy(choice(1)).await?.expect("it is free");

    nodes.cut_power(servers.iter().position(|server| server.is_leader()).expect("one leads"));
    tokio::time::sleep(std::time::Duration::from_secs(30)).await;

    assert_eq!(second.once("a").buy(choice(1)).await?, Some(order));
    assert!(second.hold(choice(2)).await?.is_some(), "the first hold has ended");
    Ok(())
}
