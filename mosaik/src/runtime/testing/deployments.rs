//! Rollouts on simulated nodes.

use super::faults::{restart_as, simulated};
use crate::{Network, network::NetworkBuilder};

/// Gives simulated nodes another build, to [test a rollout](crate::guide::testing#a-rollout).
///
/// ```no_run
/// # async fn example(mut nodes: [mosaik::Network; 3]) -> anyhow::Result<()> {
/// use mosaik::testing::Deployments;
///
/// for at in 0..nodes.len() {
///     nodes.deploy(at, "fixed").await;
///     // Join the node's groups again here.
///     nodes[at].readiness().wait().await?;
/// }
/// # Ok(()) }
/// ```
pub trait Deployments {
    /// Stops a node in order if it still runs, and starts it with this
    /// [build id](crate::network::NetworkBuilder::with_build_id). All else is as in
    /// [`Faults::restart`](super::Faults::restart), which keeps the id from then on. Simulated nodes
    /// begin with the id `simulated`. Not cancel safe: if cancelled, call it again.
    ///
    /// # Panics
    /// If the nodes are not simulated, the index is out of bounds, or the id is invalid.
    fn deploy(&mut self, node: usize, build_id: &str) -> impl Future<Output = ()> + Send;
}

impl Deployments for [Network] {
    async fn deploy(&mut self, node: usize, build_id: &str) {
        reconfigure(self, node, |builder| builder.with_build_id(build_id)).await;
    }
}

/// Like [`Deployments::deploy`], with any change of the node's settings.
pub async fn reconfigure(
    nodes: &mut [Network],
    node: usize,
    change: impl FnOnce(NetworkBuilder) -> NetworkBuilder,
) {
    let next = simulated(&nodes[node]).clone().with_settings(change);
    nodes[node].leave().await;
    restart_as(nodes, node, next).await;
}
