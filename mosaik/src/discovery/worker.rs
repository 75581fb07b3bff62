//! The task that keeps a node in its network: it finds neighbours, announces, syncs, heals and
//! purges.

mod candidates;
mod fetches;
mod neighbors;
mod notices;
mod sync_limiter;
mod syncs;
mod tickets;
mod upkeep;

use std::{collections::BTreeSet, pin::pin, sync::Arc, time::Duration};

use futures::{StreamExt, stream::FuturesUnordered};

use iroh::EndpointAddr;
use tokio::{
    sync::{broadcast, mpsc, oneshot, watch},
    time::{Instant, sleep_until},
};

use super::{
    catalog::{CatalogState, News},
    config::Config,
    entry::MAX_ADDRESSES,
    gossip::{AnnounceSchedule, DueAnnouncement, Gossip, say_goodbye},
    incarnation::Incarnation,
    purged::PurgedPeers,
    reach::PeerConnector,
    shared::{DiscoveryState, Notice},
    sync::LearnedPeers,
};
use crate::{
    id::PeerId,
    system::{random::Random, tasks::Tasks},
    transport::{CloseReason, Link, LinkEvent},
};

/// The delay before a sync with a peer that connected for another reason. If it becomes a neighbour
/// meanwhile, one sync serves both purposes.
const SYNC_DELAY: Duration = Duration::from_secs(1);
/// The extra delay on the side with the greater id, so that the other side initiates the sync.
const SYNC_TURN: Duration = Duration::from_millis(500);

pub(super) use candidates::SourceName;
pub(super) use sync_limiter::CatalogSyncLimiter;
pub(super) use syncs::answer_sync;

use candidates::Candidates;
use fetches::Fetches;
use neighbors::NeighborBackoffs;
use syncs::Syncs;
use tickets::{OwnTickets, TicketFetches};
use upkeep::UpkeepTimer;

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
    TooMuchTold(PeerId),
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
    reach: PeerConnector,
    random: Random,
    tasks: Tasks,
    announce_jitter: f64,
    incarnation: Incarnation,
    gossip: Gossip,
    refusing: NeighborBackoffs,
    /// When a peer may be asked again to become a neighbour, if there are too few others.
    ask_again_at: Option<Instant>,
    schedule: AnnounceSchedule,
    healing: UpkeepTimer,
    random_syncs: UpkeepTimer,
    syncs: Syncs,
    fetches: Fetches,
    tickets: TicketFetches,
    own_tickets: OwnTickets,
    purged: PurgedPeers,
    candidates: Candidates,
    /// The last reading of the monotonic clock and the wall clock, to detect jumps.
    dated: (Instant, u64),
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
        let jitter = f64::from(config.announce_jitter);
        Self {
            gossip,
            refusing: NeighborBackoffs::default(),
            ask_again_at: None,
            schedule: AnnounceSchedule::new(
                now + random.jittered(config.announce_interval, jitter),
            ),
            healing: UpkeepTimer::new(now, upkeep::HEAL_INTERVAL),
            random_syncs: UpkeepTimer::new(now, syncs::INTERVAL),
            announce_jitter: jitter,
            incarnation: Incarnation::new(now),
            syncs: Syncs::default(),
            fetches: Fetches::default(),
            tickets: TicketFetches::default(),
            own_tickets: OwnTickets::default(),
            purged: PurgedPeers::default(),
            candidates: Candidates::default(),
            dated: (now, shared.now()),
            shared,
            reach,
            random,
            tasks,
        }
    }

    /// Runs until the owner is cancelled, the node departs, or a newer run supersedes it.
    pub(super) async fn run(mut self, mut inputs: DiscoveryInputs) {
        let neighbors = self.gossip.neighbors.clone();
        let lost = &neighbors.lost;
        loop {
            let deadline = self.next_deadline();
            tokio::select! {
                Some(command) = inputs.commands.recv() => {
                    if let Command::Depart(heard) = command {
                        self.depart().await;
                        let _ = heard.send(());
                        return;
                    }
                    self.command(command);
                }
                () = lost.notified() => self.lost_neighbor(Instant::now()),
                Ok(event) = inputs.links.recv() => self.link(event),
                Some(notice) = inputs.notices.recv() => {
                    if !self.notice(notice) {
                        return;
                    }
                }
                () = self.shared.wanted.notified() => self.take_wanted(Instant::now()),
                () = self.shared.edited.notified() => {
                    self.schedule.prompt(Instant::now());
                    self.tell_tickets(Instant::now());
                }
                Ok(()) = inputs.addresses.changed() => {
                    let address = inputs.addresses.borrow_and_update().clone();
                    self.address(address);
                }
                () = sleep_until(deadline) => {}
            }
            self.tick();
            self.shared.counts.neighbors(neighbors.count());
        }
    }

    fn command(&mut self, command: Command) {
        let now = Instant::now();
        match command {
            Command::Contacted(peer) => {
                self.candidates.reached(&peer);
                // The sync provides the peers to choose neighbours from.
                self.syncs.want(peer, now);
            }
            Command::NeighborUp(peer) => self.neighbor_up(peer, now),
            Command::NotNeighbor(peer) => self.not_neighbor(peer, now),
            Command::TooMuchTold(peer) => self.compare_with_another(&peer, now),
            Command::Missing { peer, from } => self.fetch(peer, from),
            Command::Found(source, address) => self.found(source, address),
            Command::Unreachable(peer) => {
                self.candidates.failed(&peer);
                if self.gossip.neighbors.count() == 0 {
                    self.contact_candidates();
                }
            }
            Command::Synced(peer, learned) => {
                self.syncs.ended(peer, now);
                if let Some(learned) = learned {
                    self.compared(peer, &learned, now);
                }
            }
            Command::SyncedBy(peer, learned) => {
                self.syncs.ended_by(peer, now);
                self.compared(peer, &learned, now);
            }
            Command::Fetched { peer, from, fetched } => self.fetched(peer, from, fetched),
            Command::TicketsFetched(peer) => self.tickets_fetched(peer, now),
            Command::Depart(_) => {}
        }
    }

    fn link(&mut self, event: LinkEvent) {
        match event {
            LinkEvent::Up(link) => {
                let (peer, now) = (link.peer(), Instant::now());
                self.shared.change(|state, _| state.set_met(&peer, true));
                // The hello may have carried a record that the neighbours lack.
                self.pass_on(&peer, None);
                let at = now + SYNC_DELAY + self.turn(&peer);
                self.syncs.meet(peer, self.start_of(&peer), at, now);
                self.compare_clocks(&link);
                self.tell_tickets_to(link, Instant::now());
                if !self.shared.lacking_tickets(&peer).is_empty() {
                    self.shared.want_tickets(peer);
                }
            }
            LinkEvent::Down { peer, reason } => {
                tracing::debug!(peer = %peer.fmt_short(), %reason, "a link went down");
                if self.reach.transport.link(&peer).is_none() {
                    self.shared.change(|state, _| state.set_met(&peer, false));
                }
                if reason == CloseReason::Superseded {
                    self.doubted_by(peer);
                }
            }
        }
    }

    /// When the newest known run of a peer began.
    fn start_of(&self, peer: &PeerId) -> Option<u64> {
        let entry = self.shared.read(|state| state.record(peer))?;
        Some(entry.update_version().start())
    }

    /// Returns this side's extra delay, which keeps both sides from initiating at once.
    fn turn(&self, peer: &PeerId) -> Duration {
        if self.shared.me() < *peer { Duration::ZERO } else { SYNC_TURN }
    }

    fn address(&mut self, mut address: EndpointAddr) {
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
            tracing::warn!(%error, "the new address of this node is not announced");
        }
        self.choose_neighbors_anew(Instant::now());
    }

    /// Gossips a pending update about a peer to all neighbours except its sender, `from`.
    fn pass_on(&self, peer: &PeerId, from: Option<PeerId>) {
        if let Some(news) = self.shared.tell(peer) {
            self.gossip.neighbors.spread(*peer, news, from);
        }
    }

    fn next_deadline(&self) -> Instant {
        let fixed = [self.schedule.next(), self.healing.at, self.random_syncs.at];
        let expiry = self.shared.read(|state| state.next_expiry()).map(|at| {
            let left = at.saturating_add(1).saturating_sub(self.shared.now());
            // Wait at least 1 ms: the wall clock may stand still while the timer runs.
            Instant::now() + Duration::from_micros(left.clamp(1000, 3_600_000_000))
        });
        let soonest =
            [self.syncs.next(), self.tickets.next(), self.purged.next(), self.ask_again_at, expiry];
        let soonest = soonest.into_iter().flatten();
        soonest.chain(fixed).min().unwrap_or(self.healing.at)
    }

    fn tick(&mut self) {
        let now = Instant::now();
        self.look_at_clock(now);
        self.purge(now);
        self.retry_purged(now);
        if self.healing.is_due(now, &self.random) {
            self.heal(now);
        }
        if self.ask_again_at.is_some_and(|at| at <= now) {
            self.choose_neighbors(now);
        }
        if self.random_syncs.is_due(now, &self.random) {
            // Correct the connected flags after failed hellos and missed events.
            let links = self.reach.transport.links();
            let met = links.iter().map(Link::peer).collect();
            self.shared.change(|state, _| state.set_all_met(&met));
            // A new node syncs only with connected peers: they know as much and cost no dial.
            let is_steady = self.random_syncs.is_steady();
            let is_at_hand = |peer: &PeerId| self.reach.transport.link(peer).is_some();
            let catalog = self.shared.catalog();
            let peers = self.random_peers(&catalog, 1, |peer| is_steady || is_at_hand(peer));
            peers.into_iter().for_each(|peer| self.syncs.want(peer, now));
            // A candidate may belong to a partition that no known peer has seen.
            if is_steady {
                self.contact_candidates();
            }
        }
        self.start_syncs(now);
        self.start_ticket_fetches(now);
        self.announce(now);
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
        self.gossip.neighbors.spread(self.shared.me(), news, None);
    }

    /// Sends this node's departure to all connected peers and waits for their acknowledgements.
    async fn depart(&mut self) {
        let departure = self.shared.departure();
        let transport = self.reach.transport.clone();
        let mut settled = pin!(transport.settle());
        let mut is_settled = false;
        // Not only the neighbours: a new node has none yet, but its connected peers know it.
        let mut told = BTreeSet::new();
        let mut goodbyes = FuturesUnordered::new();
        loop {
            // Peers that admitted this node a moment ago know it as well.
            let links = transport.links().into_iter().filter(|link| told.insert(link.peer()));
            goodbyes.extend(links.map(|link| say_goodbye(link, departure.clone())));
            if is_settled && goodbyes.is_empty() {
                return;
            }
            tokio::select! {
                () = &mut settled, if !is_settled => is_settled = true,
                Some(()) = goodbyes.next() => {}
            }
        }
    }
}
