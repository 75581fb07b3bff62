//! The leases by which replicas of a subscriber wait for each other.
//!
//! Only the leader keeps them, in memory. They decide who claims a name; the claim in the log still decides
//! who may move its cursor. A new leader gives each holder a lease's time to renew, unless an earlier
//! leader has announced that the holder has ended.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures::future::join_all;
use serde::{Deserialize, Serialize};
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};

use crate::{
    functions::CallError,
    groups::{
        MemberState, Term,
        replica::outbox::{ClaimStatus, MAX_NAME_BYTES, MAX_SUBSCRIBERS, Outbox},
        services::clients::{Poller, protocol::function_id},
    },
};

const LEASE: Duration = Duration::from_secs(10);
/// The part of a lease in which its holder yields items. The rest is for the item in work.
const VALID_FOR: Duration = Duration::from_secs(8);
/// The time between two requests, of a holder and of a waiter.
const INTERVAL: Duration = Duration::from_secs(1);
/// The time for which a release waits for its announcement. A member that misses it waits for the lease.
const ANNOUNCEMENT_TIMEOUT: Duration = Duration::from_millis(250);

pub(super) fn function_name(outbox: &str) -> String {
    format!("subscriber lease {outbox}")
}

/// Names the function that takes an [`EndedClaim`].
pub(super) fn release_function_name(outbox: &str) -> String {
    format!("subscriber release {outbox}")
}

/// A claim whose subscription has released its lease.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct EndedClaim {
    name: String,
    holder: u64,
}

impl EndedClaim {
    /// Returns the claim that a request ends if it is granted.
    pub(super) fn of<T: Clone>(request: &LeaseRequest, outbox: &Outbox<T>) -> Option<Self> {
        if request.action != LeaseAction::Release {
            return None;
        }
        let holder = outbox.holder(&request.name)?;
        Some(Self { name: request.name.clone(), holder })
    }

    /// At the leader: sends it to each member that may lead next.
    pub(super) async fn announce(&self, core: &MemberState, outbox: &str) {
        let id = function_id(&core.config().id, &release_function_name(outbox));
        let caller = &core.results().relay.caller::<Self, ()>(core.config(), core.discovery(), id);
        let send = |peer| async move {
            // A new caller does not know the members yet.
            while let Err(CallError::Unavailable) = caller.call(peer, self.clone(), LEASE).await {
                sleep(ANNOUNCEMENT_TIMEOUT / 50).await;
            }
        };

        let bonds = core.bonds().borrow().clone();
        let members = bonds.iter().filter(|member| !member.bond.is_observer());
        let sent = join_all(members.map(|member| send(member.bond.peer())));
        let _ = timeout(ANNOUNCEMENT_TIMEOUT, sent).await;
    }
}

/// The response is true if the sender holds the lease. It evolves as the request of any function does.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct LeaseRequest {
    name: String,
    /// A random number of the subscription.
    id: u64,
    action: LeaseAction,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum LeaseAction {
    Acquire,
    /// With the number of its claim, unless that is under way.
    Renew(Option<u64>),
    Release,
}

/// The leases of one outbox in one term.
#[derive(Debug)]
pub(super) struct LeaseTable {
    pub(super) term: Term,
    /// The end of the leases that earlier leaders may have granted.
    earlier_end: Instant,
    /// The holder of each name, and the end of its lease.
    leases: BTreeMap<String, (u64, Instant)>,
    /// The last claim to each name that is known to have ended, in any term.
    ended: BTreeMap<String, u64>,
}

impl LeaseTable {
    pub(super) fn new(term: Term, now: Instant) -> Self {
        Self { term, earlier_end: now + LEASE, leases: BTreeMap::new(), ended: BTreeMap::new() }
    }

    pub(super) fn begin_term(&mut self, term: Term, now: Instant) {
        *self = Self { ended: std::mem::take(&mut self.ended), ..Self::new(term, now) };
    }

    pub(super) fn add_ended<T: Clone>(&mut self, claim: EndedClaim, outbox: &Outbox<T>) {
        if self.ended.len() > MAX_SUBSCRIBERS {
            self.ended.retain(|name, _| outbox.cursor(name).is_some());
        }
        if claim.name.len() <= MAX_NAME_BYTES {
            self.ended.insert(claim.name, claim.holder);
        }
    }

    pub(super) fn apply<T: Clone>(
        &mut self,
        LeaseRequest { name, id, action }: LeaseRequest,
        outbox: &Outbox<T>,
        now: Instant,
    ) -> bool {
        let has_cursor = outbox.cursor(&name).is_some();
        let is_granted = match (self.leases.get(&name), action) {
            (Some((holder, _)), _) if *holder == id => true,
            (Some((_, end)), LeaseAction::Acquire) => *end <= now,
            (None, LeaseAction::Acquire) => {
                let has_ended = self.ended.get(&name).copied() == outbox.holder(&name);
                !has_cursor || has_ended || self.earlier_end <= now
            }
            (None, LeaseAction::Renew(holder)) => holder
                .is_none_or(|number| outbox.claim_status(&name, number) != ClaimStatus::Displaced),
            _ => false,
        };

        if self.leases.len() > MAX_SUBSCRIBERS {
            self.leases.retain(|_, (_, end)| *end > now);
        }
        // The claim of a name beyond the limits is refused anyway.
        let fits = name.len() <= MAX_NAME_BYTES && self.leases.len() <= MAX_SUBSCRIBERS;
        if is_granted && (fits || has_cursor) {
            let end = if action == LeaseAction::Release { now } else { now + LEASE };
            self.leases.insert(name, (id, end));
        }
        is_granted
    }
}

/// A subscription's side of its lease.
pub(super) struct SubscriberLease {
    requests: Arc<Poller<LeaseRequest, bool>>,
    request: LeaseRequest,
    pub(super) valid_until: watch::Sender<Instant>,
}

impl SubscriberLease {
    pub(super) fn new(requests: Arc<Poller<LeaseRequest, bool>>, name: String) -> Self {
        let id = u64::from_le_bytes(requests.core.random().bytes());
        let request = LeaseRequest { name, id, action: LeaseAction::Acquire };
        Self { requests, request, valid_until: watch::Sender::new(Instant::now()) }
    }

    /// Waits for the lease, and renews it until another subscription has it.
    pub(super) async fn hold(&self, holder: impl Fn() -> Option<u64>) {
        if !self.send(LeaseAction::Acquire).await {
            let config = self.requests.core.config();
            tracing::info!(group = %config.id.fmt_short(), subscriber = self.request.name, "this subscriber of {} waits until its name is free", config.title.name);
            while !self.send_later(|| LeaseAction::Acquire).await {}
            tracing::info!(group = %config.id.fmt_short(), subscriber = self.request.name, "this subscriber of {} takes over", config.title.name);
        }
        while self.send_later(|| LeaseAction::Renew(holder())).await {}
    }

    pub(super) async fn release(self, holder: Option<u64>) {
        let Self { requests, request, valid_until } = self;
        drop(valid_until);

        let send = |action| requests.poll(LeaseRequest { action, ..request.clone() });
        let released = async {
            // A new leader knows the holder only from its first renewal.
            if matches!(send(LeaseAction::Release).await, Some(Ok(false)))
                && holder.is_some()
                && matches!(send(LeaseAction::Renew(holder)).await, Some(Ok(true)))
            {
                send(LeaseAction::Release).await;
            }
        };
        // Otherwise it ends by itself.
        let _ = timeout(requests.core.limit(), released).await;
    }

    async fn send_later(&self, action: impl Fn() -> LeaseAction) -> bool {
        sleep(INTERVAL).await;
        self.send(action()).await
    }

    /// Members whose program lacks the outbox keep no leases, and so refuse none.
    async fn send(&self, action: LeaseAction) -> bool {
        let sent_at = Instant::now();
        let response = self.requests.poll(LeaseRequest { action, ..self.request.clone() }).await;
        if let Some(Err(error)) = &response
            && action == LeaseAction::Acquire
        {
            let config = self.requests.core.config();
            tracing::warn!(group = %config.id.fmt_short(), subscriber = self.request.name, ?error, "{} keeps no leases for subscribers, so replicas displace each other; upgrade its members", config.title.name);
        }

        let is_held = !matches!(response, Some(Ok(false)));
        if is_held {
            self.valid_until.send_replace(sent_at + VALID_FOR);
        }
        is_held
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::groups::replica::outbox::command::OutboxOperation;

    #[test]
    fn new_leader_renews_only_the_latest_holder() {
        let mut outbox = Outbox::<u8>::default();
        for holder in [10, 20] {
            outbox.apply(OutboxOperation::Claim { name: "mailer".into() }, holder);
        }
        let now = Instant::now();
        let mut table = LeaseTable::new(Term(2), now);
        let renew =
            |id| LeaseRequest { name: "mailer".into(), id, action: LeaseAction::Renew(Some(id)) };
        assert_eq!([10, 20].map(|id| table.apply(renew(id), &outbox, now)), [false, true]);
    }
}
