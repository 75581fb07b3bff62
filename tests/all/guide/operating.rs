//! The examples of the chapter on operating a network.

use mosaik::Network;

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
