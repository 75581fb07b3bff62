//! The commands of `groups` that change all groups of a sharded service.

use std::collections::BTreeSet;

use anyhow::{Context, ensure};
use futures::{StreamExt, stream};
use mosaik::{
    PeerId,
    groups::{GroupKey, ScrubReport},
    inspect::{GroupOverview, InspectError, Overview, ShardedOverview, Survey},
};
use serde_json::json;

use super::scrub::{KEYS_ARE_KEPT, ensure_scrubbed, kept_responses};
use crate::{args::GroupCommand, keys::GroupKeys, observer::Observer, output::Output, select};

/// The most groups that are changed at once.
const AT_ONCE: usize = 16;

pub struct ServiceRun<'a> {
    pub observer: &'a Observer,
    pub survey: &'a Survey,
    pub overview: &'a Overview,
    pub service: &'a ShardedOverview,
    pub keys: &'a GroupKeys,
    pub out: &'a Output,
}

type Outcomes<'a, T> = Vec<(&'a GroupOverview, anyhow::Result<T>)>;

impl ServiceRun<'_> {
    pub async fn change(&self, change: &GroupCommand) -> anyhow::Result<()> {
        let text = match change {
            GroupCommand::Upgrade(_) => self.upgrade().await?,
            GroupCommand::Scrub { forget_keys, .. } => self.scrub(*forget_keys).await?,
            GroupCommand::Evict { peer, .. } => self.forget(peer).await?,
            GroupCommand::Resume(_) => self.resume().await?,
            _ => unreachable!("the others take one shard"),
        };

        let Self { service, out, .. } = self;
        let line = || out.line(format_args!("{} {text}", service.name));
        Ok(out.either(&json!({ "service": service.id }), line)?)
    }

    fn groups(&self) -> impl Iterator<Item = &GroupOverview> {
        self.overview.groups.iter().filter(|group| group.sharded_service == Some(self.service.id))
    }

    /// Makes a request of each group, also after a failure.
    async fn ask_all<T>(
        &self,
        request: impl AsyncFn(PeerId, &GroupOverview, &GroupKey) -> Result<T, InspectError>,
    ) -> Outcomes<'_, T> {
        let ask = async |group: &GroupOverview| {
            let member = select::operated_member(self.observer, self.survey, group, None)?;
            self.keys
                .try_each(group, async |key| request(member, group, &GroupKey::new(key)).await)
                .await
        };
        let outcomes = stream::iter(self.groups()).map(async |group| (group, ask(group).await));
        outcomes.buffered(AT_ONCE).collect().await
    }

    /// Fails with the first error, unless all groups are changed.
    fn finish(&self, outcomes: Outcomes<'_, ()>) -> anyhow::Result<()> {
        let name = &self.service.name;
        let left = outcomes.iter().filter(|(_, outcome)| outcome.is_err()).count();
        for (group, outcome) in outcomes {
            outcome.with_context(|| {
                format!("{left} groups of {name} are left, such as {}", group.title)
            })?;
        }

        let unreported = self.service.shards.iter().position(Option::is_none);
        ensure!(
            unreported.is_none(),
            "not all shards of {name} have reported; start their hosts, and repeat this"
        );
        Ok(())
    }

    async fn upgrade(&self) -> anyhow::Result<&str> {
        let name = &self.service.name;
        let holds =
            self.groups().flat_map(|group| &group.upgrade).flat_map(|upgrade| &upgrade.holds);
        let holds = holds.filter(|hold| !hold.reason.yields_to_operator());
        let hosts = self.observer.titles(BTreeSet::from_iter(holds.map(|hold| &hold.peer)));
        ensure!(hosts.is_empty(), "{name} keeps its types until {hosts} run the new program");
        self.out
            .confirm(format_args!("{name} switches to its hosts' types, and cannot be rolled back"))
            .await?;

        let inspector = self.observer.inspector();
        self.finish(
            self.ask_all(async |member, group, key| inspector.upgrade(member, group.id, key).await)
                .await,
        )?;
        Ok("works in its hosts' types")
    }

    async fn resume(&self) -> anyhow::Result<&str> {
        let name = &self.service.name;
        self.out
            .confirm(format_args!("{name} accepts writes again, which its final backup lacks"))
            .await?;

        let inspector = self.observer.inspector();
        self.finish(
            self.ask_all(async |member, group, key| {
                inspector.set_frozen(member, group.id, key, false).await
            })
            .await,
        )?;
        Ok("accepts commands again")
    }

    async fn scrub(&self, forget_keys: bool) -> anyhow::Result<&str> {
        let &Self { observer, service, out, .. } = self;
        let name = &service.name;
        out.confirm(format_args!("this erases the past of {name}, and its hosts' damaged logs"))
            .await?;

        let (inspector, kept) = (observer.inspector(), kept_responses(forget_keys));
        let reports = self
            .ask_all(async |member, group, key| inspector.scrub(member, group.id, key, kept).await)
            .await;
        if !forget_keys {
            out.note(KEYS_ARE_KEPT);
        }

        // A node's groups share one log, and any scrub rewrites all of it. So a host that has just scrubbed
        // one group keeps nothing of those that had moved away before.
        let scrubbed =
            reports.iter().flat_map(|(_, report)| report).flat_map(|report| &report.scrubbed);
        let scrubbed = BTreeSet::from_iter(scrubbed.copied());
        let check = |group: &GroupOverview, mut report: ScrubReport| {
            for host in service.hosts.iter().filter(|host| scrubbed.contains(&host.peer)) {
                if !host.report.groups.contains(&group.id) {
                    report.pending.remove(&host.peer);
                }
            }
            ensure_scrubbed(observer, &report)
        };

        let outcomes = reports
            .into_iter()
            .map(|(group, report)| (group, report.and_then(|report| check(group, report))));
        self.finish(outcomes.collect()).inspect_err(|_| {
            out.note(format_args!("erase the disk of a retired or replaced host, and run `mosaik groups evict {name} ID`"));
        })?;
        Ok("is scrubbed")
    }

    /// Has all groups forget a former host.
    async fn forget(&self, host: &str) -> anyhow::Result<&str> {
        let &Self { observer, survey, service, .. } = self;
        let name = &service.name;
        let host = select::peer_or_member(observer, survey, host)
            .or_else(|unknown| host.parse().or(Err(unknown)))?;
        let mut members = self.groups().flat_map(|group| &group.members);
        ensure!(
            members.all(|member| member.peer != host),
            "{} holds shards; use `mosaik retire {name} HOST`",
            observer.title(&host)
        );

        let evict = async |leader, group: &GroupOverview, key: &GroupKey| {
            observer.inspector().evict(leader, group.id, key, host).await
        };
        self.finish(self.ask_all(evict).await)?;
        Ok("has forgotten that host, and scrubs no longer name it: erase its disk")
    }
}
