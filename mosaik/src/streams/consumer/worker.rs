//! The task that owns a consumer's subscriptions: one for each producer that is eligible, as far as
//! they can be reached.

mod choice;
mod preferred;
mod reasons;
mod waiting;

use std::{
    collections::BTreeMap,
    mem::Discriminant,
    sync::{Arc, OnceLock},
    time::Duration,
};

use futures::{StreamExt, channel::mpsc::UnboundedReceiver};
use tokio::{
    sync::watch,
    time::{Instant, sleep_until},
};

use self::{choice::Choice, waiting::ProducerDialQueue};
use super::{
    ConsumerState,
    budget::end_overdue,
    subscription::{Subscription, SubscriptionContext},
};
use crate::{
    discovery::{PeerDelta, PeerDeltas, PeerEntry, PeerInfo, ticket::Expiration},
    id::{PeerId, UniqueId},
    streams::{absence::PeerAbsenceLog, eligible, error::SubscribeError, status::ChannelInfo},
    system::tasks::Tasks,
    transport::CloseReason,
};

/// The number of not yet reached producers that are dialled at once. The rest wait, those with the
/// fewest attempts first. It is limited because a peer can announce any number of producers that do
/// not exist.
const MAX_SOUGHT: usize = 256;
/// The interval at which an unreachable producer yields to a waiting one that has also failed.
const EXCHANGE_INTERVAL: Duration = Duration::from_millis(100);

/// The interval at which refused producers are judged again. A date in a ticket or a new key can
/// make one pass without a change to its record.
const LOOK_AGAIN: Duration = Duration::from_secs(60);

/// A message to the worker from one of its tasks.
#[derive(Debug)]
pub(super) enum Report {
    /// The producer could not be reached.
    Unreached { number: u64, peer: PeerId },
    /// The subscription's latest error; `None` once it is connected.
    Refused { number: u64, peer: PeerId, error: Option<SubscribeError> },
    /// The subscription's channel; `None` once that has ended.
    Channel { number: u64, channel: Option<ChannelInfo> },
    /// The subscription's producer announces the stream no more, and its data have ended.
    Ended { number: u64 },
    /// The round-trip probe of a producer has finished, with or without a result.
    Measured(PeerId),
    /// The result of dialling a producer that is preferred to the current one.
    Preferred { peer: PeerId, is_reached: bool },
}

#[derive(Debug)]
struct SubscriptionHandle {
    number: u64,
    /// The producer's record, as last judged.
    entry: PeerEntry,
    /// The record for the subscription's task; `None` once the stream is withdrawn.
    peer: watch::Sender<Option<PeerEntry>>,
    /// The expiration of the peer's access, at which its tickets are judged again.
    until: Expiration,
    claim: ProducerDialRace,
    /// The number of failed dial attempts.
    tried: u32,
    task: Tasks,
}

impl SubscriptionHandle {
    /// Returns true if the producer has withdrawn the stream and its remaining data are being read.
    fn is_draining(&self) -> bool {
        self.peer.borrow().is_none()
    }
}

/// Settles the race between a subscription reaching its producer and the worker giving up on it.
/// The first wins: a reached producer is not given up, so no received data are dropped, and a dial
/// that was given up does not subscribe.
#[derive(Clone, Debug, Default)]
pub(super) struct ProducerDialRace(Arc<OnceLock<ProducerDialOutcome>>);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ProducerDialOutcome {
    Reached,
    GivenUp,
}

impl ProducerDialRace {
    /// Marks the producer as reached. Returns false if the dial was given up first.
    pub(super) fn reach(&self) -> bool {
        *self.0.get_or_init(|| ProducerDialOutcome::Reached) == ProducerDialOutcome::Reached
    }

    /// Gives up the dial. Returns false if the producer was reached first.
    fn give_up(&self) -> bool {
        *self.0.get_or_init(|| ProducerDialOutcome::GivenUp) == ProducerDialOutcome::GivenUp
    }

    fn is_open(&self) -> bool {
        self.0.get().is_none()
    }
}

#[derive(Debug)]
pub(super) struct Worker {
    core: Arc<ConsumerState>,
    means: SubscriptionContext,
    tasks: Tasks,
    reports: UnboundedReceiver<Report>,
    subscriptions: BTreeMap<PeerId, SubscriptionHandle>,
    /// Producers whose round trip is being measured before they are judged, with their failed
    /// attempts.
    measured: BTreeMap<PeerId, (PeerEntry, u32)>,
    /// Producers that wait to be dialled.
    waiting: ProducerDialQueue,
    /// Selects the producer, if the consumer follows only one.
    choice: Option<Choice>,
    /// The preferred producer being dialled; the consumer switches once it is reached.
    reaching: Option<PeerId>,
    next_exchange: Instant,
    /// The time at which refused producers are judged again, if there are any.
    next_look: Option<Instant>,
    channels: BTreeMap<u64, ChannelInfo>,
    next_number: u64,
    alone: PeerAbsenceLog,
    /// The causes of refusal that were already logged.
    told: Vec<(PeerId, Discriminant<SubscribeError>)>,
}

impl Worker {
    pub(super) fn new(
        core: Arc<ConsumerState>,
        means: SubscriptionContext,
        tasks: Tasks,
        reports: UnboundedReceiver<Report>,
    ) -> Self {
        let alone = PeerAbsenceLog::new(core.config.name.clone(), "producer");
        let local = means.transport.id();
        let preferences = core.config.preferences.clone();
        let choice =
            preferences.map(|it| Choice::new(it.at(local), UniqueId::hash(local.as_bytes())));
        Self {
            core,
            means,
            tasks,
            reports,
            subscriptions: BTreeMap::new(),
            measured: BTreeMap::new(),
            waiting: ProducerDialQueue::default(),
            choice,
            reaching: None,
            next_exchange: Instant::now(),
            next_look: None,
            channels: BTreeMap::new(),
            next_number: 0,
            alone,
            told: Vec::new(),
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
        let mut peers: PeerDeltas = self.means.discovery.stream_peers(self.core.config.stream_id);
        if self.core.config.includes_local {
            peers = peers.with_local(self.means.discovery.record_watch());
        }
        let mut catalog = self.means.discovery.catalog_watch();
        let mut reviews = eligible::ReviewTimer::default();
        let has_validators = !self.core.config.ticket_validators.is_empty();
        loop {
            let expiry = self.next_expiry();
            let draining = self.subscriptions.values().any(SubscriptionHandle::is_draining);
            let next_choice = self.choice.as_ref().and_then(Choice::next_choice);
            tokio::select! {
                deltas = peers.next() => match deltas {
                    Some(deltas) => deltas.into_iter().for_each(|delta| self.apply(delta)),
                    None => return,
                },
                Some(report) = self.reports.next() => self.hear(report),
                // The deltas do not cover producers that have withdrawn the stream.
                changed = catalog.changed(), if draining => match changed {
                    Ok(()) => self.review_draining(),
                    Err(_) => return,
                },
                () = eligible::until(expiry) => self.judge_expiring(self.means.discovery.date().into()),
                () = reviews.tick(has_validators) => self.judge_expiring(Expiration::Never),
                () = sleep_until(self.next_exchange), if !self.waiting.is_empty() => {}
                () = eligible::until(self.next_look) => self.look_again(),
                () = eligible::until(next_choice) => {
                    self.choose();
                }
                () = eligible::until(self.alone.due()) => self.tell_alone(),
            }
            self.seek(Instant::now());
        }
    }

    fn apply(&mut self, delta: PeerDelta) {
        match delta {
            PeerDelta::Added(entry) | PeerDelta::Updated(entry) => {
                let peer = entry.id();
                if self.subscriptions.contains_key(peer) || self.measured.contains_key(peer) {
                    self.measure_and_judge(entry, 0);
                } else if !self.waiting.update(&entry) {
                    self.waiting.insert(entry, 0);
                }
            }
            PeerDelta::Removed(peer) => {
                self.waiting.remove(&peer);
                self.measured.remove(&peer);
                if self.means.discovery.is_too_far(&peer) {
                    return self.cut(&peer);
                }
                self.core.set_refusal(peer, None);
                self.choice.iter_mut().for_each(|choice| choice.forget(&peer));
                if self.subscriptions.contains_key(&peer) && self.choose() {
                    return;
                }
                // Its remaining data can be read while it stays eligible; it is not subscribed to
                // again.
                if let Some(subscribed) = self.subscriptions.get(&peer) {
                    subscribed.peer.send_replace(None);
                }
            }
        }
    }

    /// Starts dialling waiting producers, up to [`MAX_SOUGHT`].
    fn seek(&mut self, now: Instant) {
        if self.waiting.is_empty() {
            return;
        }
        // Connected peers need no dial, so the limit does not apply.
        for link in self.means.transport.links() {
            if let Some((entry, tried)) = self.waiting.remove(&link.peer()) {
                self.measure_and_judge(entry, tried);
            }
        }
        while self.has_room(now)
            && let Some((entry, tried)) = self.waiting.next()
        {
            self.measure_and_judge(entry, tried);
        }
        if self.next_exchange <= now {
            self.next_exchange = now + EXCHANGE_INTERVAL;
        }
    }

    /// Returns true if one more producer can be dialled. At the limit, it requeues the one with the
    /// most failed attempts: at once for an untried producer, otherwise once per
    /// [`EXCHANGE_INTERVAL`].
    fn has_room(&mut self, now: Instant) -> bool {
        let Some(least) = self.waiting.least_tried() else { return false };
        let sought = self.subscriptions.iter().filter(|(_, it)| it.claim.is_open());
        if sought.clone().count() + self.measured.len() < MAX_SOUGHT {
            return true;
        }
        let Some((tried, peer)) = sought.map(|(peer, it)| (it.tried, *peer)).max() else {
            return false;
        };
        if least >= tried || least > 0 && now < self.next_exchange {
            return false;
        }
        if least > 0 {
            self.next_exchange = now + EXCHANGE_INTERVAL;
        }
        let given_up = self.subscriptions.extract_if(peer..=peer, |_, it| it.claim.give_up());
        if let Some((_, subscribed)) = given_up.into_iter().next() {
            subscribed.task.cancel();
            let entry = subscribed.peer.borrow().clone();
            entry.into_iter().for_each(|entry| self.waiting.insert(entry, tried));
        }
        // If it was reached just now, it no longer counts against the limit either.
        true
    }

    /// Judges a new or changed producer, after measuring its round trip if that matters. `tried` is
    /// the number of failed dial attempts.
    fn measure_and_judge(&mut self, entry: PeerEntry, tried: u32) {
        let discovery = &self.means.discovery;
        let matters = discovery.has_max_rtt()
            || !self.core.config.require.is_empty()
            || self.choice.is_some();
        let peer = *entry.id();
        if !matters || discovery.told_rtt(&peer).is_some() {
            self.measured.remove(&peer);
            return self.judge(entry, tried);
        }
        let address = entry.address().clone();
        if self.measured.insert(peer, (entry, tried)).is_none() {
            let (discovery, reports) = (discovery.clone(), self.means.reports.clone());
            self.tasks.for_peer(&peer).spawn("streams.consumer.measure", async move {
                discovery.probe(address).await;
                let _ = reports.unbounded_send(Report::Measured(peer));
            });
        }
    }

    /// Follows or drops a producer according to its eligibility.
    fn judge(&mut self, entry: PeerEntry, tried: u32) {
        let peer = *entry.id();
        let Some(until) = self.accepts(&entry) else {
            self.next_look.get_or_insert_with(|| Instant::now() + LOOK_AGAIN);
            self.choice.iter_mut().for_each(|choice| choice.forget(&peer));
            if let Some(subscribed) = self.subscriptions.get(&peer) {
                // Keep the position: it also applies at another producer.
                self.core.reader().drop_unread(subscribed.number);
                if self.choose() {
                    return;
                }
            }
            return self.cut(&peer);
        };
        if let Some(choice) = &mut self.choice {
            choice.see(entry, self.means.discovery.told_rtt(&peer));
            self.choose();
            return;
        }
        self.follow(entry, until, tried);
    }

    /// Judges again all producers of the stream that are not followed.
    fn look_again(&mut self) {
        self.next_look = None;
        let (catalog, stream) = (self.means.discovery.catalog(), self.core.config.stream_id);
        let local = self.core.config.includes_local.then(|| catalog.local().entry());
        for entry in catalog.peers().chain(local).filter(|entry| entry.streams().contains(&stream))
        {
            if !self.subscriptions.contains_key(entry.id()) {
                self.apply(PeerDelta::Updated(entry.clone()));
            }
        }
    }

    /// Subscribes to a producer, or updates the existing subscription with its record.
    fn follow(&mut self, entry: PeerEntry, until: Expiration, tried: u32) {
        let peer = *entry.id();
        let Some(subscribed) = self.subscriptions.get_mut(&peer) else {
            return self.subscribe(entry, until, tried);
        };
        subscribed.until = until;
        subscribed.entry = entry.clone();
        subscribed.peer.send_replace(Some(entry.clone()));
        let channel = self.channels.get_mut(&subscribed.number);
        if let Some(channel) = channel.filter(|channel| channel.producer_id() == &peer) {
            channel.set_peer(entry);
            self.publish();
        }
    }

    /// Returns when a producer's access expires; `None` if it is not eligible. Uses the last
    /// published round-trip time, a change of which triggers a new judgement.
    fn accepts(&self, entry: &PeerEntry) -> Option<Expiration> {
        let (config, discovery) = (&self.core.config, &self.means.discovery);
        let peer = entry.id();
        if discovery.is_too_far(peer) {
            return None;
        }
        let held = self.subscriptions.get(peer).map(|subscribed| subscribed.until);
        let info = PeerInfo::new(entry.clone(), discovery.told_rtt(peer));
        config.want_tickets(&info, discovery);
        config.accepts(&info, held, discovery).ok()
    }

    /// Judges draining producers again after a catalog change.
    fn review_draining(&mut self) {
        let discovery = &self.means.discovery;
        let catalog = discovery.catalog();
        let draining = self.subscriptions.values().filter(|it| it.is_draining());
        let changed = draining.filter_map(|it| {
            // A peer that has left the catalog is judged by its last record.
            let known = catalog.get(it.entry.id())?;
            let is_same = known.shows_the_same_as(&it.entry) && !discovery.is_too_far(known.id());
            (!is_same).then(|| known.clone())
        });
        changed.collect::<Vec<_>>().into_iter().for_each(|entry| self.judge_draining(entry));
    }

    /// Judges a draining producer without subscribing to it again.
    fn judge_draining(&mut self, entry: PeerEntry) {
        let Some(until) = self.accepts(&entry) else { return self.cut(entry.id()) };
        if let Some(subscribed) = self.subscriptions.get_mut(entry.id()) {
            (subscribed.until, subscribed.entry) = (until, entry);
        }
    }

    /// The time of the next check for expired tickets of producers.
    fn next_expiry(&self) -> Option<Instant> {
        let untils = self.subscriptions.values().map(|subscribed| subscribed.until);
        eligible::next_expiry(untils, self.means.discovery.date())
    }

    /// Judges again the producers whose access ends by this date.
    fn judge_expiring(&mut self, by: Expiration) {
        let expired = self.subscriptions.values().filter(|it| it.until <= by);
        let expired: Vec<_> = expired.map(|it| (it.entry.clone(), it.is_draining())).collect();
        // Renewed tickets may be in the catalog already.
        let (catalog, stream) = (self.means.discovery.catalog(), self.core.config.stream_id);
        for (entry, is_draining) in expired {
            let known = catalog.get(entry.id());
            let known = known.filter(|known| is_draining || known.streams().contains(&stream));
            let newest = known.cloned().unwrap_or(entry);
            match is_draining {
                true => self.judge_draining(newest),
                false => self.judge(newest, 0),
            }
        }
    }

    fn subscribe(&mut self, entry: PeerEntry, until: Expiration, tried: u32) {
        let number = self.next_number;
        self.next_number += 1;
        let peer = *entry.id();
        let (sender, receiver) = watch::channel(Some(entry.clone()));
        let (task, claim) = (self.tasks.child(), ProducerDialRace::default());
        let (core, means) = (self.core.clone(), self.means.clone());
        let subscription = Subscription::new(number, core, means, receiver, claim.clone());
        task.for_peer(&peer).spawn("streams.subscription", subscription.run());
        let subscribed =
            SubscriptionHandle { number, entry, peer: sender, until, claim, tried, task };
        self.subscriptions.insert(peer, subscribed);
    }

    /// Drops the subscription and unread data of a producer that is no longer eligible.
    fn cut(&mut self, peer: &PeerId) {
        // A requeued producer has no subscription, but may have a recorded error.
        self.core.set_refusal(*peer, None);
        let Some(subscribed) = self.subscriptions.remove(peer) else { return };
        subscribed.task.cancel();
        self.core.cut(subscribed.number);
        if self.channels.remove(&subscribed.number).is_some() {
            self.publish();
        }
    }

    fn hear(&mut self, report: Report) {
        let current = |number: u64, subscriptions: &BTreeMap<PeerId, SubscriptionHandle>| {
            subscriptions.values().any(|subscribed| subscribed.number == number)
        };
        match report {
            Report::Unreached { number, peer } => {
                let subscribed = self.subscriptions.get_mut(&peer);
                if let Some(subscribed) = subscribed.filter(|it| it.number == number) {
                    subscribed.tried = subscribed.tried.saturating_add(1);
                    self.avoid(&peer);
                }
                return;
            }
            Report::Refused { number, peer, error } => {
                let subscribed = self.subscriptions.get(&peer);
                if subscribed.is_some_and(|it| it.number == number && !it.is_draining()) {
                    error.iter().for_each(|error| self.tell_refusal(&peer, error));
                    let is_refused = error.as_ref().is_some_and(|error| {
                        // A broken connection is soon restored; an unresponsive producer is
                        // avoided.
                        let is_silent = matches!(
                            error,
                            SubscribeError::Lost(CloseReason::Timeout | CloseReason::TimedOut)
                        );
                        is_silent
                            || !matches!(error, SubscribeError::Lost(_) | SubscribeError::TooSlow)
                    });
                    self.core.set_refusal(peer, error);
                    if is_refused {
                        self.avoid(&peer);
                    }
                }
                return;
            }
            Report::Measured(peer) => {
                if let Some((entry, tried)) = self.measured.remove(&peer) {
                    self.judge(entry, tried);
                }
                return;
            }
            Report::Preferred { peer, is_reached } => {
                self.reaching.take_if(|reaching| *reaching == peer);
                match is_reached {
                    true => drop(self.choose()),
                    false => self.avoid(&peer),
                }
                return;
            }
            // Ignore late reports of a subscription that was cut.
            Report::Channel { number, .. } if !current(number, &self.subscriptions) => return,
            Report::Channel { number, channel: Some(channel) } => {
                self.channels.insert(number, channel);
            }
            Report::Channel { number, channel: None } => {
                self.channels.remove(&number);
            }
            Report::Ended { number } => {
                // It may be announced again by now: then it begins anew.
                let ended = self.subscriptions.extract_if(.., |_, it| it.number == number);
                let Some((peer, subscribed)) = ended.into_iter().next() else { return };
                let again = subscribed.peer.borrow().clone();
                self.core.set_refusal(peer, None);
                self.core.reader().retire(number);
                match again {
                    Some(entry) => self.judge(entry, 0),
                    None => drop(self.choose()),
                }
            }
        }
        self.publish();
    }

    fn publish(&mut self) {
        let connected = self.channels.values().filter(|channel| channel.is_connected());
        let peers: Vec<_> = connected.map(|channel| channel.peer().clone()).collect();
        self.alone.see(peers.len());
        // A new refusal by a connected producer is logged again.
        self.told.retain(|(refused, _)| peers.iter().all(|peer| peer.id() != refused));
        self.core.meter.producers(peers.len());
        self.core.channels.set(self.channels.values().cloned().collect());
        self.core.roster.publish(peers);
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        self.core.close();
    }
}

#[cfg(test)]
mod tests;
