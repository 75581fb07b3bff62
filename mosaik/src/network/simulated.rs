//! The state that lets a simulated node crash, restart and have a skewed clock and a disk.

use std::sync::{Arc, atomic::AtomicI64};

use super::NetworkBuilder;
use crate::{
    id::PeerId,
    system::{clock::Clock, disk::SimDisk},
    transport::sim::SimNet,
};

/// The simulation state of one node, which survives its restarts.
#[derive(Clone, derive_more::Debug)]
pub(crate) struct SimulatedNode {
    net: SimNet,
    /// The simulation's clock, without skew.
    #[debug(skip)]
    date: Clock,
    /// The offset of the node's clock, in microseconds; positive is ahead.
    #[debug(skip)]
    skew: Arc<AtomicI64>,
    disk: Option<SimDisk>,
    /// The builder for restarts, without simulation state. It is set at the first start.
    #[debug(skip)]
    builder: Option<Box<NetworkBuilder>>,
}

impl SimulatedNode {
    pub(crate) fn new(net: &SimNet, date: Clock) -> Self {
        Self { net: net.clone(), date, skew: Arc::default(), disk: None, builder: None }
    }

    pub(crate) fn with_disk(self) -> Self {
        Self { disk: Some(SimDisk::new(0)), ..self }
    }

    /// Changes the settings of all later starts.
    pub(crate) fn with_settings(
        self,
        change: impl FnOnce(NetworkBuilder) -> NetworkBuilder,
    ) -> Self {
        Self { builder: self.builder.map(|builder| Box::new(change(*builder))), ..self }
    }

    pub(crate) fn disk(&self) -> Option<&SimDisk> {
        self.disk.as_ref()
    }

    pub(crate) fn net(&self) -> &SimNet {
        &self.net
    }

    pub(crate) fn skew(&self) -> &AtomicI64 {
        &self.skew
    }

    /// Prepares the state for a start. At its first start a node gets its own clock skew and disk,
    /// so that nodes from cloned builders do not share them.
    pub(super) fn for_start(mut self) -> Self {
        if self.builder.is_none() {
            self.skew = Arc::default();
            self.disk =
                self.disk.map(|_| SimDisk::new(u64::from_le_bytes(self.net.keys().bytes())));
        }
        self.disk.iter().for_each(SimDisk::power_on);
        self
    }

    /// During a start: returns true if the node has run before.
    pub(super) fn is_restart(&self) -> bool {
        self.builder.is_some()
    }

    pub(super) fn clock(&self) -> Clock {
        self.date.skewed(self.skew.clone())
    }

    /// Remembers how the node was built the first time.
    pub(super) fn built_by(mut self, builder: NetworkBuilder) -> Self {
        self.builder.get_or_insert_with(|| Box::new(builder));
        self
    }

    /// Returns a builder that restarts the node with `others` as bootstrap peers.
    pub(crate) fn builder(&self, others: impl Iterator<Item = PeerId>) -> NetworkBuilder {
        let builder = self.builder.as_deref().cloned().unwrap_or_default();
        builder.with_bootstrap_peers(others.collect()).at(self.clone())
    }
}
