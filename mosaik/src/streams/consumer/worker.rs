//! The task that owns a consumer's subscriptions: one for each producer that is eligible, as far as
//! they can be reached.

mod choice;
mod dial_queue;
mod log;
mod subscriptions;

use std::{collections::BTreeMap, sync::Arc};

use futures::{StreamExt, channel::mpsc::UnboundedReceiver, future::OptionFuture};
use tokio::time::{Instant, sleep_until};

use self::{
    choice::Choice,
    dial_queue::{DialSlot, ProducerDialQueue},
    log::{ConsumerLog, KnownProducers},
    subscriptions::{SubscriptionHandle, SubscriptionTable},
};
use super::{
    ConsumerState,
    budget::end_overdue,
    context::{Report, SubscriptionContext},
    subscription::Subscription,
};
use crate::{
    discovery::{PeerDelta, PeerDeltas, PeerEntry, PeerInfo, credential::Expiration},
    eligibility::ReviewTimer,
    id::{PeerId, UniqueId},
    streams::{error::SubscribeError, status::ChannelInfo},
    transport::CloseReason,
};

#[derive(Debug)]
pub(super) struct Worker {
    core: Arc<ConsumerState>,
    context: SubscriptionContext,
    reports: UnboundedReceiver<Report>,
    subscriptions: SubscriptionTable,
    /// Producers whose round trip is being measured before they are checked, with their failed
    /// attempts.
    measured: BTreeMap<PeerId, (PeerEntry, u32)>,
    /// Producers that wait to be dialled.
    waiting: ProducerDialQueue,
    /// Selects the producer, if the consumer follows only one.
    choice: Option<Choice>,
    /// True if a producer was found ineligible since their last review. A date in a ticket or a new
    /// key can make it pass without a change to its record.
    has_ineligible: bool,
    log: ConsumerLog,
}

impl Worker {
    pub(super) fn new(
        core: Arc<ConsumerState>,
        context: SubscriptionContext,
        reports: UnboundedReceiver<Report>,
    ) -> Self {
        let log = ConsumerLog::new(core.config.name.clone());
        let local = context.transport.id();
        let preferences = core.config.preferences.clone();
        let choice = preferences.map(|preferences| {
            Choice::new(preferences.at(local), UniqueId::hash(local.as_bytes()))
        });

        Self {
            core,
            context,
            reports,
            subscriptions: SubscriptionTable::default(),
            measured: BTreeMap::new(),
            waiting: ProducerDialQueue::new(Instant::now()),
            choice,
            has_ineligible: false,
            log,
        }
    }

    /// Runs until the consumer's last handle is gone, or the network is.
    pub(super) async fn run(self) {
        let core = self.core.clone();
        tokio::select! {
            () = self.follow_producers() => {}
            () = end_overdue(&core) => {}
        }
    }

    async fn follow_producers(mut self) {
        let mut peers: PeerDeltas = self.context.discovery.stream_peers(self.core.config.stream_id);
        if self.core.config.includes_local {
            peers = peers.with_local(self.context.discovery.record_watch());
        }

        let mut catalog = self.context.discovery.catalog_watch();
        let mut reviews = ReviewTimer::default();
        let mut ineligible_reviews = ReviewTimer::default();
        let has_validators = !self.core.config.ticket_validators.is_empty();

        loop {
            let earliest = self.subscriptions.iter().map(|subscription| subscription.until).min();
            let date = || self.context.discovery.date();
            let draining = self.subscriptions.iter().any(SubscriptionHandle::is_draining);
            let next_choice = self.choice.as_ref().and_then(Choice::next_choice);

            tokio::select! {
                deltas = peers.next() => match deltas {
                    Some(deltas) => deltas.into_iter().for_each(|delta| self.apply(delta)),
                    None => return,
                },
                Some(report) = self.reports.next() => self.handle_report(report),
                // The deltas do not cover producers that have withdrawn the stream.
                changed = catalog.changed(), if draining => match changed {
                    Ok(()) => self.review_draining(),
                    Err(_) => return,
                },
                by = reviews.tick(earliest, has_validators, date) => self.reauthorize_expiring(by),
                _ = ineligible_reviews.tick(None, self.has_ineligible, date) => {
                    self.review_ineligible();
                }
                () = sleep_until(self.waiting.next_exchange()), if !self.waiting.is_empty() => {}
                Some(()) = OptionFuture::from(next_choice.map(sleep_until)) => {
                    self.choose();
                }
                Some(()) = OptionFuture::from(self.log.absence_due().map(sleep_until)) => {
                    self.log_absence();
                }
            }

            self.dial_waiting(Instant::now());
        }
    }

    fn apply(&mut self, delta: PeerDelta) {
        match delta {
            PeerDelta::Added(entry) | PeerDelta::Updated(entry) => {
                let peer = entry.id();
                if self.subscriptions.contains(peer) || self.measured.contains_key(peer) {
                    self.measure_and_authorize(entry, 0);
                } else if !self.waiting.update(&entry) {
                    self.waiting.insert(entry, 0);
                }
            }
            PeerDelta::Removed(peer) => {
                self.waiting.remove(&peer);
                self.measured.remove(&peer);
                if self.context.discovery.is_too_far(&peer) {
                    return self.cut(&peer);
                }

                self.core.set_refusal(peer, None);
                self.forget_candidate(&peer);
                if self.subscriptions.contains(&peer) && self.choose() {
                    return;
                }

                // Its remaining data can be read while it stays eligible; it is not subscribed to
                // again.
                self.subscriptions.drain(&peer);
            }
        }
    }

    /// Starts dialling waiting producers, up to the limit of the queue.
    fn dial_waiting(&mut self, now: Instant) {
        if self.waiting.is_empty() {
            return;
        }

        // Connected peers need no dial, so the limit does not apply.
        for link in self.context.transport.links() {
            if let Some((entry, attempts)) = self.waiting.remove(&link.peer()) {
                self.measure_and_authorize(entry, attempts);
            }
        }

        while let Some(slot) =
            self.waiting.find_slot(self.subscriptions.dials(), self.measured.len(), now)
        {
            // A producer that was reached meanwhile stays, and frees its slot too.
            if let DialSlot::Replace { peer, attempts } = slot
                && let Some(entry) = self.subscriptions.give_up(peer)
            {
                self.waiting.insert(entry, attempts);
            }
            let Some((entry, attempts)) = self.waiting.next() else { break };
            self.measure_and_authorize(entry, attempts);
        }

        self.waiting.schedule_exchange(now);
    }

    /// Checks a new or changed producer, after measuring its round trip if that matters. `attempts`
    /// is the number of failed dial attempts.
    fn measure_and_authorize(&mut self, entry: PeerEntry, attempts: u32) {
        let discovery = &self.context.discovery;
        let matters = discovery.has_max_rtt()
            || !self.core.config.require.is_empty()
            || self.choice.is_some();
        let peer = *entry.id();
        if !matters || discovery.reported_rtt(&peer).is_some() {
            self.measured.remove(&peer);
            return self.follow_if_eligible(entry, attempts);
        }

        let address = entry.address().clone();
        if self.measured.insert(peer, (entry, attempts)).is_none() {
            let discovery = discovery.clone();
            let reports = self.context.reports.clone();
            self.context.tasks.for_peer(&peer).spawn("streams.consumer.measure", async move {
                discovery.probe(address).await;
                let _ = reports.unbounded_send(Report::Measured(peer));
            });
        }
    }

    /// Follows or drops a producer according to its eligibility.
    fn follow_if_eligible(&mut self, entry: PeerEntry, attempts: u32) {
        let peer = *entry.id();
        let Some(until) = self.authorize(&entry) else {
            self.has_ineligible = true;
            self.forget_candidate(&peer);
            if let Some(subscribed) = self.subscriptions.get(&peer) {
                // Keep the position: it also applies at another producer.
                self.core.reader.lock().drop_unread(subscribed.number);
                if self.choose() {
                    return;
                }
            }
            return self.cut(&peer);
        };

        if let Some(choice) = &mut self.choice {
            choice.insert(entry, self.context.discovery.reported_rtt(&peer));
            self.choose();
            return;
        }
        self.follow(entry, until, attempts);
    }

    /// Checks again all producers of the stream that are not followed.
    fn review_ineligible(&mut self) {
        self.has_ineligible = false;
        let catalog = self.context.discovery.catalog();
        let stream = self.core.config.stream_id;
        let local = self.core.config.includes_local.then(|| catalog.local().entry());
        for entry in catalog.peers().chain(local).filter(|entry| entry.streams().contains(&stream))
        {
            if !self.subscriptions.contains(entry.id()) {
                self.apply(PeerDelta::Updated(entry.clone()));
            }
        }
    }

    /// Subscribes to a producer, or updates the existing subscription with its record.
    fn follow(&mut self, entry: PeerEntry, until: Expiration, attempts: u32) {
        let peer = *entry.id();
        if !self.subscriptions.contains(&peer) {
            let task = self.context.tasks.child();
            let (number, record, dial) =
                self.subscriptions.insert(entry, until, attempts, task.clone());
            let core = self.core.clone();
            let context = self.context.clone();
            let subscription = Subscription::new(number, core, context, record, dial);
            task.for_peer(&peer).spawn("streams.subscription", subscription.run());
        } else if self.subscriptions.update(entry, until) {
            self.publish();
        }
    }

    /// Follows the preferred producer. Returns false if there is none, or no preferences are set.
    fn choose(&mut self) -> bool {
        let followed = self.subscriptions.peers().next();
        let (entry, until) = loop {
            let Some(choice) = &mut self.choice else { return false };
            let Some(entry) = choice.choose(followed.as_ref(), Instant::now()) else {
                return false;
            };
            match self.authorize(&entry) {
                Some(until) => break (entry, until),
                // Its tickets may have expired since it was checked.
                None => self.forget_candidate(entry.id()),
            }
        };

        if let Some(left) = followed
            && left != *entry.id()
        {
            // Keep an eligible, connected producer until the new one is reached.
            if let Some(current) = self.choice.as_ref().and_then(|choice| choice.entry(&left))
                && let Some(until) = self.authorize(&current)
                && self.subscriptions.channels().any(ChannelInfo::is_connected)
                && self.context.transport.link(entry.id()).is_none()
            {
                self.dial_preferred(&entry);
                self.follow(current, until, 0);
                return true;
            }

            self.core.set_refusal(left, None);
            self.subscriptions.transfer(&left, *entry.id());
        }
        self.follow(entry, until, 0);
        true
    }

    /// Starts dialling a producer that is preferred to the current one, unless that is under way.
    fn dial_preferred(&mut self, entry: &PeerEntry) {
        let peer = *entry.id();
        if self.choice.as_mut().is_some_and(|choice| choice.begin_dial(peer)) {
            let address = entry.address().clone();
            let context = self.context.clone();
            self.context.tasks.for_peer(&peer).spawn("streams.consumer.reach", async move {
                let is_reached = context.transport.reach(address).await.is_ok();
                context.report(Report::Preferred { peer, is_reached });
            });
        }
    }

    /// Avoids `peer` and chooses again, if the consumer has preferences.
    fn avoid(&mut self, peer: &PeerId) {
        if let Some(choice) = &mut self.choice {
            choice.avoid(peer, Instant::now());
            self.choose();
        }
    }

    /// Removes a producer from those that a consumer with preferences chooses from.
    fn forget_candidate(&mut self, peer: &PeerId) {
        if let Some(choice) = &mut self.choice {
            choice.forget(peer);
        }
    }

    /// Returns when a producer's access expires; `None` if it is not eligible. Uses the last
    /// published round-trip time, a change of which triggers a new check.
    fn authorize(&self, entry: &PeerEntry) -> Option<Expiration> {
        let config = &self.core.config;
        let discovery = &self.context.discovery;
        let peer = entry.id();
        if discovery.is_too_far(peer) {
            return None;
        }

        let held = self.subscriptions.get(peer).map(|subscribed| subscribed.until);
        let info = PeerInfo::new(entry.clone(), discovery.reported_rtt(peer));
        config.requirements().authorize(&info, held, discovery).ok()
    }

    /// Checks draining producers again after a catalog change.
    fn review_draining(&mut self) {
        let discovery = &self.context.discovery;
        let catalog = discovery.catalog();
        let mut changed = Vec::new();
        for subscription in self.subscriptions.iter().filter(|handle| handle.is_draining()) {
            // A peer that has left the catalog is checked by its last record.
            let Some(known) = catalog.get(subscription.entry.id()) else { continue };
            if !known.shows_the_same_as(&subscription.entry) || discovery.is_too_far(known.id()) {
                changed.push(known.clone());
            }
        }

        for entry in changed {
            self.reauthorize_draining(entry);
        }
    }

    /// Checks a draining producer without subscribing to it again.
    fn reauthorize_draining(&mut self, entry: PeerEntry) {
        match self.authorize(&entry) {
            Some(until) => self.subscriptions.renew(entry, until),
            None => self.cut(entry.id()),
        }
    }

    /// Checks again the producers whose access ends by this date.
    fn reauthorize_expiring(&mut self, by: Expiration) {
        let expired = self.subscriptions.iter().filter(|handle| handle.until <= by);
        let expired: Vec<_> =
            expired.map(|handle| (handle.entry.clone(), handle.is_draining())).collect();

        // Renewed tickets may be in the catalog already.
        let catalog = self.context.discovery.catalog();
        let stream = self.core.config.stream_id;
        for (entry, is_draining) in expired {
            let known = catalog.get(entry.id());
            let known = known.filter(|known| is_draining || known.streams().contains(&stream));
            let newest = known.cloned().unwrap_or(entry);
            match is_draining {
                true => self.reauthorize_draining(newest),
                false => self.follow_if_eligible(newest, 0),
            }
        }
    }

    /// Drops the subscription and unread data of a producer that is no longer eligible.
    fn cut(&mut self, peer: &PeerId) {
        // A requeued producer has no subscription, but may have a recorded error.
        self.core.set_refusal(*peer, None);
        let Some((number, had_channel)) = self.subscriptions.cancel(peer) else { return };
        self.core.cut(number);
        if had_channel {
            self.publish();
        }
    }

    fn handle_report(&mut self, report: Report) {
        match report {
            Report::Unreached { number, peer } => {
                if self.subscriptions.count_failed_dial(number, &peer) {
                    self.avoid(&peer);
                }
            }
            Report::Refused { number, peer, error, advice } => {
                let subscribed = self.subscriptions.get(&peer);
                if subscribed.is_none_or(|handle| handle.number != number || handle.is_draining()) {
                    return;
                }

                if let Some(error) = &error {
                    self.log.log_refusal(&peer, error, advice);
                }
                let is_lasting = error.as_ref().is_some_and(is_lasting);
                self.core.set_refusal(peer, error);
                if is_lasting {
                    self.avoid(&peer);
                }
            }
            Report::Measured(peer) => {
                if let Some((entry, attempts)) = self.measured.remove(&peer) {
                    self.follow_if_eligible(entry, attempts);
                }
            }
            Report::Preferred { peer, is_reached } => {
                if let Some(choice) = &mut self.choice {
                    choice.end_dial(&peer);
                }
                match is_reached {
                    true => drop(self.choose()),
                    false => self.avoid(&peer),
                }
            }
            Report::Channel { number, channel } => {
                if self.subscriptions.set_channel(number, channel) {
                    self.publish();
                }
            }
            Report::Ended { number } => {
                let Some((peer, again)) = self.subscriptions.remove_ended(number) else { return };
                self.core.set_refusal(peer, None);
                self.core.reader.lock().retire(number);
                match again {
                    // The stream was announced again meanwhile.
                    Some(entry) => self.follow_if_eligible(entry, 0),
                    None => drop(self.choose()),
                }
                self.publish();
            }
        }
    }

    fn log_absence(&mut self) {
        let catalog = self.context.discovery.catalog();
        let config = &self.core.config;
        let stream = &config.stream_id;
        let producers = || catalog.signed_peers().filter(|peer| peer.streams().contains(stream));
        let known = KnownProducers {
            count: producers().count(),
            is_local: !config.includes_local && catalog.local().streams().contains(stream),
            is_any_eligible: producers().any(|entry| self.authorize(entry.entry()).is_some()),
        };

        let refusals = self.core.refusals.lock().clone();
        self.log.log_absence(known, &refusals, &self.context.discovery);
    }

    fn publish(&mut self) {
        let connected = self.subscriptions.channels().filter(|channel| channel.is_connected());
        let peers: Vec<_> = connected.map(|channel| channel.peer().clone()).collect();

        // A draining member has left its producers on purpose.
        if !self.core.is_draining_member() {
            self.log.set_connected(&peers);
        }

        self.core.meter.producers(peers.len());
        self.core.channels.set(self.subscriptions.channels().cloned().collect());
        self.core.roster.publish(peers);
    }
}

/// Returns true if a producer is worth avoiding after this error. A broken connection is soon
/// restored, unless the producer is unresponsive.
fn is_lasting(error: &SubscribeError) -> bool {
    match error {
        SubscribeError::Lost(reason) => {
            matches!(reason, CloseReason::Timeout | CloseReason::TimedOut)
        }
        SubscribeError::TooSlow => false,
        _ => true,
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        self.core.close();
    }
}

#[cfg(test)]
mod tests;
