//! A share group's member in its node's drain: it finishes the item in hand, and returns the rest.

use std::{
    collections::BTreeMap,
    future::pending,
    sync::{Arc, Weak},
    time::Duration,
};

use tokio::time::{Instant, sleep, timeout};

use super::{
    ConsumerState,
    control::{SubscriptionControl, finish_with},
};
use crate::{
    id::{PeerId, StreamId, UniqueId},
    lifecycle::{DrainGuard, Shutdown},
    streams::{StreamsState, registry::ProducerRegistry},
    util::sync::Mutex,
};

/// The longest time that a drain waits for a producer to confirm a member's final position.
const HAND_BACK_TIMEOUT: Duration = Duration::from_millis(500);
/// The interval at which a draining member checks if its own node's producer needs it.
const NEED_CHECK_INTERVAL: Duration = Duration::from_millis(50);
/// The least time that must be left of a drain for a member to begin an item.
const LEAST_ITEM_TIME: Duration = Duration::from_millis(100);

/// Makes a drain wait for the handles that have taken an item, and have not come back for the next.
#[derive(Debug)]
pub(super) struct MemberDrain {
    pub(super) shutdown: Shutdown,
    producers: Weak<ProducerRegistry>,
    local: PeerId,
    stream: StreamId,
    group: UniqueId,
    in_hand: Mutex<ItemsInHand>,
}

#[derive(Debug, Default)]
struct ItemsInHand {
    /// By the handle's key: the time at which it took its item, if that was during the drain.
    items: BTreeMap<u64, (Option<Instant>, DrainGuard)>,
    /// The longest part of the drain that one item has taken.
    longest: Duration,
}

impl MemberDrain {
    pub(super) fn new(streams: &StreamsState, stream: StreamId, group: UniqueId) -> Self {
        Self {
            shutdown: streams.shutdown.clone(),
            producers: Arc::downgrade(&streams.registry),
            local: streams.transport.id(),
            stream,
            group,
            in_hand: Mutex::default(),
        }
    }

    /// Returns true for a producer on this node that has no member of the group elsewhere. Without this
    /// member it would block, or lose, the work that the drain waits for.
    fn is_needed_by(&self, producer: PeerId) -> bool {
        if producer != self.local {
            return false;
        }
        let own = self.producers.upgrade().and_then(|producers| producers.get(&self.stream));
        own.is_none_or(|own| !own.has_remote_member(&self.group))
    }

    /// Waits until the member is to hand its items back to a producer. The guard holds the drain for that.
    pub(super) async fn hand_back_due(&self, producer: PeerId) -> DrainGuard {
        let mut guard = self.shutdown.guard();
        guard.started().await;

        while self.is_needed_by(producer) {
            drop(guard);
            sleep(NEED_CHECK_INTERVAL).await;
            guard = self.shutdown.guard();
        }
        guard
    }

    /// Waits until the member may subscribe to a producer, which is at once before a drain.
    pub(super) async fn subscription_due(&self, producer: PeerId) {
        while self.shutdown.has_started() && !self.is_needed_by(producer) {
            if producer != self.local {
                return pending().await;
            }
            sleep(NEED_CHECK_INTERVAL).await;
        }
    }

    /// Counts the handle's next item as in hand. Returns false if the drain may end before that item.
    pub(super) fn acquire(&self, key: u64) -> bool {
        let ItemsInHand { items, longest } = &mut *self.in_hand.lock();
        let is_first = !items.contains_key(&key);
        let (taken_at, _) = items.entry(key).or_insert_with(|| (None, self.shutdown.guard()));
        if !self.shutdown.has_started() {
            return true;
        }

        let now = Instant::now();
        let previous_at = taken_at.replace(now).unwrap_or_else(|| self.shutdown.start_time());
        let previous = if is_first { Duration::ZERO } else { now - previous_at };
        *longest = previous.max(*longest);
        now + LEAST_ITEM_TIME + *longest * 2 < self.shutdown.drain_end()
    }

    /// Returns true if the handle had an item in hand.
    pub(super) fn release(&self, key: u64) -> bool {
        self.in_hand.lock().items.remove(&key).is_some()
    }

    pub(super) fn is_busy(&self) -> bool {
        !self.in_hand.lock().items.is_empty()
    }

    pub(super) fn has_timed_out(&self) -> bool {
        self.shutdown.has_started() && self.shutdown.drain_end() <= Instant::now()
    }
}

/// Ends a member's subscription, so that exactly its unread items go to other members.
pub(super) async fn hand_back(
    core: &ConsumerState,
    number: u64,
    control: &mut SubscriptionControl,
) {
    {
        let mut reader = core.reader.lock();
        finish_with(&mut control.writer, reader.acknowledge(number, &control.taken));
        reader.abandon(number, &control.taken);
    }

    // The producer closes its side once it has read ours.
    let _ = timeout(HAND_BACK_TIMEOUT, control.next()).await;
}
