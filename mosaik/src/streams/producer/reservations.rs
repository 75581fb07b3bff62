//! The cursors and share groups that a producer keeps for consumers that may resume.

use std::time::Duration;

use tokio::time::Instant;

use super::{permit::ConsumerKey, ring::CursorId};
use crate::{
    discovery::Catalog,
    id::{PeerId, UniqueId},
};

/// The step by which a reservation is prolonged, and so the longest that a group's holds up a sender.
const PROLONGATION: Duration = Duration::from_secs(1);

/// The part of the ring that a reservation keeps.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum ResumeTarget {
    /// The cursor of one consumer, and the time at which its node started.
    Cursor(ConsumerKey, CursorId, u64),
    /// An empty group, the peer of its last member, and the time by which its deadline has moved.
    Group { group: UniqueId, by: PeerId, prolonged: Duration },
}

impl ResumeTarget {
    /// Returns true if this takes one of the peer's permits, and the consumer does not resume it.
    fn competes_with(&self, (peer, consumer): ConsumerKey, group: Option<UniqueId>) -> bool {
        match *self {
            Self::Cursor(key, ..) => key.0 == peer && key.1 != consumer,
            Self::Group { group: of, by, .. } => by == peer && group != Some(of),
        }
    }
}

/// Reservations with their deadlines, oldest first. The caller releases the targets that it takes.
#[derive(Debug, Default)]
pub(super) struct ResumeReservations(Vec<(ResumeTarget, Instant)>);

impl ResumeReservations {
    /// Adds a reservation. That of a group replaces its previous one.
    pub(super) fn insert(&mut self, target: ResumeTarget, until: Instant) {
        if let ResumeTarget::Group { group, .. } = &target {
            self.resume_group(group);
        }
        self.0.push((target, until));
    }

    /// Drops the reservation of a group that goes on.
    pub(super) fn resume_group(&mut self, group: &UniqueId) {
        self.0.retain(
            |(target, _)| !matches!(target, ResumeTarget::Group { group: of, .. } if of == group),
        );
    }

    pub(super) fn next_expiry(&self) -> Option<Instant> {
        self.0.iter().map(|(_, until)| *until).min()
    }

    /// The number of reservations that compete with a consumer for its peer's permits.
    pub(super) fn count_competing(&self, key: ConsumerKey, group: Option<UniqueId>) -> usize {
        self.0.iter().filter(|(target, _)| target.competes_with(key, group)).count()
    }

    /// Takes the oldest reservation that competes with a consumer.
    pub(super) fn take_competing(
        &mut self,
        key: ConsumerKey,
        group: Option<UniqueId>,
    ) -> Option<ResumeTarget> {
        let oldest = self.0.iter().position(|(target, _)| target.competes_with(key, group))?;
        Some(self.0.remove(oldest).0)
    }

    /// Takes those cursors of a consumer that `select` accepts.
    pub(super) fn take_cursors(
        &mut self,
        key: ConsumerKey,
        select: impl Fn(CursorId) -> bool,
    ) -> Vec<ResumeTarget> {
        self.take(|target, _| {
            matches!(target, ResumeTarget::Cursor(of, cursor, _) if *of == key && select(*cursor))
        })
    }

    /// Takes the cursors of consumers that cannot resume, because their node has started again.
    pub(super) fn take_restarted(&mut self, catalog: &Catalog) -> Vec<ResumeTarget> {
        self.take(|target, _| match target {
            ResumeTarget::Cursor((peer, _), _, run) => {
                catalog.get(peer).is_some_and(|record| record.update_version().start() > *run)
            }
            ResumeTarget::Group { .. } => false,
        })
    }

    /// Prolongs the expired reservations of the groups that `may_keep` accepts, up to `limit` in all.
    /// Returns the groups for which that is the first time.
    pub(super) fn prolong_groups(
        &mut self,
        now: Instant,
        limit: Duration,
        may_keep: impl Fn(&UniqueId) -> bool,
    ) -> Vec<UniqueId> {
        let mut new = Vec::new();
        for (target, until) in self.0.iter_mut().filter(|(_, until)| *until <= now) {
            if let ResumeTarget::Group { group, prolonged, .. } = target
                && *prolonged < limit
                && may_keep(group)
            {
                if prolonged.is_zero() {
                    new.push(*group);
                }
                *prolonged += PROLONGATION;
                *until = now + PROLONGATION;
            }
        }
        new
    }

    /// Prolongs the expired reservations of the cursors that `keep` accepts.
    pub(super) fn prolong_cursors(
        &mut self,
        now: Instant,
        keep: impl Fn(&PeerId, CursorId) -> bool,
    ) {
        for (target, until) in self.0.iter_mut().filter(|(_, until)| *until <= now) {
            if let ResumeTarget::Cursor((peer, _), cursor, _) = target
                && keep(peer, *cursor)
            {
                *until = now + PROLONGATION;
            }
        }
    }

    pub(super) fn take_expired(&mut self, now: Instant) -> Vec<ResumeTarget> {
        self.take(|_, until| until <= now)
    }

    pub(super) fn take_all(&mut self) -> Vec<ResumeTarget> {
        self.take(|_, _| true)
    }

    fn take(&mut self, matches: impl Fn(&ResumeTarget, Instant) -> bool) -> Vec<ResumeTarget> {
        self.0
            .extract_if(.., |(target, until)| matches(target, *until))
            .map(|(target, _)| target)
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use iroh::SecretKey;

    use super::*;

    #[test]
    fn a_consumer_competes_with_its_peers_other_reservations_oldest_first() {
        let [peer, other] = [1, 2].map(|seed| SecretKey::from_bytes(&[seed; 32]).public());
        let cursor = |key| ResumeTarget::Cursor(key, CursorId::new(0), 0);
        let group = UniqueId::from("group");
        let now = Instant::now();
        let later = now + Duration::from_secs(1);
        let mut all = ResumeReservations::default();
        all.insert(ResumeTarget::Group { group, by: other, prolonged: Duration::ZERO }, now);
        all.insert(cursor((peer, 1)), later);
        all.insert(cursor((other, 1)), now);
        all.insert(ResumeTarget::Group { group, by: peer, prolonged: Duration::ZERO }, later);
        assert_eq!(all.count_competing((peer, 2), None), 2);
        assert_eq!(all.count_competing((peer, 1), Some(group)), 0);
        assert_eq!(all.take_expired(now), [cursor((other, 1))]);
        assert_eq!(all.take_competing((peer, 2), None), Some(cursor((peer, 1))));
        assert_eq!(all.next_expiry(), Some(later));
    }
}
