//! Sharded services in an overview.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use super::GroupOverview;
use crate::{
    discovery::Catalog,
    id::{GroupId, PeerId, UniqueId},
    inspect::Survey,
    shards::HostReport,
};

/// One [sharded service](crate::guide::shards), as the hosts that have reported see it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct ShardedOverview {
    /// Its id, which follows from its name and its key.
    pub id: UniqueId,
    /// Its name.
    pub name: String,
    /// The group of each shard; `None` if no member has reported.
    pub shards: Vec<Option<GroupId>>,
    /// The number of shards that have a leader with a quorum; 0 until the service is founded.
    pub online: usize,
    /// The fewest further failures that one of its groups tolerates; `None` unless all shards are online.
    pub tolerated_failures: Option<usize>,
    /// The number of groups that move, or have no leader; `None` if the directory has no leader.
    pub moving: Option<u32>,
    /// The hosts that have reported.
    pub hosts: Vec<HostOverview>,
}

/// One host of a sharded service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct HostOverview {
    /// The node.
    pub peer: PeerId,
    /// Its shards and its condition.
    #[serde(flatten)]
    pub report: HostReport,
}

/// Returns the services in the order of their names, and marks their groups.
pub(super) fn services(
    catalog: &Catalog,
    survey: &Survey,
    groups: &mut [GroupOverview],
) -> Vec<ShardedOverview> {
    let mut hosts = BTreeMap::<(&str, UniqueId), Vec<HostOverview>>::new();
    for (peer, node) in survey.reports().filter(|(peer, _)| catalog.get(peer).is_some()) {
        for report in &node.hosts {
            let host = HostOverview { peer, report: report.clone() };
            hosts.entry((&report.name, report.id)).or_default().push(host);
        }
    }

    hosts.into_iter().map(|((name, id), hosts)| service(id, name, hosts, groups)).collect()
}

fn service(
    id: UniqueId,
    name: &str,
    hosts: Vec<HostOverview>,
    groups: &mut [GroupOverview],
) -> ShardedOverview {
    let reports = || hosts.iter().map(|host| &host.report);
    let ids = BTreeSet::from_iter(reports().flat_map(|report| &report.groups));
    let mut own = BTreeMap::new();
    for group in groups.iter_mut().filter(|group| ids.contains(&group.id)) {
        group.sharded_service = Some(id);
        own.insert(group.id, &*group);
    }

    // A host without a founding may declare another number.
    let count =
        reports().max_by_key(|report| report.founding.is_ok()).map_or(0, HostReport::shard_count);
    let mut shards = vec![None; count];
    for (shard, group) in reports().flat_map(|report| report.held.iter().zip(&report.groups)) {
        if let Some(slot) = shards.get_mut(*shard as usize) {
            *slot = Some(*group);
        }
    }

    let is_founded = reports().any(|report| report.founding.is_ok());
    let reported = shards.iter().filter_map(|group| own.get(group.as_ref()?));
    let online = reported.filter(|group| is_founded && group.is_online).count();
    let tolerated = own.values().filter_map(|group| group.tolerated_failures).min();
    ShardedOverview {
        id,
        name: name.into(),
        online,
        tolerated_failures: tolerated.filter(|_| online == count),
        moving: reports().find_map(|report| report.moving),
        shards,
        hosts,
    }
}
