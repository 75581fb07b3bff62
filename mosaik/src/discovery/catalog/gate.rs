//! Ticket checks in the catalog. If a node requires tickets, a peer's record is stored but stays
//! hidden until the peer is admitted. The caller runs the validators.

use chrono::{DateTime, Utc};

use super::{
    CatalogState, Effects, RetentionHints,
    known::{CatalogPeer, GateStatus},
};
use crate::{
    discovery::{
        entry::SignedPeerEntry,
        refusal::Refusal,
        ticket::{Denial, Expiration, REVIEW_INTERVAL, Ticket, Verdict},
        version::micros,
    },
    id::PeerId,
};

impl CatalogState {
    /// Sets whether peers need admission. Must be called before any peer is added.
    pub(crate) fn set_gated(&mut self, gated: bool) {
        self.gated = gated;
    }

    /// Attaches bodies of tickets to the record of a peer. Refused as forged if the record does not
    /// name one of them; the others are attached all the same.
    pub(crate) fn attach_tickets(
        &mut self,
        claim: RetentionHints,
        peer: &PeerId,
        tickets: Vec<Ticket>,
        effects: &mut Effects,
    ) -> Result<(), Refusal> {
        let Some(mut known) = self.known().get(peer).cloned() else { return Err(Refusal::Stale) };
        known.is_met |= claim.is_met;
        let all_named = known.attach_tickets(tickets);
        self.evict_for(peer, &known, claim.is_admitted, effects)?;
        if let Some(before) = self.known_mut(peer) {
            *before = known;
        }
        self.update_capacity(*peer);
        self.update_visible(*peer, effects);
        if all_named { Ok(()) } else { Err(Refusal::Forged) }
    }

    /// Applies the validators' verdict on a record. The verdict is ignored if the record has
    /// changed meanwhile, since the newer one is validated separately.
    pub(crate) fn apply_verdict(
        &mut self,
        entry: &SignedPeerEntry,
        verdict: Verdict,
        now: DateTime<Utc>,
        effects: &mut Effects,
    ) {
        let peer = *entry.id();
        let Some(known) = self.known_mut(&peer) else { return };
        let matter = known.entry().map(GateStatus::matter);
        if matter != Some(GateStatus::matter(entry)) {
            return;
        }
        let granted = verdict.renew(known.pass.granted.ok(), now);
        let review_at = Some(micros(match granted {
            Ok(Expiration::At(date)) => date.min(now + REVIEW_INTERVAL),
            _ => now + REVIEW_INTERVAL,
        }));
        let before = std::mem::replace(
            &mut known.pass,
            GateStatus { granted, validated: matter, review_at },
        );
        if let Err(denial) = granted {
            tracing::debug!(peer = %peer.fmt_short(), ?denial, "peer not admitted");
        }
        self.reschedule(peer, before.review_at, review_at);
        self.update_capacity(peer);
        self.update_visible(peer, effects);
    }

    /// Cancels the next validation of a removed peer.
    pub(super) fn forget_pass(&mut self, peer: PeerId, known: &CatalogPeer) {
        self.reschedule(peer, known.pass.review_at, None);
    }

    /// Checks that a peer is admitted at this date.
    pub(crate) fn admits(&self, peer: &PeerId, now: DateTime<Utc>) -> Result<(), Denial> {
        if !self.gated {
            return Ok(());
        }
        let known = self.known().get(peer).filter(|known| known.entry().is_some());
        match known.map_or(Err(Denial::Pending), |known| known.pass.granted) {
            Ok(until) if until.is_expired_at(now) => Err(Denial::Invalid),
            Ok(_) => Ok(()),
            Err(denial) => Err(denial),
        }
    }

    pub(super) fn is_admitted_peer(&self, known: &CatalogPeer) -> bool {
        !self.gated || known.pass.granted.is_ok()
    }

    /// Returns true if the peer's current record and tickets still need validation.
    pub(super) fn needs_validation(&self, peer: &PeerId) -> bool {
        let known = self.known().get(peer).filter(|_| self.gated);
        known.is_some_and(|known| {
            let matter = known.entry().map(GateStatus::matter);
            matter.is_some() && matter != known.pass.validated
        })
    }

    /// Requests validation of peers whose admission has expired or is due for review.
    pub(super) fn expire_passes(&mut self, now: u64, effects: &mut Effects) {
        while let Some((time, peer)) = self.passes.first().copied()
            && time <= now
        {
            self.passes.pop_first();
            if let Some(known) = self.known_mut(&peer) {
                known.pass.validated = None;
                self.update_visible(peer, effects);
            }
        }
    }

    fn reschedule(&mut self, peer: PeerId, old: Option<u64>, new: Option<u64>) {
        if let Some(old) = old {
            self.passes.remove(&(old, peer));
        }
        self.passes.extend(new.map(|new| (new, peer)));
    }
}
