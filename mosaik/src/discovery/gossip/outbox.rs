//! The updates waiting to be sent to one neighbour.

use std::{collections::BTreeSet, time::Duration};

use tokio::{
    sync::Notify,
    time::{Instant, sleep_until},
};

use crate::{discovery::catalog::News, id::PeerId, util::sync::Mutex};

/// The shortest interval between batches of records. The first record is sent at once; simultaneous
/// changes of many peers share a message.
const RECORDS_PAUSE: Duration = Duration::from_millis(10);

/// The set of peers with updates pending for one neighbour. Its writer task drains it.
#[derive(Debug)]
pub(super) struct Outbox {
    pending: Mutex<PendingGossip>,
    added: Notify,
}

impl Outbox {
    /// Creates an outbox that delays heartbeats by `beats_pause` to batch them.
    pub(super) fn new(beats_pause: Duration) -> Self {
        Self { pending: Mutex::new(PendingGossip::new(beats_pause)), added: Notify::new() }
    }

    /// Queues an update about a peer.
    pub(super) fn add(&self, peer: PeerId, news: News) {
        self.pending.lock().add(peer, news, Instant::now());
        self.added.notify_one();
    }

    /// Cancels an update that the neighbour already has.
    pub(super) fn remove(&self, peer: &PeerId, news: News) {
        self.pending.lock().remove(peer, news);
    }

    /// Waits until updates are due, then removes and returns them.
    pub(super) async fn next(&self) -> Vec<(PeerId, News)> {
        loop {
            let now = Instant::now();
            let due = self.pending.lock().due();
            match due {
                Some(at) if at <= now => return self.pending.lock().take(now),
                Some(at) => tokio::select! {
                    () = sleep_until(at) => {}
                    () = self.added.notified() => {}
                },
                None => self.added.notified().await,
            }
        }
    }
}

/// The state of an [`Outbox`]. The caller supplies the time.
#[derive(Debug)]
struct PendingGossip {
    records: BTreeSet<PeerId>,
    records_at: Instant,
    beats: BTreeSet<PeerId>,
    beats_at: Instant,
    beats_pause: Duration,
}

impl PendingGossip {
    fn new(beats_pause: Duration) -> Self {
        let now = Instant::now();
        let records = BTreeSet::new();
        let beats = BTreeSet::new();
        Self { records, records_at: now, beats, beats_at: now, beats_pause }
    }

    fn add(&mut self, peer: PeerId, news: News, now: Instant) {
        match news {
            News::Record => {
                self.beats.remove(&peer);
                self.records.insert(peer);
            }
            News::Beat if self.records.contains(&peer) => {}
            News::Beat => {
                if self.beats.is_empty() {
                    self.beats_at = now + self.beats_pause;
                }
                self.beats.insert(peer);
            }
        }
    }

    fn remove(&mut self, peer: &PeerId, news: News) {
        self.beats.remove(peer);
        if news == News::Record {
            self.records.remove(peer);
        }
    }

    /// Returns the time at which the next update is due.
    fn due(&self) -> Option<Instant> {
        let records = (!self.records.is_empty()).then_some(self.records_at);
        let beats = (!self.beats.is_empty()).then_some(self.beats_at);
        records.into_iter().chain(beats).min()
    }

    /// Takes out what is due.
    fn take(&mut self, now: Instant) -> Vec<(PeerId, News)> {
        let mut news = Vec::new();
        if !self.records.is_empty() && self.records_at <= now {
            self.records_at = now + RECORDS_PAUSE;
            let records = std::mem::take(&mut self.records);
            news.extend(records.into_iter().map(|peer| (peer, News::Record)));
        }
        if !self.beats.is_empty() && self.beats_at <= now {
            let beats = std::mem::take(&mut self.beats);
            news.extend(beats.into_iter().map(|peer| (peer, News::Beat)));
        }
        news
    }
}

#[cfg(test)]
mod tests {
    use iroh::SecretKey;

    use super::*;

    const PAUSE: Duration = Duration::from_secs(5);

    fn peer(seed: u8) -> PeerId {
        SecretKey::from_bytes(&[seed; 32]).public()
    }

    #[test]
    fn first_record_is_sent_at_once_and_later_ones_are_batched() {
        let mut pending = PendingGossip::new(PAUSE);
        let now = Instant::now();
        pending.add(peer(1), News::Record, now);
        assert!(pending.due().is_some_and(|at| at <= now));
        assert_eq!(pending.take(now), [(peer(1), News::Record)]);
        for seed in [2, 3, 2] {
            pending.add(peer(seed), News::Record, now);
        }
        assert_eq!(pending.due(), Some(now + RECORDS_PAUSE));
        assert_eq!(pending.take(now), []);
        assert_eq!(pending.take(now + RECORDS_PAUSE).len(), 2, "each peer once");
        assert_eq!(pending.due(), None);
    }

    #[test]
    fn heartbeats_are_batched_and_replaced_by_records() {
        let mut pending = PendingGossip::new(PAUSE);
        let now = Instant::now();
        pending.add(peer(1), News::Beat, now);
        pending.add(peer(2), News::Beat, now + PAUSE / 2);
        pending.add(peer(3), News::Beat, now + PAUSE / 2);
        assert_eq!(pending.due(), Some(now + PAUSE));
        pending.add(peer(2), News::Record, now + PAUSE / 2);
        pending.add(peer(2), News::Beat, now + PAUSE / 2);
        let later = now + PAUSE;
        let all = [(peer(2), News::Record), (peer(1), News::Beat), (peer(3), News::Beat)];
        let taken: BTreeSet<_> = pending.take(later).into_iter().map(|(peer, _)| peer).collect();
        assert_eq!(taken, all.map(|(peer, _)| peer).into());
        assert_eq!(pending.due(), None);
    }

    #[test]
    fn update_is_not_sent_back_to_its_sender() {
        let mut pending = PendingGossip::new(PAUSE);
        let now = Instant::now();
        pending.add(peer(1), News::Record, now);
        pending.add(peer(2), News::Beat, now);
        pending.remove(&peer(1), News::Beat);
        pending.remove(&peer(2), News::Beat);
        assert_eq!(pending.take(now), [(peer(1), News::Record)], "a beat shows no record");
        pending.add(peer(1), News::Record, now);
        pending.remove(&peer(1), News::Record);
        assert_eq!(pending.due(), None);
    }
}
