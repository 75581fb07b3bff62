//! Tokens that each open one side lane. Each is issued on a control connection and bound to the
//! lane, the peer and that connection.

use std::{
    collections::HashMap,
    sync::{Arc, Weak},
};

use super::{
    connection::SideLaneKind,
    hello::ConnectionTag,
    link::{Link, LinkState},
};
use crate::{id::PeerId, system::random::Random, util::sync::Mutex};

/// Tokens that were given out and not yet used.
#[derive(Debug)]
pub(super) struct Tokens {
    given: Mutex<HashMap<ConnectionTag, IssuedLaneToken>>,
    random: Random,
}

#[derive(Debug)]
struct IssuedLaneToken {
    side: SideLaneKind,
    link: Weak<LinkState>,
}

impl Tokens {
    pub(super) fn new(random: Random) -> Self {
        Self { given: Mutex::default(), random }
    }

    /// Issues the link's token for a lane, or returns the outstanding one. Repeated requests
    /// therefore get the same token and cost no memory.
    pub(super) fn issue(&self, side: SideLaneKind, link: &Arc<LinkState>) -> ConnectionTag {
        let fresh = self.random.bytes();
        let mut given = self.given.lock();
        given.retain(|_, known| known.link.strong_count() > 0);

        let is_of = |known: &IssuedLaneToken| {
            known.side == side && std::ptr::eq(known.link.as_ptr(), Arc::as_ptr(link))
        };
        match given.iter().find(|(_, known)| is_of(known)) {
            Some((token, _)) => *token,
            None => {
                given.insert(fresh, IssuedLaneToken { side, link: Arc::downgrade(link) });
                fresh
            }
        }
    }

    /// Withdraws a token whose dial has timed out, so that it opens no lane if it arrives late.
    pub(super) fn revoke(&self, token: &ConnectionTag) {
        self.given.lock().remove(token);
    }

    /// Consumes a token. Returns its link if the lane and the peer match and the link is up.
    pub(super) fn redeem(
        &self,
        token: &ConnectionTag,
        side: SideLaneKind,
        peer: &PeerId,
    ) -> Option<Link> {
        let given = self.given.lock().remove(token)?;
        let link = Link(given.link.upgrade()?);
        (given.side == side && link.peer() == *peer && !link.is_closed()).then_some(link)
    }
}
