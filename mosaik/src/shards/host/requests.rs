//! A host's responses to the requests of `protocol.rs`.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::join_all;
use tokio::time::{Instant, timeout};

use super::{GroupOpening, Holdings, HostState, ReceivedPlan, held::HeldGroup};
use crate::{
    discovery::FAILURE_DOMAIN,
    groups::{Access, Operation, Upgrade, replica::format::Format},
    id::{Digest, PeerId, UniqueId},
    shards::{
        plan::ShardPlan,
        protocol::{
            BackupSource, HostPhase, HostRequest, HostResponse, HostStatus, HostTypes, MailRequest,
            MailStatus,
        },
    },
};

impl HostState {
    pub(super) async fn respond(
        self: Arc<Self>,
        caller: PeerId,
        request: HostRequest,
    ) -> HostResponse {
        let founding_of_groups = self.holdings.lock().founding;
        let is_own = |founding| founding_of_groups == Some(founding);
        match request {
            HostRequest::Found { founding, plan, source } => {
                self.found(caller, founding, plan, source);
            }
            HostRequest::Confirm { founding } if is_own(founding) => {
                // Stored first: with the id, this node's clients begin to write.
                let is_new = !*self.is_founded.borrow();
                if is_new && self.store(founding).await.is_ok() && self.service.adopt(founding) {
                    self.enter(founding);
                }
            }
            HostRequest::Sync { founding, hash, plan } if is_own(founding) => self.sync(hash, plan),
            HostRequest::Lead { founding, group } if is_own(founding) => {
                let core = self.holdings.lock().groups.get(&group).map(|held| held.core.clone());
                if let Some(core) = core {
                    // The caller sees the outcome in its own member.
                    let _ = core.operate(Operation::TransferTo(caller)).await;
                }
            }
            HostRequest::Retire(host) => {
                if let Some(view) = &mut *self.directory.lock() {
                    return HostResponse::Retiring(view.retire(&self.service, host));
                }
            }
            HostRequest::Mail { founding, request } if is_own(founding) => {
                return HostResponse::Mail(self.serve_mail(request).await);
            }
            HostRequest::Route(kind, call) => {
                return HostResponse::Route(self.hosted.shard_of(kind, &call));
            }
            HostRequest::Status
            | HostRequest::Confirm { .. }
            | HostRequest::Sync { .. }
            | HostRequest::Lead { .. }
            | HostRequest::Mail { .. } => {}
        }
        HostResponse::Status(self.status().into())
    }

    /// The only place that lets a member found its group. That permission is not stored.
    fn found(
        &self,
        operator: PeerId,
        founding: UniqueId,
        encoded: Bytes,
        source: Option<BackupSource>,
    ) {
        let service = &self.service;
        let mut holdings = self.holdings.lock();
        let is_empty = self.phase(&holdings) == HostPhase::Empty && service.founding().is_none();
        let Some(plan) = ShardPlan::decode(&encoded, service.size).filter(|_| is_empty) else {
            return;
        };
        if source.is_some_and(|source| source.misfit(service.size, self.splits()).is_some()) {
            return;
        }

        let (name, hosts) = (&service.hosts.name, plan.hosts.len());
        let verb = if source.is_some() { "restores" } else { "founds" };
        tracing::info!("{} {verb} {name} on {hosts} hosts", operator.fmt_short());
        holdings.founding = Some(founding);
        holdings.source = source;
        for (group, holders) in plan.groups() {
            if holders.contains(&service.node().local) {
                self.open(&mut holdings, group, GroupOpening::Found(encoded.clone()));
            }
        }
    }

    fn splits(&self) -> bool {
        self.hosted.splitter(0, 1).is_some()
    }

    /// Takes the directory's plan, even an earlier one: `recover` may have set the directory back.
    fn sync(&self, hash: Digest, encoded: Option<Bytes>) {
        let plan = encoded.and_then(|encoded| ShardPlan::decode(&encoded, self.service.size));
        let plan = plan.map(|plan| self.receive(&plan, hash));

        let mut holdings = self.holdings.lock();
        let known = holdings.plan.take();
        let remark = plan.as_ref().and_then(ReceivedPlan::remark);
        if let Some(remark) = remark
            && known.as_ref().and_then(ReceivedPlan::remark) != Some(remark)
        {
            tracing::warn!("this host of {} {remark}", self.service.hosts.name);
        }

        let plan = plan.or(known.filter(|known| known.hash == hash));
        holdings.plan = plan.map(|plan| ReceivedPlan { confirmed_at: Instant::now(), ..plan });
        self.synced.notify_one();
    }

    fn receive(&self, plan: &ShardPlan, hash: Digest) -> ReceivedPlan {
        let me = self.service.node().local;
        let types = Format::decode(&plan.types);
        ReceivedPlan {
            holders: plan.groups().map(|(_, holders)| holders).collect(),
            is_retired: plan.hosts.iter().any(|host| host.id == me && host.is_retired),
            orders_switch: types.as_ref().is_some_and(|types| types.id() == self.formats.own.id()),
            is_outdated: types.is_some_and(|types| {
                !self.formats.bind(&types).is_ok_and(|binding| binding.earlier.is_none())
            }),
            hash,
            confirmed_at: Instant::now(),
        }
    }

    /// Returns the mail of the shards that this host leads, and that have served the request in time.
    async fn serve_mail(&self, request: MailRequest) -> Vec<(u32, MailStatus)> {
        let limit = self.service.hosts.config.consensus.query_timeout / 2;
        let led = {
            let holdings = self.holdings.lock();
            let led = holdings.groups.iter().filter(|(_, held)| held.leads());
            Vec::from_iter(led.filter_map(|(shard, held)| Some((*shard, held.mail.clone()?))))
        };

        let served = led.into_iter().map(|(shard, mail)| async move {
            Some((shard, timeout(limit, mail.serve(request)).await.ok()??))
        });
        join_all(served).await.into_iter().flatten().collect()
    }

    fn phase(&self, holdings: &Holdings) -> HostPhase {
        let service = &self.service;
        let stores_shards =
            || service.node().groups.stores_closed_group(&format!("{}/", service.hosts.name));
        match holdings.founding {
            Some(id) if *self.is_founded.borrow() => HostPhase::Founded(id),
            Some(id) => {
                let is_open = holdings.groups.values().all(|held| held.core.serves(Access::Write));
                HostPhase::Founding { id, source: holdings.source, is_open }
            }
            None if stores_shards() => HostPhase::Occupied,
            None => HostPhase::Empty,
        }
    }

    fn status(&self) -> HostStatus {
        let service = &self.service;
        let node = service.node();
        let holdings = self.holdings.lock();
        let plan = holdings.plan.as_ref();
        let led = |is_listed: &dyn Fn(u32, &HeldGroup) -> bool| {
            let groups = holdings.groups.iter();
            let listed = groups.filter(|(group, held)| held.leads() && is_listed(**group, held));
            listed.map(|(group, _)| *group).collect()
        };
        let is_settled = |group: u32, held: &HeldGroup| {
            plan.is_some_and(|plan| self.copy_of(held).is_settled(&plan.holders[group as usize]))
        };

        let mut shards = holdings.groups.range(..service.size.shards);
        let types = HostTypes {
            id: self.formats.own.id(),
            is_by_hand: service.hosts.config.upgrade == Upgrade::ByHand,
            are_in_use: shards.any(|(_, held)| held.core.formats().is_upgraded()),
        };

        let me = node.discovery.me();
        let domain = me.label(FAILURE_DOMAIN).filter(|name| !name.is_empty());
        HostStatus {
            size: service.size,
            phase: self.phase(&holdings),
            domain: domain.map(|name| UniqueId::hash(name.as_bytes())),
            build: Digest::hash(node.build.as_bytes()),
            plan: plan.map(|plan| plan.hash),
            settled: led(&is_settled),
            is_broken: holdings.groups.values().any(HeldGroup::is_broken)
                || plan.is_some_and(|plan| plan.is_outdated),
            types,
            needs_backup: service.needs_backup,
            splits: self.splits(),
            unrestored: led(&|_, held| held.core.awaits_restore()),
        }
    }
}
