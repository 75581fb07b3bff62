//! The worker's handle to the bonds of its group.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use bytes::Bytes;

use super::{
    ServedNode,
    bond::BondHandle,
    dialer::{self, BondDialerHandle},
    group::BondGroup,
    traffic::Traffic,
    wire::GroupWire,
};
use crate::{groups::types::ids::MemberId, id::PeerId, transport::CloseReason, util::sync::Mutex};

/// All bonds of one group. Dropping it closes them gracefully and unregisters the group.
#[derive(derive_more::Debug)]
#[debug("GroupBonds({:?})", self.bonds())]
pub(crate) struct GroupBonds {
    group: Arc<BondGroup>,
    dialers: Mutex<BTreeMap<PeerId, BondDialerHandle>>,
}

impl GroupBonds {
    pub(super) fn new(group: Arc<BondGroup>) -> Self {
        Self { group, dialers: Mutex::default() }
    }

    /// Returns this node's member id.
    pub(crate) fn me(&self) -> MemberId {
        MemberId::new(&self.group.local, self.group.me().session)
    }

    /// Sets the peers to dial, and to dial again whenever their bond ends. Existing bonds with
    /// other peers stay. This node's own id is ignored.
    pub(crate) fn set_peers(&self, peers: &BTreeSet<PeerId>) {
        let mut dialers = self.dialers.lock();
        dialers.retain(|peer, _| peers.contains(peer));
        for peer in peers.iter().filter(|peer| **peer != self.group.local) {
            if !dialers.contains_key(peer) {
                dialers.insert(*peer, dialer::begin(self.group.clone(), *peer));
            }
        }
    }

    /// Skips the backoff of a peer that is being dialed, for example because it has a new ticket.
    pub(crate) fn nudge(&self, peer: &PeerId) {
        if let Some(dialer) = self.dialers.lock().get(peer) {
            dialer.nudge();
        }
    }

    /// Returns true if the last attempt to bond with a peer was refused. Unless both are observers,
    /// the cause is a missing ticket on either side, or that the peer is just opening the group.
    pub(crate) fn was_refused_by(&self, peer: &PeerId) -> bool {
        self.last_end(peer) == Some(CloseReason::GroupRefused)
    }

    /// Returns the reason why the last attempt to bond with a peer, or its bond, has ended.
    pub(crate) fn last_end(&self, peer: &PeerId) -> Option<CloseReason> {
        self.dialers.lock().get(peer)?.last_end()
    }

    /// Returns the traffic counters of the group.
    pub(crate) fn traffic(&self) -> Arc<Traffic> {
        self.group.traffic.clone()
    }

    /// Returns all bonds, ordered by peer id.
    pub(crate) fn bonds(&self) -> Vec<BondHandle> {
        self.group.bonds()
    }

    pub(crate) fn get(&self, peer: &PeerId) -> Option<BondHandle> {
        self.group.bond(peer)
    }

    /// Returns the live bond with exactly this member id.
    pub(crate) fn member(&self, member: &MemberId) -> Option<BondHandle> {
        self.bonds().into_iter().find(|bond| bond.member() == *member && !bond.is_over())
    }

    /// Sets this member's status (at most 32 KiB), and sends it over current and future bonds.
    pub(crate) fn publish_status(&self, status: Bytes) {
        self.group.broadcast_status(status);
    }

    /// Changes this node's identity, for example because it has discarded its log. The peers see
    /// the old member go down, and the new one come up with this status.
    pub(crate) fn renew(&self, session: u64, observer: bool, status: Bytes) -> MemberId {
        self.group.rename(session, observer, status);
        self.me()
    }

    /// Sets the Raft node that serves other members' Raft requests; without one they are refused.
    pub(crate) fn serve(&self, node: impl Into<ServedNode>) {
        self.group.serve(Some(Arc::new(node.into())));
    }

    pub(crate) fn stop_serving(&self) {
        self.group.serve(None);
    }

    #[cfg(test)]
    pub(super) fn group(&self) -> &Arc<BondGroup> {
        &self.group
    }

    /// Returns the number of groups that this node is in.
    pub(crate) fn group_count(&self) -> usize {
        self.group.shared.group_count()
    }

    /// Returns the transport for the group's Raft node.
    pub(crate) fn wire(&self) -> GroupWire {
        GroupWire::new(&self.group)
    }
}

impl Drop for GroupBonds {
    fn drop(&mut self) {
        self.group.shared.forget(&self.group);
        self.group.tasks.cancel();
        self.group.serve(None);
    }
}
