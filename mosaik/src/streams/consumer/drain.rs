//! A share group's member in its node's drain: it finishes the item in hand, and returns the rest.

use std::{
    collections::BTreeMap,
    future::pending,
    sync::{Arc, Weak},
    time::Duration,
};

use tokio::time::timeout;

use super::{
    ConsumerState,
    control::{SubscriptionControl, finish_with},
};
use crate::{
    id::{PeerId, StreamId},
    lifecycle::{DrainGuard, Shutdown},
    streams::{StreamsState, registry::ProducerRegistry},
    util::sync::Mutex,
};

/// The longest time that a drain waits for a producer to confirm a member's final position.
const HAND_BACK_TIMEOUT: Duration = Duration::from_millis(500);

/// Makes a drain wait for the handles that have taken an item, and have not come back for the next.
#[derive(Debug)]
pub(super) struct MemberDrain {
    pub(super) shutdown: Shutdown,
    producers: Weak<ProducerRegistry>,
    /// By the key of the handle.
    in_hand: Mutex<BTreeMap<u64, DrainGuard>>,
}

impl MemberDrain {
    pub(super) fn new(streams: &StreamsState) -> Self {
        let producers = Arc::downgrade(&streams.registry);
        Self { shutdown: streams.shutdown.clone(), producers, in_hand: Mutex::default() }
    }

    /// Waits until the member is to hand its items back to a producer. The guard holds the drain for that.
    ///
    /// A producer on this node that has no consumer elsewhere keeps the member. Otherwise it would go
    /// offline, and block the work that the drain waits for.
    pub(super) async fn hand_back_due(&self, stream: &StreamId, producer: PeerId) -> DrainGuard {
        let guard = self.shutdown.guard();
        guard.started().await;

        let is_needed =
            self.producers.upgrade().is_some_and(|own| own.is_local_only(stream, producer));
        if is_needed {
            drop(guard);
            return pending().await;
        }
        guard
    }

    pub(super) fn acquire(&self, key: u64) {
        self.in_hand.lock().entry(key).or_insert_with(|| self.shutdown.guard());
    }

    pub(super) fn release(&self, key: u64) {
        self.in_hand.lock().remove(&key);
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
