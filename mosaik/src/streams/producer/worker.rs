//! The task that admits, queues and evicts a producer's consumers.

use std::{collections::BTreeMap, sync::Arc};

use futures::{StreamExt, channel::mpsc::UnboundedReceiver};
use tokio::{
    sync::oneshot,
    time::{Instant, sleep_until},
};

use super::{
    OnLag, after,
    core::ProducerState,
    member::AdmittedConsumer,
    outlet::SubscriberOutlet,
    permit::{
        Attach, AttachResponse, ConsumerKey, ConsumerPermit, Join, PermitRefusal,
        ResumeReservation, ResumeTarget, SubscriberRequest,
    },
    ring::CursorStart,
    slow::SlowPeers,
};
use crate::{
    discovery::{Discovery, PeerInfo, ticket::Expiration},
    id::{PeerId, UniqueId},
    streams::{
        absence::PeerAbsenceLog,
        eligible,
        protocol::{From, Subscribe},
        status::{Channel, ChannelInfo, State, Stats},
    },
    transport::{CloseReason, SendStream},
};

/// The number of refused consumers that wait for an invitation. Further ones retry by themselves.
const MAX_WAITING: usize = 1024;
/// The permits of one peer at a producer, including cursors and share groups kept for resumption.
/// Beyond it the oldest kept one is released; if there is none, the request is refused with
/// `NoCapacity`.
const MAX_PLACES: usize = 64;

#[cfg(test)]
mod tests;

#[derive(Debug)]
struct WaitingConsumer {
    peer: PeerInfo,
    ask_again: oneshot::Sender<()>,
}

#[derive(Debug)]
pub(in crate::streams) struct Worker {
    pub(super) core: Arc<ProducerState>,
    pub(super) requests: UnboundedReceiver<SubscriberRequest>,
    discovery: Discovery,
    local: PeerId,
    /// Boxed, since most producers have few and a map node allocates space for many.
    members: BTreeMap<u64, Box<AdmittedConsumer>>,
    held: Vec<ResumeReservation>,
    waiting: Vec<WaitingConsumer>,
    slow: SlowPeers,
    next_place: u64,
    alone: PeerAbsenceLog,
}

impl Worker {
    pub(super) fn new(
        core: Arc<ProducerState>,
        requests: UnboundedReceiver<SubscriberRequest>,
        discovery: Discovery,
        local: PeerId,
    ) -> Self {
        let alone = PeerAbsenceLog::new(core.config.name.clone(), "consumer");
        let mut worker = Self {
            core,
            requests,
            discovery,
            local,
            members: BTreeMap::new(),
            held: Vec::new(),
            waiting: Vec::new(),
            slow: SlowPeers::default(),
            next_place: 0,
            alone,
        };
        worker.publish();
        worker
    }

    /// Runs until the last handle and the last subscriber are gone.
    pub(in crate::streams) async fn run(mut self) {
        let mut catalog = self.discovery.catalog_watch();
        let closing = self.core.closing.clone();
        let mut reviews = eligible::ReviewTimer::default();
        let has_validators = !self.core.config.ticket_validators.is_empty();
        loop {
            if closing.is_cancelled() && self.members.is_empty() {
                return;
            }
            let first_release = self.held.iter().map(|held| held.until).min();
            let watched = !(self.members.is_empty() && self.waiting.is_empty());
            let expiry = self.next_expiry();
            tokio::select! {
                () = closing.cancelled(), if !closing.is_cancelled() => {}
                Some(request) = self.requests.next() => self.handle(request),
                changed = catalog.changed(), if watched => match changed {
                    Ok(()) => self.review(),
                    Err(_) => return,
                },
                () = eligible::until(expiry) => self.judge_expiring(self.discovery.date().into()),
                () = reviews.tick(has_validators && watched) => self.judge_expiring(Expiration::Never),
                () = eligible::until(self.alone.due()) => self.tell_alone(),
                () = sleep_until(first_release.unwrap_or_else(Instant::now)),
                    if first_release.is_some() => self.release(Instant::now()),
            }
            if closing.is_cancelled() {
                self.core.close();
                self.waiting.clear();
                // The stream is no longer announced, so no consumer can resume.
                std::mem::take(&mut self.held).iter().for_each(|held| held.what.end(&self.core));
            }
        }
    }

    fn handle(&mut self, request: SubscriberRequest) {
        match request {
            SubscriberRequest::Join(join) => {
                let Join { peer, request, reply } = *join;
                // If the task is gone, dropping the permit releases it.
                let _ = reply.send(self.join(peer, request));
            }
            SubscriberRequest::Attach(attach) => {
                let Attach { place, stream, reply } = *attach;
                if let Some(attached) = self.attach(place, stream) {
                    let _ = reply.send(attached);
                }
            }
            SubscriberRequest::Leave { place, broken, too_slow } => {
                self.leave(place, broken, too_slow)
            }
        }
    }

    /// Logs that the producer has had no consumer for a while, and why.
    fn tell_alone(&mut self) {
        self.waiting.retain(|waiting| !waiting.ask_again.is_closed());
        let refused = self.waiting.len();
        if refused == 0 && self.core.has_mismatch() && !self.alone.has_met() {
            return self.alone.close();
        }
        let reason = self.waiting.first().map(|first| {
            let (peer, others) = (first.peer.id().fmt_short(), refused - 1);
            let who =
                if others == 0 { peer.to_string() } else { format!("{peer} and {others} more") };
            format!(
                "refused {who}; see the conditions and tickets that this producer was built with"
            )
        });
        self.alone.tell(&self.discovery, reason.as_deref());
    }

    fn join(
        &mut self,
        peer: PeerInfo,
        request: Subscribe,
    ) -> Result<ConsumerPermit, PermitRefusal> {
        let config = &self.core.config;
        let key = (*peer.id(), request.consumer);
        if self.core.closing.is_cancelled() {
            return Err(PermitRefusal { reason: CloseReason::StreamNotFound, ask_again: None });
        }
        config.want_tickets(&peer, &self.discovery);
        let until = match config.admits(&peer, None, &self.discovery) {
            Ok(until) => until,
            Err(denial) => return Err(self.deny(eligible::reason(denial), peer)),
        };
        // A consumer that returns before its old connection is found broken counts once.
        let others = self.members.values().filter(|member| member.key != key).count();
        if others >= config.max_consumers {
            return Err(self.deny(CloseReason::NoCapacity, peer));
        }
        if !self.has_place_for(key, request.group) {
            let reason = CloseReason::NoCapacity;
            self.core.meter.rejected(reason);
            return Err(PermitRefusal { reason, ask_again: None });
        }
        let config = &self.core.config;
        let channel = Arc::new(Channel {
            stream: config.stream_id,
            name: config.name.clone(),
            criteria: request.criteria,
            producer: self.local,
            consumer: *peer.id(),
            stats: Stats::new(),
        });
        let (info, state) = ChannelInfo::new(channel.clone(), peer.as_ref().clone());
        let (end, ended) = oneshot::channel();
        let number = self.next_place;
        self.next_place += 1;
        let start = match request.from {
            From::At(place) if place.epoch == self.core.epoch => CursorStart::At(place.next),
            From::At(_) | From::Retained => CursorStart::Retained,
            From::Live => CursorStart::Live,
        };
        let group = request.group;
        let member = AdmittedConsumer {
            key,
            start,
            group,
            channel,
            info,
            peer,
            until,
            state,
            end: Some(end),
            outlet: None,
            suspect: false,
        };
        self.members.insert(number, Box::new(member));
        self.publish();
        let requests = self.core.requests.clone();
        Ok(ConsumerPermit { number, ended, broken: false, too_slow: false, requests })
    }

    /// Returns true if the peer may have one more permit. At the limit, releases its oldest
    /// reservation.
    fn has_place_for(&mut self, (peer, consumer): ConsumerKey, group: Option<UniqueId>) -> bool {
        // Do not count consumers that are being cut, or the one that this request replaces.
        let served = self.members.values().filter(|it| it.key.0 == peer && it.end.is_some());
        let (own, served): (Vec<_>, Vec<_>) = served.partition(|it| it.key.1 == consumer);
        let served = served.len() + own.len().saturating_sub(1);
        let kept = |held: &ResumeReservation| match held.what {
            ResumeTarget::Place(key, _) => key.0 == peer && key.1 != consumer,
            ResumeTarget::Group { group: of, by } => by == peer && group != Some(of),
        };
        let places = served + self.held.iter().filter(|held| kept(held)).count();
        if places < MAX_PLACES {
            return true;
        }
        let Some(oldest) = self.held.iter().position(kept) else { return false };
        self.held.remove(oldest).what.end(&self.core);
        true
    }

    /// Returns true if this peer was cut as too slow and has taken nothing since.
    fn is_suspect(&mut self, peer: &PeerId) -> bool {
        if !self.slow.contains(peer) {
            return false;
        }
        let mut members = self.members.values().filter(|member| member.key.0 == *peer);
        let caught_up = members.any(|member| member.has_caught_up(&self.core));
        if caught_up {
            self.slow.forget(peer);
        }
        !caught_up
    }

    fn deny(&mut self, reason: CloseReason, peer: PeerInfo) -> PermitRefusal {
        self.core.meter.rejected(reason);
        self.waiting.retain(|waiting| !waiting.ask_again.is_closed());
        let room = self.waiting.len() < MAX_WAITING;
        let ask_again = room.then(|| {
            let (ask_again, receiver) = oneshot::channel();
            self.waiting.push(WaitingConsumer { peer, ask_again });
            receiver
        });
        PermitRefusal { reason, ask_again }
    }

    fn attach(&mut self, place: u64, stream: SendStream) -> Option<AttachResponse> {
        let key = self.members.get(&place)?.key;
        let suspect = self.is_suspect(&key.0);
        let member = self.members.get_mut(&place)?;
        member.suspect = suspect;
        let mut attached = None;
        let channel = member.channel.clone();
        let from = self.core.join(member.start, member.group, suspect, |cursor| {
            let outlet = Arc::new(SubscriberOutlet::new(cursor, channel, stream));
            attached = Some(outlet.clone());
            outlet
        });
        member.outlet.clone_from(&attached);
        member.channel.stats.start();
        member.state.send_replace(State::Connected);
        self.core.meter.accepted();
        tracing::debug!(stream = %self.core.config.name, peer = %member.key.0.fmt_short(), "subscribed");
        let group = member.group;
        self.supersede(key, place);
        if let Some(group) = group {
            self.held.retain(|held| !held.is_of(&group));
        }
        self.publish();
        attached.map(|outlet| AttachResponse { outlet, from })
    }

    /// Releases the reservation and the stale subscriptions of a consumer that has returned.
    fn supersede(&mut self, key: ConsumerKey, place: u64) {
        let core = &self.core;
        self.held.retain(|held| {
            let other = !matches!(held.what, ResumeTarget::Place(of, _) if of == key);
            if !other {
                held.what.end(core);
            }
            other
        });
        for (number, member) in &mut self.members {
            if member.key == key
                && *number != place
                && let Some(end) = member.end.take()
            {
                // Remove the cursor now, so that senders do not wait for its task to notice.
                member.outlet.iter().for_each(|outlet| core.leave(outlet.cursor()));
                member.state.send_replace(State::Terminated);
                let _ = end.send(CloseReason::Duplicate);
            }
        }
    }

    fn leave(&mut self, place: u64, broken: bool, too_slow: bool) {
        let Some(member) = self.members.remove(&place) else { return };
        // The consumer was on probation and was too slow again.
        let in_vain = too_slow && member.suspect && !member.has_caught_up(&self.core);
        if too_slow && self.core.config.on_lag == OnLag::Block {
            self.slow.remember(member.key.0);
        } else if member.has_caught_up(&self.core) {
            self.slow.forget(&member.key.0);
        }
        if let Some(outlet) = &member.outlet {
            let back = self
                .members
                .values()
                .any(|other| other.key == member.key && *other.state.borrow() == State::Connected);
            let window = self.core.config.resume_window;
            let broken = broken && !in_vain;
            let hold = broken && !back && !window.is_zero() && !self.core.closing.is_cancelled();
            let cursor = outlet.cursor();
            if hold && self.core.hold(cursor) {
                let what = match member.group {
                    Some(group) => {
                        self.held.retain(|held| !held.is_of(&group));
                        ResumeTarget::Group { group, by: member.key.0 }
                    }
                    None => ResumeTarget::Place(member.key, cursor),
                };
                self.held.push(ResumeReservation { what, until: after(window) });
            } else {
                self.core.leave(cursor);
            }
        }
        member.state.send_replace(State::Terminated);
        tracing::debug!(stream = %self.core.config.name, peer = %member.key.0.fmt_short(), "left");
        self.publish();
        self.invite();
    }

    /// Releases the expired reservations.
    fn release(&mut self, now: Instant) {
        let core = &self.core;
        self.held.retain(|held| {
            let kept = held.until > now;
            if !kept {
                held.what.end(core);
            }
            kept
        });
    }

    /// Judges consumers again after a catalog change, and invites those that are now eligible.
    fn review(&mut self) {
        let catalog = self.discovery.catalog();
        let rtt = |peer: &PeerInfo| self.discovery.rtt(peer.id()).or(peer.rtt());
        let mut changed = false;
        for member in self.members.values_mut() {
            // A peer that has left the catalog stays as long as its connection does.
            let Some(entry) = catalog.get(member.peer.id()) else { continue };
            if entry.shows_the_same_as(&member.peer) {
                continue;
            }
            changed = true;
            member.peer = PeerInfo::new(entry.clone(), rtt(&member.peer));
            member.info.set_peer(entry.clone());
            member.judge(&self.core.config, &self.discovery);
        }
        for waiting in &mut self.waiting {
            if let Some(entry) = catalog.get(waiting.peer.id()) {
                waiting.peer = PeerInfo::new(entry.clone(), rtt(&waiting.peer));
            }
        }
        if changed {
            self.publish();
        }
        self.invite();
    }

    /// The time of the next check for expired tickets of consumers.
    fn next_expiry(&self) -> Option<Instant> {
        let served = self.members.values().filter(|member| member.end.is_some());
        eligible::next_expiry(served.map(|member| member.until), self.discovery.date())
    }

    /// Judges again the consumers whose access ends by this date.
    fn judge_expiring(&mut self, by: Expiration) {
        // Renewed tickets may be in the catalog already.
        self.review();
        let expired = self.members.values_mut().filter(|member| member.until <= by);
        expired.for_each(|member| member.judge(&self.core.config, &self.discovery));
    }

    /// Invites the waiting consumers that would now be admitted.
    fn invite(&mut self) {
        let mut free = self.core.config.max_consumers.saturating_sub(self.members.len());
        for waiting in std::mem::take(&mut self.waiting) {
            if waiting.ask_again.is_closed() {
                continue;
            }
            let config = &self.core.config;
            config.want_tickets(&waiting.peer, &self.discovery);
            if free > 0 && config.admits(&waiting.peer, None, &self.discovery).is_ok() {
                free -= 1;
                let _ = waiting.ask_again.send(());
            } else {
                self.waiting.push(waiting);
            }
        }
    }

    /// Publishes the connected consumers. The send state changes before the roster, so that a task
    /// woken by `online()` can send.
    fn publish(&mut self) {
        let connected = |member: &&AdmittedConsumer| *member.state.borrow() == State::Connected;
        let peers: Vec<_> = self
            .members
            .values()
            .map(Box::as_ref)
            .filter(connected)
            .map(|member| member.info.peer().clone())
            .collect();
        let core = &self.core;
        self.alone.see(peers.len());
        core.meter.consumers(peers.len());
        core.channels.set(self.members.values().map(|member| member.info.clone()).collect());
        core.set_online(core.when.would_be_online(&peers));
        core.roster.publish(peers);
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        self.core.end();
        self.core.close();
        self.core.clear();
        self.core.channels.set(Vec::new());
        self.core.roster.close();
    }
}
