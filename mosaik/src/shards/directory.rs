//! The directory: a group that holds the plan. Its leader watches the hosts, changes the plan, and sends it
//! to them.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use futures::{
    FutureExt, StreamExt,
    future::{BoxFuture, join_all},
    stream::FuturesUnordered,
};
use tokio::time::{Instant, sleep};

use super::{
    plan::{BalancePause, HostSurvey, ShardPlan},
    protocol::{HostCaller, HostPhase, HostRequest, HostStatus, Retirement},
    service::Service,
};
use crate::{
    groups::{
        ApplyContext, Group, StateMachine,
        handles::{group::CommandSender, link::CommandMode},
        member::typed::TypedMember,
        replica::format::{Format, FormatId},
        services::timers::{Schedule, run_on_leader},
    },
    id::{Digest, PeerId, UniqueId},
    schema::{DecodeError, EncodeError},
    util::sync::Mutex,
};

/// The pause between two rounds of requests to all hosts.
const ROUND_PAUSE: Duration = Duration::from_secs(1);

/// The encoded plan. The leader computes it, so that members of different releases apply the same.
#[derive(Clone, Debug, Default)]
pub(super) struct Directory(pub(super) Bytes);

impl StateMachine for Directory {
    /// The hash of the plan that it replaces, and the new plan.
    type Command = ([u8; 32], Bytes);
    type Response = ();
    type Query = ();
    type QueryResult = ();

    fn signature(&self) -> UniqueId {
        UniqueId::from("mosaik.directory")
    }

    fn apply(&mut self, (replaced, plan): Self::Command, _: &ApplyContext) {
        if *Digest::hash(&self.0).as_bytes() == replaced {
            self.0 = plan;
        }
    }

    fn query(&self, (): ()) {}

    fn snapshot(&self) -> Result<Bytes, EncodeError> {
        Ok(self.0.clone())
    }

    fn restore(bytes: &[u8]) -> Result<Self, DecodeError> {
        Ok(Self(Bytes::copy_from_slice(bytes)))
    }
}

/// The result of the leader's last round; `None` on a host that does not lead the directory.
pub(super) type SharedDirectoryView = Arc<Mutex<Option<DirectoryView>>>;

pub(super) struct DirectoryView {
    plan: ShardPlan,
    survey: HostSurvey,
    /// The groups whose members are not known to be those of `plan`, and those that the next plan changes.
    pub(super) moving: Vec<u32>,
    /// Set if a host waits for its share.
    pub(super) pause: Option<BalancePause>,
}

impl DirectoryView {
    /// Has the next round retire a host, and returns the progress of that.
    pub(super) fn retire(&mut self, service: &Service, host: PeerId) -> Retirement {
        let listed = self.plan.hosts.iter().find(|listed| listed.id == host);
        let is_retired = listed.is_none_or(|listed| listed.is_retired);

        if !is_retired && !self.survey.retiring.contains(&host) {
            let remaining = self.plan.hosts.iter().filter(|other| {
                other.id != host
                    && !other.is_retired
                    && !self.survey.retiring.contains(&other.id)
                    && self.survey.responding.contains_key(&other.id)
            });
            let remaining = remaining.count() as u32;
            if remaining < service.size.copies {
                return Retirement::BelowQuorum(remaining);
            }
            self.survey.retiring.insert(host);
        }

        // The host may still be a member of any group that moves. Until the plan has it as retired, the directory counts too.
        let planned = self.plan.groups().filter(|(_, holders)| holders.contains(&host));
        let mut moving = BTreeSet::from_iter(planned.map(|(group, _)| group));
        moving.extend(&self.moving);
        moving.extend((!is_retired).then_some(service.size.shards));

        let moving = moving.into_iter().map(|group| service.group_name(group)).collect();
        Retirement::UnderWay { is_host: listed.is_some(), moving }
    }
}

/// Places the service's groups whenever this member leads.
pub(super) fn start(
    group: &Group<Directory>,
    service: Arc<Service>,
    types: Arc<Format>,
    view: SharedDirectoryView,
) {
    let member = group.shared().clone();
    run_on_leader(group.core(), "shards.directory", move || DirectoryLeader {
        member: member.clone(),
        service: service.clone(),
        types: (types.id(), types.encode()),
        view: view.clone(),
        responded_at: BTreeMap::new(),
        plans: BTreeMap::new(),
        silent: BTreeSet::new(),
        probes: FuturesUnordered::new(),
    });
}

struct DirectoryLeader {
    member: Arc<TypedMember<Directory>>,
    service: Arc<Service>,
    /// The format of this host's program, and its encoding.
    types: (FormatId, Bytes),
    view: SharedDirectoryView,
    /// A new leader counts each silence from its own start, so it never replaces a host too early.
    responded_at: BTreeMap<PeerId, Instant>,
    /// The hash of each host's plan.
    plans: BTreeMap<PeerId, Digest>,
    /// The hosts for which no round waits. Dead ones stay in the catalog for minutes.
    silent: BTreeSet<PeerId>,
    /// Yields each of those once it responds, or has left the catalog.
    probes: FuturesUnordered<BoxFuture<'static, PeerId>>,
}

impl DirectoryLeader {
    /// Returns `None` unless it has changed the plan.
    async fn run_round(&mut self) -> Option<()> {
        let founding = self.service.founding()?;
        let encoded = self.member.published().try_read(|state, _| state.0.clone()).ok()?;
        let Some(plan) = ShardPlan::decode(&encoded, self.service.size) else {
            if self.member.core().health().should_log_rejection("plan") {
                let name = &self.member.core().config().title.name;
                tracing::error!(
                    "{name} holds no valid plan, so no shard moves; report the bug with this line"
                );
            }
            return None;
        };

        let hash = Digest::hash(&encoded);
        let mut statuses = self.sync(founding, hash, &encoded).await;
        let current = statuses.values().filter(|status| status.plan == Some(hash));
        let settled = BTreeSet::from_iter(current.flat_map(|status| &status.settled).copied());

        statuses.retain(|_, status| !status.is_broken);
        let mut survey = self.survey(&plan, &statuses);

        let next = {
            let mut view = self.view.lock();
            survey.retiring = view.take().map(|view| view.survey.retiring).unwrap_or_default();
            survey.retiring.retain(|id| plan.hosts.iter().any(|host| host.id == *id));

            let (next, pause) = plan.next(&survey);
            let has_idle_host =
                || next.hosts.iter().any(|host| !host.is_retired && !next.holds_any(host.id));
            let pause = pause.filter(|_| has_idle_host());
            let is_changed = next != plan;
            if is_changed {
                self.log_changes(&plan, &next, &survey);
            }

            let moves = |(now, then): &((u32, _), _)| now != then || !settled.contains(&now.0);
            let moving = plan.groups().zip(next.groups()).filter(moves).map(|(now, _)| now.0);
            *view = Some(DirectoryView { moving: moving.collect(), plan, survey, pause });
            is_changed.then_some(next)?
        };

        let sender = CommandSender::<Directory>::new(self.member.core().caller(), None);
        let replaced = sender.execute((*hash.as_bytes(), next.encode()), CommandMode::Plain);
        // After a failure the next round computes it again.
        replaced.await.ok().map(drop)
    }

    /// Sends the plan to all hosts, and returns the statuses of those that belong to this founding.
    async fn sync(
        &mut self,
        founding: UniqueId,
        hash: Digest,
        encoded: &Bytes,
    ) -> BTreeMap<PeerId, HostStatus> {
        let hosts = &self.service.hosts;
        let asked = Vec::from_iter(
            hosts.pool.peers().into_iter().filter(|host| !self.silent.contains(host)),
        );
        let calls = asked.iter().map(|&host| {
            let plan = (self.plans.get(&host) != Some(&hash)).then(|| encoded.clone());
            let request = HostRequest::Sync { founding, hash, plan };
            async move { Some((host, hosts.status_after(host, &request).await.ok()?)) }
        });

        let mut statuses = BTreeMap::from_iter(join_all(calls).await.into_iter().flatten());
        for host in asked.into_iter().filter(|host| !statuses.contains_key(host)) {
            self.silent.insert(host);
            self.probes.push(probe(hosts.clone(), host).boxed());
        }

        statuses.retain(|_, status| status.phase == HostPhase::Founded(founding));
        self.plans =
            statuses.iter().filter_map(|(host, status)| Some((*host, status.plan?))).collect();
        statuses
    }

    fn survey(&mut self, plan: &ShardPlan, statuses: &BTreeMap<PeerId, HostStatus>) -> HostSurvey {
        let now = Instant::now();
        let responded_at = |host: PeerId| match self.responded_at.get(&host) {
            Some(at) if !statuses.contains_key(&host) => (host, *at),
            _ => (host, now),
        };
        self.responded_at = plan.hosts.iter().map(|host| responded_at(host.id)).collect();

        let replace_after = self.service.hosts.config.consensus.replace_after;
        let lost = self.responded_at.iter().filter(|(host, at)| {
            !statuses.contains_key(*host) && now.duration_since(**at) >= replace_after
        });

        let is_retired =
            |id: &PeerId| plan.hosts.iter().any(|host| host.id == *id && host.is_retired);
        let serving = statuses.iter().filter(|(host, _)| !is_retired(host));

        // Each of them holds the plan's types, or it would be broken. So types that all have are no older.
        let (own, encoded) = &self.types;
        let types = || serving.clone().map(|(_, status)| status.types);
        let is_wanted =
            types().all(|types| !types.is_by_hand) || types().any(|types| types.are_in_use);
        let is_switch_due = is_wanted && types().all(|types| types.id == *own);
        HostSurvey {
            responding: statuses.iter().map(|(host, status)| (*host, status.domain)).collect(),
            lost: lost.map(|(host, _)| *host).collect(),
            retiring: BTreeSet::new(),
            types: is_switch_due.then(|| encoded.clone()),
            builds_differ: BTreeSet::from_iter(serving.map(|(_, status)| status.build)).len() > 1,
        }
    }

    fn log_changes(&self, plan: &ShardPlan, next: &ShardPlan, survey: &HostSurvey) {
        let name = &self.service.hosts.name;
        for host in
            survey.lost.iter().filter(|host| plan.holds_any(**host) && !next.holds_any(**host))
        {
            let silence = self.service.hosts.config.consensus.replace_after.as_secs();
            tracing::warn!(
                "{name} replaces its host {}, which has been silent or broken for {silence} s; add a host in its place",
                host.fmt_short()
            );
        }

        if !plan.types.is_empty() && plan.types != next.types {
            tracing::info!("{name} switches to the types that all its hosts have");
        }

        let added = |((_, before), (_, after)): ((u32, Vec<PeerId>), (u32, Vec<PeerId>))| {
            after.iter().filter(|host| !before.contains(host)).count()
        };
        let copies: usize = plan.groups().zip(next.groups()).map(added).sum();
        if copies > 0 {
            let hosts = next.hosts.iter().filter(|host| !host.is_retired).count();
            tracing::info!("{name} has {hosts} hosts, and moves {copies} copies");
        }
    }
}

impl Schedule for DirectoryLeader {
    async fn run_due(&mut self) -> Option<Duration> {
        Some(if self.run_round().await.is_some() { Duration::ZERO } else { ROUND_PAUSE })
    }

    async fn changed(&mut self) {
        match self.probes.next().await {
            Some(host) => _ = self.silent.remove(&host),
            None => std::future::pending().await,
        }
    }
}

async fn probe(hosts: Arc<HostCaller>, host: PeerId) -> PeerId {
    loop {
        sleep(ROUND_PAUSE).await;
        let is_listed = hosts.pool.peers().contains(&host);
        if !is_listed || hosts.call(host, &HostRequest::Status).await.is_ok() {
            return host;
        }
    }
}

impl Drop for DirectoryLeader {
    fn drop(&mut self) {
        *self.view.lock() = None;
    }
}
