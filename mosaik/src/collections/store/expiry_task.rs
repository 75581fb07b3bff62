//! The leader's task that expires the entries tracked by an [`ExpiryIndex`](super::ExpiryIndex).
//!
//! Entries are removed by a logged command, so all members agree on which and when. The leader only
//! submits that command when it is due.

use std::{collections::HashMap, sync::Arc, time::Duration};

use bytes::{Bytes, BytesMut};
use tokio::time::{Instant, sleep};

use super::{
    expiry::{Owner, put_owner},
    root::PublishedStore,
    wire::{EXPIRE, GONE},
};
use crate::{
    collections::wire::put_number,
    groups::{CallOutcome, EncodedCall, Kind as CallKind, MemberState},
};

/// The minimum member timeout, in heartbeat intervals. A node counts as silent only after missing
/// this many, however short the configured timeout is.
const HEARTBEATS: u32 = 4;
/// The timeout for a node that has announced its departure from the network. After this much
/// silence, its entries are removed.
const LEFT: Duration = Duration::from_secs(1);
/// The interval between liveness checks of the nodes that own entries.
const LIVENESS_INTERVAL: Duration = Duration::from_millis(500);
/// The delay before the leader retries a removal command that failed.
const RETRY_DELAY: Duration = Duration::from_millis(5);

pub(super) struct ExpiryTask {
    pub(super) core: Arc<MemberState>,
    pub(super) published: Arc<PublishedStore>,
    pub(super) me: Owner,
    /// The number of fields. Store-wide commands are numbered after them.
    pub(super) fields: u64,
    /// The time a node may be silent before its entries are removed.
    pub(super) member_timeout: Duration,
}

impl ExpiryTask {
    /// Runs until the member ends.
    pub(super) async fn run(self) {
        let mut seen = self.core.leader_status().subscribe();
        let local = self.core.local();
        let leads = |leader, online| online && leader == Some(local);
        loop {
            if seen.wait_for(|seen| leads(seen.leader, seen.online)).await.is_err() {
                return;
            }
            let lost = async {
                let lost = seen.wait_for(|seen| !leads(seen.leader, seen.online)).await;
                lost.map(|_| ()).is_err()
            };
            tokio::select! {
                ended = lost => if ended { return },
                () = self.lead() => {}
            }
        }
    }

    /// Expires entries for as long as this member is the leader.
    async fn lead(&self) {
        let mut last_seen = HashMap::new();
        loop {
            let changed = self.published.expiries_changed();
            let (deadline, owners) = {
                let root = self.published.load();
                let owners: Vec<Owner> =
                    root.expiries().flat_map(|expiries| expiries.owners()).collect();
                (root.next_deadline(), owners)
            };
            if let Some(gone) = self.first_gone(&owners, &mut last_seen) {
                tracing::debug!(peer = %gone.peer.fmt_short(), "removing the entries of a peer that left, restarted or timed out");
                self.command(GONE, |out| put_owner(out, &gone)).await;
                continue;
            }
            let due = deadline.map(|deadline| self.left_until(deadline));
            if due.is_some_and(|due| due.is_zero()) {
                self.command(EXPIRE, |_| {}).await;
                continue;
            }
            let liveness_check = (!owners.is_empty()).then_some(LIVENESS_INTERVAL);
            let pause = due.into_iter().chain(liveness_check).min();
            tokio::select! {
                () = changed => {}
                () = sleep(pause.unwrap_or_default()), if pause.is_some() => {}
            }
        }
    }

    fn left_until(&self, deadline_us: u64) -> Duration {
        let now = self.core.discovery().date().timestamp_micros();
        Duration::from_micros(deadline_us.saturating_sub(u64::try_from(now).unwrap_or(0)))
    }

    fn first_gone(
        &self,
        owners: &[Owner],
        last_seen: &mut HashMap<Owner, Instant>,
    ) -> Option<Owner> {
        last_seen.retain(|owner, _| owners.contains(owner));
        if owners.is_empty() {
            return None;
        }
        let now = Instant::now();
        let node = self.core.node();
        let heartbeat = node.as_ref().map(|node| node.timing().heartbeat).unwrap_or_default();
        let timeout = self.member_timeout.max(heartbeat.saturating_mul(HEARTBEATS));
        let progress = node.map(|node| node.progress()).unwrap_or_default();
        let discovery = self.core.discovery();
        let catalog = discovery.catalog();
        owners.iter().copied().find(|owner| {
            if owner.peer == self.me.peer {
                return owner.life != self.me.life;
            }
            let entry = catalog.get(&owner.peer);
            let started = entry.map(|entry| entry.started_at().timestamp_micros());
            if started.is_some_and(|started| u64::try_from(started).is_ok_and(|it| it > owner.life))
            {
                return true;
            }
            let of = progress.iter().filter(|other| other.member.is_of(&owner.peer));
            let age = of.filter_map(|other| other.acknowledged).min();
            let last = last_seen.entry(*owner).or_insert(now);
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

    /// Submits a store-wide command, and pauses if it fails.
    async fn command(&self, number: u64, rest: impl FnOnce(&mut BytesMut)) {
        let mut command = BytesMut::new();
        put_number(&mut command, self.fields + number);
        rest(&mut command);
        if !self.call(command.freeze()).await {
            sleep(RETRY_DELAY).await;
        }
    }

    async fn call(&self, command: Bytes) -> bool {
        let Ok(submitted) = self.core.submit(EncodedCall::One(command), CallKind::Execute) else {
            return false;
        };
        match self.core.outcome_of(submitted, CallKind::Execute).await {
            Ok((_, CallOutcome::Applied { .. })) => true,
            Ok((id, CallOutcome::Timeout)) => {
                self.core.queue().forget(id);
                false
            }
            Ok(_) | Err(_) => false,
        }
    }
}
