//! Tickets and their expiration, as plain data.

use std::{fmt, time::Duration};

use bytes::Bytes;
use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};

use crate::{
    id::UniqueId,
    system::clock,
    util::fmt::{Short, ShortFmtExt},
};

/// The kind of a ticket: a validator looks at tickets of its own class only.
pub type TicketClass = UniqueId;

/// The maximum total size of one peer's tickets, in bytes. Beyond it, adding a ticket fails with
/// `Error::TicketsTooLarge`, and a record that lists more is refused and counted.
pub(crate) const MAX_TICKETS_BYTES: usize = 64 * 1024;
/// The bytes that each ticket counts towards the limit in addition to its data.
const TICKET_OVERHEAD: usize = 64;

/// A credential that a peer presents: a class, and bytes that only the
/// [validators](crate::tickets::TicketValidator) of that class interpret.
///
/// A node's tickets are sent alongside its signed record, which lists their digests. Every node in
/// the network can read them, so a ticket must itself name the peer that it was issued for.
///
/// ```
/// use mosaik::{Bytes, unique_id, tickets::Ticket};
///
/// let ticket = Ticket::new(unique_id!("door"), Bytes::from_static(b"let me in"));
/// assert_eq!(ticket.data(), b"let me in");
/// ```
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Ticket {
    /// The kind of ticket.
    pub class: TicketClass,
    /// The payload that validators read.
    pub data: Bytes,
}

impl Ticket {
    /// A ticket of this class.
    #[must_use]
    pub const fn new(class: TicketClass, data: Bytes) -> Self {
        Self { class, data }
    }

    /// Names the ticket: the blake3 hash of its class and its data.
    #[must_use]
    pub fn id(&self) -> UniqueId {
        self.class.derive(&self.data)
    }

    /// Returns the payload that validators read.
    #[must_use]
    pub fn data(&self) -> &[u8] {
        &self.data
    }

    /// Returns the digest by which a record lists this ticket.
    pub(crate) fn digest(&self) -> TicketDigest {
        TicketDigest { id: self.id(), class: self.class, size: self.data.len() as u64 }
    }

    /// Returns the bytes that the ticket counts towards the per-peer limit.
    pub(crate) fn weight(&self) -> usize {
        self.data.len().saturating_add(TICKET_OVERHEAD)
    }
}

/// Prints the short forms of the class and the id.
impl fmt::Display for Ticket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.class.short(), self.id().short())
    }
}

/// Omits the data, which may be long and does not belong in logs.
impl fmt::Debug for Short<&Ticket> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Ticket({})", self.0)
    }
}

impl fmt::Debug for Ticket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Ticket")
            .field("class", &self.class.short())
            .field("id", &self.id().short())
            .field("bytes", &self.data.len())
            .finish()
    }
}

/// Identifies a ticket in the signed part of a record. The ticket's body is sent separately.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(crate) struct TicketDigest {
    pub(crate) id: UniqueId,
    pub(crate) class: TicketClass,
    /// The length of the data, in bytes.
    pub(crate) size: u64,
}

impl TicketDigest {
    /// Returns the bytes that the ticket counts towards the per-peer limit.
    pub(crate) fn weight(&self) -> usize {
        usize::try_from(self.size).unwrap_or(usize::MAX).saturating_add(TICKET_OVERHEAD)
    }
}

/// The end of a validity period. `Never` is later than any date.
///
/// "Now" is the date of this machine. Inside a
/// [validator](crate::tickets::TicketValidator::validate) it is the date of the validating node,
/// and in a [simulated test](crate::network_test) that of the simulation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Expiration {
    /// Valid until just before this date.
    At(#[serde(with = "crate::schema::date")] Timestamp),
    /// Never expires.
    Never,
}

impl Expiration {
    /// Never expires.
    #[must_use]
    pub const fn never() -> Self {
        Self::Never
    }

    /// Returns an expiration in the past.
    #[must_use]
    pub const fn already_expired() -> Self {
        Self::At(Timestamp::UNIX_EPOCH)
    }

    /// Expires `span` from now, clamped to the range of representable dates.
    #[must_use]
    pub fn after(span: SignedDuration) -> Self {
        Self::At(clock::after(clock::now(), span))
    }

    /// Expires `hours` hours from now.
    #[must_use]
    pub fn in_n_hours(hours: i64) -> Self {
        Self::after(SignedDuration::from_secs(hours.saturating_mul(3600)))
    }

    /// Expires in one hour.
    #[must_use]
    pub fn in_1h() -> Self {
        Self::in_n_hours(1)
    }

    /// Expires in three hours.
    #[must_use]
    pub fn in_3h() -> Self {
        Self::in_n_hours(3)
    }

    /// Expires in six hours.
    #[must_use]
    pub fn in_6h() -> Self {
        Self::in_n_hours(6)
    }

    /// Expires in 24 hours.
    #[must_use]
    pub fn in_24h() -> Self {
        Self::in_n_hours(24)
    }

    /// Returns true if the expiration date has been reached.
    #[must_use]
    pub fn is_expired(&self) -> bool {
        self.is_expired_at(clock::now())
    }

    /// Returns the time left: zero once it has expired, `None` if it never expires.
    #[must_use]
    pub fn remaining(&self) -> Option<Duration> {
        self.remaining_at(clock::now())
    }

    pub(crate) fn is_expired_at(&self, now: Timestamp) -> bool {
        matches!(self, Self::At(date) if *date <= now)
    }

    pub(crate) fn remaining_at(&self, now: Timestamp) -> Option<Duration> {
        match self {
            Self::At(date) => Some(clock::between(now, *date)),
            Self::Never => None,
        }
    }
}

impl From<Timestamp> for Expiration {
    fn from(date: Timestamp) -> Self {
        Self::At(date)
    }
}

impl fmt::Display for Expiration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::At(date) => date.fmt(f),
            Self::Never => f.write_str("never"),
        }
    }
}

/// The longest time between two judgements of a peer. A verdict can change while the tickets stay the
/// same: a key is revoked, or the clock is set.
pub(crate) const REVIEW_INTERVAL: Duration = Duration::from_secs(60);

/// The result of checking a peer's tickets against all required validators.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// The tickets pass until this expiration.
    Valid(Expiration),
    /// A ticket that may decide the result has not arrived yet.
    Pending,
    /// A required ticket is missing or does not pass.
    Invalid,
}

/// The reason why a ticket check denies a peer access.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Denial {
    /// Its tickets are not here yet.
    Pending,
    /// It has no valid tickets.
    Invalid,
}

impl Verdict {
    /// Returns the new expiration of a peer's access, given the previous one, `held`. While new
    /// tickets are pending, earlier access continues, so that a refresh never interrupts it. That
    /// lasts at most one review interval: a revoked peer could announce a ticket and withhold it.
    pub(crate) fn renew(
        self,
        held: Option<Expiration>,
        now: Timestamp,
    ) -> Result<Expiration, Denial> {
        match (self, held) {
            (Self::Valid(until), _) if !until.is_expired_at(now) => Ok(until),
            (Self::Pending, Some(until)) if !until.is_expired_at(now) => {
                Ok(until.min(Expiration::At(now + REVIEW_INTERVAL)))
            }
            (Self::Pending, _) => Err(Denial::Pending),
            (Self::Valid(_) | Self::Invalid, _) => Err(Denial::Invalid),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::system::clock::Clock;

    fn at(seconds: i64) -> Timestamp {
        Timestamp::from_second(seconds).unwrap()
    }

    #[test]
    fn a_ticket_is_named_by_its_class_and_its_data() {
        let ticket = |class: &str, data: &'static [u8]| {
            Ticket::new(TicketClass::from(class), Bytes::from_static(data))
        };
        assert_eq!(ticket("a", b"x").id(), ticket("a", b"x").id());
        assert_ne!(ticket("a", b"x").id(), ticket("b", b"x").id());
        assert_ne!(ticket("a", b"x").id(), ticket("a", b"y").id());
        let long = Ticket::new("a".into(), vec![7; 9000].into());
        assert!(format!("{long:?} {long}").len() < 200);
        let json = serde_json::to_string(&long).unwrap();
        assert_eq!(serde_json::from_str::<Ticket>(&json).unwrap(), long);
    }

    #[test]
    fn never_is_later_than_every_date() {
        assert!(Expiration::Never > Expiration::At(Timestamp::MAX));
        assert!(Expiration::At(at(2)) > Expiration::At(at(1)));
        assert!(Expiration::already_expired().is_expired());
        assert_eq!(Expiration::Never.remaining(), None);
        assert_eq!(Expiration::already_expired().remaining(), Some(Duration::ZERO));
    }

    #[test]
    fn now_is_the_date_that_was_set_for_the_thread() {
        let date = Clock::fixed(at(1000)).set_for_thread();
        assert_eq!(Expiration::in_1h(), Expiration::At(at(4600)));
        assert!(Expiration::At(at(1000)).is_expired());
        assert!(!Expiration::At(at(1001)).is_expired());
        let inner = Clock::fixed(at(2000)).set_for_thread();
        assert!(Expiration::At(at(1001)).is_expired());
        drop(inner);
        assert_eq!(Expiration::At(at(1002)).remaining(), Some(Duration::from_secs(2)));
        drop(date);
        assert!(Expiration::At(at(1002)).is_expired());
    }

    #[test]
    fn spans_beyond_the_calendar_are_cut_to_it() {
        assert!(!Expiration::in_n_hours(i64::MAX).is_expired());
        assert!(Expiration::in_n_hours(i64::MIN).is_expired());
        assert!(!Expiration::after(SignedDuration::MAX).is_expired());
    }

    #[test]
    fn access_continues_while_new_tickets_are_pending() {
        let (old, new) = (Expiration::At(at(10)), Expiration::At(at(20)));
        assert_eq!(Verdict::Valid(new).renew(Some(old), at(5)), Ok(new));
        assert_eq!(Verdict::Pending.renew(Some(old), at(9)), Ok(old));
        assert_eq!(Verdict::Pending.renew(Some(old), at(10)), Err(Denial::Pending));
        assert_eq!(Verdict::Pending.renew(None, at(5)), Err(Denial::Pending));
        assert_eq!(Verdict::Invalid.renew(Some(old), at(5)), Err(Denial::Invalid));
        assert_eq!(Verdict::Valid(old).renew(None, at(10)), Err(Denial::Invalid));
    }

    #[test]
    fn a_withheld_ticket_prolongs_access_by_one_review_interval() {
        let (start, end) = (Timestamp::UNIX_EPOCH, Timestamp::UNIX_EPOCH + REVIEW_INTERVAL);
        let held = Verdict::Pending.renew(Some(Expiration::Never), start).ok();
        assert_eq!(Verdict::Pending.renew(held, start + REVIEW_INTERVAL / 2), Ok(end.into()));
        assert_eq!(Verdict::Pending.renew(held, end), Err(Denial::Pending));
    }
}
