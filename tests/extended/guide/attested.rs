//! The chapter on attested peers.

async fn on_hardware(network: mosaik::Network, cache_directory: &str) -> anyhow::Result<()> {
    use mosaik::{tee::Endorsements, tickets::Tdx};

    // Show a ticket; the node renews it.
    let endorsements = Endorsements::open(cache_directory)?;
    network.tee().set_endorsements(endorsements.clone());
    network.tee().install_own_ticket().await?;

    // Serve only peers with this machine's firmware, configuration and image.
    let same_boot = Tdx::from_local()?.with_endorsements(endorsements);
    let producer = network.streams().producer::<String>().require_ticket(same_boot).build()?;
    producer.send("attested".into()).await?;
    Ok(())
}

#[test]
fn the_table_of_refusals_is_the_one_in_the_code() {
    let code = include_str!("../../../mosaik/src/tickets/tee/refusal.rs");
    let (_, table) =
        include_str!("../../../mosaik/docs/attested.md").split_once("## Refusals").unwrap();
    let in_code: Vec<&str> = code.lines().filter_map(|line| line.split('"').nth(1)).collect();
    let rows = table.lines().filter_map(|line| line.strip_prefix("| `")?.split('`').next());
    assert_eq!(rows.collect::<Vec<_>>(), in_code);
}
