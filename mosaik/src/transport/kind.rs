//! The kinds of streams on the control lane, and their quotas.

use std::sync::Arc;

use tokio::sync::Semaphore;

/// The purpose of a stream on the control lane, sent as its first byte.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[repr(u8)]
pub(crate) enum StreamKind {
    /// Gossip announcements.
    Gossip = 1,
    /// Exchange of catalogs.
    Sync = 2,
    /// A subscription's request, refusal and end. Its data flows on the bulk lane.
    Subscribe = 3,
    /// One discovery request and its response.
    Discovery = 4,
    /// A bond between two members of a group.
    Bond = 5,
    /// Heartbeats for all groups that two nodes share.
    Heartbeat = 6,
    /// A call of a function.
    Call = 7,
    /// A request of one member of a group to another.
    Group = 8,
    /// An operator's request.
    Inspect = 9,
    /// One call after the other; see `kept.rs`.
    KeptCalls = 10,
}

impl StreamKind {
    pub(crate) const ALL: [Self; 10] = [
        Self::Gossip,
        Self::Sync,
        Self::Subscribe,
        Self::Discovery,
        Self::Bond,
        Self::Heartbeat,
        Self::Call,
        Self::Group,
        Self::Inspect,
        Self::KeptCalls,
    ];

    pub(super) fn from_byte(byte: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| *kind as u8 == byte)
    }

    /// The maximum number of streams of this kind that a peer may have open. Its next one waits,
    /// unless the kind is [permanent](Self::permanent). A request that lasts does not count; see
    /// `lasting.rs`. QUIC's limit is the sum over the served kinds, so one kind never starves another.
    pub(super) const fn share(self) -> usize {
        match self {
            Self::Gossip | Self::Sync => 8,
            Self::Discovery => 16,
            Self::Inspect | Self::KeptCalls => 32,
            // Further consumers get `TooManySubscriptions`, and retry.
            Self::Subscribe => 4096,
            Self::Call | Self::Group => 1024,
            // One per group, and a second during a simultaneous open or a reopen. Further groups
            // fail to connect, with a warning.
            Self::Bond => 4096,
            // They overlap where the round trip is longer than their interval.
            Self::Heartbeat => 64,
        }
    }

    /// Names the streams of a kind that stay open. Waiting for one to end is useless, so a stream
    /// beyond the quota is refused at once.
    pub(super) const fn permanent(self) -> Option<&'static str> {
        match self {
            Self::Subscribe => Some("subscriptions"),
            Self::Bond => Some("shared groups"),
            _ => None,
        }
    }
}

/// The remaining streams of each kind that one side of a link may open.
#[derive(Clone, Debug)]
pub(super) struct StreamQuotas(Arc<[Arc<Semaphore>; StreamKind::ALL.len()]>);

impl StreamQuotas {
    pub(super) fn new() -> Self {
        Self(Arc::new(StreamKind::ALL.map(|kind| Arc::new(Semaphore::new(kind.share())))))
    }

    pub(super) fn of(&self, kind: StreamKind) -> &Arc<Semaphore> {
        // Kinds are numbered from 1 on.
        &self.0[kind as usize - 1]
    }

    /// Returns true if more than one stream of a kind is open.
    pub(super) fn are_others_open(&self, kind: StreamKind) -> bool {
        self.of(kind).available_permits() + 1 < kind.share()
    }
}
