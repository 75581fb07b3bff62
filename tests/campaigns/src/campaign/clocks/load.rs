//! The services under test, and the work of each node.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, Weak},
    time::Duration,
};

use mosaik::jiff::{SignedDuration, Timestamp};
use mosaik::{
    Network,
    collections::{ConnectStruct, LockGuard, Locks, Topic},
    groups::{ApplyContext, ClientOf, Connect, GroupKey, Offset},
};
use tokio::time::sleep;

use crate::secs;

pub(super) const PERIOD: Duration = Duration::from_secs(5);

#[mosaik::group_state("campaign.till", quorum = 3, snapshot_every = 40)]
#[derive(Clone, Default)]
pub(super) struct Till {
    pub(super) payments: Vec<u64>,
    pub(super) ticks: u32,
    /// Later than the end of any run.
    closes_at: Option<Timestamp>,
    pub(super) has_closed: bool,
}

#[mosaik::group_state]
impl Till {
    /// Returns the payment's position.
    pub fn pay(&mut self, id: u64, ctx: &ApplyContext) -> usize {
        self.closes_at.get_or_insert(ctx.timestamp() + SignedDuration::from_mins(20));
        self.payments.push(id);
        self.payments.len() - 1
    }

    #[timer(every = "5s")]
    fn tick(&mut self) {
        self.ticks += 1;
    }

    #[timer(at = self.closes_at)]
    fn close(&mut self) {
        self.closes_at = None;
        self.has_closed = true;
    }
}

#[mosaik::replicated("campaign.office", quorum = 3)]
pub(super) struct Office {
    pub(super) doors: Locks<u8>,
    #[topic(keep = "20m")]
    pub(super) receipts: Topic<u64>,
}

/// The observations of all nodes.
#[derive(Default)]
pub(super) struct ClockHistory {
    next_id: u64,
    /// The position and the offset of each acknowledged payment.
    pub(super) payments: BTreeMap<u64, (usize, Offset)>,
    pub(super) tokens: Vec<u64>,
    holder: Weak<LockGuard<u8>>,
    pub(super) findings: Vec<String>,
}

pub(super) enum ServiceHandles {
    Member(TillHandle, OfficeWriter),
    Client(ClientOf<Till>, <Office as ConnectStruct>::Client),
}

impl ServiceHandles {
    pub(super) fn open(node: &Network, is_member: bool) -> Self {
        let key = GroupKey::from_secret("till");
        match is_member {
            true => Self::Member(Till::join(node, key), Office::writer(node)),
            false => Self::Client(Till::client(node, key), Office::client(node)),
        }
    }

    /// Pays and pushes a receipt, and repeats both after any error.
    pub(super) async fn pay(&self, id: u64) -> (usize, Offset) {
        loop {
            let outcomes = match self {
                Self::Member(till, office) => {
                    (till.once(id).pay(id).await, office.receipts().once(id).push(id).await)
                }
                Self::Client(till, office) => {
                    (till.once(id).pay(id).await, office.receipts().once(id).push(id).await)
                }
            };
            match outcomes {
                (Ok(position), Ok(offset)) => return (position, offset),
                _ => sleep(secs(1)).await,
            }
        }
    }

    pub(super) async fn pay_next(&self, history: &Mutex<ClockHistory>) {
        let id = {
            let mut history = history.lock().expect("no task panics");
            history.next_id += 1;
            history.next_id
        };
        let acknowledged = self.pay(id).await;
        history.lock().expect("no task panics").payments.insert(id, acknowledged);
    }

    /// Takes the lock, unless the attempt fails, and holds it for up to more than a lease.
    async fn hold(&self, history: &Mutex<ClockHistory>) {
        let guard = match self {
            Self::Member(_, office) => office.doors().lock(0).await,
            Self::Client(_, office) => office.doors().lock(0).await,
        };
        let Some(guard) = guard.ok().filter(LockGuard::is_held).map(Arc::new) else { return };
        let turns = {
            let mut history = history.lock().expect("no task panics");
            if history.holder.upgrade().is_some_and(|it| it.is_held()) {
                history.findings.push("two guards hold the lock".into());
            }
            history.holder = Arc::downgrade(&guard);
            history.tokens.push(guard.token());
            history.tokens.len() as u64
        };
        sleep(secs(turns % 4 * 4)).await;
    }

    pub(super) async fn work(self: Arc<Self>, history: Arc<Mutex<ClockHistory>>) {
        let pay = async {
            loop {
                self.pay_next(&history).await;
                sleep(secs(3)).await;
            }
        };
        let hold = async {
            loop {
                self.hold(&history).await;
                sleep(secs(1)).await;
            }
        };
        tokio::join!(pay, hold);
    }
}
