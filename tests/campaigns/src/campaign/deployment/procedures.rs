//! The guide's procedures, as an operator performs them with the `mosaik` command.

use std::collections::BTreeSet;

use anyhow::{Context, Result, ensure};
use mosaik::{
    GroupId, PeerId,
    groups::{Consistency, GroupKey, KeptResponses},
    inspect::FailureKind,
    inspect::InspectError,
    inspect::InspectRefusal,
    network::{NetworkBuilder, RotatedKeys},
    testing::Faults,
    tickets::PolicyDocument,
};
use tokio::time::sleep;

use super::{Place, Procedure, bank, confidential, fleet::Release, run::DeploymentRun};
use crate::secs;

const NEW_KEY: &str = "the bank's second key";

impl DeploymentRun {
    pub(super) async fn perform(&self, procedure: Procedure) -> Result<()> {
        // An operator begins nothing in a bank that lacks a member.
        let members = self.fleet.lock().await.members();
        for member in members {
            self.until_ready(member).await?;
        }

        match procedure {
            Procedure::RollOutFix => self.roll_out(|release| release.build += 1).await,
            Procedure::RollOutTypes => {
                self.roll_out(|release| {
                    (release.build, release.has_new_types) = (release.build + 1, true)
                })
                .await
            }
            Procedure::Scale => self.scale().await,
            Procedure::Replace(member) => self.replace(Place::Member(member)).await,
            Procedure::Restore => self.restore().await,
            Procedure::Recover(survivor) => self.recover(Place::Member(survivor)).await,
            Procedure::Rotate => self.rotate().await,
            Procedure::Scrub => self.scrub().await,
            Procedure::RollOutImage => self.roll_out_image().await,
            Procedure::ReplaceHost(host) => self.replace_host(Place::Host(host)).await,
            Procedure::RestoreWallet => self.restore_wallet().await,
        }
    }

    async fn roll_out_image(&self) -> Result<()> {
        let Some(old) = self.fleet.lock().await.release.image else { return Ok(()) };
        self.publish(&confidential::document(2, &[old, old + 1])).await?;
        self.roll_out(|release| {
            (release.build, release.image) = (release.build + 1, Some(old + 1))
        })
        .await?;
        self.publish(&confidential::document(3, &[old + 1])).await
    }

    /// `mosaik policy publish`, until all nodes that run have adopted the document.
    async fn publish(&self, document: &PolicyDocument) -> Result<()> {
        self.fleet.lock().await.operator().discovery().replace_ticket(document.ticket())?;
        self.until(async || {
            let peers = Vec::from_iter(
                self.fleet.lock().await.running().map(|(_, node)| node.local().id()),
            );
            for peer in peers {
                let policies = self.inspector.status(peer).await?.attestation.policies;
                let epoch = policies.get(document.policy()).map(|policy| policy.epoch);
                ensure!(epoch == Some(document.epoch()), "{} is at {epoch:?}", peer.fmt_short());
            }
            Ok(())
        })
        .await
    }

    async fn roll_out(&self, change: impl FnOnce(&mut Release)) -> Result<()> {
        let mut fleet = self.fleet.lock().await;
        change(&mut fleet.release);
        let hosts = Vec::from_iter(
            Place::HOSTS.into_iter().filter(|host| fleet.machines.contains_key(host)),
        );
        drop(fleet);

        for place in Place::MEMBERS.into_iter().chain(Place::OTHERS).chain(hosts) {
            let mut fleet = self.fleet.lock().await;
            let release = fleet.release;
            let machine = fleet.machines.get_mut(&place).context("a place is empty")?;
            machine.release = release;

            // One that is down starts with the new release when it returns.
            if machine.program.is_some() {
                fleet.restart(place).await;
            }
            drop(fleet);
            self.until_ready(place).await?;
        }
        Ok(())
    }

    async fn scale(&self) -> Result<()> {
        let place = Place::Member(3);
        self.fleet.lock().await.add(place, NetworkBuilder::join_only).await;
        self.until_ready(place).await?;
        sleep(secs(10)).await;

        let stopped = self.stop_for_good(place).await?;
        self.remove(stopped).await
    }

    async fn replace(&self, place: Place) -> Result<()> {
        let dead = self.lose(place).await?;
        self.fleet.lock().await.add(place, NetworkBuilder::join_only).await;
        self.remove(dead).await?;
        self.until_ready(place).await
    }

    async fn restore(&self) -> Result<()> {
        let saved = self.journal.lock().acknowledged();
        let backup = self
            .until(async || {
                let (leader, group) = self.leader().await?;
                let (mut backup, key) = (Vec::new(), self.key.get());
                self.inspector
                    .backup(leader, group, &key, Consistency::Strong, &mut backup, drop)
                    .await?;
                Ok(backup)
            })
            .await?;
        sleep(secs(10)).await;

        for place in Place::MEMBERS {
            self.lose(place).await?;
        }
        self.journal.lock().on_rollback(saved);
        for place in Place::MEMBERS {
            self.fleet.lock().await.add(place, |flags| flags.await_restore(bank::NAME)).await;
        }

        self.until(async || {
            let (leader, group) = self.leader().await?;
            match self.inspector.restore(leader, group, &self.key.get(), &backup[..], drop).await {
                // An interrupted attempt has taken effect, or else the checks find the loss.
                Err(InspectError::Refused(InspectRefusal::Failed(_, FailureKind::NotNew))) => {
                    Ok(())
                }
                restored => Ok(restored.map(drop)?),
            }
        })
        .await
    }

    async fn recover(&self, survivor: Place) -> Result<()> {
        let lost = Place::MEMBERS.into_iter().filter(|place| *place != survivor);
        for place in lost.clone() {
            self.lose(place).await?;
        }
        let books = self.fleet.lock().await.books(survivor).unwrap_or_default();
        self.journal.lock().on_rollback(BTreeSet::from_iter(books.payments.into_keys()));

        let peer = self.fleet.lock().await.id(survivor);
        self.until(async || {
            let bank = self.status().await?;
            // The attempt before may have taken effect. A leader stays online for a lease.
            if bank.is_online && bank.votes == 1 {
                return Ok(());
            }
            Ok(self.inspector.recover(peer, bank.id, &self.key.get()).await?)
        })
        .await?;

        for place in lost {
            self.fleet.lock().await.add(place, NetworkBuilder::join_only).await;
        }
        Ok(())
    }

    async fn rotate(&self) -> Result<()> {
        let new = RotatedKeys::new(NEW_KEY);
        for keys in [new.with_original(), new] {
            self.roll_out(|release| release.rotated_keys = Some(keys)).await?;
            self.key.set(GroupKey::from_secret(NEW_KEY));
        }
        Ok(())
    }

    async fn scrub(&self) -> Result<()> {
        self.until(async || {
            let (leader, group) = self.leader().await?;
            let key = self.key.get();
            let report = self.inspector.scrub(leader, group, &key, KeptResponses::Keep).await?;

            // Lost machines stay pending, since only their owner can erase their disks.
            let fleet = self.fleet.lock().await;
            for member in fleet.members() {
                ensure!(report.scrubbed.contains(&fleet.id(member)), "{member:?}: {report:?}");
            }
            Ok(())
        })
        .await
    }

    /// Ends a machine without a word, and for good.
    pub(super) async fn lose(&self, place: Place) -> Result<PeerId> {
        let mut fleet = self.fleet.lock().await;
        let peer = fleet.id(place);
        let machine = fleet.machines.remove(&place).context("a place is empty")?;
        fleet.nodes.crash(machine.node);
        Ok(peer)
    }

    async fn stop_for_good(&self, place: Place) -> Result<PeerId> {
        let fleet = self.fleet.lock().await;
        fleet.nodes[fleet.machines[&place].node].clone().shutdown().await;
        drop(fleet);
        self.lose(place).await
    }

    /// `mosaik remove`, until the bank no longer lists the node.
    async fn remove(&self, peer: PeerId) -> Result<()> {
        self.until(async || {
            let bank = self.status().await?;
            let leader =
                bank.leader.filter(|_| bank.is_online).context("the bank has no leader")?;
            let is_listed = bank.members.iter().any(|member| member.peer == peer);
            if is_listed {
                self.inspector.evict(leader, bank.id, &self.key.get(), peer).await?;
            }
            ensure!(!is_listed, "the bank still lists {}", peer.fmt_short());
            Ok(())
        })
        .await
    }

    async fn leader(&self) -> Result<(PeerId, GroupId)> {
        let bank = self.status().await?;
        Ok((bank.leader.context("the bank has no leader")?, bank.id))
    }
}
