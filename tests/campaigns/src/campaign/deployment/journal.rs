//! The observations of all nodes, and the promises that they must keep.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Display,
    sync::{Arc, Mutex, MutexGuard, Weak},
    time::Duration,
};

use mosaik::collections::LockGuard;
use tokio::time::Instant;

use super::{DeploymentOutcome, Place, bank::Books};

/// The time by which `staleness` may be too low, since news of a leader takes time to arrive.
const NEWS_DELAY: Duration = Duration::from_millis(500);

/// Something that a node must be able to do again after the faults.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Service {
    Payments,
    Pipeline,
    Topic,
    Lock,
    Stream,
    Map,
    /// Its copy of the bank has each acknowledged payment.
    Copy,
    Queries,
    Timer,
    Transfers,
}

#[derive(Clone, Copy)]
struct AcknowledgedPayment {
    sent_at: Instant,
    acknowledged_at: Instant,
}

/// A restore or a recovery, which may undo earlier payments.
struct Rollback {
    at: Instant,
    kept: BTreeSet<u64>,
}

#[derive(Default)]
pub(super) struct JournalEntries {
    last_id: u64,
    acknowledged: BTreeMap<u64, AcknowledgedPayment>,
    /// The payments whose receipts say that they are never applied.
    pub(super) failed: BTreeSet<u64>,
    pub(super) mailed: BTreeSet<u64>,
    rollbacks: Vec<Rollback>,
    lock_holder: Weak<LockGuard<u8>>,
    last_token: u64,
    served_at: BTreeMap<(Place, Service), Instant>,
    /// The length of the topic, once the load has ended.
    pub(super) deposits: Option<u64>,
    pub(super) is_load_over: bool,
    /// The first violation of each promise.
    findings: BTreeMap<&'static str, String>,
}

#[derive(Clone, Default)]
pub(super) struct Journal(Arc<Mutex<JournalEntries>>);

impl Journal {
    pub(super) fn lock(&self) -> MutexGuard<'_, JournalEntries> {
        self.0.lock().expect("no task panics")
    }
}

impl JournalEntries {
    pub(super) fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    pub(super) fn report(&mut self, promise: &'static str, violation: impl Display) {
        self.findings.entry(promise).or_insert_with(|| {
            tracing::error!("{promise}: {violation}");
            format!("{promise}: {violation}")
        });
    }

    pub(super) fn outcome(&self) -> DeploymentOutcome {
        let findings = self.findings.values().cloned().collect();
        DeploymentOutcome { findings, payments: self.acknowledged.len() }
    }

    pub(super) fn on_served(&mut self, place: Place, service: Service) {
        self.served_at.insert((place, service), Instant::now());
    }

    pub(super) fn has_served(&self, place: Place, service: Service, since: Instant) -> bool {
        self.served_at.get(&(place, service)).is_some_and(|at| *at > since)
    }

    pub(super) fn on_acknowledged(&mut self, id: u64, sent_at: Instant) {
        let payment = AcknowledgedPayment { sent_at, acknowledged_at: Instant::now() };
        self.acknowledged.insert(id, payment);
    }

    pub(super) fn acknowledged(&self) -> BTreeSet<u64> {
        self.acknowledged.keys().copied().collect()
    }

    /// Excuses the loss of the payments sent so far, other than these.
    pub(super) fn on_rollback(&mut self, kept: BTreeSet<u64>) {
        self.rollbacks.push(Rollback { at: Instant::now(), kept });
    }

    pub(super) fn on_locked(&mut self, guard: &Arc<LockGuard<u8>>) {
        if self.lock_holder.upgrade().is_some_and(|holder| holder.is_held()) {
            self.report("locks", "two guards hold the lock");
        }
        if guard.token() <= self.last_token {
            self.report("locks", "a token has not grown");
        }
        (self.lock_holder, self.last_token) = (Arc::downgrade(guard), guard.token());
    }

    /// Returns the time since the first acknowledgement of a payment that these books lack.
    pub(super) fn age_of(&self, books: &Books) -> Duration {
        let is_undone = |id: &u64, payment: &AcknowledgedPayment| {
            let mut rollbacks = self.rollbacks.iter();
            rollbacks.any(|rollback| payment.sent_at <= rollback.at && !rollback.kept.contains(id))
        };

        let missing = self
            .acknowledged
            .iter()
            .filter(|(id, payment)| !books.payments.contains_key(id) && !is_undone(id, payment));
        missing.map(|(_, payment)| payment.acknowledged_at.elapsed()).max().unwrap_or_default()
    }

    /// Checks what must hold of any copy at any time.
    pub(super) fn check_copy(&mut self, place: Place, books: &Books, staleness: Duration) {
        if let Some((id, times)) = books.payments.iter().find(|(_, times)| **times > 1) {
            self.report("once", format!("{place:?} has applied payment {id} {times} times"));
        }
        if let Some(id) = self.failed.iter().find(|id| books.payments.contains_key(id)) {
            self.report("receipts", format!("{place:?} has applied the failed item {id}"));
        }
        if matches!(place, Place::Outsider(_)) && !books.payments.is_empty() {
            self.report("tickets", format!("{place:?} has the bank's state"));
        }

        let age = self.age_of(books);
        if age.saturating_sub(NEWS_DELAY) > staleness {
            let violation =
                format!("{place:?} says {staleness:.1?} of a state that is {age:.1?} old");
            self.report("staleness", violation);
        }
        if age <= NEWS_DELAY {
            self.on_served(place, Service::Copy);
        }
    }
}
