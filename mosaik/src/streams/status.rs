//! The status of a stream: its channels, their state and their counters.

use std::{
    fmt,
    future::Future,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use tokio::{sync::watch, time::Instant};

pub use crate::eligibility::When;
use crate::{
    discovery::PeerEntry,
    id::{PeerId, StreamId},
    util::fmt::Short,
};

/// The state of a channel.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum State {
    /// The channel is accepted and its data stream is being opened.
    Connecting,
    /// Data flow.
    Connected,
    /// The channel has ended.
    Terminated,
}

/// Counters of a channel or of a whole consumer.
///
/// Bytes are those of the encoded items, without framing and encryption.
#[derive(Default, derive_more::Debug)]
#[debug("Stats({})", self)]
pub struct Stats {
    items: AtomicU64,
    bytes: AtomicU64,
    since: OnceLock<Instant>,
}

impl Stats {
    pub(super) const fn new() -> Self {
        Self { items: AtomicU64::new(0), bytes: AtomicU64::new(0), since: OnceLock::new() }
    }

    /// The number of items sent or received.
    #[must_use]
    pub fn datums(&self) -> usize {
        usize::try_from(self.items.load(Ordering::Relaxed)).unwrap_or(usize::MAX)
    }

    /// The encoded size of those items, in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        usize::try_from(self.bytes.load(Ordering::Relaxed)).unwrap_or(usize::MAX)
    }

    /// The time since it first connected; `None` if it has not connected yet.
    #[must_use]
    pub fn uptime(&self) -> Option<Duration> {
        self.since.get().map(Instant::elapsed)
    }

    pub(super) fn start(&self) {
        let _ = self.since.set(Instant::now());
    }

    /// Adds to the counters. The caller must hold the lock of the ring or reader being counted: a
    /// single writer saves two locked instructions per item.
    #[inline]
    pub(super) fn count(&self, items: usize, bytes: usize) {
        let add = |counter: &AtomicU64, more: usize| {
            counter.store(counter.load(Ordering::Relaxed) + more as u64, Ordering::Relaxed);
        };
        add(&self.items, items);
        add(&self.bytes, bytes);
    }
}

impl fmt::Display for Stats {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} items, {} bytes", self.datums(), self.bytes())?;
        match self.uptime() {
            Some(uptime) => write!(f, " in {uptime:.1?}"),
            None => f.write_str(", not connected yet"),
        }
    }
}

/// One channel, from one producer to one consumer. Cheap to clone; counters and state are live.
#[derive(Clone)]
pub struct ChannelInfo {
    channel: Arc<Channel>,
    peer: PeerEntry,
    state: watch::Receiver<State>,
}

/// The identity and counters of a channel, used at both ends.
#[derive(Debug)]
pub(super) struct Channel {
    pub(super) stream: StreamId,
    /// The stream's name in logs.
    pub(super) name: Arc<str>,
    pub(super) producer: PeerId,
    pub(super) consumer: PeerId,
    pub(super) stats: Stats,
}

impl ChannelInfo {
    /// Creates a channel in state [`State::Connecting`], and the sender that updates the state.
    pub(super) fn new(channel: Arc<Channel>, peer: PeerEntry) -> (Self, watch::Sender<State>) {
        let (sender, state) = watch::channel(State::Connecting);
        (Self { channel, peer, state }, sender)
    }

    pub(super) fn set_peer(&mut self, peer: PeerEntry) {
        self.peer = peer;
    }

    /// The stream.
    #[must_use]
    pub fn stream_id(&self) -> &StreamId {
        &self.channel.stream
    }

    /// The sending end.
    #[must_use]
    pub fn producer_id(&self) -> &PeerId {
        &self.channel.producer
    }

    /// The receiving end.
    #[must_use]
    pub fn consumer_id(&self) -> &PeerId {
        &self.channel.consumer
    }

    /// The remote peer's record at the time this value was obtained.
    #[must_use]
    pub fn peer(&self) -> &PeerEntry {
        &self.peer
    }

    /// The current state of the channel.
    #[must_use]
    pub fn state(&self) -> State {
        *self.state.borrow()
    }

    /// Follows the state.
    #[must_use]
    pub fn state_watcher(&self) -> &watch::Receiver<State> {
        &self.state
    }

    /// The channel's counters.
    #[must_use]
    pub fn stats(&self) -> &Stats {
        &self.channel.stats
    }

    /// Returns true if the state is [`State::Connected`].
    #[must_use]
    pub fn is_connected(&self) -> bool {
        self.state() == State::Connected
    }

    /// Resolves when the channel is over; at once if it is. Cancel safe.
    pub fn disconnected(&self) -> impl Future<Output = ()> + Send + Sync + 'static + use<> {
        let mut state = self.state.clone();
        async move {
            // An error means that the sender was dropped, so the channel has ended.
            let _ = state.wait_for(|state| *state == State::Terminated).await;
        }
    }
}

impl fmt::Debug for ChannelInfo {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ChannelInfo")
            .field("stream", &self.channel.name)
            .field("producer", &Short(self.channel.producer))
            .field("consumer", &Short(self.channel.consumer))
            .field("state", &self.state())
            .field("stats", self.stats())
            .finish_non_exhaustive()
    }
}

/// The current channels of one producer or consumer, readable without a lock.
#[derive(Debug, Default)]
pub(super) struct Channels(arc_swap::ArcSwap<Vec<ChannelInfo>>);

impl Channels {
    pub(super) fn set(&self, channels: Vec<ChannelInfo>) {
        self.0.store(Arc::new(channels));
    }

    /// The channels that have not terminated.
    pub(super) fn iter(&self) -> impl Iterator<Item = ChannelInfo> + use<> {
        let all = self.0.load_full();
        let live: Vec<_> =
            all.iter().filter(|info| info.state() != State::Terminated).cloned().collect();
        live.into_iter()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn counters_add_up_and_time_runs_from_the_start() {
        let stats = Stats::new();
        assert_eq!(stats.uptime(), None);
        stats.count(2, 10);
        stats.start();
        stats.count(1, 5);
        tokio::time::advance(Duration::from_secs(2)).await;
        assert_eq!((stats.datums(), stats.bytes()), (3, 15));
        assert_eq!(stats.uptime(), Some(Duration::from_secs(2)));
        assert_eq!(stats.to_string(), "3 items, 15 bytes in 2.0s");
    }
}
