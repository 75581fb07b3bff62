//! The worker's table of a consumer's subscriptions and their channels.

use std::collections::BTreeMap;

use tokio::sync::watch;

use crate::{
    discovery::{PeerEntry, credential::Expiration},
    id::PeerId,
    streams::{ChannelInfo, consumer::context::ProducerDialRace},
    system::tasks::Tasks,
};

/// The worker's state for one subscription's task.
#[derive(Debug)]
pub(super) struct SubscriptionHandle {
    pub(super) number: u64,
    /// The producer's record at its last check.
    pub(super) entry: PeerEntry,
    /// The record for the subscription's task; `None` once the stream is withdrawn.
    peer: watch::Sender<Option<PeerEntry>>,
    /// The expiration of the peer's access, at which its tickets are checked again.
    pub(super) until: Expiration,
    pub(super) dial: ProducerDialRace,
    /// The number of failed dial attempts.
    attempts: u32,
    task: Tasks,
}

impl SubscriptionHandle {
    /// Returns true if the producer has withdrawn the stream and its remaining data are being read.
    pub(super) fn is_draining(&self) -> bool {
        self.peer.borrow().is_none()
    }
}

/// The subscriptions of a consumer, at most one for each producer.
#[derive(Debug, Default)]
pub(super) struct SubscriptionTable {
    by_peer: BTreeMap<PeerId, SubscriptionHandle>,
    /// The channels, by the numbers of their subscriptions.
    channels: BTreeMap<u64, ChannelInfo>,
    next_number: u64,
}

impl SubscriptionTable {
    pub(super) fn get(&self, peer: &PeerId) -> Option<&SubscriptionHandle> {
        self.by_peer.get(peer)
    }

    pub(super) fn contains(&self, peer: &PeerId) -> bool {
        self.by_peer.contains_key(peer)
    }

    pub(super) fn peers(&self) -> impl Iterator<Item = PeerId> {
        self.by_peer.keys().copied()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &SubscriptionHandle> {
        self.by_peer.values()
    }

    pub(super) fn channels(&self) -> impl Iterator<Item = &ChannelInfo> {
        self.channels.values()
    }

    /// The producers that have not been reached yet, each with its failed attempts.
    pub(super) fn dials(&self) -> impl Iterator<Item = (u32, PeerId)> + Clone {
        let open = self.by_peer.iter().filter(|(_, handle)| handle.dial.is_open());
        open.map(|(peer, handle)| (handle.attempts, *peer))
    }

    /// Adds a subscription. Returns its number, and the ends that belong to its task.
    pub(super) fn insert(
        &mut self,
        entry: PeerEntry,
        until: Expiration,
        attempts: u32,
        task: Tasks,
    ) -> (u64, watch::Receiver<Option<PeerEntry>>, ProducerDialRace) {
        let number = self.next_number;
        self.next_number += 1;

        let id = *entry.id();
        let dial = ProducerDialRace::default();
        let (peer, receiver) = watch::channel(Some(entry.clone()));
        let handle =
            SubscriptionHandle { number, entry, peer, until, dial: dial.clone(), attempts, task };
        self.by_peer.insert(id, handle);
        (number, receiver, dial)
    }

    /// Passes a producer's record to its subscription. Returns true if a channel has changed.
    pub(super) fn update(&mut self, entry: PeerEntry, until: Expiration) -> bool {
        let peer = *entry.id();
        let Some(handle) = self.by_peer.get_mut(&peer) else { return false };
        handle.until = until;
        handle.entry = entry.clone();
        handle.peer.send_replace(Some(entry.clone()));

        match self.channels.get_mut(&handle.number) {
            Some(channel) if channel.producer_id() == &peer => {
                channel.set_peer(entry);
                true
            }
            _ => false,
        }
    }

    /// Renews the access of a draining producer, which is not subscribed to again.
    pub(super) fn renew(&mut self, entry: PeerEntry, until: Expiration) {
        if let Some(handle) = self.by_peer.get_mut(entry.id()) {
            handle.until = until;
            handle.entry = entry;
        }
    }

    /// Lets the subscription of a producer that has withdrawn the stream end after its data.
    pub(super) fn drain(&mut self, peer: &PeerId) {
        if let Some(handle) = self.by_peer.get(peer) {
            handle.peer.send_replace(None);
        }
    }

    /// Moves a subscription, with the application's position, to another producer.
    pub(super) fn transfer(&mut self, from: &PeerId, to: PeerId) {
        if let Some(handle) = self.by_peer.remove(from) {
            self.by_peer.insert(to, handle);
        }
    }

    /// Counts a failed dial. Returns false if the subscription is not that producer's.
    pub(super) fn count_failed_dial(&mut self, number: u64, peer: &PeerId) -> bool {
        match self.by_peer.get_mut(peer) {
            Some(handle) if handle.number == number => {
                handle.attempts = handle.attempts.saturating_add(1);
                true
            }
            _ => false,
        }
    }

    /// Sets or clears a channel. Returns false, and does nothing, if its subscription is gone.
    pub(super) fn set_channel(&mut self, number: u64, channel: Option<ChannelInfo>) -> bool {
        if self.iter().all(|handle| handle.number != number) {
            return false;
        }
        match channel {
            Some(channel) => self.channels.insert(number, channel),
            None => self.channels.remove(&number),
        };
        true
    }

    /// Cancels a subscription unless its producer was reached. Returns the record if the producer
    /// is to be dialled again.
    pub(super) fn give_up(&mut self, peer: PeerId) -> Option<PeerEntry> {
        let (_, handle) =
            self.by_peer.extract_if(peer..=peer, |_, handle| handle.dial.give_up()).next()?;
        handle.task.cancel();
        handle.peer.borrow().clone()
    }

    /// Cancels a subscription. Returns its number, and true if it had a channel.
    pub(super) fn cancel(&mut self, peer: &PeerId) -> Option<(u64, bool)> {
        let handle = self.by_peer.remove(peer)?;
        handle.task.cancel();
        Some((handle.number, self.channels.remove(&handle.number).is_some()))
    }

    /// Removes a subscription whose task has ended. Returns its producer, with the record if that
    /// announces the stream again.
    pub(super) fn remove_ended(&mut self, number: u64) -> Option<(PeerId, Option<PeerEntry>)> {
        let (peer, handle) =
            self.by_peer.extract_if(.., |_, handle| handle.number == number).next()?;
        Some((peer, handle.peer.borrow().clone()))
    }
}
