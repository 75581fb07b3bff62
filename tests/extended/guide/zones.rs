//! The examples of the chapter on trust zones.

use mosaik::Network;
use simulated_tee::{SimulatedMachine, snp::Guest, tdx::Domain};

use mosaik::tickets::{Sealed, TrustZone};

#[mosaik::stream("billing.cards", zone = "billing")]
#[derive(Debug)]
struct Card(Sealed<String>);

#[mosaik::network_test(sim)]
async fn runs(network: Network, there: Network) -> anyhow::Result<()> {
    let (tdx, snp) = (Domain::validator(), Guest::validator());
    Domain::default().host(&network);

    // On each node, before it uses the zone:
    let billing = TrustZone::new("billing").require(tdx).or(snp);
    network.zones().define(billing.clone());
    network.tee().install_own_ticket().await?;

    there.zones().define(billing.clone());
    Guest::default().host(&there).install_own_ticket().await?;
    let mut consumer = Card::consumer(&there);

    let cards = Card::producer(&network);
    cards.send(Card(billing.seal("4111 1111 1111 1234".to_owned()))).await?;

    let Card(number) = consumer.recv().await.unwrap();
    assert_eq!(format!("{number:?}"), r#"Sealed("billing")"#);
    let last_digits = number.map(|number| number[15..].to_owned());
    assert_eq!(last_digits.declassify("printed on the receipt"), "1234");
    Ok(())
}
