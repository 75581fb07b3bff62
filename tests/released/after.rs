//! The declarations of `before.rs`, after the upgrade steps.

use mosaik::{
    Network,
    collections::Topic,
    groups::{Group, GroupKey, OnRivals, Outbox, Quorum},
    tickets::{DryRun, Hs256, Jwt, SharedKey},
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
