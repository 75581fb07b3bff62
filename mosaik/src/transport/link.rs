//! An admitted peer: its control connection, its streams, and whether anything uses it.

use std::{
    net::IpAddr,
    pin::pin,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, AtomicUsize, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use iroh::EndpointAddr;
use tokio::{
    sync::{OwnedSemaphorePermit, mpsc},
    time::{Instant, sleep, sleep_until},
};

use super::{
    StreamKind, StreamQuotas,
    batcher::PacketBatcher,
    close::CloseReason,
    connection::{Binding, Connection, SideLaneKind},
    error::OpenError,
    hello::{CAPABILITIES, Capability, Clocks, ConnectionTag, HelloClaim, LaneSignal},
    kept::IdleStreams,
    lasting::LastingRequests,
    side::SideLane,
    stream::{RecvStream, SendStream},
    tokens::Tokens,
};
use crate::{id::PeerId, system::tasks::timeout, util::sync::Mutex};

/// The minimum time that a link stays unused before it is closed, whatever the configuration. It
/// exceeds the time for which a thread may be descheduled between two instructions.
pub(crate) const LEAST_UNUSED: Duration = Duration::from_millis(100);

/// One admitted peer. Clones share it; it lives until one side closes it, or nothing has used it
/// for a while.
#[derive(Clone, derive_more::Debug)]
#[debug("Link {{ peer: {:?}, .. }}", self.peer())]
pub(crate) struct Link(pub(super) Arc<LinkState>);

pub(super) struct LinkState {
    pub(super) claim: HelloClaim,
    pub(super) connection: Connection,
    /// The address that was dialled, reused for side lanes; `None` if the peer dialled us.
    pub(super) dialled: Option<EndpointAddr>,
    pub(super) signals: mpsc::Sender<LaneSignal>,
    pub(super) tokens: Arc<Tokens>,
    bulk: SideLane,
    log: SideLane,
    closed_by_us: OnceLock<CloseReason>,
    uses: Arc<LinkUsage>,
    pub(super) batcher: PacketBatcher,
    /// The quotas for streams that this side opens.
    pub(super) shares: StreamQuotas,
    pub(super) lasting: LastingRequests,
    /// The quotas for streams that the peer opens.
    pub(super) peer_shares: StreamQuotas,
    pub(super) idle_streams: IdleStreams,
    /// One bit for each [`StreamKind`] whose exhausted quota has been logged.
    logged_quotas: AtomicU64,
    open_timeout: Duration,
}

impl LinkState {
    pub(super) fn side(&self, side: SideLaneKind) -> &SideLane {
        match side {
            SideLaneKind::Bulk => &self.bulk,
            SideLaneKind::Log => &self.log,
        }
    }
}

impl Link {
    pub(super) fn new(
        claim: HelloClaim,
        connection: Connection,
        dialled: Option<EndpointAddr>,
        signals: mpsc::Sender<LaneSignal>,
        tokens: Arc<Tokens>,
        open_timeout: Duration,
    ) -> Self {
        Self(Arc::new(LinkState {
            claim,
            connection,
            dialled,
            signals,
            tokens,
            bulk: SideLane::new(SideLaneKind::Bulk),
            log: SideLane::new(SideLaneKind::Log),
            closed_by_us: OnceLock::new(),
            uses: Arc::new(LinkUsage::new()),
            batcher: PacketBatcher::default(),
            shares: StreamQuotas::new(),
            lasting: LastingRequests::default(),
            peer_shares: StreamQuotas::new(),
            idle_streams: IdleStreams::default(),
            logged_quotas: AtomicU64::new(0),
            open_timeout,
        }))
    }

    pub(crate) fn peer(&self) -> PeerId {
        self.0.claim.peer
    }

    /// The start time of the peer's run at the other end. Its record may be that of another run.
    pub(crate) fn peer_start(&self) -> u64 {
        self.0.claim.start
    }

    /// The version of the wire protocol that the peer speaks.
    pub(crate) fn version(&self) -> u32 {
        self.0.claim.version
    }

    /// Returns true if both ends have announced this capability.
    pub(crate) fn supports(&self, capability: Capability) -> bool {
        self.0.claim.capabilities & capability as u64 != 0
    }

    /// Returns true if the peer lacks a capability that all supported releases have.
    pub(crate) fn is_outdated(&self) -> bool {
        self.0.claim.capabilities & CAPABILITIES != CAPABILITIES
    }

    /// The wall clocks of both ends during the hello.
    pub(crate) fn clocks(&self) -> Clocks {
        self.0.claim.clocks
    }

    pub(super) fn tag(&self) -> ConnectionTag {
        self.0.claim.tag
    }

    /// A secret that only the two ends of the control connection know.
    pub(crate) fn channel_binding(&self, binding: Binding) -> [u8; 32] {
        self.0.connection.channel_binding(binding)
    }

    /// The smoothed round-trip time, including the delay of acknowledgements.
    pub(crate) fn rtt(&self) -> Option<Duration> {
        self.0.connection.rtt()
    }

    /// The number of datagrams that the control lane has received. `None` in a simulation.
    pub(crate) fn received_datagrams(&self) -> Option<u64> {
        match &self.0.connection {
            Connection::Iroh(connection) => Some(connection.received_datagrams()),
            Connection::Sim(_) => None,
        }
    }

    /// The address of this node to which the peer sends. `None` if this node has dialled, or there
    /// is a path through a relay.
    pub(super) fn accepted_at(&self) -> Option<IpAddr> {
        self.0.connection.accepted_at()
    }

    /// Opens a bidirectional stream on the control lane, within the kind's
    /// [quota](StreamKind::share). Cancel safe: a stream that was opened meanwhile is reset.
    pub(crate) async fn open(
        &self,
        kind: StreamKind,
    ) -> Result<(SendStream, RecvStream), OpenError> {
        let (mut send, recv) = self.open_untagged(kind).await?;
        let kind = Bytes::copy_from_slice(&[kind as u8]);
        send.write_all_chunks(&mut [kind]).await?;
        Ok((send, recv))
    }

    /// Opens a stream of a kind that no version has.
    #[cfg(test)]
    #[cfg(feature = "macros")]
    pub(crate) async fn open_unknown(&self) -> (SendStream, RecvStream) {
        let (mut send, recv) = self.open_untagged(StreamKind::Discovery).await.unwrap();
        send.write_all_chunks(&mut [Bytes::from_static(&[u8::MAX])]).await.unwrap();
        (send, recv)
    }

    /// As [`Link::open`], but the caller writes the kind byte together with its first data.
    pub(super) async fn open_untagged(
        &self,
        kind: StreamKind,
    ) -> Result<(SendStream, RecvStream), OpenError> {
        let quota = self.0.shares.of(kind);
        let mut permit = quota.clone().try_acquire_owned().ok();
        if let (None, Some(streams)) = (&permit, kind.permanent()) {
            let bit = 1 << kind as u8;
            if self.0.logged_quotas.fetch_or(bit, Ordering::Relaxed) & bit == 0 {
                let peer = self.peer().fmt_short();
                let limit = kind.share();
                tracing::warn!(
                    "the connection to {peer} is at its limit of {limit} {streams}; further ones \
                     are refused until one ends; spread them over more nodes"
                );
            }
            return Err(OpenError::NoCapacity);
        }

        let mut has_permit = false;
        let opening = async {
            if permit.is_none() {
                // The semaphore is never closed.
                permit = quota.clone().acquire_owned().await.ok();
            }
            has_permit = true;
            let hold = self.hold_with(permit);
            let (send, recv) = self.0.connection.open_bi().await?;
            Ok((send.holding(hold.clone()), recv.holding(hold)))
        };

        let opened = timeout(self.0.open_timeout, pin!(opening)).await;
        opened.unwrap_or(Err(match has_permit {
            true => OpenError::Lost(CloseReason::Timeout),
            false => OpenError::NoCapacity,
        }))
    }

    /// Closes the link and all its lanes at once; the first reason given counts.
    pub(crate) fn close(&self, reason: CloseReason) {
        if !self.is_closed() {
            let _ = self.0.closed_by_us.set(reason);
        }
        for side in SideLaneKind::ALL {
            self.0.side(side).close(reason);
        }
        self.0.connection.close(reason);
    }

    /// Waits until either side closes the link or it times out. Cancel safe.
    pub(crate) async fn closed(&self) -> CloseReason {
        let reason = self.0.connection.closed().await;
        self.0.closed_by_us.get().copied().unwrap_or(reason)
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.0.connection.is_closed()
    }

    /// Keeps the link from being closed as unused.
    pub(crate) fn hold(&self) -> LinkGuard {
        self.hold_with(None)
    }

    pub(super) fn hold_with(&self, permit: Option<OwnedSemaphorePermit>) -> LinkGuard {
        self.0.uses.count.fetch_add(1, Ordering::Relaxed);
        LinkGuard(Arc::new(LinkUse { uses: self.0.uses.clone(), permit: Mutex::new(permit) }))
    }

    /// The time at which the link became unused; `None` while it is in use.
    pub(super) fn unused_since(&self) -> Option<Instant> {
        self.0.uses.unused_since()
    }

    /// Waits until nothing has used the link for `span`.
    pub(super) async fn unused(&self, span: Duration) {
        loop {
            match self.0.uses.unused_since() {
                Some(since) if since.elapsed() >= span => {
                    // The last use may have just ended without having recorded the time yet.
                    sleep(LEAST_UNUSED).await;
                    if self.0.uses.unused_since() == Some(since) {
                        return;
                    }
                }
                Some(since) => match since.checked_add(span) {
                    Some(end) => sleep_until(end).await,
                    None => std::future::pending().await,
                },
                // The link is in use, so it cannot expire sooner than this.
                None => sleep(span).await,
            }
        }
    }
}

/// Marks a link as in use until its last clone is dropped.
#[derive(Clone, Debug)]
pub(crate) struct LinkGuard(Arc<LinkUse>);

impl LinkGuard {
    /// Replaces the permit of the stream's quota, which is released with the last clone.
    pub(super) fn set_permit(&self, permit: Option<OwnedSemaphorePermit>) {
        *self.0.permit.lock() = permit;
    }
}

#[derive(Debug)]
struct LinkUse {
    uses: Arc<LinkUsage>,
    permit: Mutex<Option<OwnedSemaphorePermit>>,
}

impl Drop for LinkUse {
    fn drop(&mut self) {
        let LinkUsage { count, begun, last_end_ns } = &*self.uses;
        if count.fetch_sub(1, Ordering::AcqRel) == 1 {
            let now_ns = u64::try_from(begun.elapsed().as_nanos()).unwrap_or(u64::MAX);
            last_end_ns.fetch_max(now_ns, Ordering::AcqRel);
        }
    }
}

/// Counts the uses of a link. It is polled and wakes no task, because uses are many and short.
#[derive(Debug)]
struct LinkUsage {
    count: AtomicUsize,
    begun: Instant,
    /// The end of the last use, in nanoseconds since `begun`.
    last_end_ns: AtomicU64,
}

impl LinkUsage {
    fn new() -> Self {
        Self { count: AtomicUsize::new(0), begun: Instant::now(), last_end_ns: AtomicU64::new(0) }
    }

    /// The time at which the link became unused; `None` while it is in use.
    fn unused_since(&self) -> Option<Instant> {
        if self.count.load(Ordering::Acquire) != 0 {
            return None;
        }
        Some(self.begun + Duration::from_nanos(self.last_end_ns.load(Ordering::Acquire)))
    }
}
