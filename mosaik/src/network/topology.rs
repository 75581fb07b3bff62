//! The stream flows and group memberships of a network, as one node sees them.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::Network;
use crate::{
    discovery::Catalog,
    id::{GroupId, PeerId, StreamId},
    util::fmt::Short,
};

/// The data-flow graph of a network as one node infers it. Its sources are the catalog (each peer's
/// produced streams and groups), the node's own channels in both directions, and its own
/// groups. Flows between two peers and the leaders of other groups are not visible.
#[derive(Clone, derive_more::Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Topology {
    /// All nodes that are known, the local one included, and what they do.
    #[debug("{:?}", nodes.iter().map(|(node, roles)| (Short(node), roles)).collect::<Vec<_>>())]
    pub nodes: BTreeMap<PeerId, NodeRoles>,
    /// The channels from and to the local node.
    pub flows: BTreeSet<Flow>,
    /// The leader of each group that the local node takes part in.
    #[debug("{:?}", leaders.iter().map(|(group, node)| (group, Short(node))).collect::<Vec<_>>())]
    pub leaders: BTreeMap<GroupId, PeerId>,
}

/// The streams and groups that a node takes part in.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct NodeRoles {
    /// The streams that it produces.
    pub produces: BTreeSet<StreamId>,
    /// The streams that it consumes. For a peer, only those it receives from the local node.
    pub consumes: BTreeSet<StreamId>,
    /// The groups that it takes part in.
    pub groups: BTreeSet<GroupId>,
}

/// A stream from one node to another.
#[derive(
    Clone, Copy, derive_more::Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Flow {
    /// The stream.
    pub stream: StreamId,
    /// The node that sends.
    #[debug("{}", producer.fmt_short())]
    pub producer: PeerId,
    /// The node that receives.
    #[debug("{}", consumer.fmt_short())]
    pub consumer: PeerId,
}

impl Topology {
    /// Builds the graph. `followed` lists the streams that the local node consumes, with or without
    /// a producer. `received` and `sent` list its inbound and outbound subscriptions.
    fn infer(
        catalog: &Catalog,
        followed: &BTreeSet<StreamId>,
        received: Vec<(StreamId, PeerId)>,
        sent: Vec<(StreamId, PeerId)>,
    ) -> Self {
        let mut topology = Self::default();
        let local = catalog.local_id();
        for entry in catalog.iter() {
            let roles = topology.nodes.entry(*entry.id()).or_default();
            roles.produces = entry.streams().clone();
            roles.groups = entry.groups().clone();
        }
        topology.nodes.entry(local).or_default().consumes.clone_from(followed);

        for (stream, producer) in received {
            topology.flows.insert(Flow { stream, producer, consumer: local });
            topology.nodes.entry(producer).or_default().produces.insert(stream);
        }
        for (stream, consumer) in sent {
            topology.flows.insert(Flow { stream, producer: local, consumer });
            topology.nodes.entry(consumer).or_default().consumes.insert(stream);
        }

        topology
    }
}

impl Network {
    /// Returns the stream flows and group leaders that this node currently knows of.
    #[must_use]
    pub fn topology(&self) -> Topology {
        let received = self.streams.producers_of_all();
        let sent = self.streams.consumers_of_all();
        let followed = self.discovery.followed_streams();
        let topology = Topology::infer(&self.discovery.catalog(), &followed, received, sent);
        Topology { leaders: self.groups.leaders(), ..topology }
    }
}
