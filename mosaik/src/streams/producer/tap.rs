//! Taps: copies of what a producer sends, for operators. The producer never waits for a tap, and
//! does not count it as a consumer.

use std::sync::{Arc, Weak};

use bytes::Bytes;
use tokio::sync::Notify;

use super::core::ProducerState;
use crate::{
    discovery::{
        Discovery, PeerInfo,
        credential::{Denial, Expiration},
    },
    schema::Schema,
    util::sync::Mutex,
};

/// The most bytes that wait in one tap. Further items, and longer ones, are counted as missed.
const MAX_TAP_BYTES: usize = 4 * 1024 * 1024;

/// The most taps of one producer, since each send visits all. Further ones are refused.
const MAX_TAPS: usize = 16;

/// The items that a tap has collected.
#[derive(Debug, Default)]
pub(crate) struct TapBatch {
    pub(crate) items: Vec<Bytes>,
    /// The number of items for which there was no capacity.
    pub(crate) missed: u64,
    bytes: usize,
}

#[derive(Debug)]
struct TapBuffer {
    /// The most items that wait.
    capacity: usize,
    batch: Mutex<TapBatch>,
    filled: Notify,
}

/// The taps of one producer.
#[derive(Debug, Default)]
pub(super) struct TapBuffers(Vec<Weak<TapBuffer>>);

impl TapBuffers {
    #[inline]
    pub(super) fn offer(&mut self, item: &[u8]) {
        if !self.0.is_empty() {
            self.copy(item);
        }
    }

    #[cold]
    fn copy(&mut self, item: &[u8]) {
        let mut copy = None;
        self.0.retain(|tap| {
            let Some(tap) = tap.upgrade() else { return false };
            let mut batch = tap.batch.lock();
            if batch.items.is_empty() && batch.missed == 0 {
                tap.filled.notify_one();
            }

            if batch.items.len() < tap.capacity && batch.bytes + item.len() <= MAX_TAP_BYTES {
                batch.bytes += item.len();
                batch.items.push(copy.get_or_insert_with(|| Bytes::copy_from_slice(item)).clone());
            } else {
                batch.missed += 1;
            }
            true
        });
    }
}

/// One tap, at the producer's node. It ends when it is dropped.
#[derive(Debug)]
pub(crate) struct ProducerTap {
    core: Arc<ProducerState>,
    buffer: Arc<TapBuffer>,
}

impl ProducerTap {
    /// Creates a tap that holds up to `capacity` items, and collects none before [`Self::start`].
    pub(in crate::streams) fn new(core: Arc<ProducerState>, capacity: usize) -> Self {
        let buffer = TapBuffer { capacity, batch: Mutex::default(), filled: Notify::new() };
        Self { core, buffer: Arc::new(buffer) }
    }

    /// Returns false if the producer has [`MAX_TAPS`] already.
    pub(crate) fn start(&self) -> bool {
        self.core.with_taps(|taps| {
            taps.0.retain(|tap| tap.strong_count() > 0);
            let has_capacity = taps.0.len() < MAX_TAPS;
            if has_capacity {
                taps.0.push(Arc::downgrade(&self.buffer));
            }
            has_capacity
        })
    }

    pub(crate) fn schema(&self) -> Option<&Schema> {
        self.core.schema.as_deref()
    }

    pub(crate) fn is_in_zone(&self) -> bool {
        self.core.config.entered_zone.is_some()
    }

    /// Checks a peer as the producer checks a consumer.
    pub(crate) fn admits(
        &self,
        peer: &PeerInfo,
        held: Option<Expiration>,
        discovery: &Discovery,
    ) -> Result<Expiration, Denial> {
        self.core.config.requirements().authorize(peer, held, discovery)
    }

    /// Waits for items; `None` after the producer's last. Cancel safe.
    pub(crate) async fn next(&self) -> Option<TapBatch> {
        loop {
            let has_ended = self.core.closing.is_cancelled();
            let batch = std::mem::take(&mut *self.buffer.batch.lock());
            if !batch.items.is_empty() || batch.missed > 0 {
                return Some(batch);
            }
            if has_ended {
                return None;
            }
            self.core.closing.run_until_cancelled(self.buffer.filled.notified()).await;
        }
    }
}
