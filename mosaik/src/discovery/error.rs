//! Errors from editing records and contacting peers.

use std::error::Error as StdError;

use crate::id::{NetworkId, PeerId};

/// The error of operations on records, the catalog and other peers.
#[derive(derive_more::Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The record belongs to another key than the one it was to be signed with. Nothing was signed;
    /// sign with the key of the record's own peer.
    #[error("the entry of peer {} cannot be signed with the key of {}", .0.fmt_short(), .1.fmt_short())]
    InvalidSecretKey(#[debug("{}", _0.fmt_short())] PeerId, #[debug("{}", _1.fmt_short())] PeerId),

    /// The record belongs to another network. Nothing changed.
    #[error("the entry belongs to network {}, this node to {}", .remote_network.fmt_short(), .local_network.fmt_short())]
    DifferentNetwork {
        /// The network of this node.
        local_network: NetworkId,
        /// The record's network tag, which is derived from the network id and is never the id
        /// itself.
        remote_network: NetworkId,
    },

    /// The signature does not match the record. Nothing changed; the record was forged or damaged.
    #[error("the signature does not match the entry")]
    InvalidSignature,

    /// An address of another peer was given. The record is unchanged.
    #[error("the address is that of peer {}, the entry that of peer {}", .1.fmt_short(), .0.fmt_short())]
    PeerIdChanged(#[debug("{}", _0.fmt_short())] PeerId, #[debug("{}", _1.fmt_short())] PeerId),

    /// The change would make the record larger than other nodes accept. The record is unchanged;
    /// remove something first.
    #[error("an entry of {size} bytes is above the limit of {limit}")]
    TooLarge {
        /// The size that the record would have had, in bytes.
        size: usize,
        /// The largest size of a record, in bytes.
        limit: usize,
    },

    /// The change would make the tickets of the record larger than other nodes accept. The record
    /// is unchanged; remove one first.
    #[error("tickets of {size} bytes are above the limit of {limit}")]
    TicketsTooLarge {
        /// The total size that the tickets would have had, in bytes: their data plus 64 bytes each.
        size: usize,
        /// The largest total size, in bytes.
        limit: usize,
    },

    /// The label is invalid. The record is unchanged.
    #[error("the label {label:?} is refused: {reason}")]
    InvalidLabel {
        /// The label.
        label: String,
        /// The rule that the label breaks.
        reason: &'static str,
    },

    /// The record would have too many labels. It is unchanged; remove one first.
    #[error("{count} labels are above the limit of {limit}")]
    TooManyLabels {
        /// The number of labels that the record would have had.
        count: usize,
        /// The most labels allowed.
        limit: usize,
    },

    /// The peer could not be reached. Nothing changed; it may be reachable later, or elsewhere.
    #[error("peer {} cannot be reached", .peer.fmt_short())]
    Unreachable {
        /// The peer that was dialled.
        #[debug("{}", peer.fmt_short())]
        peer: PeerId,
        /// The cause of the failed dial.
        source: Box<dyn StdError + Send + Sync>,
    },

    /// The exchange with the peer broke off. What had been exchanged by then is kept; try again.
    #[error("the exchange with peer {} broke off", .peer.fmt_short())]
    Interrupted {
        /// The peer on the other side.
        #[debug("{}", peer.fmt_short())]
        peer: PeerId,
        /// The cause of the interruption.
        source: Box<dyn StdError + Send + Sync>,
    },

    /// The peer did not answer in time. What had been exchanged by then is kept; try again.
    #[error("peer {} did not answer in time", .0.fmt_short())]
    Timeout(#[debug("{}", _0.fmt_short())] PeerId),

    /// The clocks of the peer and this node differ too much, so the one that is behind refuses the
    /// other's record. Records of other peers were exchanged. Correct the wrong clock.
    #[error("{0}")]
    ClockSkew(super::ClockSkew),

    /// The network was shut down. Nothing changed.
    #[error("the network was shut down")]
    Cancelled,
}
