//! Ticket checks in the catalog. If a node requires tickets, a peer's record is stored but stays
//! hidden until the peer is admitted. The caller runs the validators.

use std::collections::BTreeSet;

use jiff::Timestamp;

use super::{
    capacity::RetentionPriority,
    known::{CatalogPeer, GateStatus},
};
use crate::{
    discovery::{
        credential::{Denial, Expiration, REVIEW_INTERVAL, Verdict},
        entry::SignedPeerEntry,
    },
    id::PeerId,
    system::clock::micros,
};

/// Applies the validators' verdicts to peers, and schedules their reviews.
#[derive(Debug, Default)]
pub(super) struct PeerAdmissions {
    /// If true, a peer is visible only after a verdict has admitted it.
    pub(super) gated: bool,
    /// The date of each peer's next validation.
    reviews: BTreeSet<(u64, PeerId)>,
}

impl PeerAdmissions {
    /// Applies a verdict on `entry`. Returns false if the peer's record has changed meanwhile.
    pub(super) fn apply(
        &mut self,
        known: &mut CatalogPeer,
        entry: &SignedPeerEntry,
        verdict: Verdict,
        now: Timestamp,
    ) -> bool {
        let peer = *entry.id();
        let matter = known.entry().map(GateStatus::matter);
        if matter != Some(GateStatus::matter(entry)) {
            return false;
        }

        let granted = verdict.renew(known.pass.granted.ok(), now);
        let review_at = micros(match granted {
            Ok(Expiration::At(date)) => date.min(now + REVIEW_INTERVAL),
            _ => now + REVIEW_INTERVAL,
        });
        if let Err(denial) = granted {
            tracing::debug!(peer = %peer.fmt_short(), ?denial, "peer not admitted");
        }

        self.cancel_review(peer, known);
        self.reviews.insert((review_at, peer));
        known.pass = GateStatus { granted, validated: matter, review_at: Some(review_at) };
        true
    }

    pub(super) fn cancel_review(&mut self, peer: PeerId, known: &CatalogPeer) {
        if let Some(date) = known.pass.review_at {
            self.reviews.remove(&(date, peer));
        }
    }

    /// Returns the date of the next review.
    pub(super) fn next_review(&self) -> Option<u64> {
        self.reviews.first().map(|(date, _)| *date)
    }

    /// Takes a peer whose admission has expired or is due for review.
    pub(super) fn pop_due(&mut self, now: u64) -> Option<PeerId> {
        if self.next_review()? > now {
            return None;
        }
        self.reviews.pop_first().map(|(_, peer)| peer)
    }

    /// Checks that a peer is admitted at this date.
    pub(super) fn check(&self, known: Option<&CatalogPeer>, now: Timestamp) -> Result<(), Denial> {
        if !self.gated {
            return Ok(());
        }

        let known = known.filter(|known| known.entry().is_some()).ok_or(Denial::Pending)?;
        let until = known.pass.granted?;
        if until.is_expired_at(now) { Err(Denial::Invalid) } else { Ok(()) }
    }

    pub(super) fn is_admitted(&self, known: &CatalogPeer) -> bool {
        !self.gated || known.pass.granted.is_ok()
    }

    /// Returns true if the peer's current record and tickets still need validation.
    pub(super) fn needs_validation(&self, known: &CatalogPeer) -> bool {
        self.gated
            && known
                .entry()
                .is_some_and(|entry| known.pass.validated != Some(GateStatus::matter(entry)))
    }

    pub(super) fn priority(&self, known: &CatalogPeer, is_admitted: bool) -> RetentionPriority {
        match known.entry() {
            None => RetentionPriority::Trace,
            Some(_) if !is_admitted && !self.is_admitted(known) => RetentionPriority::Outside,
            Some(_) if known.is_met => RetentionPriority::Met,
            Some(_) => RetentionPriority::Indirect,
        }
    }
}
