//! Faults of the simulated transport, as methods of the nodes in a test.

use std::{future::Future, sync::atomic::Ordering::Relaxed, time::Duration};

use crate::{
    Network,
    id::PeerId,
    network::SimulatedNode,
    transport::sim::{LinkQuality, SimNet},
};

/// The maximum number of bootstrap peers given to a restarted node.
const MAX_BOOTSTRAP_PEERS: usize = 8;

/// Injects faults into running simulated nodes: `nodes.partition(..)`, `nodes.crash(1)`.
///
/// Nodes are identified by their index in the list. In a function with
/// `#[mosaik::network_test(sim)]` the trait is in scope; elsewhere import it.
///
/// ```no_run
/// use mosaik::{Network, testing::Faults};
///
/// /// Drops all traffic from the first node.
/// fn mute_first(nodes: &[Network]) {
///     for other in 1..nodes.len() {
///         nodes.cut(0, other);
///     }
/// }
/// ```
///
/// # Panics
/// Every method panics if the nodes are not simulated (`sim`) or an index is out of bounds.
pub trait Faults {
    /// Cuts every link between nodes of different groups, both ways; a node in no group keeps all
    /// of its links. What was cut before stays cut.
    fn partition(&self, groups: &[&[usize]]);

    /// Drops all traffic from one node to the other. The reverse direction is unchanged.
    ///
    /// After 5 s, the node that receives nothing closes the connection. Its peer is not told, and
    /// closes the other end 5 s later.
    fn cut(&self, from: usize, to: usize);

    /// Undoes [`Faults::cut`], and a partition for this direction. Data that was sent over the cut
    /// link arrives one round trip later.
    fn mend(&self, from: usize, to: usize);

    /// Undoes every cut. Link qualities are unchanged.
    fn heal(&self);

    /// Sets the link quality from one node to the other. The reverse direction is unchanged.
    fn set_link(&self, from: usize, to: usize, quality: LinkQuality);

    /// Sets the quality of all links, including those of nodes that start later.
    fn set_links(&self, quality: LinkQuality);

    /// Returns the link quality from one node to the other.
    fn link(&self, from: usize, to: usize) -> LinkQuality;

    /// Stops a node at once without notifying peers, as `SIGKILL` would. Everything created from
    /// it ends; peers notice when their connections time out.
    fn crash(&self, node: usize);

    /// Stops a node as [`Faults::crash`] does if it still runs, and restarts it with the same key,
    /// directory or simulated disk, and configuration. Other nodes of the list are its bootstrap peers. Streams must
    /// be reopened. Not cancel safe: if cancelled, call it again.
    fn restart(&mut self, node: usize) -> impl Future<Output = ()> + Send;

    /// Sets a node's clock ahead of the simulation's by this offset. Default: 0.
    fn set_clock_ahead(&self, node: usize, by: Duration);

    /// Sets a node's clock behind the simulation's by this offset. Default: 0.
    fn set_clock_behind(&self, node: usize, by: Duration);
}

impl Faults for [Network] {
    fn partition(&self, groups: &[&[usize]]) {
        let ids = |group: &&[usize]| group.iter().map(|&i| id(self, i)).collect();
        net(self).partition(&groups.iter().map(ids).collect::<Vec<_>>());
    }

    fn cut(&self, from: usize, to: usize) {
        net(self).cut(id(self, from), id(self, to));
    }

    fn mend(&self, from: usize, to: usize) {
        net(self).mend(id(self, from), id(self, to));
    }

    fn heal(&self) {
        net(self).heal();
    }

    fn set_link(&self, from: usize, to: usize, quality: LinkQuality) {
        net(self).set_link(id(self, from), id(self, to), &quality);
    }

    fn set_links(&self, quality: LinkQuality) {
        net(self).set_links(&quality);
    }

    fn link(&self, from: usize, to: usize) -> LinkQuality {
        net(self).link(id(self, from), id(self, to))
    }

    fn crash(&self, node: usize) {
        net(self).crash(id(self, node));
        self[node].die();
    }

    async fn restart(&mut self, node: usize) {
        let next = simulated(&self[node]).clone();
        restart_as(self, node, next).await;
    }

    fn set_clock_ahead(&self, node: usize, by: Duration) {
        set_skew(self, node, micros(by));
    }

    fn set_clock_behind(&self, node: usize, by: Duration) {
        set_skew(self, node, -micros(by));
    }
}

/// Stops a node at once, and starts `next` in its place.
pub(super) async fn restart_as(nodes: &mut [Network], node: usize, next: SimulatedNode) {
    nodes.crash(node);
    nodes[node].ended().await;

    let ids: Vec<_> = nodes.iter().map(|node| node.local().id()).collect();
    let others = ids.iter().copied().filter(|other| *other != ids[node]).take(MAX_BOOTSTRAP_PEERS);
    let recorder = nodes[node].groups().recorder();
    let builder = next.builder(others);

    nodes[node] = builder
        .build()
        .await
        .unwrap_or_else(|error| panic!("a node could not be started again: {error}"));
    if let Some(recorder) = recorder {
        nodes[node].groups().set_recorder(recorder);
    }
}

fn micros(span: Duration) -> i64 {
    i64::try_from(span.as_micros()).unwrap_or(i64::MAX)
}

fn set_skew(nodes: &[Network], node: usize, micros: i64) {
    simulated(&nodes[node]).skew().store(micros, Relaxed);
}

fn id(nodes: &[Network], node: usize) -> PeerId {
    nodes[node].local().id()
}

fn net(nodes: &[Network]) -> &SimNet {
    simulated(nodes.first().expect("faults need nodes")).net()
}

pub(super) fn simulated(node: &Network) -> &SimulatedNode {
    node.simulated().expect("faults need simulated nodes: `#[mosaik::network_test(sim)]`")
}
