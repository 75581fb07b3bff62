//! The state that all bonds of one group share: the bond table, the local identity, the Raft node.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem::DropGuard,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use arc_swap::ArcSwapOption;
use bytes::Bytes;
use futures::future::BoxFuture;
use tokio::sync::{mpsc, watch};

use super::{
    ServedNode,
    bond::{BondEvent, BondHandle, BondState},
    handshake::{Agreement, Mismatch},
    protocol::BondMessage,
    registry::BondRegistryState,
    traffic::Traffic,
};
use crate::{
    groups::{
        replica::format::MemberFormats,
        storage::Testimony,
        types::{
            config::{MAX_MEMBERS, MAX_OBSERVERS},
            ids::MemberId,
        },
    },
    id::{GroupId, PeerId, UniqueId},
    schema::declaration::TypeReport,
    system::tasks::Tasks,
    transport::{CloseReason, Keyring},
    util::sync::Mutex,
};

/// Returns true if a peer has the tickets that the group requires. It may fetch missing tickets; if
/// it takes longer than 3 s, the peer is refused.
pub(crate) type BondTicketCheck = Arc<dyn Fn(PeerId) -> BoxFuture<'static, bool> + Send + Sync>;

/// Answers a request of a member; `None` refuses it.
pub(crate) type RequestHandler =
    Box<dyn Fn(MemberId, Bytes) -> BoxFuture<'static, Option<Bytes>> + Send + Sync>;

/// Returns the types that the group's schema covers.
pub(crate) type TypeList = Box<dyn Fn() -> Vec<TypeReport> + Send + Sync>;

/// Compares the disks of two members with what each has seen of the other, before they bond.
pub(crate) trait DiskWitness: Send + Sync {
    fn testify(&self, peer: &PeerId) -> Testimony;

    /// Returns false if the disk of this node's `session` was rolled back; it must then not bond.
    fn accepts(&self, session: u64, testimony: &Testimony) -> bool;
}

/// The parameters of a group's bonds.
pub(crate) struct GroupSpec {
    pub(crate) id: GroupId,
    /// The group's key.
    pub(crate) secret: UniqueId,
    pub(crate) keyring: Keyring,
    pub(crate) agreement: Agreement,
    /// The validators that a peer may require or lack.
    pub(crate) dry_runs: Vec<String>,
    pub(crate) types: TypeList,
    pub(crate) formats: Option<Arc<MemberFormats>>,
    /// Forms the `MemberId` together with the node's id.
    pub(crate) session: u64,
    pub(crate) observer: bool,
    /// The encoded status that is sent in the handshake; at most 32 KiB.
    pub(crate) status: Bytes,
    pub(crate) check_tickets: BondTicketCheck,
    pub(crate) handler: RequestHandler,
    pub(crate) witness: Option<Box<dyn DiskWitness>>,
}

/// The identity and status that this member announces to its peers.
#[derive(Clone, Debug)]
pub(super) struct LocalMemberIdentity {
    pub(super) session: u64,
    pub(super) observer: bool,
    pub(super) status: Bytes,
    /// Incremented at each change.
    pub(super) version: u64,
}

impl LocalMemberIdentity {
    fn send_identity(&self, state: &BondState) {
        let Self { session, observer, status, .. } = self.clone();
        send_or_close(state, &BondMessage::Identity { session, observer, status });
    }
}

/// Sends a message that must not be lost. If it cannot be queued, the bond ends, and the next
/// handshake carries the information.
fn send_or_close(state: &BondState, message: &BondMessage) {
    if let Err(error) = state.send(message) {
        tracing::debug!(peer = %state.peer().fmt_short(), %error, "closing a bond: an update cannot be sent");
        state.end(CloseReason::Timeout);
    }
}

#[derive(derive_more::Debug)]
#[debug("BondGroup({id:?})")]
pub(super) struct BondGroup {
    pub(super) id: GroupId,
    pub(super) secret: UniqueId,
    pub(super) keyring: Keyring,
    pub(super) agreement: Agreement,
    pub(super) dry_runs: Vec<String>,
    pub(super) types: TypeList,
    pub(super) formats: Option<Arc<MemberFormats>>,
    pub(super) check_tickets: BondTicketCheck,
    pub(super) handler: RequestHandler,
    pub(super) witness: Option<Box<dyn DiskWitness>>,
    /// A group that has never had a bond needs no heartbeat task.
    was_bonded: AtomicBool,
    pub(super) local: PeerId,
    pub(super) shared: Arc<BondRegistryState>,
    pub(super) tasks: Tasks,
    pub(super) traffic: Arc<Traffic>,
    /// Events for the worker. `Up`, `Down` and `Status` are sent while `bonds` is locked, with
    /// permits reserved beforehand, so they arrive in the order of the changes.
    /// Boxed, since a channel allocates 32 messages at a time, also for an idle group.
    pub(super) events: mpsc::Sender<Box<BondEvent>>,
    bonds: Mutex<BTreeMap<PeerId, BondHandle>>,
    changes: watch::Sender<()>,
    me: Mutex<LocalMemberIdentity>,
    serving: ArcSwapOption<ServedNode>,
    /// The peers with an outgoing handshake in progress.
    opening: Mutex<BTreeSet<PeerId>>,
}

impl BondGroup {
    pub(super) fn new(
        spec: GroupSpec,
        shared: Arc<BondRegistryState>,
        tasks: Tasks,
        events: mpsc::Sender<Box<BondEvent>>,
    ) -> Self {
        let GroupSpec { session, observer, status, .. } = spec;
        Self {
            id: spec.id,
            secret: spec.secret,
            keyring: spec.keyring,
            agreement: spec.agreement,
            dry_runs: spec.dry_runs,
            types: spec.types,
            formats: spec.formats,
            check_tickets: spec.check_tickets,
            handler: spec.handler,
            witness: spec.witness,
            was_bonded: AtomicBool::new(false),
            local: shared.transport.id(),
            shared,
            tasks,
            traffic: Arc::default(),
            events,
            bonds: Mutex::default(),
            changes: watch::Sender::default(),
            me: Mutex::new(LocalMemberIdentity { session, observer, status, version: 0 }),
            serving: ArcSwapOption::empty(),
            opening: Mutex::default(),
        }
    }

    pub(super) fn me(&self) -> LocalMemberIdentity {
        self.me.lock().clone()
    }

    /// Returns the current Raft node.
    pub(super) fn served(&self) -> Option<Arc<ServedNode>> {
        self.serving.load_full()
    }

    pub(super) fn serve(&self, served: Option<Arc<ServedNode>>) {
        self.serving.store(served);
        self.shared.start_heartbeats(self);
    }

    /// Returns the Raft node, if it takes part in heartbeats.
    pub(super) fn heartbeat_handler(&self) -> Option<Arc<ServedNode>> {
        if self.was_bonded.load(Ordering::SeqCst) { self.served() } else { None }
    }

    /// Returns the Raft node that takes a bonded peer's heartbeats, and that peer's member id.
    pub(super) fn follower_of(&self, peer: &PeerId) -> Option<(Arc<ServedNode>, MemberId)> {
        Some((self.served()?, self.bonds.lock().get(peer)?.member()))
    }

    pub(super) fn bonds(&self) -> Vec<BondHandle> {
        self.bonds.lock().values().cloned().collect()
    }

    /// The bond with a peer, unless it is about to end.
    pub(super) fn bond(&self, peer: &PeerId) -> Option<BondHandle> {
        self.bonds.lock().get(peer).filter(|bond| !bond.is_over()).cloned()
    }

    pub(super) fn state_of(&self, member: &MemberId) -> Option<Arc<BondState>> {
        let bonds = self.bonds.lock();
        let bond = bonds.values().find(|bond| bond.member() == *member && !bond.is_over())?;
        Some(bond.state().clone())
    }

    /// Waits until there is no bond with a peer.
    pub(super) async fn unbonded(&self, peer: &PeerId) {
        let mut changes = self.changes.subscribe();
        while let Some(bond) = self.bond(peer) {
            tokio::select! {
                // Cannot fail: `self` owns the sender.
                _ = changes.changed() => {}
                _ = bond.link().closed() => {}
            }
        }
    }

    /// Returns true if the peer's handshake must yield to this node's: the smaller id wins.
    pub(super) fn prefers_own(&self, peer: &PeerId) -> bool {
        let opened_here = |bond: BondHandle| bond.state().opener == self.local;
        self.local < *peer
            && (self.opening.lock().contains(peer) || self.bond(peer).is_some_and(opened_here))
    }

    /// Records an outgoing handshake until the guard is dropped.
    pub(super) fn opening(&self, peer: PeerId) -> impl Drop {
        self.opening.lock().insert(peer);
        DropGuard::new(peer, |peer| {
            self.opening.lock().remove(&peer);
        })
    }

    /// Returns true if [`Self::join`] would find capacity for a bond with this peer.
    pub(super) fn has_capacity(&self, peer: &PeerId, is_observer: bool) -> bool {
        let bonds = self.bonds.lock();
        bonds.contains_key(peer) || !is_full(&bonds, is_observer)
    }

    /// Adds a new bond, or returns the reason to refuse it. `sent_version` is the version of the local
    /// identity that the handshake carried.
    pub(super) async fn join(
        &self,
        bond: &BondHandle,
        sent_version: u64,
    ) -> Result<(), CloseReason> {
        let permits = self.events.reserve_many(2).await;
        let mut permits = permits.map_err(|_| CloseReason::GracefulShutdown)?;

        let mut bonds = self.bonds.lock();
        let peer = bond.peer();
        let state = bond.state();
        let smaller = self.local.min(peer);
        match bonds.get(&peer).map(BondHandle::state) {
            Some(old) if !old.is_over() && old.opener == smaller && state.opener != smaller => {
                return Err(CloseReason::AlreadyBonded);
            }
            None if is_full(&bonds, bond.is_observer()) => return Err(CloseReason::NoCapacity),
            _ => {}
        }

        if let Some(old) = bonds.insert(peer, bond.clone()) {
            old.state().end(CloseReason::AlreadyBonded);
            emit(&mut permits, BondEvent::Down { reason: old.state().reason(), bond: old });
        }
        emit(&mut permits, BondEvent::Up(bond.clone()));
        drop(bonds);

        self.was_bonded.store(true, Ordering::SeqCst);
        self.shared.start_heartbeats(self);
        self.changes.send_replace(());
        self.shared.count_change();

        let me = self.me();
        if me.version != sent_version {
            me.send_identity(state);
        }
        Ok(())
    }

    /// Applies a peer's new identity to its bond, and reports that as `Down` and `Up`.
    pub(super) async fn renamed(
        &self,
        bond: &BondHandle,
        session: u64,
        observer: bool,
        status: Bytes,
    ) -> Result<BondHandle, WorkerGone> {
        let mut permits = self.events.reserve_many(2).await.map_err(|_| WorkerGone)?;
        let peer = bond.peer();
        let state = bond.state().clone();
        let renamed = BondHandle::new(MemberId::new(&peer, session), observer, status, state);

        let mut bonds = self.bonds.lock();
        if let Some(current) = bonds.get_mut(&peer).filter(|current| current.is_same(bond)) {
            let bond = std::mem::replace(current, renamed.clone());
            emit(&mut permits, BondEvent::Down { bond, reason: CloseReason::Superseded });
            emit(&mut permits, BondEvent::Up(renamed.clone()));
        }
        drop(bonds);

        self.changes.send_replace(());
        self.shared.count_change();
        Ok(renamed)
    }

    /// Reports a peer's status, unless its bond is replaced: the next one has brought a newer status.
    pub(super) async fn report_status(
        &self,
        bond: &BondHandle,
        status: Bytes,
    ) -> Result<(), WorkerGone> {
        let permit = self.events.reserve().await.map_err(|_| WorkerGone)?;
        let bonds = self.bonds.lock();
        if bonds.get(&bond.peer()).is_some_and(|current| current.is_same(bond)) {
            permit.send(Box::new(BondEvent::Status { from: bond.member(), status }));
        }
        Ok(())
    }

    /// Removes a bond that has ended, and reports it to the worker.
    pub(super) async fn remove_ended(&self, bond: &BondState) {
        // Fails only if the worker has ended.
        let permit = self.events.reserve().await.ok();
        let mut bonds = self.bonds.lock();
        let is_current =
            bonds.get(&bond.peer()).is_some_and(|current| std::ptr::eq(&**current.state(), bond));
        if is_current
            && let Some(gone) = bonds.remove(&bond.peer())
            && let Some(permit) = permit
        {
            permit.send(Box::new(BondEvent::Down { bond: gone, reason: bond.reason() }));
        }
        drop(bonds);

        self.changes.send_replace(());
        self.shared.count_change();
    }

    /// Reports that a peer has configured the group differently.
    pub(super) async fn differs(&self, peer: PeerId, mismatch: Mismatch, status: Option<Bytes>) {
        let event = BondEvent::Mismatch { peer, mismatch: Box::new(mismatch), status };
        // Fails only if the worker has ended.
        let _ = self.events.send(Box::new(event)).await;
    }

    /// Changes the local identity, and announces it over all bonds.
    pub(super) fn rename(&self, session: u64, observer: bool, status: Bytes) {
        let me = {
            let mut me = self.me.lock();
            *me = LocalMemberIdentity { session, observer, status, version: me.version + 1 };
            me.clone()
        };
        self.bonds().iter().for_each(|bond| me.send_identity(bond.state()));
    }

    pub(super) fn broadcast_status(&self, status: Bytes) {
        {
            let mut me = self.me.lock();
            me.status = status.clone();
            me.version += 1;
        }
        for bond in self.bonds() {
            send_or_close(bond.state(), &BondMessage::Status(status.clone()));
        }
    }
}

/// Returns true if there is no capacity for another bond of this kind. Observers have their own
/// limit, so that they never keep a voter out. The sum is checked too, since a peer may change its kind.
fn is_full(bonds: &BTreeMap<PeerId, BondHandle>, is_observer: bool) -> bool {
    let limit = if is_observer { MAX_OBSERVERS } else { MAX_MEMBERS };
    bonds.values().filter(|bond| bond.is_observer() == is_observer).count() >= limit
        || bonds.len() >= MAX_MEMBERS + MAX_OBSERVERS
}

fn emit(permits: &mut mpsc::PermitIterator<'_, Box<BondEvent>>, event: BondEvent) {
    if let Some(permit) = permits.next() {
        permit.send(Box::new(event));
    }
}

/// The group's worker has ended.
#[derive(Debug)]
pub(super) struct WorkerGone;
