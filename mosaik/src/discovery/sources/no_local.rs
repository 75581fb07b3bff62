//! A stub of the local directory for systems without the Unix permissions that keep it private.
//! There, nodes on one machine find each other through the other sources.

use std::{io, path::Path, sync::Arc};

use futures::future::BoxFuture;

use super::{PeerConnector, PeerSource};
use crate::{
    discovery::{entry::SignedPeerEntry, shared::DiscoveryState},
    id::{NetworkId, PeerId},
    system::random::Random,
};

#[derive(Debug)]
pub(in crate::discovery) struct LocalDirectory;

impl LocalDirectory {
    pub(in crate::discovery) fn new(_: Option<&Path>, _: &NetworkId, _: PeerId) -> Self {
        Self
    }

    pub(in crate::discovery) fn keep(&self, _: &SignedPeerEntry) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    pub(in crate::discovery) fn entry_of(
        &self,
        _: &PeerId,
        _: &DiscoveryState,
    ) -> Option<SignedPeerEntry> {
        None
    }

    pub(in crate::discovery) fn died(&self, _: &PeerId, _: &DiscoveryState) -> Option<u64> {
        None
    }

    pub(in crate::discovery) fn registered_peers(&self) -> Vec<PeerId> {
        Vec::new()
    }

    pub(in crate::discovery) fn leave(&self) {}
}

pub(in crate::discovery) struct LocalSource;

impl LocalSource {
    pub(in crate::discovery) fn new(_: Arc<LocalDirectory>, _: &Random) -> Self {
        Self
    }
}

impl PeerSource for LocalSource {
    fn name(&self) -> &'static str {
        "discovery.local"
    }

    fn run(self: Box<Self>, _: PeerConnector) -> BoxFuture<'static, ()> {
        Box::pin(std::future::ready(()))
    }
}
