//! The parts that make a deployment confidential: simulated machines, a governed policy and the bank's zone.

use mosaik::{
    Network,
    groups::GroupBuilder,
    network::NetworkBuilder,
    tickets::{EdDsaSigningKey, PolicyDocument, TrustZone},
};
use mosaik_extended_tests::ledger::staff;
use simulated_tee::{SimulatedMachine, tdx::Domain};

const POLICY: &str = "campaign.images";
const ZONE: &str = "bank";
/// The image of the first release, and that of outsiders.
pub(super) const FIRST_IMAGE: u8 = 1;
pub(super) const FOREIGN_IMAGE: u8 = 0;

fn release_key() -> EdDsaSigningKey {
    EdDsaSigningKey::from_bytes([1; 32])
}

pub(super) fn document(epoch: u64, images: &[u8]) -> PolicyDocument {
    let image = |image| serde_json::json!({ "mrtd": format!("{image:02x}").repeat(48) });
    let images = Vec::from_iter(images.iter().map(image));
    let rules =
        serde_json::json!({ "policy": POLICY, "epoch": epoch, "tdx": { "images": images } });
    PolicyDocument::sign(&rules.to_string(), release_key()).expect("the rules are valid")
}

/// The flag names the first document for good, so a machine learns later ones from its peers and its disk.
pub(super) fn configure(builder: NetworkBuilder) -> NetworkBuilder {
    let builder = builder.confidential(async || Ok::<_, std::io::Error>([7; 32]));
    builder.with_policy(document(1, &[FIRST_IMAGE]))
}

/// Does what the program's `main` does on a machine with this image.
pub(super) async fn attest(node: &Network, image: u8) {
    let tee = Domain { mrtd: [image; 48], ..Domain::default() }.host(node);
    let images =
        tee.governed(POLICY, [release_key().verifying_key()]).with_tdx(Domain::validator());
    node.zones().define(TrustZone::new(ZONE).require(images).operators(staff()));
    tee.install_own_ticket().await.expect("the machine makes evidence");
}

/// Returns the option that puts the bank into its zone, if the node has that.
pub(super) fn zone_of(node: &Network) -> impl FnOnce(GroupBuilder<'_>) -> GroupBuilder<'_> + use<> {
    let is_confidential = node.zones().get(ZONE).is_some();
    move |bank| if is_confidential { bank.zone(ZONE) } else { bank }
}
