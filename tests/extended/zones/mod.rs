//! Trust zones and sealed values, among nodes on simulated confidential machines.

mod confidential;
mod functions;
mod governed;
mod groups;
mod marker;
mod panics;
mod refusals;
mod renewals;
mod stored;
mod streams;

use mosaik::{
    Network,
    tickets::{Sealed, SharedKey, TrustZone},
};
use mosaik_tests::{eventually, secs};
use simulated_tee::{SimulatedMachine, cca::Realm, tdx::Domain};
use tokio::time::{sleep, timeout};

type Secret = Sealed<String>;

fn billing() -> TrustZone {
    TrustZone::new("billing").require(Domain::validator()).or(Realm::validator())
}

fn secret(text: &str) -> Secret {
    billing().seal(text.to_owned())
}

fn foreign_secret() -> Secret {
    TrustZone::new("billing").require(SharedKey::new("another policy")).seal("foreign".to_owned())
}

/// Attests the members, on both platforms in turn. Outsiders know the zone, and run another program.
async fn attest(members: &[Network], outsiders: &[&Network]) {
    for (index, node) in members.iter().enumerate() {
        let tee =
            if index % 2 == 0 { Domain::default().host(node) } else { Realm::default().host(node) };
        tee.install_own_ticket().await.unwrap();
        node.zones().define(billing());
    }
    for node in outsiders {
        Domain { mrtd: [9; 48], ..Domain::default() }
            .host(node)
            .install_own_ticket()
            .await
            .unwrap();
        node.zones().define(billing());
    }
}

/// Replaces the ticket of a node by one that is not renewed.
async fn expire_after(node: &Network, seconds: u64) {
    let ticket = node.tee().with_lifetime(secs(seconds)).ticket().await.unwrap();
    node.discovery().replace_ticket(ticket).unwrap();
}

#[test]
fn digest_covers_name_and_policy_but_not_their_order() {
    let [a, b] = ["a", "b"].map(|key| move || SharedKey::new(key));
    let zone = || TrustZone::new("zone");
    let either = zone().require(a()).or(b()).digest();
    assert_eq!(either, zone().require(b()).or(a()).digest());
    for other in [
        zone().require(a()).require(b()),
        zone().require(a()),
        TrustZone::new("other").require(a()).or(b()),
    ] {
        assert_ne!(either, other.digest());
    }
}
