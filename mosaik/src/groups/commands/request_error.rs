//! The failure of a request that a member serves, or sends to its leader.

use crate::{
    groups::{
        MemberRefusal, MemberState, NotYet, RequestRefusal,
        consensus::raft::{ProposeError, WireError},
    },
    id::PeerId,
};

#[derive(Debug, thiserror::Error)]
pub(crate) enum GroupRequestError {
    /// The only failure that a repetition does not cure.
    #[error(transparent)]
    Refused(#[from] RequestRefusal),
    #[error("{0}")]
    Unavailable(&'static str),
    #[error("the group {0}")]
    Unserved(#[from] MemberRefusal),
    #[error("{0}")]
    NotYet(NotYet),
    #[error(transparent)]
    Propose(#[from] ProposeError),
    #[error(transparent)]
    Wire(#[from] WireError),
}

impl GroupRequestError {
    pub(crate) const NO_LEADER: Self = Self::Unavailable("the leader has not responded");
    pub(crate) const BAD_RESPONSE: Self = Self::Unavailable("the leader's response is malformed");
    pub(crate) const STOPPED: Self = Self::Unavailable("this member has stopped");
    pub(crate) const NOT_SERVING: Self = Self::Unavailable("this member does not serve that log");
    pub(crate) const NOT_CURRENT: Self = Self::Unavailable("this member's state is not current");

    /// Logs that a peer's request has failed here, and returns the refusal that the peer is to get.
    pub(crate) fn report(self, core: &MemberState, peer: Option<PeerId>) -> Option<RequestRefusal> {
        let group = core.config().id.fmt_short();
        let peer = peer.as_ref().map(|peer| tracing::field::display(peer.fmt_short()));

        let Self::Refused(refusal) = self else {
            tracing::debug!(%group, peer, error = %self, "a request cannot be served now");
            return None;
        };

        if core.health().should_log_rejection("request") {
            tracing::warn!(%group, peer, "{} refuses a request of a peer: {refusal}", core.config().title.name);
        }
        Some(refusal)
    }
}
