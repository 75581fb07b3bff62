//! Checks a peer's tickets against validators.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
};

use jiff::Timestamp;

use super::{InvalidTicket, TicketValidator};
use crate::{
    discovery::{
        PeerEntry, TicketRefusals,
        credential::{Expiration, Verdict},
    },
    system::clock::Clock,
};

/// Checks a peer's tickets at the date `now`, and records a refusal. All validators must pass, and the
/// verdict holds until the earliest expiration. With no validators, every peer passes.
pub(crate) fn check_peer(
    validators: &[Arc<dyn TicketValidator>],
    peer: &PeerEntry,
    now: Timestamp,
    refusals: &TicketRefusals,
) -> Verdict {
    check_all(validators, peer, now, |validator, verdict| {
        let failure = (verdict == Verdict::Invalid).then(|| reason(validator, peer));
        if validator.__is_dry_run() {
            return refusals.on_dry_run(peer.id(), &validator.name(), failure);
        }

        #[cfg(feature = "tee")]
        note_endorsements(validator, refusals);
        if let Some(reason) = failure {
            refusals.add(peer.id(), &validator.name(), reason);
        }
        let is_news = failure.is_some() || refusals.attestations.contains(peer.id());
        if is_news && verdict != Verdict::Pending && is_attestation(validator) {
            refusals.attestations.record(*peer.id(), &validator.name(), failure);
        }
    })
}

#[cfg(feature = "tee")]
fn note_endorsements(validator: &dyn TicketValidator, refusals: &TicketRefusals) {
    if let Some(endorsements) = validator.__endorsements() {
        endorsements.note_use(refusals);
    }
    for alternative in validator.alternatives().into_iter().flatten() {
        note_endorsements(&**alternative, refusals);
    }
}

/// Like [`check_peer`], and records nothing. At another date than the present, a reason would mislead.
pub(crate) fn verdict_at(
    validators: &[Arc<dyn TicketValidator>],
    peer: &PeerEntry,
    date: Timestamp,
) -> Verdict {
    check_all(validators, peer, date, |_, _| {})
}

/// Returns the reason why a peer fails these validators, if it does. It records nothing.
pub(crate) fn refusal_of(
    validators: &[Arc<dyn TicketValidator>],
    peer: &PeerEntry,
    now: Timestamp,
) -> Option<&'static str> {
    let mut refusal = None;
    check_all(validators, peer, now, |validator, verdict| {
        if verdict == Verdict::Invalid && !validator.__is_dry_run() {
            refusal = Some(reason(validator, peer));
        }
    });
    refusal
}

/// Passes the verdict of each validator to `observe`, up to the first that refuses.
fn check_all(
    validators: &[Arc<dyn TicketValidator>],
    peer: &PeerEntry,
    now: Timestamp,
    mut observe: impl FnMut(&dyn TicketValidator, Verdict),
) -> Verdict {
    let mut verdict = Verdict::Valid(Expiration::Never);
    if validators.is_empty() {
        return verdict;
    }

    let _date = Clock::fixed(now).set_for_thread();
    for validator in validators {
        let found = check_one(&**validator, peer, now);
        observe(&**validator, found);
        match (found, verdict) {
            _ if validator.__is_dry_run() => {}
            (Verdict::Invalid, _) => return Verdict::Invalid,
            (Verdict::Valid(until), Verdict::Valid(earliest)) => {
                verdict = Verdict::Valid(until.min(earliest));
            }
            _ => verdict = Verdict::Pending,
        }
    }
    verdict
}

/// Returns true if measurements are part of these validators' signatures, unlike those of a governed policy.
pub(crate) fn pins_measurements(validators: &[Arc<dyn TicketValidator>]) -> bool {
    validators.iter().any(|validator| match validator.alternatives() {
        Some(alternatives) => pins_measurements(alternatives),
        None => is_attestation(&**validator) && validator.__second_class().is_none(),
    })
}

/// Returns true if the validator verifies a processor's evidence.
fn is_attestation(validator: &dyn TicketValidator) -> bool {
    #[cfg(feature = "tee")]
    if super::tee::Platform::ALL.iter().any(|platform| platform.ticket_class() == validator.class())
    {
        return true;
    }
    validator.alternatives().into_iter().flatten().any(|other| is_attestation(&**other))
}

/// Returns true if the peer has announced tickets for these validators that have not arrived.
pub(crate) fn are_lacking(validators: &[Arc<dyn TicketValidator>], peer: &PeerEntry) -> bool {
    validators.iter().any(|validator| match validator.alternatives() {
        Some(alternatives) => are_lacking(alternatives, peer),
        None => is_lacking(&**validator, peer),
    })
}

fn is_lacking(validator: &dyn TicketValidator, peer: &PeerEntry) -> bool {
    let mut classes = [validator.class()].into_iter().chain(validator.__second_class());
    classes.any(|class| peer.lacks_tickets_of(class))
}

fn check_one(validator: &dyn TicketValidator, peer: &PeerEntry, now: Timestamp) -> Verdict {
    if let Some(alternatives) = validator.alternatives() {
        return check_any(alternatives, peer, now);
    }

    match latest_expiration(validator, peer) {
        Some(until) if !until.is_expired_at(now) => Verdict::Valid(until),
        _ if is_lacking(validator, peer) => Verdict::Pending,
        _ => Verdict::Invalid,
    }
}

/// Returns the best verdict of several validators.
fn check_any(
    alternatives: &[Arc<dyn TicketValidator>],
    peer: &PeerEntry,
    now: Timestamp,
) -> Verdict {
    let verdicts = alternatives.iter().map(|validator| check_one(&**validator, peer, now));
    verdicts.fold(Verdict::Invalid, |best, verdict| match (best, verdict) {
        (Verdict::Valid(one), Verdict::Valid(other)) => Verdict::Valid(one.max(other)),
        (Verdict::Valid(_), _) | (Verdict::Pending, Verdict::Invalid) => best,
        _ => verdict,
    })
}

/// Returns the reason why the peer's last ticket of the validator's class does not pass.
fn reason(validator: &dyn TicketValidator, peer: &PeerEntry) -> &'static str {
    if let Some(alternatives) = validator.alternatives() {
        // Prefer the reason from a validator for which the peer has a ticket.
        let reasons = alternatives.iter().map(|validator| reason(&**validator, peer));
        return reasons
            .reduce(|one, other| if one == "missing" { other } else { one })
            .unwrap_or("missing");
    }

    let Some(ticket) = peer.tickets_of(validator.class()).last() else { return "missing" };
    if validate_catching_panic(validator, &ticket.data, peer).is_ok() {
        return "expired";
    }

    let reason = AssertUnwindSafe(|| validator.reason(&ticket.data, peer));
    catch_unwind(reason).unwrap_or("panicked")
}

/// Returns the latest expiration among the peer's tickets that pass.
fn latest_expiration(validator: &dyn TicketValidator, peer: &PeerEntry) -> Option<Expiration> {
    if let Some(alternatives) = validator.alternatives() {
        return alternatives
            .iter()
            .filter_map(|validator| latest_expiration(&**validator, peer))
            .max();
    }

    let class = validator.class();
    peer.tickets_of(class)
        .filter_map(|ticket| validate_catching_panic(validator, &ticket.data, peer).ok())
        .max()
}

fn validate_catching_panic(
    validator: &dyn TicketValidator,
    ticket: &[u8],
    peer: &PeerEntry,
) -> Result<Expiration, InvalidTicket> {
    catch_unwind(AssertUnwindSafe(|| validator.validate(ticket, peer))).unwrap_or_else(|_| {
        tracing::error!(
            validator = %validator.name(),
            "a validator panicked; taken as a refusal; fix its `validate`"
        );
        Err(InvalidTicket)
    })
}

impl PeerEntry {
    /// Validates the tickets received so far, and returns the latest expiration of those that pass.
    ///
    /// # Errors
    /// [`InvalidTicket`] if no unexpired ticket passes.
    pub fn validate_ticket(
        &self,
        validator: &dyn TicketValidator,
    ) -> Result<Expiration, InvalidTicket> {
        let until = latest_expiration(validator, self).ok_or(InvalidTicket)?;
        if until.is_expired() { Err(InvalidTicket) } else { Ok(until) }
    }

    /// Checks the tickets received so far against all validators. Returns the earliest of the
    /// validators' expirations, or `None` without validators.
    ///
    /// # Errors
    /// [`InvalidTicket`] if one of the validators is not passed.
    pub fn validate_tickets(
        &self,
        validators: &[impl AsRef<dyn TicketValidator>],
    ) -> Result<Option<Expiration>, InvalidTicket> {
        let mut earliest = None;
        for validator in validators.iter().filter(|validator| !validator.as_ref().__is_dry_run()) {
            let until = self.validate_ticket(validator.as_ref())?;
            earliest = Some(earliest.map_or(until, |earliest: Expiration| earliest.min(until)));
        }
        Ok(earliest)
    }
}
