//! The chapter on confidential services. The example `auction` runs the same steps.

use mosaik::{
    imbl::OrdMap,
    network::StorageKey,
    tickets::{EdDsa, Jwt},
};

const RELEASE_KEYS: [EdDsa; 0] = [];

fn on_call() -> Jwt {
    Jwt::with_key(mosaik::tickets::EdDsaSigningKey::from_bytes([2; 32]).verifying_key())
}

async fn fetch_key() -> anyhow::Result<StorageKey> {
    anyhow::bail!("no key service")
}

async fn gateway() {}

async fn book() {}

use mosaik::{
    Network,
    tickets::{Sealed, TrustZone},
};

#[mosaik::main("auction", roles(gateway = 2, book = 3), storage_key = fetch_key)]
async fn main(network: Network) -> anyhow::Result<()> {
    let images = network.tee().governed("auction.images", RELEASE_KEYS);
    network.zones().define(TrustZone::new("bids").require(images).operators(on_call()));
    network.tee().install_own_ticket().await?;
    Ok(())
}

#[mosaik::group_state("auction.book", zone = "bids", quorum = 3, storage = "disk")]
#[derive(Clone, Default)]
pub struct Book {
    bids: OrdMap<u64, Sealed<String>>,
}

#[mosaik::group_state]
impl Book {
    pub fn place(&mut self, id: u64, bid: Sealed<String>) {
        self.bids.insert(id, bid);
    }
}
