//! The task by which a host follows the directory's plan.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use futures::{FutureExt, StreamExt, future::BoxFuture, stream::FuturesUnordered};
use tokio::time::sleep;

use super::{GroupOpening, Holdings, HostState, ReceivedPlan, STEP_PAUSE, held::HeldGroup};
use crate::{
    groups::{Access, MemberState, Operation},
    id::{PeerId, UniqueId},
    shards::{
        placement::{LocalCopy, PlacementStep, next_step},
        protocol::HostRequest,
        service::Service,
    },
};

/// The pause after a failure.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// The time after its last word from the directory for which a host follows its plan. One that is cut off from
/// the directory would otherwise join, again and again, a group that has evicted it.
const PLAN_LIFETIME: Duration = Duration::from_secs(15);

impl HostState {
    pub(super) fn copy_of(&self, held: &HeldGroup) -> LocalCopy {
        let seen = held.core.condition();
        LocalCopy {
            is_stored: self.service.node().groups.is_stored(&held.core.config().id),
            leader: seen.leader.filter(|_| seen.serves(Access::Replica)),
            members: held.core.member_list(),
        }
    }

    /// Stores the founding id that the service finds, and then follows the plan.
    pub(super) async fn run(self: Arc<Self>) {
        let founding = self.service.founded().await;
        while !*self.is_founded.borrow() {
            match self.store(founding).await {
                Ok(()) => self.enter(founding),
                Err(_) => sleep(RETRY_PAUSE * 10).await,
            }
        }

        let mut steps = FuturesUnordered::new();
        let mut busy = BTreeSet::new();
        loop {
            let (started, is_settled) = self.follow_plan(founding, &busy);
            for (group, step) in started {
                busy.insert(group);
                steps.push(step.map(move |()| group));
            }

            tokio::select! {
                () = self.synced.notified() => {}
                Some(group) = steps.next() => drop(busy.remove(&group)),
                () = sleep(STEP_PAUSE), if !is_settled => {}
            }
        }
    }

    /// Takes the next step for each group that is not `busy`. Returns the steps that take time, and true if
    /// nothing is left to do until the directory's next word.
    fn follow_plan(
        &self,
        founding: UniqueId,
        busy: &BTreeSet<u32>,
    ) -> (Vec<(u32, BoxFuture<'static, ()>)>, bool) {
        let service = &self.service;
        let me = service.node().local;
        let mut holdings = self.holdings.lock();
        let Holdings { groups, plan, .. } = &mut *holdings;

        // An evicted member has ended, and deleted its files. One that has failed stays, and reports that.
        groups.retain(|_, held| !held.core.is_leaving() || held.core.failure().is_some());
        for held in groups.values_mut() {
            held.joins_since.take_if(|_| held.core.serves(Access::Call));
        }
        let is_current = |plan: &&ReceivedPlan| plan.confirmed_at.elapsed() < PLAN_LIFETIME;
        let plan = plan.as_ref().filter(is_current).filter(|plan| !plan.is_outdated);
        let Some(plan) = plan.filter(|_| !service.is_stopping()) else { return (Vec::new(), true) };

        let mut started = Vec::new();
        let mut lacking = Vec::new();
        let mut is_settled = true;
        for (group, planned) in (0..).zip(&plan.holders) {
            let held = groups.get(&group);
            let copy = held.map(|held| self.copy_of(held));
            is_settled &= copy.as_ref().is_none_or(|copy| copy.is_settled(planned));

            match (next_step(me, planned, copy.as_ref()), held) {
                _ if busy.contains(&group) => {}
                (Some(PlacementStep::Join), _) => lacking.push(group),
                (Some(PlacementStep::Close), _) => drop(groups.remove(&group)),
                (Some(PlacementStep::Evict(peer)), Some(held)) => {
                    started.push((group, evict(held.core.clone(), peer).boxed()));
                }
                (Some(PlacementStep::RequestLead(leader)), _) => {
                    let request = HostRequest::Lead { founding, group };
                    started.push((group, request_lead(service.clone(), leader, request).boxed()));
                }
                (_, Some(held))
                    if plan.orders_switch && held.leads() && !held.core.formats().is_upgraded() =>
                {
                    started.push((group, switch_types(held.core.clone()).boxed()));
                }
                _ => {}
            }
        }

        if !groups.values().any(HeldGroup::is_receiving)
            && let Some(group) = self.most_urgent(founding, &lacking, &plan.holders)
        {
            self.open(&mut holdings, group, GroupOpening::Join);
        }
        (started, is_settled && lacking.is_empty())
    }

    /// Returns the group with the fewest members on hosts that stay, so that repairs come first.
    fn most_urgent(
        &self,
        founding: UniqueId,
        groups: &[u32],
        holders: &[Vec<PeerId>],
    ) -> Option<u32> {
        let catalog = self.service.node().discovery.catalog();
        let planned = BTreeSet::from_iter(holders.iter().flatten());
        groups.iter().copied().min_by_key(|group| {
            // A dead host stays in the catalog, but not in the plan.
            let id = self.service.group_id(founding, *group);
            let members = catalog.peers().filter(|peer| peer.groups().contains(&id));
            members.filter(|peer| planned.contains(peer.id())).count()
        })
    }
}

async fn evict(core: Arc<MemberState>, peer: PeerId) {
    if let Err(error) = core.operate(Operation::Evict(peer)).await {
        tracing::debug!(%error, "{} has not evicted {} yet", core.config().title.name, peer.fmt_short());
    }
    // It may have failed at once, for lack of a learner that can take the vote.
    sleep(STEP_PAUSE).await;
}

async fn switch_types(core: Arc<MemberState>) {
    if let Err(error) = core.operate(Operation::Upgrade).await {
        tracing::debug!(%error, "{} has not switched yet", core.config().title.name);
    }
    sleep(RETRY_PAUSE).await;
}

async fn request_lead(service: Arc<Service>, leader: PeerId, request: HostRequest) {
    if let Err(error) = service.hosts.call(leader, &request).await {
        tracing::debug!(%error, "{} has not passed on its leadership", leader.fmt_short());
    }
    sleep(RETRY_PAUSE).await;
}
