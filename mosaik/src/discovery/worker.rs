//! The task that keeps a node in its network: it finds neighbours, announces, syncs, heals and
//! purges.
//!
//! Each subject is a value that owns its state and returns what to do. The [`Worker`] passes events
//! to them, and hands the resulting dials and requests to [`Jobs`].

mod candidates;
mod fetches;
mod jobs;
mod neighbors;
mod own_run;
mod sync_limiter;
mod syncs;
mod tickets;
mod upkeep;

use std::{sync::Arc, time::Duration};

use iroh::EndpointAddr;
use tokio::{
    sync::{broadcast, mpsc, oneshot, watch},
    time::{Instant, sleep_until},
};

use self::{
    candidates::Candidates,
    fetches::{FetchAction, Fetches},
    jobs::Jobs,
    neighbors::{NeighborChooser, random_peers},
    own_run::OwnRun,
    syncs::Syncs,
    tickets::{OwnTickets, TicketFetches},
    upkeep::UpkeepTimer,
};
pub(super) use self::{
    candidates::SourceName, sync_limiter::CatalogSyncLimiter, syncs::serve_sync,
};
use super::{
    catalog::{CatalogState, News},
    config::Config,
    entry::MAX_ADDRESSES,
    gossip::{AnnounceSchedule, DueAnnouncement, Gossip, Neighbors},
    purged::PurgedPeers,
    reach::PeerConnector,
    shared::{DiscoveryState, Notice},
    sync::{LearnedPeers, MAX_LEARNED},
};
use crate::{
    id::PeerId,
    system::{random::Random, tasks::Tasks},
    transport::{CloseReason, Link, LinkEvent, Transport},
};

/// The delay before a sync with a peer that connected for another reason. If it becomes a neighbour
/// meanwhile, one sync serves both purposes.
const SYNC_DELAY: Duration = Duration::from_secs(1);
/// The extra delay on the side with the greater id, so that the other side initiates the sync.
const SYNC_STAGGER: Duration = Duration::from_millis(500);
/// The interval between checks for too few neighbours.
const HEAL_INTERVAL: Duration = Duration::from_secs(5);
/// The neighbour count below which healing dials the peers that sources found.
const NEIGHBORS_MIN: usize = 3;
/// The fraction by which the redial delays of purged peers vary at random.
const RETRIES_JITTER: f64 = 0.2;

/// A message to the worker.
#[derive(Debug)]
pub(super) enum Command {
    /// A peer was contacted, to join its network.
    Contacted(PeerId),
    /// A peer that this node has chosen is a neighbour now.
    NeighborUp(PeerId),
    /// A peer that this node chose did not become a neighbour.
    NotNeighbor(PeerId),
    /// A neighbour exceeded its quota, and a sync must recover the dropped updates.
    QuotaExceeded(PeerId),
    /// A neighbour sent a heartbeat for a record that this node lacks.
    Missing { peer: PeerId, from: PeerId },
    /// A source found an address.
    Found(SourceName, EndpointAddr),
    /// A peer that was contacted was not reached.
    Unreachable(PeerId),
    /// An outgoing sync ended with new records of these peers, or failed (`None`).
    Synced(PeerId, Option<LearnedPeers>),
    /// An incoming sync ended with new records of these peers.
    SyncedBy(PeerId, LearnedPeers),
    /// An attempt to get a peer's record from a neighbour is over.
    Fetched { peer: PeerId, from: PeerId, fetched: bool },
    /// An attempt to get a peer's tickets from itself is over.
    TicketsFetched(PeerId),
    /// Announces this node's departure, and signals when the peers have acknowledged it.
    Depart(oneshot::Sender<()>),
}

/// The channels that the worker receives from.
pub(super) struct DiscoveryInputs {
    pub(super) commands: mpsc::Receiver<Command>,
    pub(super) links: broadcast::Receiver<LinkEvent>,
    pub(super) addresses: watch::Receiver<EndpointAddr>,
    pub(super) notices: mpsc::Receiver<Notice>,
}

pub(super) struct Worker {
    shared: Arc<DiscoveryState>,
    neighbors: Arc<Neighbors>,
    random: Random,
    jobs: Jobs,
    own_run: OwnRun,
    schedule: AnnounceSchedule,
    announce_jitter: f64,
    candidates: Candidates,
    purged: PurgedPeers,
    chooser: NeighborChooser,
    healing: UpkeepTimer,
    syncs: Syncs,
    random_syncs: UpkeepTimer,
    fetches: Fetches,
    tickets: TicketFetches,
    own_tickets: OwnTickets,
}

impl Worker {
    pub(super) fn new(
        reach: PeerConnector,
        config: &Config,
        random: Random,
        tasks: Tasks,
        gossip: Gossip,
    ) -> Self {
        let now = Instant::now();
        let shared = reach.shared().clone();
        let keeps_connected = reach.transport.detection_time() < config.purge_after;
        shared.change(|state, _| state.keeps_connected = keeps_connected);

        let announce_jitter = f64::from(config.announce_jitter);
        let first_announcement = now + random.jittered(config.announce_interval, announce_jitter);
        Self {
            neighbors: gossip.neighbors.clone(),
            own_run: OwnRun::new(shared.clone(), reach.transport.clone(), now),
            shared,
            random,
            jobs: Jobs { reach, gossip, tasks },
            schedule: AnnounceSchedule::new(first_announcement),
            announce_jitter,
            candidates: Candidates::default(),
            purged: PurgedPeers::default(),
            chooser: NeighborChooser::default(),
            healing: UpkeepTimer::new(now, HEAL_INTERVAL),
            syncs: Syncs::default(),
            random_syncs: UpkeepTimer::new(now, syncs::INTERVAL),
            fetches: Fetches::default(),
            tickets: TicketFetches::default(),
            own_tickets: OwnTickets::default(),
        }
    }

    /// Runs until the owner is cancelled, the node departs, or a newer run supersedes it.
    pub(super) async fn run(mut self, mut inputs: DiscoveryInputs) {
        loop {
            let deadline = self.next_deadline();
            tokio::select! {
                Some(command) = inputs.commands.recv() => {
                    if let Command::Depart(done) = command {
                        self.jobs.depart().await;
                        let _ = done.send(());
                        return;
                    }
                    self.on_command(command, Instant::now());
                }
                () = self.neighbors.lost.notified() => self.on_lost_neighbor(Instant::now()),
                Ok(event) = inputs.links.recv() => self.on_link(event, Instant::now()),
                Some(notice) = inputs.notices.recv() => match notice {
                    Notice::NewStart(peer, start) if peer == self.shared.me() => {
                        if !self.own_run.on_newer_run(start) {
                            return;
                        }
                    }
                    Notice::NewStart(peer, start) => self.transport().saw_incarnation(&peer, start),
                    Notice::Skew(skew) => self.jobs.report_skew(skew),
                },
                () = self.shared.wanted.notified() => self.on_wanted(Instant::now()),
                () = self.shared.edited.notified() => self.on_edit(Instant::now()),
                Ok(()) = inputs.addresses.changed() => {
                    let address = inputs.addresses.borrow_and_update().clone();
                    self.on_address(address);
                }
                () = sleep_until(deadline) => {}
            }

            self.tick(Instant::now());
            self.shared.counts.neighbors(self.neighbors.count());
        }
    }

    fn on_command(&mut self, command: Command, now: Instant) {
        match command {
            Command::Contacted(peer) => {
                self.candidates.reached(&peer);
                // The sync provides the peers to choose neighbours from.
                self.syncs.want(peer, now);
            }
            Command::NeighborUp(peer) => {
                self.chooser.on_accepted(&peer);
                // A sync delivers the updates that were gossiped earlier.
                self.syncs.want(peer, now);
            }
            Command::NotNeighbor(peer) => {
                self.chooser.on_refused(peer, now);
                self.choose_neighbors(now);
            }
            Command::QuotaExceeded(peer) => {
                let others = self.neighbors_except(&peer);
                if !others.is_empty() {
                    self.syncs.want(others[self.random.below(others.len())], now + SYNC_DELAY);
                }
            }
            Command::Missing { peer, from } => match self.fetches.on_missing(peer, now) {
                Some(FetchAction::Fetch) => self.jobs.fetch_record(peer, from),
                Some(FetchAction::SyncAt(at)) => self.syncs.want(from, at),
                None => {}
            },
            Command::Fetched { peer, from, fetched } => {
                self.fetches.ended(&peer);
                if !fetched {
                    self.syncs.want(from, now);
                }
            }
            Command::Found(_, address) if address.id == self.shared.me() => {}
            Command::Found(source, address) => {
                let dial = self.candidates.on_found(source, address, &self.neighbors, &self.random);
                if let Some(address) = dial {
                    self.jobs.contact(address);
                }
            }
            Command::Unreachable(peer) => {
                self.candidates.failed(&peer);
                if self.neighbors.count() == 0 {
                    self.contact_candidates();
                }
            }
            Command::Synced(peer, learned) => {
                self.syncs.ended(peer, now);
                if let Some(learned) = learned {
                    self.on_synced(peer, &learned, now);
                }
            }
            Command::SyncedBy(peer, learned) => {
                self.syncs.ended_by(peer, now);
                self.on_synced(peer, &learned, now);
            }
            Command::TicketsFetched(peer) => {
                let is_lacking = !self.shared.lacking_tickets(&peer).is_empty();
                self.tickets.ended(peer, is_lacking, now);
            }
            Command::Depart(_) => {}
        }
    }

    /// Handles a completed sync that delivered new records of the `learned` peers.
    fn on_synced(&mut self, peer: PeerId, learned: &[PeerId], now: Instant) {
        self.jobs.reach.search.on_synced();
        self.syncs.compared(peer, self.start_of(&peer), now);

        // The peer may have led to a part of the network that the neighbours know nothing of.
        for learned in learned {
            self.forward_news(learned, Some(peer));
        }
        if learned.len() >= MAX_LEARNED {
            for other in self.neighbors_except(&peer) {
                self.syncs.want(other, now);
            }
        }

        self.choose_neighbors(now);
    }

    fn on_lost_neighbor(&mut self, now: Instant) {
        if self.neighbors.count() == 0 {
            self.healing.restart(now);
        }
        self.choose_neighbors(now);
    }

    fn on_link(&mut self, event: LinkEvent, now: Instant) {
        match event {
            LinkEvent::Up(link) => {
                let peer = link.peer();
                self.jobs.reach.search.on_connected();
                self.shared.change(|state, _| state.set_met(&peer, true));

                // The hello may have carried a record that the neighbours lack.
                self.forward_news(&peer, None);
                let stagger = if self.shared.me() < peer { Duration::ZERO } else { SYNC_STAGGER };
                self.syncs.on_connected(
                    peer,
                    self.start_of(&peer),
                    now + SYNC_DELAY + stagger,
                    now,
                );

                self.own_run.compare_clocks(&link);
                if self.own_tickets.changed_during_hello(now) {
                    self.jobs.report_tickets(link);
                }
                if !self.shared.lacking_tickets(&peer).is_empty() {
                    self.shared.want_tickets(peer);
                }
            }
            LinkEvent::Down { peer, reason } => {
                tracing::debug!(peer = %peer.fmt_short(), %reason, "a link went down");
                if self.transport().link(&peer).is_none() {
                    self.shared.change(|state, _| state.set_met(&peer, false));
                }
                // The peer's claim that this run is superseded is no proof. A sync delivers one.
                if reason == CloseReason::Superseded {
                    self.syncs.want(peer, now);
                }
            }
        }
    }

    /// Schedules the fetches requested since the last call.
    fn on_wanted(&mut self, now: Instant) {
        let wanted = self.shared.take_wanted();
        for peer in wanted.entries {
            self.tickets.want_entry(peer, now);
        }
        for peer in wanted.tickets {
            let version = self.shared.read(|state| state.version(&peer));
            self.tickets.want_tickets(peer, version, now);
        }
    }

    /// Handles a change of this node's record.
    fn on_edit(&mut self, now: Instant) {
        self.schedule.prompt(now);
        let shown = self.shared.read(|state| state.local().tickets().keys().copied().collect());
        if self.own_tickets.update(shown, now) {
            for link in self.transport().links() {
                self.jobs.report_tickets(link);
            }
        }
    }

    fn on_address(&mut self, mut address: EndpointAddr) {
        // More would be refused by the others.
        while address.addrs.len() > MAX_ADDRESSES {
            address.addrs.pop_last();
        }

        if *self.shared.catalog().local().address() == address {
            return;
        }
        let edited = self.shared.edit(|entry| {
            let unchanged = entry.clone();
            entry.update_address(address).unwrap_or(unchanged)
        });
        if let Err(error) = edited {
            tracing::warn!(%error, "the new address of this node is not announced; if its record is too large, remove tags, streams, functions or groups");
        }

        self.chooser.on_address_change();
        self.choose_neighbors(Instant::now());
    }

    fn next_deadline(&self) -> Instant {
        let fixed = self.schedule.next().min(self.healing.next()).min(self.random_syncs.next());
        let expiry = self.shared.read(|state| state.next_expiry()).map(|at| {
            let left = at.saturating_add(1).saturating_sub(self.shared.now());
            // Wait at least 1 ms: the wall clock may stand still while the timer runs.
            Instant::now() + Duration::from_micros(left.clamp(1000, 3_600_000_000))
        });
        let others = [
            self.syncs.next(),
            self.tickets.next(),
            self.purged.next(),
            self.chooser.next(),
            expiry,
        ];
        others.into_iter().flatten().fold(fixed, Instant::min)
    }

    /// Does all that is due.
    fn tick(&mut self, now: Instant) {
        if self.own_run.detect_clock_jump(now) {
            self.purged.reset_backoffs(now);
        }

        self.purge(now);

        if self.healing.is_due(now, &self.random) {
            self.choose_neighbors(now);
            if self.neighbors.count() < NEIGHBORS_MIN {
                self.contact_candidates();
            }
        }
        if self.chooser.next().is_some_and(|at| at <= now) {
            self.choose_neighbors(now);
        }

        if self.random_syncs.is_due(now, &self.random) {
            self.sync_with_random_peer(now);
        }
        for peer in self.syncs.begin(now) {
            self.jobs.sync_with(peer);
        }
        for (peer, wanted) in self.tickets.begin(now) {
            self.jobs.fetch_tickets(peer, wanted);
        }

        self.announce(now);
    }

    /// Drops peers that were silent for too long. They may be behind a partition, so those that are
    /// due are redialled.
    fn purge(&mut self, now: Instant) {
        let date = self.shared.now();
        let silent: Vec<_> = self.shared.change(|state, effects| {
            state.purge(date, effects);
            let gone = effects.changes.iter().filter(|change| change.new.is_none());
            gone.filter_map(|change| Some(change.old.as_ref()?.address().clone())).collect()
        });
        for address in silent {
            self.purged.add(address, now);
        }

        let catalog = self.shared.catalog();
        let is_back = |peer: &PeerId| catalog.get_signed(peer).is_some();
        let jitter = |pause| self.random.jittered(pause, RETRIES_JITTER);
        for address in self.purged.due(now, is_back, jitter) {
            if self.candidates.begin_dial(address.id, None, &self.neighbors) {
                self.jobs.contact(address);
            }
        }
    }

    fn sync_with_random_peer(&mut self, now: Instant) {
        // Correct the connected flags after failed hellos and missed events.
        let met = self.transport().links().iter().map(Link::peer).collect();
        self.shared.change(|state, _| state.set_all_met(&met));

        // A new node syncs only with connected peers: they know as much and cost no dial.
        let is_steady = self.random_syncs.is_steady();
        let is_eligible = |peer: &PeerId| is_steady || self.transport().link(peer).is_some();
        for peer in random_peers(&self.shared.catalog(), 1, is_eligible, &self.random) {
            self.syncs.want(peer, now);
        }

        // A candidate may belong to a partition that no known peer has seen.
        if is_steady {
            self.contact_candidates();
        }
    }

    fn announce(&mut self, now: Instant) {
        let interval = || {
            let interval = self.shared.read(CatalogState::announce_interval);
            self.random.jittered(interval, self.announce_jitter)
        };
        let Some(due) = self.schedule.due(now, interval) else { return };

        // Signs a new heartbeat, if the last one is old.
        self.shared.local();
        let news = match due {
            DueAnnouncement::Entry => News::Record,
            DueAnnouncement::Beat => News::Beat,
        };
        self.neighbors.spread(self.shared.me(), news, None);
    }

    fn choose_neighbors(&mut self, now: Instant) {
        let catalog = self.shared.catalog();
        let is_steady = self.healing.is_steady();
        for peer in self.chooser.choose(&catalog, &self.neighbors, is_steady, now, &self.random) {
            self.jobs.gossip_with(peer);
        }
    }

    fn contact_candidates(&mut self) {
        let catalog = self.shared.catalog();
        for address in self.candidates.dial_unknown(&catalog, &self.neighbors, &self.random) {
            self.jobs.contact(address);
        }
    }

    /// Gossips a pending update about a peer to all neighbours except its sender, `from`.
    fn forward_news(&self, peer: &PeerId, from: Option<PeerId>) {
        if let Some(news) = self.shared.take_news(peer) {
            self.neighbors.spread(*peer, news, from);
        }
    }

    /// When the newest known run of a peer began.
    fn start_of(&self, peer: &PeerId) -> Option<u64> {
        let entry = self.shared.read(|state| state.record(peer))?;
        Some(entry.update_version().start())
    }

    fn neighbors_except(&self, peer: &PeerId) -> Vec<PeerId> {
        self.neighbors.peers().into_iter().filter(|neighbor| neighbor != peer).collect()
    }

    fn transport(&self) -> &Transport {
        &self.jobs.reach.transport
    }
}
