//! The part that all validators share: checks of peer and dates, and the cache of verified evidence.

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use jiff::{SignedDuration, Timestamp};

use super::{
    Platform,
    refusal::TeeRefusal,
    statement::{Statement, TicketBody},
};
use crate::{
    discovery::{PeerEntry, credential::Expiration},
    id::UniqueId,
    system::clock::{self},
    tickets::cache::Cache,
};

/// The time by which a peer's clock may be ahead of this node's.
/// Beyond it, a ticket is refused as `not_yet_valid`.
const LEEWAY: SignedDuration = SignedDuration::from_secs(5);
/// The most tickets of one platform that a peer may show. Each takes milliseconds to verify.
/// A peer with more is refused as `too_many_tickets`.
const MAX_TICKETS: usize = 4;
/// The time for which a refusal is cached: it may depend on the date.
const REFUSED_FOR: SignedDuration = SignedDuration::from_secs(60);

/// Limits on the age and the lifetime of tickets.
#[derive(Clone, Copy, Debug)]
pub(super) struct AgeLimits {
    pub(super) max_age: Option<Duration>,
    pub(super) not_before: Option<Timestamp>,
    pub(super) max_lifetime: Option<Duration>,
}

impl AgeLimits {
    /// Checks a ticket's peer, network and dates, and returns its expiration.
    fn check(
        &self,
        statement: &Statement,
        peer: &PeerEntry,
        now: Timestamp,
    ) -> Result<Expiration, TeeRefusal> {
        if statement.peer != *peer.id() {
            return Err(TeeRefusal::OtherPeer);
        }
        if statement.network != *peer.network_tag() {
            return Err(TeeRefusal::OtherNetwork);
        }

        let issued_at = clock::from_micros(statement.issued_at);
        let mut until = statement.expires_at();
        if until.is_expired_at(now) {
            return Err(TeeRefusal::Expired);
        }
        if issued_at > now + LEEWAY {
            return Err(TeeRefusal::NotYetValid);
        }

        let after = |span: Duration| Expiration::At(clock::after(issued_at, span));
        if self.max_lifetime.is_some_and(|span| until > after(span)) {
            return Err(TeeRefusal::Lifetime);
        }
        if self.not_before.is_some_and(|date| issued_at < date) {
            return Err(TeeRefusal::TooOld);
        }
        if let Some(age) = self.max_age {
            until = until.min(after(age));
        }
        if until.is_expired_at(now) { Err(TeeRefusal::TooOld) } else { Ok(until) }
    }

    pub(super) fn options(&self) -> Vec<(&'static str, String)> {
        let millis = |span: Duration| span.as_millis().to_string();
        let options = [
            ("max_age", self.max_age.map(millis)),
            ("not_before", self.not_before.map(|date| date.as_microsecond().to_string())),
            ("max_lifetime", self.max_lifetime.map(millis)),
        ];
        options.into_iter().filter_map(|(name, value)| Some((name, value?))).collect()
    }
}

/// Names a validator by its platform and the options that were set.
pub(super) fn signature(platform: Platform, mut options: Vec<(&'static str, String)>) -> UniqueId {
    // The order in which they were given does not matter.
    options.sort_unstable();
    options.dedup();
    let texts = options.iter().map(|(name, value)| format!("{name}={}:{value}", value.len()));
    platform.ticket_class().derive(texts.collect::<Vec<_>>().join("\n"))
}

/// The result of verifying a ticket's evidence, and the dates between which it holds.
#[derive(Debug)]
pub(super) struct Verification<V> {
    from: Timestamp,
    until: Timestamp,
    outcome: Result<V, TeeRefusal>,
}

/// Checks the tickets of one platform. `V` is the content of verified evidence.
#[derive(Debug)]
pub(super) struct TicketPolicy<V> {
    pub(super) limits: AgeLimits,
    /// Made at first use, so that validators have `const` constructors. Its key is the whole ticket, which
    /// holds only signed content, in one encoding.
    cache: OnceLock<Arc<Cache<Verification<V>>>>,
}

impl<V> TicketPolicy<V> {
    pub(super) const fn new() -> Self {
        let limits = AgeLimits { max_age: None, not_before: None, max_lifetime: None };
        Self { limits, cache: OnceLock::new() }
    }

    fn cache(&self) -> &Arc<Cache<Verification<V>>> {
        self.cache.get_or_init(Arc::default)
    }

    /// Checks a ticket's statement first, then its evidence with `verify`, which returns the content
    /// and its expiry, and last that content with `accept`.
    pub(super) fn check(
        &self,
        (platform, ticket, peer): (Platform, &[u8], &PeerEntry),
        changes: u64,
        verify: impl FnOnce(&[u8], &[u8; 64], Timestamp) -> Result<(V, Timestamp), TeeRefusal>,
        accept: impl FnOnce(&V, Timestamp) -> Result<Expiration, TeeRefusal>,
    ) -> Result<Expiration, TeeRefusal> {
        let now = clock::now();
        if peer.tickets_of(platform.ticket_class()).count() > MAX_TICKETS {
            return Err(TeeRefusal::TooMany);
        }

        let TicketBody { statement, evidence } = TicketBody::decode(ticket, platform)?;
        let until = self.limits.check(&statement, peer, now)?;

        let holds = |known: &Verification<V>| known.from <= now && now < known.until;
        let checked = self.cache().read(ticket, changes, holds, || {
            let (outcome, until) = match verify(&evidence, &statement.report_data(platform), now) {
                Ok((verified, until)) => (Ok(verified), until),
                Err(refusal) => (Err(refusal), now + REFUSED_FOR),
            };
            Verification { from: now, until, outcome }
        });

        let accepted = accept(checked.outcome.as_ref().map_err(|refusal| *refusal)?, now)?;
        Ok(until.min(accepted).min(Expiration::At(checked.until)))
    }

    /// Forgets what was verified: what that depends on has changed.
    pub(super) fn forget(&mut self) {
        self.cache = OnceLock::new();
    }
}

impl<V> Default for TicketPolicy<V> {
    fn default() -> Self {
        Self::new()
    }
}

/// Clones share the cache.
impl<V> Clone for TicketPolicy<V> {
    fn clone(&self) -> Self {
        Self { limits: self.limits, cache: self.cache().clone().into() }
    }
}

/// Defines the methods that set the [`AgeLimits`] of a validator with a field `policy`.
macro_rules! age_setters {
    () => {
        /// Refuses tickets that were issued longer ago than this. Peers must renew theirs more often: see
        /// [`Tee::with_lifetime`](crate::tee::Tee::with_lifetime).
        #[must_use]
        pub const fn max_age(mut self, age: std::time::Duration) -> Self {
            self.policy.limits.max_age = Some(age);
            self
        }

        /// Refuses tickets that were issued before this date.
        #[must_use]
        pub const fn not_before(mut self, date: jiff::Timestamp) -> Self {
            self.policy.limits.not_before = Some(date);
            self
        }

        /// Refuses tickets that were issued for longer than this, or for ever.
        #[must_use]
        pub const fn max_lifetime(mut self, span: std::time::Duration) -> Self {
            self.policy.limits.max_lifetime = Some(span);
            self
        }
    };
}
pub(super) use age_setters;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::system::clock::Clock;

    #[test]
    fn evidence_is_verified_again_only_at_its_expiry_or_with_new_endorsements() {
        let peer = PeerEntry::new("net", iroh::SecretKey::from_bytes(&[1; 32]).public());
        let hour = |hour: i64| Timestamp::UNIX_EPOCH + SignedDuration::from_hours(hour);
        let statement = Statement::of(&peer, hour(0), Expiration::Never);
        let ticket =
            TicketBody { statement, evidence: "evidence".into() }.into_ticket(Platform::Tdx);
        let policy = TicketPolicy::new();
        let mut count = 0;
        for (now, changes, verifications, until) in
            [(0, 0, 1, 10), (9, 0, 1, 10), (10, 0, 2, 20), (11, 1, 3, 21)]
        {
            let _date = Clock::fixed(hour(now)).set_for_thread();
            let verify = |_: &[u8], _: &[u8; 64], _| {
                count += 1;
                Ok(((), hour(now + 10)))
            };
            let shown = (Platform::Tdx, ticket.data(), &peer);
            let result =
                policy.clone().check(shown, changes, verify, |(), _| Ok(Expiration::Never));
            assert_eq!((result, count), (Ok(Expiration::At(hour(until))), verifications));
        }
    }
}
