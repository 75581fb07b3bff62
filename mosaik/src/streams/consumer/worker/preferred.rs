//! Switches a consumer with preferences to its preferred producer.

use tokio::time::Instant;

use super::{Report, Worker};
use crate::{discovery::PeerEntry, id::PeerId, streams::status::ChannelInfo};

impl Worker {
    /// Follows the preferred producer. Returns false if there is none, or no preferences are set.
    pub(super) fn choose(&mut self) -> bool {
        let Some(mut choice) = self.choice.take() else { return false };
        let followed = self.subscriptions.keys().next().copied();
        let chosen = loop {
            let chosen = choice.choose(followed.as_ref(), Instant::now());
            let until = chosen.as_ref().and_then(|entry| self.accepts(entry));
            match (chosen, until) {
                (Some(entry), Some(until)) => break Some((entry, until)),
                // Its tickets may have expired since it was judged.
                (Some(entry), None) => choice.forget(entry.id()),
                (None, _) => break None,
            }
        };
        self.choice = Some(choice);
        let Some((entry, until)) = chosen else { return false };
        let left = followed.filter(|followed| followed != entry.id());
        // Keep an eligible, connected producer until the new one is reached.
        if let Some(current) = left.as_ref().and_then(|left| self.choice.as_ref()?.entry(left))
            && let Some(until) = self.accepts(&current)
            && self.channels.values().any(ChannelInfo::is_connected)
            && !self.is_near(&entry)
        {
            self.follow(current, until, 0);
            return true;
        }
        // Move the subscription, with the application's position, to the new producer.
        if let Some(followed) = left
            && let Some(subscribed) = self.subscriptions.remove(&followed)
        {
            self.core.set_refusal(followed, None);
            self.subscriptions.insert(*entry.id(), subscribed);
        }
        self.follow(entry, until, 0);
        true
    }

    /// Returns true if the producer is connected; otherwise starts dialling it. A working producer
    /// is not left for one that may be gone.
    fn is_near(&mut self, entry: &PeerEntry) -> bool {
        let peer = *entry.id();
        if self.means.transport.link(&peer).is_some() {
            return true;
        }
        if self.reaching.replace(peer) != Some(peer) {
            let (address, transport) = (entry.address().clone(), self.means.transport.clone());
            let reports = self.means.reports.clone();
            self.tasks.for_peer(&peer).spawn("streams.consumer.reach", async move {
                let is_reached = transport.reach(address).await.is_ok();
                let _ = reports.unbounded_send(Report::Preferred { peer, is_reached });
            });
        }
        false
    }

    /// Avoids `peer` and chooses again, if the consumer has preferences.
    pub(super) fn avoid(&mut self, peer: &PeerId) {
        if let Some(choice) = &mut self.choice {
            choice.avoid(peer, Instant::now());
            self.choose();
        }
    }
}
