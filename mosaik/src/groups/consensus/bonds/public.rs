//! The public view of a node's bonds: its connections to the other members of a group.

use std::{fmt, marker::PhantomData, sync::Arc};

use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::bond::BondHandle;
use crate::{
    discovery::{Discovery, SignedPeerEntry},
    id::{Digest, PeerId},
    lifecycle::{Ended, Wait},
    transport::CloseReason,
    util::fmt::ShortFmtExt,
};

/// A bond together with the peer's record.
#[derive(Clone)]
pub(crate) struct BondedPeer {
    pub(crate) bond: BondHandle,
    /// `None` until the record arrives: a bond needs only an address and the group key.
    pub(crate) entry: Option<SignedPeerEntry>,
}

type List = Arc<Vec<BondedPeer>>;

/// A live list of the members of a group that this node is connected to. See
/// [`Group::bonds`](crate::groups::Group::bonds). A member is listed only once its peer record has arrived.
#[derive(derive_more::Debug)]
#[debug("{:?}", Vec::from_iter(self.iter()))]
pub struct Bonds<M> {
    list: watch::Receiver<List>,
    discovery: Option<Discovery>,
    /// Cancelled when the member ends.
    ended: CancellationToken,
    of: PhantomData<fn() -> M>,
}

impl<M> Bonds<M> {
    pub(crate) fn new(
        list: watch::Receiver<List>,
        discovery: Discovery,
        ended: CancellationToken,
    ) -> Self {
        Self { list, discovery: Some(discovery), ended, of: PhantomData }
    }

    fn current(&self) -> List {
        self.list.borrow().clone()
    }

    /// Returns the number of bonds.
    #[must_use]
    pub fn len(&self) -> usize {
        self.current().iter().filter(|bonded| bonded.entry.is_some()).count()
    }

    /// Returns true if there are no bonds.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns true if there is a bond with this peer.
    #[must_use]
    pub fn contains_peer(&self, peer: &PeerId) -> bool {
        self.get(peer).is_some()
    }

    /// The bond with a peer.
    #[must_use]
    pub fn get(&self, peer: &PeerId) -> Option<Bond<M>> {
        let list = self.current();
        let position = list.binary_search_by_key(peer, |bonded| bonded.bond.peer()).ok()?;
        self.bond(&list[position])
    }

    /// Iterates over the bonds in the order of the peer ids.
    pub fn iter(&self) -> impl Iterator<Item = Bond<M>> {
        let list = self.current();
        Vec::from_iter(list.iter().filter_map(|bonded| self.bond(bonded))).into_iter()
    }

    /// Resolves when a bond is added or ends after this call.
    pub fn changed(&self) -> Wait<()> {
        let mut list = self.list.clone();
        list.mark_unchanged();
        let changed = async move {
            if list.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        };
        Wait::new(changed, self.ended.clone(), || Ended)
    }

    fn bond(&self, bonded: &BondedPeer) -> Option<Bond<M>> {
        let bond = bonded.bond.clone();
        let entry = bonded.entry.clone()?;
        Some(Bond { bond, entry, discovery: self.discovery.clone(), of: PhantomData })
    }
}

/// A list that stays empty.
impl<M> Default for Bonds<M> {
    fn default() -> Self {
        let ended = CancellationToken::new();
        ended.cancel();
        Self { list: watch::channel(List::default()).1, discovery: None, ended, of: PhantomData }
    }
}

impl<M> Clone for Bonds<M> {
    fn clone(&self) -> Self {
        let list = self.list.clone();
        let discovery = self.discovery.clone();
        Self { list, discovery, ended: self.ended.clone(), of: PhantomData }
    }
}

/// A connection between two members that have both proved that they know the group key.
#[derive(derive_more::Debug)]
#[debug("Bond {{ peer: {:?}, .. }}", self.peer_id())]
pub struct Bond<M> {
    bond: BondHandle,
    entry: SignedPeerEntry,
    discovery: Option<Discovery>,
    of: PhantomData<fn() -> M>,
}

impl<M> Bond<M> {
    /// Returns the bond's unique id, which is the same on both ends.
    #[must_use]
    pub fn id(&self) -> Digest {
        self.bond.id()
    }

    /// Returns the peer id of the other member.
    #[must_use]
    pub fn peer_id(&self) -> PeerId {
        self.bond.peer()
    }

    /// Returns the peer's latest record. If the peer has left the catalog, returns its record from
    /// the time this bond was looked up.
    #[must_use]
    pub fn peer(&self) -> SignedPeerEntry {
        let catalog = self.discovery.as_ref().map(Discovery::catalog);
        let latest = catalog.and_then(|catalog| catalog.get_signed(&self.peer_id()).cloned());
        latest.unwrap_or_else(|| self.entry.clone())
    }

    /// Returns true if the bond has ended.
    #[must_use]
    pub fn is_terminated(&self) -> bool {
        self.bond.is_over()
    }

    /// Resolves with the reason when the bond has ended. Cancel safe.
    pub fn terminated(&self) -> impl Future<Output = CloseReason> + Send + Sync + 'static + use<M> {
        let bond = self.bond.clone();
        async move { bond.ended().await }
    }

    /// Closes the bond and sends the reason to the peer. The reason is a [`CloseReason`] or its
    /// wire form, an [`ApplicationClose`](crate::iroh::endpoint::ApplicationClose). The two nodes
    /// bond again soon if both are still members.
    ///
    /// Once polled, the future closes the bond even if it is dropped.
    pub async fn close(self, reason: impl Into<CloseReason>) {
        self.bond.close(reason.into());
        self.bond.ended().await;
    }
}

impl<M> Clone for Bond<M> {
    fn clone(&self) -> Self {
        let bond = self.bond.clone();
        let entry = self.entry.clone();
        Self { bond, entry, discovery: self.discovery.clone(), of: PhantomData }
    }
}

impl<M> fmt::Display for Bond<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Bond({})", self.id().short())
    }
}
