//! The leader's task that expires the entries tracked by an [`ExpiryIndex`](super::ExpiryIndex).
//!
//! Entries are removed by a logged command, so all members agree on which and when. The leader only
//! submits that command when it is due.

use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
    time::Duration,
};

use bytes::BytesMut;
use tokio::time::Instant;

use super::{
    expiry::{Owner, put_owner},
    root::PublishedStore,
    wire::{EXPIRE, GONE},
};
use crate::{
    collections::types::wire::put_number,
    groups::{
        CallOutcome, MemberState,
        services::timers::{RETRY_PAUSE, Schedule},
    },
};

/// The minimum member timeout, in heartbeat intervals. A node counts as silent only after missing
/// this many, however short the configured timeout is.
const HEARTBEATS: u32 = 4;
/// The timeout for a node that has announced its departure from the network. After this much
/// silence, its entries are removed.
const LEFT: Duration = Duration::from_secs(1);
/// The interval between liveness checks of the nodes that own entries.
const LIVENESS_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Clone)]
pub(super) struct ExpiryTask {
    pub(super) core: Arc<MemberState>,
    pub(super) published: Arc<PublishedStore>,
    pub(super) me: Owner,
    /// The number of fields. Store-wide commands are numbered after them.
    pub(super) fields: u64,
    /// The time a node may be silent before its entries are removed.
    pub(super) member_timeout: Duration,
    /// The time at which this leader last knew each owner to be alive.
    pub(super) last_seen: HashMap<Owner, Instant>,
    /// `None` before the first run.
    pub(super) inherited: Option<InheritedLeases>,
}

/// The leases that a leader has found after its start, when the time may have jumped.
#[derive(Clone)]
pub(super) struct InheritedLeases {
    deadlines: BTreeSet<u64>,
    /// The time by which they may seem older than they are.
    lag_us: u64,
}

impl Schedule for ExpiryTask {
    async fn run_due(&mut self) -> Option<Duration> {
        self.inherit_leases();

        let (deadline, owners) = {
            let root = self.published.load();
            // `EXPIRE` frees hidden entries.
            let has_hidden =
                root.fields.iter().any(|field| field.stored_count() > field.entry_count());
            let owners = Vec::from_iter(root.expiries().flat_map(|expiries| expiries.owners()));
            (if has_hidden { Some(0) } else { root.next_deadline() }, owners)
        };

        if let Some(gone) = self.first_gone(&owners) {
            tracing::debug!(peer = %gone.peer.fmt_short(), "removing the entries of a peer that left, restarted or timed out");
            return Some(self.command(GONE, |out| put_owner(out, &gone)).await);
        }

        let due = deadline.map(|at| Duration::from_micros(at.saturating_sub(self.core.now_us())));
        if due.is_some_and(|due| due.is_zero()) {
            if let Some(left) = self.inherited_lease_left() {
                return Some(left.min(LIVENESS_INTERVAL));
            }
            return Some(self.command(EXPIRE, |_| {}).await);
        }

        due.into_iter().chain((!owners.is_empty()).then_some(LIVENESS_INTERVAL)).min()
    }

    async fn changed(&mut self) {
        self.published.expiries_changed().await;
    }
}

impl ExpiryTask {
    fn leases(&self) -> BTreeSet<u64> {
        self.published.load().fields.iter().flat_map(|field| field.leases()).collect()
    }

    fn inherit_leases(&mut self) {
        if self.inherited.is_none() {
            // A leader's first reading of the time makes the jump.
            self.core.now_us();
            let lag_us = self.core.clock().skipped_lag_us();
            self.inherited = Some(InheritedLeases { deadlines: self.leases(), lag_us });
        }
    }

    /// Returns the time that an inherited lease may still last, if `EXPIRE` would end it.
    fn inherited_lease_left(&self) -> Option<Duration> {
        let InheritedLeases { deadlines, lag_us } = self.inherited.as_ref()?;
        let now_us = self.core.now_us();
        let earliest_us = now_us.saturating_sub(*lag_us);
        let mut doubtful = deadlines.range(earliest_us..=now_us).peekable();
        doubtful.peek()?;

        let held = self.leases();
        let last_us = doubtful.rfind(|deadline| held.contains(deadline))?;
        Some(Duration::from_micros(last_us - earliest_us + 1))
    }

    fn first_gone(&mut self, owners: &[Owner]) -> Option<Owner> {
        self.last_seen.retain(|owner, _| owners.contains(owner));
        if owners.is_empty() {
            return None;
        }

        let now = Instant::now();
        let node = self.core.node();
        let heartbeat = node.as_ref().map(|node| node.timing().heartbeat).unwrap_or_default();
        let timeout = self.member_timeout.max(heartbeat.saturating_mul(HEARTBEATS));
        let progress = node.map(|node| node.progress()).unwrap_or_default();
        let discovery = self.core.discovery();

        owners.iter().copied().find(|owner| {
            if owner.peer == self.me.peer {
                return owner.life != self.me.life && !discovery.me().is_of_run(owner.life);
            }
            if discovery.has_restarted(&owner.peer, owner.life) {
                return true;
            }

            let of = progress.iter().filter(|other| other.member.is_of(&owner.peer));
            let age = of.filter_map(|other| other.acknowledged).min();
            let last = self.last_seen.entry(*owner).or_insert(now);
            if let Some(at) = age.and_then(|age| now.checked_sub(age)) {
                *last = (*last).max(at);
            }

            let silent = now - *last;
            // The catalog also drops long-silent peers, so a missing record does not prove a
            // departure.
            let has_left = || age.is_none() && discovery.has_departed(&owner.peer);
            silent >= timeout || (silent >= LEFT && has_left())
        })
    }

    /// Submits a store-wide command. Returns the pause before the next.
    async fn command(&self, number: u64, rest: impl FnOnce(&mut BytesMut)) -> Duration {
        let mut command = BytesMut::new();
        put_number(&mut command, self.fields + number);
        rest(&mut command);
        match self.core.execute_encoded(command.freeze(), Duration::ZERO).await {
            Some(CallOutcome::Applied { .. }) => Duration::ZERO,
            _ => RETRY_PAUSE,
        }
    }
}
