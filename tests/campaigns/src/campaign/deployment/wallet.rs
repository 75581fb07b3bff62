//! The sharded service, its load, and its procedures.

use std::{collections::BTreeMap, time::Duration};

use anyhow::{Context, Result, ensure};
use mosaik::{
    Network,
    groups::GroupKey,
    imbl::OrdMap,
    inspect::ServiceBackup,
    network::NetworkBuilder,
    shards::{Error, Mail, ShardHost, ShardedClientOf},
};
use mosaik_extended_tests::ledger::staff;
use tokio::{
    io::{AsyncReadExt, duplex},
    sync::Mutex,
    time::sleep,
};

use super::{
    Place,
    journal::{Journal, Service},
    run::DeploymentRun,
};
use crate::secs;

const NAME: &str = "campaign.wallet";
const SHARDS: u32 = 4;
const ACCOUNTS: u64 = 11;

fn key() -> GroupKey {
    GroupKey::from_secret("the wallet's key")
}

#[mosaik::group_state("campaign.wallet", quorum = 3, shards = SHARDS, key = u64, require_ticket = staff())]
#[derive(Clone, Default)]
struct Wallet {
    /// The number of transfers between two accounts, as sent and as received.
    sent: OrdMap<(u64, u64), u64>,
    received: OrdMap<(u64, u64), u64>,
    /// The credits that did not follow the previous one of their pair.
    disordered: u64,
    mail: Mail<Self>,
}

#[mosaik::group_state]
impl Wallet {
    #[key(from)]
    pub fn transfer(&mut self, from: u64, to: u64) {
        let number = self.sent.entry((from, to)).or_default();
        *number += 1;
        self.mail.credit(from, to, *number);
    }

    #[mail(to)]
    fn credit(&mut self, from: u64, to: u64, number: u64) {
        let last = self.received.insert((from, to), number).unwrap_or(0);
        self.disordered += u64::from(number != last + 1);
    }

    pub fn audit(&self) -> [u64; 3] {
        [self.sent.values().sum(), self.received.values().sum(), self.disordered]
    }
}

/// Returns a host, and the work of its client.
pub(super) fn start(
    node: &Network,
    place: Place,
    journal: Journal,
) -> (ShardHost, impl Future<Output = ()> + use<>) {
    let wallet = node.shards().client::<Wallet>(key());
    (node.shards().host::<Wallet>(key()), transfer(wallet, place, journal))
}

async fn transfer(wallet: ShardedClientOf<Wallet>, place: Place, journal: Journal) {
    while !journal.lock().is_load_over {
        let id = journal.lock().next_id();
        if wallet.transfer(id % ACCOUNTS, id / ACCOUNTS % ACCOUNTS).await.is_ok() {
            journal.lock().on_served(place, Service::Transfers);
        }
        sleep(Duration::from_millis(500)).await;
    }
}

impl DeploymentRun {
    async fn operator(&self) -> Network {
        self.fleet.lock().await.operator().clone()
    }

    /// An operator begins nothing in a wallet that lacks a host. Returns false if the plan has no wallet.
    async fn until_hosts_are_ready(&self) -> Result<bool> {
        if !self.fleet.lock().await.machines.contains_key(&Place::Host(0)) {
            return Ok(false);
        }
        for place in Place::HOSTS {
            self.until_ready(place).await?;
        }
        Ok(true)
    }

    pub(super) async fn found_wallet(&self) -> Result<()> {
        for place in Place::HOSTS {
            self.fleet.lock().await.add(place, NetworkBuilder::join_only).await;
        }
        Ok(self.operator().await.shards().found(NAME, key(), 3, secs(60)).await?)
    }

    pub(super) async fn replace_host(&self, place: Place) -> Result<()> {
        if !self.until_hosts_are_ready().await? {
            return Ok(());
        }
        let dead = self.lose(place).await?;
        self.fleet.lock().await.add(place, NetworkBuilder::join_only).await;

        let operator = self.operator().await;
        self.until(async || Ok(operator.shards().retire(NAME, key(), dead, secs(30)).await?)).await
    }

    pub(super) async fn restore_wallet(&self) -> Result<()> {
        if !self.until_hosts_are_ready().await? {
            return Ok(());
        }
        let backup = async || {
            let readers = Mutex::new(BTreeMap::new());
            let create = async |shard| {
                let (writer, reader) = duplex(usize::MAX);
                readers.lock().await.insert(shard, reader);
                Ok(writer)
            };
            let manifest =
                self.inspector.backup_service(&ServiceBackup::new(NAME, key()), create).await?;

            let mut files = Vec::new();
            for mut reader in readers.into_inner().into_values() {
                reader.read_to_end(files.push_mut(Vec::new())).await?;
            }
            Ok((manifest, files))
        };
        let (manifest, files) = self.until(backup).await?;

        for place in Place::HOSTS {
            self.lose(place).await?;
        }
        self.add_hosts_for_restore().await;
        self.until(async || {
            let open = async |file| Ok(&files[file as usize][..]);
            match self.inspector.restore_service(&manifest, key(), 3, secs(10), open).await {
                // An interrupted attempt has taken effect.
                Err(Error::Refused(why)) if why.contains("runs already") => Ok(()),
                Err(Error::Refused(why)) if why.contains("empty") => {
                    for place in Place::HOSTS {
                        self.lose(place).await?;
                    }
                    self.add_hosts_for_restore().await;
                    Err(Error::Refused(why).into())
                }
                restored => Ok(restored?),
            }
        })
        .await
    }

    async fn add_hosts_for_restore(&self) {
        for place in Place::HOSTS {
            self.fleet.lock().await.add(place, |flags| flags.await_restore(NAME)).await;
        }
    }

    /// Checks that each transfer has arrived once, and in order.
    pub(super) async fn check_wallet(&self) -> Result<()> {
        let wallet = self.operator().await.shards().client::<Wallet>(key());
        self.until(async || {
            let audits = wallet.audit().await.ok().context("a shard is offline")?;
            let [sent, received, disordered] = [0, 1, 2].map(|at| audits.iter().map(|audit| audit[at]).sum::<u64>());
            ensure!(
                sent > 0 && sent == received && disordered == 0,
                "{sent} transfers were sent, and {received} received, {disordered} of them out of order"
            );
            Ok(())
        })
        .await
    }
}
