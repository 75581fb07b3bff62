//! The names of all metrics, and the export of their values to the `metrics` facade.
//!
//! Hot paths never call the facade. Components count in plain atomics and implement [`Metered`];
//! each node's [`Sampler`] publishes their values every second.

mod memory;
#[cfg(feature = "prometheus")]
mod prometheus;
mod sample;
mod sampler;
#[cfg(test)]
mod tests;

use std::hash::{Hash, Hasher};

use metrics::{Recorder, Unit};

#[cfg(feature = "prometheus")]
pub(crate) use self::prometheus::Exporter;
#[cfg(feature = "axum")]
pub(crate) use self::prometheus::{EXPOSITION, ExporterGuard};
pub(crate) use self::{
    memory::MemoryMeter,
    sample::{Metered, Reasons, Sample},
    sampler::{Meters, Sampler},
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MetricType {
    /// Only increases, from the start of the node.
    Counter,
    /// Increases and decreases.
    Gauge,
}

/// The labels of a metric. Every set includes `network`. A series of a stream, function or group
/// also has `intent`, if its source [knows it](Metered::intent).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Labels {
    Network,
    Reason,
    Stream,
    StreamAndReason,
    Function,
    Group,
    GroupAndReason,
    Pipeline,
    PipelineAndReason,
    Service,
}

impl Labels {
    /// The labels, in the order in which they are written.
    pub(crate) const fn names(self) -> &'static [&'static str] {
        match self {
            Self::Network => &["network"],
            Self::Reason => &["network", "reason"],
            Self::Stream => &["network", "stream"],
            Self::StreamAndReason => &["network", "stream", "reason"],
            Self::Function => &["network", "function"],
            Self::Group => &["network", "group"],
            Self::GroupAndReason => &["network", "group", "reason"],
            Self::Pipeline => &["network", "pipeline"],
            Self::PipelineAndReason => &["network", "pipeline", "reason"],
            Self::Service => &["network", "service"],
        }
    }
}

/// The definition of one metric.
#[derive(Debug)]
pub(crate) struct Metric {
    pub(crate) name: &'static str,
    pub(crate) kind: MetricType,
    pub(crate) unit: Unit,
    pub(crate) labels: Labels,
    pub(crate) description: &'static str,
}

impl Metric {
    /// Registers the metric's unit and description with a recorder.
    pub(crate) fn describe(&self, recorder: &dyn Recorder) {
        let name = self.name.into();
        let unit = Some(self.unit);
        match self.kind {
            MetricType::Counter => recorder.describe_counter(name, unit, self.description.into()),
            MetricType::Gauge => recorder.describe_gauge(name, unit, self.description.into()),
        }
    }
}

impl PartialEq for Metric {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name
    }
}

impl Eq for Metric {}

impl Hash for Metric {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.name.hash(state);
    }
}

macro_rules! metrics {
    ($($id:ident: $kind:ident $name:literal $unit:ident $labels:ident $description:literal;)*) => {
        $(
            pub(crate) static $id: Metric = Metric {
                name: $name,
                kind: MetricType::$kind,
                unit: Unit::$unit,
                labels: Labels::$labels,
                description: $description,
            };
        )*

        /// All metrics, in the order of the table.
        pub(crate) static ALL: &[&Metric] = &[$(&$id),*];
    };
}

metrics! {
    NODE_READY: Gauge "mosaik.network.ready" Count Network
        "1 if the node is ready, as `/readyz` says, else 0";
    MEMORY_BYTES: Gauge "mosaik.network.memory.bytes" Bytes Network
        "Resident memory of the node's process, without cached files; 0 except on Linux";
    MEMORY_LIMIT: Gauge "mosaik.network.memory.limit.bytes" Bytes Network
        "The machine's memory, or the lower limit of the process's container; 0 except on Linux";
    CONNECTIONS_OPENED: Counter "mosaik.network.connections.opened" Count Network
        "Connections opened to or from peers";
    CONNECTIONS_REFUSED: Counter "mosaik.network.connections.refused" Count Reason
        "Incoming connections refused, or closed for invalid data. Refusals with the reason `duplicate` are harmless";
    TCP_FALLBACKS: Counter "mosaik.network.tcp.fallbacks" Count Network
        "Lanes that moved from TCP to QUIC, counted by the node that has dialled";
    STREAMS_REFUSED: Counter "mosaik.network.streams.refused" Count Reason
        "QUIC streams refused on accepted connections";
    EGRESS_BYTES: Counter "mosaik.network.egress.bytes" Bytes Network
        "Bytes sent, including QUIC overhead";
    INGRESS_BYTES: Counter "mosaik.network.ingress.bytes" Bytes Network
        "Bytes received, including QUIC overhead";

    TICKETS_REFUSED: Counter "mosaik.tickets.refused" Count Reason
        "Ticket checks that peers failed. The reason `missing` means that no ticket was shown";

    DECLASSIFIED: Counter "mosaik.zones.declassified" Count Network
        "Sealed values taken out of trust zones with `declassify`";

    CATALOG_SIZE: Gauge "mosaik.discovery.catalog.size" Count Network
        "Peers that this node knows (its catalog)";
    GOSSIP_NEIGHBORS: Gauge "mosaik.discovery.gossip.neighbors" Count Network
        "Peers with which this node directly exchanges discovery updates";
    CATALOG_SYNCS: Counter "mosaik.discovery.catalog.syncs" Count Network
        "Completed exchanges of catalogs with peers";
    PEERS_DISCOVERED: Counter "mosaik.discovery.peers.discovered" Count Network
        "Peers added to the catalog";
    PEERS_UPDATED: Counter "mosaik.discovery.peers.updated" Count Network
        "Peer records replaced by newer versions";
    PEERS_DEPARTED: Counter "mosaik.discovery.peers.departed" Count Network
        "Peers removed from the catalog because they left or fell silent";
    DISCOVERY_REFUSALS: Counter "mosaik.discovery.refusals" Count Reason
        "Discovery records, messages and files refused as invalid. Refusals with the reason `stale` are harmless";

    SUBSCRIPTIONS_ACCEPTED: Counter "mosaik.streams.connections.accepted" Count Network
        "Channels to consumers that this node accepted";
    SUBSCRIPTIONS_REJECTED: Counter "mosaik.streams.connections.rejected" Count Reason
        "Channels to consumers that this node refused";
    PRODUCERS_ACTIVE: Gauge "mosaik.streams.producers.active" Count Network
        "Streams that this node produces";
    PRODUCER_CONSUMERS: Gauge "mosaik.streams.producer.consumers" Count Stream
        "Consumers connected to this producer";
    PRODUCER_ACCEPTED: Counter "mosaik.streams.producer.consumers.accepted" Count Stream
        "Consumers' requests to connect that this producer accepted";
    PRODUCER_REJECTED: Counter "mosaik.streams.producer.consumers.rejected" Count StreamAndReason
        "Consumers' requests to connect that this producer refused";
    PRODUCER_ITEMS_SENT: Counter "mosaik.streams.producer.items.sent" Count Stream
        "Items sent, counted once for each consumer";
    PRODUCER_ITEMS_DROPPED: Counter "mosaik.streams.producer.items.dropped" Count Stream
        "Items not sent because a consumer was too slow";
    PRODUCER_ITEMS_LOST: Counter "mosaik.streams.producer.items.lost" Count StreamAndReason
        "Items that a reliable producer gave up, counted once for each consumer or share group";
    PRODUCER_BYTES_SENT: Counter "mosaik.streams.producer.bytes.sent" Bytes Stream
        "Bytes of items sent, without framing and encryption";
    CONSUMERS_ACTIVE: Gauge "mosaik.streams.consumers.active" Count Stream
        "The stream's consumers on this node";
    CONSUMER_PRODUCERS: Gauge "mosaik.streams.consumer.producers" Count Stream
        "Producers connected to this node's consumers";
    CONSUMER_FAULTS: Counter "mosaik.streams.consumer.faults" Count StreamAndReason
        "Channels closed because the producer's data was `too_long`, `truncated`, `overdue` (an item still incomplete after 60 s) or `undecodable`";
    CONSUMER_ITEMS_RECEIVED: Counter "mosaik.streams.consumer.items.received" Count Stream
        "Items handed to the application";
    CONSUMER_ITEMS_UNDECODABLE: Counter "mosaik.streams.consumer.items.undecodable" Count Stream
        "Items skipped because they failed to decode";
    CONSUMER_ITEMS_LOST: Counter "mosaik.streams.consumer.items.lost" Count Stream
        "Items left unread after their producer had ended, or cut off by the end of a drain";
    CONSUMER_GAPS: Counter "mosaik.streams.consumer.gaps" Count Stream
        "Gaps in what a consumer received, also those of unknown size after a producer's restart";
    CONSUMER_ITEMS_MISSED: Counter "mosaik.streams.consumer.items.missed" Count Stream
        "Items in the gaps of known size";
    CONSUMER_BYTES_RECEIVED: Counter "mosaik.streams.consumer.bytes.received" Bytes Stream
        "Bytes of items received, without framing and encryption";
    MESSAGES_UNKNOWN: Counter "mosaik.streams.messages.unknown" Count Stream
        "Unrecognized control messages on channels, possibly sent by a newer mosaik";
    DATUMS_TOTAL: Counter "mosaik.streams.datums.total" Count Stream
        "Items sent plus items received";
    BYTES_TOTAL: Counter "mosaik.streams.bytes.total" Bytes Stream
        "Bytes of items sent and received, without framing and encryption";

    FUNCTION_HANDLERS: Gauge "mosaik.functions.handlers.active" Count Network
        "Functions that this node serves";
    CALLS_ACCEPTED: Counter "mosaik.functions.calls.accepted" Count Function
        "Calls that this node began to handle";
    CALLS_INFLIGHT: Gauge "mosaik.functions.calls.inflight" Count Function
        "Calls that this node is handling";
    CALLS_COMPLETED: Counter "mosaik.functions.calls.completed" Count Function
        "Calls that this node answered, even if the function returned an error";
    CALLS_FAILED: Counter "mosaik.functions.calls.failed" Count Function
        "Calls left unanswered because the function panicked or the caller stopped waiting";
    CALLS_REJECTED: Counter "mosaik.functions.calls.rejected" Count Reason
        "Calls that this node refused";
    CALL_ATTEMPTS: Counter "mosaik.functions.calls.attempts" Count Function
        "Attempts by this node to call a handler";
    CALLS_ANSWERED: Counter "mosaik.functions.calls.answered" Count Function
        "Calls by this node that a handler has answered";

    PIPELINE_SUBMITTED: Counter "mosaik.pipelines.submitted" Count Pipeline
        "Items that this source has taken";
    PIPELINE_WINDOW: Gauge "mosaik.pipelines.window" Count Pipeline
        "Unresolved items of this source";
    PIPELINE_OLDEST: Gauge "mosaik.pipelines.oldest_seconds" Seconds Pipeline
        "The age of the oldest unresolved item";
    PIPELINE_RETRIES: Counter "mosaik.pipelines.retries" Count Pipeline
        "Calls of stages that were repeated after an error";
    PIPELINE_FAILURES: Counter "mosaik.pipelines.failures" Count PipelineAndReason
        "Items that have failed, or whose outcome is unknown";

    SHARDS_COUNT: Gauge "mosaik.shards.count" Count Service
        "Shards of the service";
    SHARDS_HELD: Gauge "mosaik.shards.held" Count Service
        "Shards of which this host is a member";
    SHARDS_LED: Gauge "mosaik.shards.led" Count Service
        "Shards that this host leads. Over all hosts, it adds up to `mosaik.shards.count` while all shards serve";
    SHARDS_MOVING: Gauge "mosaik.shards.moving" Count Service
        "Groups that move or have no leader; 0 except on the host that leads the directory";
    SHARDS_MAIL_WAITING: Gauge "mosaik.shards.mail.waiting" Count Service
        "Mails whose delivery is not acknowledged, in the shards that this host leads";
    SHARDS_MAIL_STUCK: Gauge "mosaik.shards.mail.stuck" Count Service
        "Pairs of shards whose mail has not moved for 10 s, up to 16, of which this host leads the sender";

    GROUPS_ACTIVE: Gauge "mosaik.groups.active" Count Network
        "Groups that this node takes part in";
    GROUP_FAILED: Gauge "mosaik.groups.failed" Count GroupAndReason
        "1 if the group has failed on this node. Reasons: `stored_types`, `stored_version`, `damaged`, `storage`, `declaration`, `panicked`";
    GROUP_ONCE_KEYS: Gauge "mosaik.groups.once.keys" Count Group
        "Idempotency keys that the group keeps for `once`";
    GROUP_ONCE_FILL: Gauge "mosaik.groups.once.fill" Count Group
        "The highest percentage that any node has used of its quota for `once` keys. At 100, that node's new keys are refused";
    GROUP_OUTBOX_LAG: Gauge "mosaik.groups.outbox.lag" Count Group
        "Items that the slowest named subscriber of the group's outboxes or topics has not marked done";
    GROUP_CLIENT_REQUESTS: Counter "mosaik.groups.clients.requests" Count Group
        "Client requests that this member has served";
    CLIENT_ONLINE: Gauge "mosaik.groups.client.online" Count Group
        "1 if the group has accepted this client, and the client's latest request succeeded";
    CLIENT_CALLS: Counter "mosaik.groups.client.calls" Count Group
        "Commands and batches that this client has submitted";
    CLIENT_OUTSTANDING: Gauge "mosaik.groups.client.calls.outstanding" Count Group
        "This client's commands and batches that await a response";
    CLIENT_FAILURES: Counter "mosaik.groups.client.failures" Count GroupAndReason
        "This client's failed attempts to call the group. Reasons: `no_members`, `no_leader`, `unreachable`, `refused`, `version` (the group has not migrated yet), `request` (a request cannot be processed)";
    GROUP_SESSIONS: Gauge "mosaik.groups.sessions" Count Group
        "Sessions of members and clients that the group keeps to recognize resent commands";
    GROUP_TAILING_READERS: Gauge "mosaik.groups.readers.tailing" Count Group
        "Collection readers that get their updates from this member";
    GROUP_TIMER_RUNS: Counter "mosaik.groups.timers.runs" Count Group
        "Timers that this member ran as leader";
    GROUP_BONDS: Gauge "mosaik.groups.bonds.active" Count Group
        "Members connected to this member";
    GROUP_BYTES_SENT: Counter "mosaik.groups.bonds.bytes.sent" Bytes Group
        "Bytes sent to members, including snapshots but not framing, encryption or heartbeats";
    GROUP_BYTES_RECEIVED: Counter "mosaik.groups.bonds.bytes.received" Bytes Group
        "Bytes received from members, including snapshots but not framing, encryption or heartbeats";
    GROUP_MESSAGES_SENT: Counter "mosaik.groups.bonds.messages.sent" Count Group
        "Messages sent to members, excluding heartbeats";
    GROUP_MESSAGES_RECEIVED: Counter "mosaik.groups.bonds.messages.received" Count Group
        "Messages received from members, excluding heartbeats";
    GROUP_ELECTIONS: Counter "mosaik.groups.raft.elections" Count Group
        "Elections (new Raft terms) that this member has seen";
    GROUP_LEADER_CHANGES: Counter "mosaik.groups.raft.leader.changes" Count Group
        "Changes of leader that this member has seen";
    GROUP_TERM: Gauge "mosaik.groups.raft.term" Count Group
        "The latest Raft term that this member knows";
    GROUP_LEADER: Gauge "mosaik.groups.raft.leader" Count Group
        "1 if this member leads and is in contact with a quorum, else 0";
    GROUP_LAG: Gauge "mosaik.groups.raft.lag" Count Group
        "On the leader, the log entries that the slowest member has yet to receive; 0 on other members";
    GROUP_STALENESS: Gauge "mosaik.groups.staleness_seconds" Seconds Group
        "The time since this member or reader last had all committed commands, or since it was opened";
    GROUP_COMMITTED: Gauge "mosaik.groups.raft.committed" Count Group
        "The index of the last command that is committed and applied on this member";
    GROUP_VOTERS: Gauge "mosaik.groups.raft.committee.voters" Count Group
        "Voters known to this member";
    GROUP_NON_VOTERS: Gauge "mosaik.groups.raft.committee.non_voters" Count Group
        "Non-voting members known to this member";
    GROUP_SIZE: Gauge "mosaik.groups.raft.committee.size" Count Group
        "All members known to this member";
    GROUP_STATE_BYTES: Gauge "mosaik.groups.state.bytes" Bytes Group
        "The state's encoded size. Unless the group is a collection, the gauge changes only at snapshots and checkpoints";
    GROUP_STATE_LIMIT: Gauge "mosaik.groups.state.limit.bytes" Bytes Group
        "The member's `state_limit`";
    GROUP_CLOCK_SKEW: Gauge "mosaik.groups.clock_skew_seconds" Seconds Group
        "On the leader, the largest difference from the majority's clocks. A member's clock counts if it is over 5 s off, and the time in the group's log if it is over 60 s ahead";
    GROUP_TOLERATED_FAILURES: Gauge "mosaik.groups.raft.tolerated_failures" Count Group
        "How many more voters can fail without the group losing its quorum, as far as this member knows";
    GROUP_MEMBERSHIP_CHANGES: Counter "mosaik.groups.raft.committee.changes" Count GroupAndReason
        "Members added, promoted, demoted or removed while this node was leader. `reason` is a `MembershipReason`";

    RESULTS_CONFIRMED: Gauge "mosaik.groups.results.confirmed" Count Group
        "1 if this member answers calls from its own state; 0 while it gets the answers from the leader";
    RESULTS_DIFFERS: Gauge "mosaik.groups.results.differs" Count Group
        "1 while this member's state differs from the group's, which can be normal during a rollout";
    RESULTS_LOADS: Counter "mosaik.groups.results.loads" Count Group
        "Times that this member replaced its diverged state with the leader's";
    RESULTS_RECOMPUTED: Gauge "mosaik.groups.results.recomputed" Count Group
        "Reapplied commands that the latest `Recomputed` event reports. Their results may differ from those that callers received";
    RESULTS_CLOSED: Gauge "mosaik.groups.results.closed" Count Group
        "1 while the group refuses commands because a new build computes different results for already acknowledged commands";
    RESULTS_PROBLEM: Gauge "mosaik.groups.results.problem" Count Group
        "1 while this member reports a fault in applying commands, such as nondeterminism. `mosaik doctor` names the fault";

    MAP_SIZE: Gauge "mosaik.collections.map.size" Count Group
        "Entries of a map";
    VEC_SIZE: Gauge "mosaik.collections.vec.size" Count Group
        "Elements of a vector";
    SET_SIZE: Gauge "mosaik.collections.set.size" Count Group
        "Values of a set";
    CELL_SIZE: Gauge "mosaik.collections.cell.size" Count Group
        "1 if a cell holds a value, else 0";
    ONCE_SIZE: Gauge "mosaik.collections.once.size" Count Group
        "1 if a `Once` was written, else 0";
    PRIORITY_QUEUE_SIZE: Gauge "mosaik.collections.depq.size" Count Group
        "Entries of a priority queue";
    TOPIC_SIZE: Gauge "mosaik.collections.topic.size" Count Group
        "Items that a topic keeps";
    LOCKS_HELD: Gauge "mosaik.collections.locks.held" Count Group
        "Locks that are held";
    COLLECTION_SYNCS: Counter "mosaik.collections.syncs.started" Count Group
        "Snapshots that this member began to load from the leader or from disk";
    JOBS_WAITING: Gauge "mosaik.collections.jobs.waiting" Count Group
        "Queued jobs, including delayed jobs";
    JOBS_TAKEN: Gauge "mosaik.collections.jobs.taken" Count Group
        "Jobs that workers are processing";
    JOBS_DEAD: Gauge "mosaik.collections.jobs.dead" Count Group
        "Jobs given up after their last allowed attempt";
}
