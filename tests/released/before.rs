//! One declaration for each row of the changelog's table of upgrade steps, as written for the last release.
//! `after.rs` differs from it by those steps.

use mosaik::{Group, Network, collections::{CollectionConfig, Topic}, groups::{GroupKey, Outbox}, tickets::{Hs256, Jwt, SharedKey, Snp, TrustZone}};
use simulated_tee::{
    SimulatedMachine,
    snp::{self, Guest},
};

pub const ISSUER: Hs256 = Hs256::new([7; 32]);

/// Names no audience, while the nodes' tokens have one.
fn staff() -> Jwt {
    Jwt::with_key(ISSUER).allow_non_expiring()
}

fn customers() -> SharedKey {
    SharedKey::new("00112233445566778899aabbccddeeff")
}

#[mosaik::group_state("steps.purse", quorum = 3)]
#[derive(Clone, Default)]
pub struct Purse(pub u64);

#[mosaik::group_state]
impl Purse {
    pub fn add(&mut self) {
        self.0 += 1;
    }
}

pub fn join_purse(network: &Network) -> Group<Purse> {
    let builder = network.groups().with_key(GroupKey::from_secret("steps"));
    builder.with_state_machine(Purse::default()).join()
}

#[mosaik::replicated("steps.cache")]
pub struct Cache {
    pub writes: Vec<u8>,
}

#[mosaik::group_state("steps.mailer", quorum = 3, clients = customers())]
#[derive(Clone, Default)]
pub struct Mailer {
    #[outbox]
    mails: Outbox<u8>,
}

#[mosaik::group_state]
impl Mailer {
    pub fn mail(&mut self) -> usize {
        self.mails.push(0);
        self.mails.len()
    }
}

#[mosaik::replicated("steps.office", quorum = 3, require_ticket = staff())]
pub struct Office {
    #[topic]
    pub orders: Topic<u8>,
}

#[mosaik::function("steps.ping", require_ticket = staff())]
pub async fn ping() {}

pub fn open_news(network: &Network) -> Topic<u8> {
    Topic::new_with_config(network, "steps.news", CollectionConfig::default())
}

pub async fn attest(network: &Network) -> anyhow::Result<()> {
    let guest = Guest::default();
    let snp = Snp::new().require_measurement(guest.measurement).accept_root(snp::root())?;
    network.zones().define(TrustZone::new("vault").require(snp));
    guest.host(network).install_own_ticket().await?;
    Ok(())
}

#[mosaik::group_state(quorum = 3, zone = "vault")]
#[derive(Clone, Default)]
pub struct Vault(u64);

#[mosaik::group_state]
impl Vault {
    pub fn add(&mut self) -> u64 {
        self.0 += 1;
        self.0
    }
}
