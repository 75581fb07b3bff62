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

/// A hook holds for a whole process, so this test runs itself in another.
#[test]
fn own_hook_prints_only_the_place_of_a_panic() {
    if std::env::var_os("GUIDE_SETS_HOOK").is_some() {
        std::panic::set_hook(Box::new(|panic| eprintln!("panicked at {:?}", panic.location())));
        panic!("a bid of 4711");
    }

    let mut child = std::process::Command::new(std::env::current_exe().unwrap());
    child.args(["own_hook_prints_only_the_place", "--nocapture"]).env("GUIDE_SETS_HOOK", "1");
    let errors = String::from_utf8(child.output().unwrap().stderr).unwrap();
    assert!(errors.contains("zones.rs") && !errors.contains("a bid of"), "{errors}");
}
