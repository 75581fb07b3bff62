//! A node's report about itself.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use serde::{Deserialize, Serialize};

use super::{
    AttestationReport, BacklogReport, CallerReport, ClientReport, ConsumerReport, Declaration,
    HandlerReport, MemberHealthReport, MemberReport, MemoryReport, OperationReport, OutboxReport,
    ProducerReport, RoleReport, ServicesReport, SubscriptionReport, TypeReport,
};
use crate::{
    discovery::MAX_ROLES,
    groups::{
        Quorum, ResultsReport, StateReport, TimeReport, UpgradeStatus,
        handles::report::ServiceDelay,
    },
    id::{GroupId, PeerId, StreamId},
    pipelines::{MAX_REPORTED, PipelineReport, StageReport},
    schema,
    shards::{self, HostReport},
    transport::{AccessRecord, RotationReport},
};

/// All that a node declares, and the state of each part at one moment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct NodeReport {
    /// The version of mosaik that it runs.
    pub version: String,
    /// The time since it started, by a clock that never jumps.
    pub uptime: Duration,
    /// The streams that it produces.
    pub producers: Vec<ProducerReport>,
    /// The streams that it consumes, once for each consumer.
    pub consumers: Vec<ConsumerReport>,
    /// The functions that it serves.
    pub handlers: Vec<HandlerReport>,
    /// The functions that it has a caller of.
    pub callers: Vec<CallerReport>,
    /// The groups and collections that it takes part in.
    pub members: Vec<MemberReport>,
    /// Its health. A report that an [`Inspector`](super::Inspector) returns always has it.
    #[serde(default, with = "crate::schema::declaration::text_only")]
    pub health: Option<NodeHealthReport>,
    /// The label `name` of the members of its groups that it has seen stop or die.
    #[serde(default, with = "crate::schema::declaration::text_only")]
    pub departed: BTreeMap<PeerId, String>,
    /// The groups that have stopped serving its clients, each with the reason.
    #[serde(default, with = "crate::schema::declaration::text_only")]
    pub client_outages: BTreeMap<GroupId, String>,
    /// The groups in its data directory that it has not opened on disk, each with its kind and name if
    /// those are stored. At most 64, and none while it starts.
    #[serde(default, with = "crate::schema::declaration::text_only")]
    pub unopened: BTreeMap<GroupId, Option<String>>,
    /// Its rotated secrets and keys.
    #[serde(default, with = "crate::schema::declaration::text_only")]
    pub rotations: Vec<RotationReport>,
    /// The peers that its [dry runs](crate::tickets::DryRun) would refuse.
    #[serde(default, with = "crate::schema::declaration::text_only")]
    pub dry_runs: Vec<AccessRecord>,
    /// The pipelines of which it is a source, at most 256.
    #[serde(default, with = "crate::schema::declaration::text_only")]
    pub pipelines: Vec<PipelineReport>,
    /// All roles of its program, also those that it does not run.
    #[serde(default, with = "crate::schema::declaration::text_only")]
    pub roles: Vec<RoleReport>,
    /// The groups and collections of which it is a client.
    #[serde(default, with = "crate::schema::declaration::text_only")]
    pub clients: BTreeMap<GroupId, ClientReport>,
    /// The peers to which it has a lane over TCP, at most 256.
    #[serde(default, with = "crate::schema::declaration::text_only")]
    pub tcp_peers: Vec<PeerId>,
    /// The peers that it has dialled, and reaches by QUIC since TCP has failed, each with the cause. At
    /// most 256.
    #[serde(default, with = "crate::schema::declaration::text_only")]
    pub tcp_fallbacks: BTreeMap<PeerId, String>,
    /// Its measurements and policies, and the nodes that its attestation refuses.
    #[serde(default, with = "crate::schema::declaration::text_only")]
    pub attestation: AttestationReport,
    /// The memory of its process; `None` except on Linux.
    #[serde(default, with = "crate::schema::declaration::text_only")]
    pub memory: Option<MemoryReport>,
    /// The sharded services of which it is a host, at most 64.
    #[serde(default, with = "crate::schema::declaration::text_only")]
    pub hosts: Vec<HostReport>,
    /// True if it has no storage key; false also from a node of a release that does not report that.
    #[serde(default, with = "crate::schema::declaration::text_only")]
    pub lacks_storage_key: bool,
}

/// The health of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct NodeHealthReport {
    /// The reasons why it is not ready; empty if it is.
    pub unready: Vec<String>,
    /// The peers that it has a connection to, at most 256.
    pub connected: Vec<PeerId>,
}

/// The fields that the binary form of a [`NodeReport`] leaves out. It grows at its end.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ReportExtension {
    node: Option<NodeHealthReport>,
    members: Vec<MemberHealthReport>,
    handler_errors: Vec<u64>,
    upgrades: BTreeMap<GroupId, UpgradeStatus>,
    services: BTreeMap<GroupId, ServicesReport>,
    results: BTreeMap<GroupId, ResultsReport>,
    times: BTreeMap<GroupId, TimeReport>,
    states: BTreeMap<GroupId, StateReport>,
    departed: BTreeMap<PeerId, String>,
    client_outages: BTreeMap<GroupId, String>,
    delays: BTreeMap<GroupId, Vec<ServiceDelay>>,
    rotations: Vec<RotationReport>,
    dry_runs: Vec<AccessRecord>,
    pipelines: BoundedList<PipelineReport, MAX_REPORTED>,
    roles: BoundedList<RoleReport, MAX_ROLES>,
    clients: BTreeMap<GroupId, ClientReport>,
    tcp_peers: Vec<PeerId>,
    tcp_fallbacks: BTreeMap<PeerId, String>,
    operations: BTreeMap<GroupId, OperationReport>,
    backlogs: BTreeMap<StreamId, BacklogReport>,
    attestation: AttestationReport,
    memory: Option<MemoryReport>,
    hosts: BoundedList<HostReport, { shards::MAX_REPORTED }>,
    #[serde(deserialize_with = "schema::or_default")]
    unopened: BTreeMap<GroupId, Option<String>>,
    #[serde(deserialize_with = "schema::or_default")]
    lacks_storage_key: bool,
    #[serde(deserialize_with = "schema::or_default")]
    blocking_cursors: BTreeMap<GroupId, Vec<super::BlockingCursor>>,
}

/// Returns a member's values as they travel. Only the text of its declaration names [`Quorum::Majority`].
fn operation_on_wire(member: &MemberReport) -> OperationReport {
    OperationReport { quorum: member.operation.quorum.on_wire(), ..member.operation.clone() }
}

/// A list with a limit, since its elements take far more memory than bytes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(bound(deserialize = "T: Deserialize<'de>"))]
struct BoundedList<T, const MAX: usize>(
    #[serde(deserialize_with = "schema::at_most::<MAX, _, _>")] Vec<T>,
);

impl<T, const MAX: usize> Default for BoundedList<T, MAX> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl ReportExtension {
    pub(super) fn of(report: &NodeReport) -> Self {
        let upgrade =
            |member: &MemberReport| Some((member.declaration.id, member.upgrade.clone()?));
        let services =
            |member: &MemberReport| Some((member.declaration.id, member.services.clone()?));
        let results =
            |member: &MemberReport| Some((member.declaration.id, member.results.clone()?));
        let time = |member: &MemberReport| Some((member.declaration.id, member.time.clone()?));
        let delays = |member: &MemberReport| {
            Some((member.declaration.id, member.services.as_ref()?.delays.clone()?))
        };
        let blocking_cursors = |member: &MemberReport| {
            let cursors = &member.services.as_ref()?.blocking_cursors;
            (!cursors.is_empty()).then(|| (member.declaration.id, cursors.clone()))
        };

        Self {
            node: report.health.clone(),
            delays: report.members.iter().filter_map(delays).collect(),
            blocking_cursors: report.members.iter().filter_map(blocking_cursors).collect(),
            departed: report.departed.clone(),
            client_outages: report.client_outages.clone(),
            unopened: report.unopened.clone(),
            rotations: report.rotations.clone(),
            dry_runs: report.dry_runs.clone(),
            pipelines: BoundedList(report.pipelines.clone()),
            roles: BoundedList(report.roles.clone()),
            clients: report.clients.clone(),
            tcp_peers: report.tcp_peers.clone(),
            tcp_fallbacks: report.tcp_fallbacks.clone(),
            attestation: report.attestation.clone(),
            memory: report.memory,
            hosts: BoundedList(report.hosts.clone()),
            lacks_storage_key: report.lacks_storage_key,
            operations: report
                .members
                .iter()
                .map(|member| (member.declaration.id, operation_on_wire(member)))
                .collect(),
            backlogs: report
                .producers
                .iter()
                .filter(|producer| producer.backlog != BacklogReport::default())
                .map(|producer| (producer.declaration.id, producer.backlog.clone()))
                .collect(),
            members: report.members.iter().filter_map(|member| member.health.clone()).collect(),
            handler_errors: report.handlers.iter().filter_map(|handler| handler.errors).collect(),
            upgrades: report.members.iter().filter_map(upgrade).collect(),
            services: report.members.iter().filter_map(services).collect(),
            results: report.members.iter().filter_map(results).collect(),
            times: report.members.iter().filter_map(time).collect(),
            states: report
                .members
                .iter()
                .filter_map(|member| Some((member.declaration.id, member.state?)))
                .collect(),
        }
    }

    pub(super) fn add_to(mut self, mut report: NodeReport) -> NodeReport {
        for (member, health) in report.members.iter_mut().zip(self.members) {
            member.health = Some(health);
        }
        for member in &mut report.members {
            member.upgrade = self.upgrades.remove(&member.declaration.id);
            let delays = self.delays.remove(&member.declaration.id);
            let blocking_cursors =
                self.blocking_cursors.remove(&member.declaration.id).unwrap_or_default();
            member.services = self
                .services
                .remove(&member.declaration.id)
                .map(|services| ServicesReport { delays, blocking_cursors, ..services });
            member.results = self.results.remove(&member.declaration.id);
            member.state = self.states.remove(&member.declaration.id);
            member.time = self.times.remove(&member.declaration.id);
            member.operation = self.operations.remove(&member.declaration.id).unwrap_or_default();
            if member
                .declaration
                .options
                .get("quorum")
                .is_some_and(|text| text.starts_with("majority"))
            {
                member.operation.quorum = Quorum::Majority;
            }
        }

        for producer in &mut report.producers {
            producer.backlog = self.backlogs.remove(&producer.declaration.id).unwrap_or_default();
        }
        for (handler, errors) in report.handlers.iter_mut().zip(self.handler_errors) {
            handler.errors = Some(errors);
        }

        NodeReport {
            health: self.node,
            departed: self.departed,
            client_outages: self.client_outages,
            unopened: self.unopened,
            rotations: self.rotations,
            dry_runs: self.dry_runs,
            pipelines: self.pipelines.0,
            roles: self.roles.0,
            clients: self.clients,
            tcp_peers: self.tcp_peers,
            tcp_fallbacks: self.tcp_fallbacks,
            attestation: self.attestation,
            memory: self.memory,
            hosts: self.hosts.0,
            lacks_storage_key: self.lacks_storage_key,
            ..report
        }
    }
}

impl NodeReport {
    /// Returns the encoded size of the states of all its members.
    #[must_use]
    pub fn state_bytes(&self) -> u64 {
        let states = self.members.iter().filter_map(|member| member.state);
        states.fold(0, |sum, state| sum.saturating_add(state.bytes))
    }

    /// Returns the declarations of both ends of streams.
    pub fn streams(&self) -> impl Iterator<Item = &Declaration> {
        let consumed = self.consumers.iter().map(|consumer| &consumer.declaration);
        self.producers.iter().map(|producer| &producer.declaration).chain(consumed)
    }

    /// Returns false if an id is produced, served or joined twice, which no node reports.
    pub(super) fn is_sound(&self) -> bool {
        fn are_distinct<'a>(mut all: impl Iterator<Item = &'a Declaration>) -> bool {
            let mut seen = BTreeSet::new();
            all.all(|declaration| seen.insert(declaration.id))
        }

        are_distinct(self.producers.iter().map(|producer| &producer.declaration))
            && are_distinct(self.handlers.iter().map(|handler| &handler.declaration))
            && are_distinct(self.members.iter().map(|member| &member.declaration))
    }

    fn declarations(&self) -> impl Iterator<Item = &Declaration> {
        self.streams()
            .chain(self.functions())
            .chain(self.members.iter().map(|member| &member.declaration))
    }

    pub(super) fn types(&self) -> impl Iterator<Item = &TypeReport> {
        let columns =
            self.members.iter().flat_map(|member| &member.fields).flat_map(|field| &field.columns);
        self.declarations().flat_map(|declaration| &declaration.types).chain(columns)
    }

    /// Estimates the memory of a report without schemas, in bytes.
    pub(super) fn footprint(&self) -> usize {
        let fields: usize = self.members.iter().map(|member| member.fields.len()).sum();
        let options: usize = self.declarations().map(|declaration| declaration.options.len()).sum();
        let subscriptions: usize =
            self.producers.iter().map(|producer| producer.subscriptions.len()).sum();
        let unready = self.health.as_ref().map_or(0, |health| health.unready.len());
        let stages: usize = self.pipelines.iter().map(|pipeline| pipeline.stages.len()).sum();
        let shard_numbers: usize = self
            .hosts
            .iter()
            .map(|host| {
                host.held.len() + host.led.len() + host.planned.as_ref().map_or(0, Vec::len)
            })
            .sum();
        let shard_groups: usize = self.hosts.iter().map(|host| size_of_val(&host.groups[..])).sum();
        let records: usize =
            self.rotations.iter().map(|rotation| 1 + rotation.outdated.len()).sum();

        let services = self.members.iter().filter_map(|member| member.services.as_ref());
        let lags = services
            .clone()
            .flat_map(|report| &report.outboxes)
            .map(|outbox| 1 + outbox.lags.len());
        let cursors = services.clone().map(|report| report.blocking_cursors.len());
        let timers =
            services.map(|report| report.timers.len() + report.delays.as_ref().map_or(0, Vec::len));
        let names: usize = lags.chain(cursors).chain(timers).sum();

        names * size_of::<OutboxReport>()
            + schema::encode(&(self, ReportExtension::of(self))).map_or(0, |bytes| 2 * bytes.len())
            + self.declarations().count() * size_of::<MemberReport>()
            + (self.types().count() + fields + options) * size_of::<TypeReport>()
            + unready * size_of::<String>()
            + subscriptions * size_of::<SubscriptionReport>()
            + records * size_of::<AccessRecord>()
            + size_of_val(&self.dry_runs[..])
            + size_of_val(&self.attestation.refusals[..])
            + (self.attestation.measurements.len() + self.attestation.policies.len())
                * size_of::<AccessRecord>()
            + size_of_val(&self.pipelines[..])
            + size_of_val(&self.roles[..])
            + size_of_val(&self.hosts[..])
            + shard_numbers * size_of::<u32>()
            + shard_groups
            + stages * size_of::<StageReport>()
    }

    /// Returns the declarations of handlers and callers.
    pub fn functions(&self) -> impl Iterator<Item = &Declaration> {
        let called = self.callers.iter().map(|caller| &caller.declaration);
        self.handlers.iter().map(|handler| &handler.declaration).chain(called)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn extension_may_end_after_hosts_but_not_before() {
        let bytes = schema::encode(&ReportExtension::default()).unwrap();
        // `hosts` and each of the three fields after it take one byte.
        let without =
            |count: usize| schema::decode_prefix::<ReportExtension>(&bytes[..bytes.len() - count]);
        assert_eq!(without(3), Ok(ReportExtension::default()));
        assert!(without(4).is_err());
    }
}
