//! The names of all metrics, and the export of their values to the `metrics` facade.
//!
//! Hot paths never call the facade. Components count in plain atomics and implement [`Metered`];
//! each node's [`Sampler`] publishes their values every second.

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
pub(crate) use self::{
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
    CONNECTIONS_OPENED: Counter "mosaik.network.connections.opened" Count Network
        "Connections to other nodes that were made, of both directions and all lanes";
    CONNECTIONS_REFUSED: Counter "mosaik.network.connections.refused" Count Reason
        "Connections from others that were not admitted, or closed for what they sent; `duplicate` is normal";
    STREAMS_REFUSED: Counter "mosaik.network.streams.refused" Count Reason
        "QUIC streams of admitted peers that were refused";
    EGRESS_BYTES: Counter "mosaik.network.egress.bytes" Bytes Network
        "Bytes that the node's socket sent, with everything that QUIC adds";
    INGRESS_BYTES: Counter "mosaik.network.ingress.bytes" Bytes Network
        "Bytes that the node's socket received, with everything that QUIC adds";

    TICKETS_REFUSED: Counter "mosaik.tickets.refused" Count Reason
        "Times that a peer was judged by its tickets and did not pass; `missing` if it showed none";

    DECLASSIFIED: Counter "mosaik.zones.declassified" Count Network
        "Values of the node's trust zones that the program has declassified";

    CATALOG_SIZE: Gauge "mosaik.discovery.catalog.size" Count Network
        "Other nodes in the catalog";
    GOSSIP_NEIGHBORS: Gauge "mosaik.discovery.gossip.neighbors" Count Network
        "Neighbours in the gossip overlay";
    CATALOG_SYNCS: Counter "mosaik.discovery.catalog.syncs" Count Network
        "Exchanges of catalogs that were completed, whoever began them";
    PEERS_DISCOVERED: Counter "mosaik.discovery.peers.discovered" Count Network
        "Nodes that came into the catalog";
    PEERS_UPDATED: Counter "mosaik.discovery.peers.updated" Count Network
        "Entries in the catalog that were replaced by newer ones";
    PEERS_DEPARTED: Counter "mosaik.discovery.peers.departed" Count Network
        "Nodes that left the catalog: they said goodbye or fell silent";
    DISCOVERY_REFUSALS: Counter "mosaik.discovery.refusals" Count Reason
        "Records, frames, exchanges and files from elsewhere that were not believed or broke the rules; `stale` is normal";

    SUBSCRIPTIONS_ACCEPTED: Counter "mosaik.streams.connections.accepted" Count Network
        "Subscriptions that this node's producers accepted";
    SUBSCRIPTIONS_REJECTED: Counter "mosaik.streams.connections.rejected" Count Reason
        "Subscriptions that this node refused";
    PRODUCERS_ACTIVE: Gauge "mosaik.streams.producers.active" Count Network
        "Streams that this node produces";
    PRODUCER_CONSUMERS: Gauge "mosaik.streams.producer.consumers" Count Stream
        "Consumers that are subscribed to this node's producer";
    PRODUCER_ACCEPTED: Counter "mosaik.streams.producer.consumers.accepted" Count Stream
        "Subscriptions that the producer accepted";
    PRODUCER_REJECTED: Counter "mosaik.streams.producer.consumers.rejected" Count StreamAndReason
        "Subscriptions that the producer refused";
    PRODUCER_ITEMS_SENT: Counter "mosaik.streams.producer.items.sent" Count Stream
        "Items that were sent, once for each consumer";
    PRODUCER_ITEMS_DROPPED: Counter "mosaik.streams.producer.items.dropped" Count Stream
        "Items that were skipped for consumers that lagged, or not sent to those that were cut for it";
    PRODUCER_BYTES_SENT: Counter "mosaik.streams.producer.bytes.sent" Bytes Stream
        "Bytes of those items, without framing and encryption";
    CONSUMERS_ACTIVE: Gauge "mosaik.streams.consumers.active" Count Stream
        "Consumers that this node has of the stream";
    CONSUMER_PRODUCERS: Gauge "mosaik.streams.consumer.producers" Count Stream
        "Producers that they are subscribed to";
    CONSUMER_FAULTS: Counter "mosaik.streams.consumer.faults" Count StreamAndReason
        "Subscriptions that ended for what the producer sent: `too_long`, `truncated`, `overdue` or `undecodable`";
    CONSUMER_ITEMS_RECEIVED: Counter "mosaik.streams.consumer.items.received" Count Stream
        "Items that were handed to the application";
    CONSUMER_ITEMS_UNDECODABLE: Counter "mosaik.streams.consumer.items.undecodable" Count Stream
        "Items that their type refused, and that were skipped";
    CONSUMER_BYTES_RECEIVED: Counter "mosaik.streams.consumer.bytes.received" Bytes Stream
        "Bytes of those items, without framing and encryption";
    MESSAGES_UNKNOWN: Counter "mosaik.streams.messages.unknown" Count Stream
        "Messages about subscriptions that were not understood: of a later version, or noise";
    DATUMS_TOTAL: Counter "mosaik.streams.datums.total" Count Stream
        "Items that this node sent and received";
    BYTES_TOTAL: Counter "mosaik.streams.bytes.total" Bytes Stream
        "Bytes of those items, without framing and encryption";

    FUNCTION_HANDLERS: Gauge "mosaik.functions.handlers.active" Count Network
        "Functions that this node serves";
    CALLS_ACCEPTED: Counter "mosaik.functions.calls.accepted" Count Function
        "Calls that this node began to work on; each is then in flight, completed or failed";
    CALLS_INFLIGHT: Gauge "mosaik.functions.calls.inflight" Count Function
        "Calls that this node works on";
    CALLS_COMPLETED: Counter "mosaik.functions.calls.completed" Count Function
        "Calls that this node has answered, by the function's own error as well";
    CALLS_FAILED: Counter "mosaik.functions.calls.failed" Count Function
        "Calls that it took and did not answer: the function panicked, or nobody waited any more";
    CALLS_REJECTED: Counter "mosaik.functions.calls.rejected" Count Reason
        "Calls that it refused; `handler_busy` sends their callers to another handler";
    CALL_ATTEMPTS: Counter "mosaik.functions.calls.attempts" Count Function
        "Times that this node asked a handler";
    CALLS_ANSWERED: Counter "mosaik.functions.calls.answered" Count Function
        "Calls by this node that a handler has answered";

    GROUPS_ACTIVE: Gauge "mosaik.groups.active" Count Network
        "Groups that this node takes part in";
    GROUP_FAILED: Gauge "mosaik.groups.failed" Count GroupAndReason
        "1 for a group that has ended on this node: `stored_types`, `stored_version`, `damaged`, `storage`, `declaration` or `panicked`";
    GROUP_ONCE_KEYS: Gauge "mosaik.groups.once.keys" Count Group
        "Keys that the group keeps for `once`";
    GROUP_ONCE_FILL: Gauge "mosaik.groups.once.fill" Count Group
        "The percentage at 100 of which the node with the most keys of `once` gets no new one";
    GROUP_OUTBOX_LAG: Gauge "mosaik.groups.outbox.lag" Count Group
        "Items that the slowest named subscriber of the group's outboxes or topics has not marked done";
    GROUP_CLIENT_REQUESTS: Counter "mosaik.groups.clients.requests" Count Group
        "Requests that this member has served to clients: batches of commands, queries and reads";
    CLIENT_ONLINE: Gauge "mosaik.groups.client.online" Count Group
        "1 if a member has accepted this node's client, and its latest request has succeeded";
    CLIENT_CALLS: Counter "mosaik.groups.client.calls" Count Group
        "Commands and batches that this node has submitted as a client";
    CLIENT_OUTSTANDING: Gauge "mosaik.groups.client.calls.outstanding" Count Group
        "Those of them that wait for their response";
    CLIENT_FAILURES: Counter "mosaik.groups.client.failures" Count GroupAndReason
        "Failed attempts of this node's client: `no_members`, `no_leader`, `unreachable`, `refused`, `version` or `request`";
    GROUP_SESSIONS: Gauge "mosaik.groups.sessions" Count Group
        "Sessions of members and clients that the group keeps; beyond 4,096 of clients, the idlest ends";
    GROUP_TAILING_READERS: Gauge "mosaik.groups.readers.tailing" Count Group
        "Readers that tail this member; further ones are refused at 256";
    GROUP_TIMER_RUNS: Counter "mosaik.groups.timers.runs" Count Group
        "Timers that this member has run while it led";
    GROUP_BONDS: Gauge "mosaik.groups.bonds.active" Count Group
        "Other members that this one is connected with";
    GROUP_BYTES_SENT: Counter "mosaik.groups.bonds.bytes.sent" Bytes Group
        "Bytes of messages to other members, snapshots among them, without framing, encryption and heartbeats";
    GROUP_BYTES_RECEIVED: Counter "mosaik.groups.bonds.bytes.received" Bytes Group
        "Bytes of messages from other members, in the same way";
    GROUP_MESSAGES_SENT: Counter "mosaik.groups.bonds.messages.sent" Count Group
        "Those messages to other members";
    GROUP_MESSAGES_RECEIVED: Counter "mosaik.groups.bonds.messages.received" Count Group
        "Those messages from other members";
    GROUP_ELECTIONS: Counter "mosaik.groups.raft.elections" Count Group
        "Terms that this member has seen begin; each begins with an election";
    GROUP_LEADER_CHANGES: Counter "mosaik.groups.raft.leader.changes" Count Group
        "Leaders that this member has seen come, other than the one before";
    GROUP_TERM: Gauge "mosaik.groups.raft.term" Count Group
        "The current term, as far as this member knows";
    GROUP_LEADER: Gauge "mosaik.groups.raft.leader" Count Group
        "1 if this member leads and is in contact with a quorum, else 0";
    GROUP_LAG: Gauge "mosaik.groups.raft.lag" Count Group
        "On the leader, the log entries that its slowest member lacks; 0 on other members";
    GROUP_COMMITTED: Gauge "mosaik.groups.raft.committed" Count Group
        "The index of the last command that is committed and applied here";
    GROUP_VOTERS: Gauge "mosaik.groups.raft.committee.voters" Count Group
        "Members that vote, as far as this one knows";
    GROUP_NON_VOTERS: Gauge "mosaik.groups.raft.committee.non_voters" Count Group
        "Members that receive the log and do not vote, as far as this one knows";
    GROUP_SIZE: Gauge "mosaik.groups.raft.committee.size" Count Group
        "All members, as far as this one knows";
    GROUP_STATE_BYTES: Gauge "mosaik.groups.state.bytes" Bytes Group
        "The encoded size of the state; for a state machine, as of its last snapshot or checkpoint";
    GROUP_STATE_LIMIT: Gauge "mosaik.groups.state.limit.bytes" Bytes Group
        "The member's `state_limit`";
    GROUP_CLOCK_SKEW: Gauge "mosaik.groups.clock_skew_seconds" Seconds Group
        "On the leader: the largest error of a member's clock or of the group's time that `status` reports";
    GROUP_TOLERATED_FAILURES: Gauge "mosaik.groups.raft.tolerated_failures" Count Group
        "Voters that may still fail before the group loses its quorum, as far as this member knows";
    GROUP_MEMBERSHIP_CHANGES: Counter "mosaik.groups.raft.committee.changes" Count GroupAndReason
        "Members that this one, while it led, has taken in, made voters or learners, or taken out; by `MembershipReason`";

    RESULTS_CONFIRMED: Gauge "mosaik.groups.results.confirmed" Count Group
        "1 if this member answers from its own state; 0 while it gets its results from the leader";
    RESULTS_DIFFERS: Gauge "mosaik.groups.results.differs" Count Group
        "1 while this member's state differs from the group's; expected of another build during a rollout";
    RESULTS_LOADS: Counter "mosaik.groups.results.loads" Count Group
        "Times that this member has replaced its state, which differed, with the leader's";
    RESULTS_RECOMPUTED: Gauge "mosaik.groups.results.recomputed" Count Group
        "Commands in the last range that this member has reported as computed anew";
    RESULTS_CLOSED: Gauge "mosaik.groups.results.closed" Count Group
        "1 while the group takes no commands because no member has the acknowledged state";
    RESULTS_PROBLEM: Gauge "mosaik.groups.results.problem" Count Group
        "1 while this member's results have a fault, which `mosaik doctor` names";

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
        "Snapshots that a collection's member began to install, from its leader or from its own disk";
    JOBS_WAITING: Gauge "mosaik.collections.jobs.waiting" Count Group
        "Jobs of work queues that can be taken, or will be later";
    JOBS_TAKEN: Gauge "mosaik.collections.jobs.taken" Count Group
        "Jobs that somebody works on";
    JOBS_DEAD: Gauge "mosaik.collections.jobs.dead" Count Group
        "Jobs that were taken as often as they may be, and given up";
}
