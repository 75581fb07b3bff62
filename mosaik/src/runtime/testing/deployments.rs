//! Rollouts on simulated nodes.

use super::faults::{restart_as, simulated};
use crate::Network;

/// Gives simulated nodes another build, to [test a rollout](crate::guide::testing#a-rollout).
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
        let next = simulated(&self[node]).clone().with_build_id(build_id);
        self[node].leave().await;
        restart_as(self, node, next).await;
    }
}
