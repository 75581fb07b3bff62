//! The leader's task that removes crashed waiters, each of which would block its lock for a lease.
//!
//! It probes the waiters of a lock whose holder has missed a renewal, and releases the claims of the silent
//! ones in their names. One that is alive after all only queues again.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bytes::{BufMut, Bytes, BytesMut};
use futures::{StreamExt, stream};
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};

use super::state::{LockKind, LockState, op};
use crate::{
    collections::{
        store::{CollectionKind, CurrentState, FieldServices, Owner, cell, encode_conditional},
        table::micros,
        types::{
            value::Key,
            wire::{put_bytes, put_number},
        },
    },
    groups::{
        LogEndTracker, MemberState,
        services::{
            clients::execute_as,
            timers::{Schedule, run_on_leader},
        },
    },
};

/// A holder is overdue in the second half of its lease, and at most this long before its end.
const OVERDUE: Duration = Duration::from_secs(5);
/// The time between two checks.
const INTERVAL: Duration = Duration::from_millis(250);
/// The most nodes that are probed at once.
const MAX_PROBES: usize = 256;

/// A claim that waits behind an overdue holder.
pub(super) struct BlockedClaim {
    pub(super) key: Bytes,
    pub(super) number: u64,
    pub(super) holder_token: u64,
    /// The part of the holder's lease in which it is overdue.
    pub(super) overdue_us: u64,
}

#[derive(Clone)]
struct WaiterDismissal<K: Key> {
    core: Arc<MemberState>,
    applied: watch::Receiver<LogEndTracker>,
    current: CurrentState<LockState<K>>,
    field: u32,
    /// The number of fields in the store.
    fields: u64,
}

pub(super) fn start<K: Key>(field: &FieldServices<'_>, current: CurrentState<LockState<K>>) {
    let applied = field.core.applied_watch().subscribe();
    let task = WaiterDismissal {
        core: field.core.clone(),
        applied,
        current,
        field: field.number,
        fields: field.fields,
    };
    run_on_leader(field.core, "collections.waiters", move || task.clone());
}

impl<K: Key> Schedule for WaiterDismissal<K> {
    async fn run_due(&mut self) -> Option<Duration> {
        self.applied.mark_unchanged();
        let state = (self.current)();
        let next_us = LockKind::expiries(&state)?.next_deadline()?;
        let now_us = self.core.now_us();

        let mut waiters = BTreeMap::<Owner, Vec<BlockedClaim>>::new();
        for (owner, claim) in state.blocked_claims(now_us, micros(OVERDUE)) {
            waiters.entry(owner).or_default().push(claim);
        }
        stream::iter(waiters)
            .for_each_concurrent(MAX_PROBES, |(owner, claims)| {
                self.dismiss_if_silent(owner, claims)
            })
            .await;

        let until_next = Duration::from_micros(next_us.saturating_sub(now_us));
        Some(until_next.saturating_sub(OVERDUE).max(INTERVAL))
    }

    async fn changed(&mut self) {
        // `core` holds the sender.
        let _ = self.applied.changed().await;
        sleep(INTERVAL).await;
    }
}

impl<K: Key> WaiterDismissal<K> {
    async fn dismiss_if_silent(&self, owner: Owner, claims: Vec<BlockedClaim>) {
        let overdue_us = claims.iter().map(|claim| claim.overdue_us).min().unwrap_or_default();
        if timeout(Duration::from_micros(overdue_us / 3), self.responds(owner)).await == Ok(true) {
            return;
        }

        let config = self.core.config();
        tracing::info!(group = %config.id.fmt_short(), peer = %owner.peer.fmt_short(), "{} removes the waiters of a silent node", config.title.name);

        let releases = Vec::from_iter(claims.iter().map(|claim| self.release(claim)));
        // After a failure, the next check finds the same claims.
        if let Ok(Err(error)) =
            timeout(self.core.limit(), execute_as(&self.core, owner.peer, &releases)).await
        {
            tracing::debug!(%error, "the waiters stay");
        }
    }

    async fn responds(&self, owner: Owner) -> bool {
        let discovery = self.core.discovery();
        // Any response will do, and every release serves this request.
        discovery.catalog().get(&owner.peer).is_some()
            && discovery.describe(owner.peer, self.core.config().id).await.is_ok()
            && !discovery.has_restarted(&owner.peer, owner.life)
    }

    /// Returns a release that applies only while the holder is the same, and so never hits a holder.
    fn release(&self, claim: &BlockedClaim) -> Bytes {
        let [token, mut release] = [op::TOKEN, op::RELEASE].map(|op| {
            let mut command = BytesMut::new();
            command.put_u8(op);
            put_bytes(&mut command, &claim.key);
            command
        });
        put_number(&mut release, claim.number);

        encode_conditional(
            self.fields,
            self.field,
            token,
            &cell(&Some(claim.holder_token)),
            release,
        )
    }
}
