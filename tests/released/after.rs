//! The declarations of `before.rs`, after the upgrade steps.

use mosaik::{
    Group, Network,
    collections::{CollectionConfig, Topic},
    groups::{GroupKey, Keep, OnRivals, Outbox, Quorum},
    tickets::{DryRun, Hs256, Jwt, SharedKey, Snp, TrustZone},
};
use simulated_tee::{
    SimulatedMachine,
    snp::{self, Guest},
};

pub const ISSUER: Hs256 = Hs256::new([7; 32]);

/// Names no audience, while the nodes' tokens have one.
fn staff() -> Jwt {
    Jwt::with_key(ISSUER).allow_non_expiring().allow_any_audience()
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
    let builder = builder.with_quorum(Quorum::Elastic).on_rivals(OnRivals::KeepWinner);
    builder.with_state_machine(Purse::default()).join()
}

#[mosaik::replicated("steps.cache", quorum = elastic)]
pub struct Cache {
    pub writes: Vec<u8>,
}

#[mosaik::group_state("steps.mailer", quorum = 3, clients = customers(), require_ticket = DryRun(staff()))]
#[derive(Clone, Default)]
pub struct Mailer {
    #[outbox(keep = "64 MiB")]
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
    #[topic(keep = "64 MiB")]
    pub orders: Topic<u8>,
}

#[mosaik::function("steps.ping", caller(require_ticket = staff()))]
pub async fn ping() {}

pub fn open_news(network: &Network) -> Topic<u8> {
    Topic::new_with_config(
        network,
        "steps.news",
        CollectionConfig::default().keep(Keep::Bytes(64 << 20)),
    )
}

pub async fn attest(network: &Network) -> anyhow::Result<()> {
    let guest = Guest::default();
    let snp = Snp::new().require_measurement(guest.measurement).accept_root(snp::root())?;
    let snp = snp.allow_unmeasured_image().allow_any_tcb().allow_missing_revocation_lists();
    network.zones().define(TrustZone::new("vault").require(snp));
    guest.host(network).attest_stored_key().install_own_ticket().await?;
    Ok(())
}

#[mosaik::group_state("released-service::Vault", quorum = 3, zone = "vault", storage = "memory")]
#[derive(Clone, Default)]
pub struct Vault(u64);

#[mosaik::group_state]
impl Vault {
    pub fn add(&mut self) -> u64 {
        self.0 += 1;
        self.0
    }
}
