//! Counts and logs the items that a reliable producer gives up.

use std::{
    collections::{BTreeMap, VecDeque},
    fmt,
    sync::Arc,
    time::Duration,
};

use tokio::{
    sync::Notify,
    time::{Instant, timeout_at},
};

use super::{OnLag, ProducerConfig, permit::ConsumerKey};
use crate::{id::UniqueId, streams::meter::ProducerMeter, util::sync::Mutex};

/// The least time between two log lines of one producer with the same cause.
const LOG_INTERVAL: Duration = Duration::from_secs(60);
/// The number of dropped recipients that are remembered. Beyond it the oldest is forgotten, and
/// counts as new when it returns.
const MAX_DROPPED: usize = 512;

/// The reason why a recipient does not get its unread items.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum LossCause {
    TooSlow,
    Disconnected,
    ConsumerRestarted,
    ConsumerLeft,
    NotAllowed,
    NoMember,
    NoConsumer,
    ProducerEnded,
}

impl LossCause {
    fn label(self) -> &'static str {
        match self {
            Self::TooSlow => "TooSlow",
            Self::Disconnected => "Disconnected",
            Self::ConsumerRestarted => "ConsumerRestarted",
            Self::ConsumerLeft => "ConsumerLeft",
            Self::NotAllowed => "NotAllowed",
            Self::NoMember => "NoMember",
            Self::NoConsumer => "NoConsumer",
            Self::ProducerEnded => "ProducerEnded",
        }
    }

    fn text(self) -> &'static str {
        match self {
            Self::TooSlow => {
                "a consumer stopped reading; see `with_stall_timeout`, and raise it if \
                consumers pause for longer"
            }
            Self::Disconnected => {
                "a consumer did not reconnect while they could be kept; check its node and the \
                network, or make senders wait longer with `with_resume_window`"
            }
            Self::ConsumerRestarted => "a consumer's node has restarted",
            Self::ConsumerLeft => "a consumer has left",
            Self::NotAllowed => "a consumer no longer meets the producer's requirements",
            Self::NoMember => "a share group was left without a member; keep one running",
            Self::NoConsumer => "no consumer was connected",
            Self::ProducerEnded => "the producer ended before their delivery was confirmed",
        }
    }
}

/// A party that is to get every item.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Recipient {
    Consumer(ConsumerKey),
    Group(UniqueId),
}

impl fmt::Display for Recipient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Consumer((peer, _)) => write!(f, "consumer on {}", peer.fmt_short()),
            Self::Group(group) => write!(f, "share group {}", group.fmt_short()),
        }
    }
}

/// A recipient for which nothing is kept any more.
#[derive(Debug)]
struct DroppedRecipient {
    recipient: Recipient,
    cause: LossCause,
    unread: u64,
    /// The number of the next frame when it was dropped.
    head: u64,
    /// [`LossRecords::without_consumer`] at that time.
    without_consumer: u64,
}

/// The losses of one cause since its last log line.
#[derive(Clone, Copy, Debug, Default)]
struct UnloggedLoss {
    count: u64,
    latest: Option<Recipient>,
    not_before: Option<Instant>,
}

#[derive(Debug, Default)]
struct LossRecords {
    unlogged: BTreeMap<LossCause, UnloggedLoss>,
    dropped: VecDeque<DroppedRecipient>,
    /// The total of [`LossCause::NoConsumer`].
    without_consumer: u64,
}

/// The losses of one producer. It counts nothing under a lossy policy.
#[derive(Debug)]
pub(super) struct LossLedger {
    stream: Arc<str>,
    is_reliable: bool,
    meter: Arc<ProducerMeter>,
    records: Mutex<LossRecords>,
    has_unlogged: Notify,
}

impl LossLedger {
    pub(super) fn new(config: &ProducerConfig, meter: Arc<ProducerMeter>) -> Self {
        Self {
            stream: config.name.clone(),
            is_reliable: config.on_lag == OnLag::Block,
            meter,
            records: Mutex::default(),
            has_unlogged: Notify::new(),
        }
    }

    pub(super) fn count(&self, cause: LossCause, count: u64, recipient: Option<Recipient>) {
        if count == 0 || !self.is_reliable {
            return;
        }
        self.meter.lost.add(cause.label(), count);

        let mut records = self.records.lock();
        if cause == LossCause::NoConsumer {
            records.without_consumer += count;
        }
        let unlogged = records.unlogged.entry(cause).or_default();
        if unlogged.count == 0 {
            self.has_unlogged.notify_one();
        }
        unlogged.count += count;
        unlogged.latest = recipient;
    }

    /// Counts the `unread` items of a recipient that is dropped before frame `head`.
    pub(super) fn on_dropped(
        &self,
        recipient: Recipient,
        cause: LossCause,
        unread: u64,
        head: u64,
    ) {
        self.count(cause, unread, Some(recipient));
        // One that has left and returns has followed another producer meanwhile.
        if cause == LossCause::ConsumerLeft {
            return;
        }

        let mut records = self.records.lock();
        if records.dropped.len() >= MAX_DROPPED {
            records.dropped.pop_front();
        }
        let without_consumer = records.without_consumer;
        records.dropped.push_back(DroppedRecipient {
            recipient,
            cause,
            unread,
            head,
            without_consumer,
        });
    }

    /// Counts the items that were sent in the absence of a recipient that starts at frame `from`.
    /// Returns the number that it has missed in all, which is zero for a new one.
    pub(super) fn on_joined(&self, recipient: Recipient, from: u64) -> u64 {
        let mut records = self.records.lock();
        let at = records.dropped.iter().position(|dropped| dropped.recipient == recipient);
        let Some(dropped) = at.and_then(|at| records.dropped.remove(at)) else { return 0 };
        let counted = dropped.head + (records.without_consumer - dropped.without_consumer);
        drop(records);

        self.count(dropped.cause, from.saturating_sub(counted), Some(recipient));
        (from + dropped.unread).saturating_sub(dropped.head)
    }

    /// Logs losses as they become due. Never returns. Cancel safe.
    pub(super) async fn keep_logging(&self) {
        loop {
            self.log(false);
            match self.next_line() {
                Some(due) => drop(timeout_at(due, self.has_unlogged.notified()).await),
                None => self.has_unlogged.notified().await,
            }
        }
    }

    fn next_line(&self) -> Option<Instant> {
        let records = self.records.lock();
        records
            .unlogged
            .values()
            .filter(|loss| loss.count > 0)
            .filter_map(|loss| loss.not_before)
            .min()
    }

    /// Logs the losses that are due, or all if the producer `has_ended`.
    pub(super) fn log(&self, has_ended: bool) {
        let now = Instant::now();
        let logged = UnloggedLoss { count: 0, latest: None, not_before: Some(now + LOG_INTERVAL) };
        let mut due = Vec::new();
        for (cause, loss) in &mut self.records.lock().unlogged {
            if loss.count > 0 && (has_ended || loss.not_before <= Some(now)) {
                due.push((*cause, std::mem::replace(loss, logged)));
            }
        }

        for (cause, UnloggedLoss { count, latest, .. }) in due {
            let latest = latest.map(tracing::field::display);
            let line =
                format!("\"{}\" has given up {count} of its items: {}", self.stream, cause.text());
            // The program has chosen these two.
            if matches!(cause, LossCause::ConsumerLeft | LossCause::NoConsumer) {
                tracing::info!(latest, "{line}");
            } else {
                tracing::warn!(latest, "{line}");
            }
        }
    }
}

impl Drop for LossLedger {
    fn drop(&mut self) {
        self.log(true);
    }
}
