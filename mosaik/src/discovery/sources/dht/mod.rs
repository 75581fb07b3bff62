//! The peer source that finds nodes anywhere on the internet through the Mainline DHT, by the
//! network's name alone.
//!
//! Nodes publish their addresses in a [slot](slot) of the DHT, whose key changes every hour. A node
//! without peers reads the slot, dials the nodes in it and adds itself. A few nodes in the slot
//! suffice, since gossip finds the rest. Anyone who knows the network id can corrupt a slot with an
//! invalid value or a sequence number that cannot be exceeded. All nodes then use the next slot
//! until the hour ends.

mod client;
mod slot;

use std::{any::Any, future::pending, panic::AssertUnwindSafe, time::Duration};

use futures::{FutureExt, future::BoxFuture};
use iroh::EndpointAddr;
use jiff::{SignedDuration, Timestamp};
use tokio::{sync::watch, time::sleep};

pub(in crate::discovery) use self::client::{DhtError, StoredValue};
#[cfg(any(test, feature = "fuzzing"))]
pub(in crate::discovery) use self::slot::fuzzing;
use self::{
    client::MainlineClient,
    slot::{DhtRecord, DhtSlot, SLOTS, has_capacity, merge},
};
use super::{PeerConnector, PeerSource};
use crate::{
    discovery::catalog::Catalog,
    system::{panics::panic_text, random::Random},
    util::backoff::Backoff,
};

/// Looks up a random key through these nodes, or the public ones. The error says why none answered.
#[cfg(feature = "cli")]
pub(crate) async fn probe_dht(nodes: Vec<String>) -> Result<(), String> {
    let mut client = MainlineClient::new(nodes);
    let seeds = [Random::from_system().bytes()];
    match AssertUnwindSafe(client.read(&seeds)).catch_unwind().await {
        Ok(read) => read.map(drop).map_err(|error| error.to_string()),
        Err(panic) => Err(panic_text(&*panic).to_owned()),
    }
}

const NAME: &str = "discovery.dht";
/// The delay before the first lookup. Peers on this machine and the LAN are found sooner.
const FIRST: Duration = Duration::from_millis(500);
/// The first interval between lookups; each later one is 1.5 times as long. Nodes that have just
/// found peers also repeat lookups, because nodes that start together may form separate clusters.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// The time that each peer adds to the longest interval, so that the whole network does one lookup
/// every 10 s.
const PAUSE_EACH: Duration = Duration::from_secs(10);
/// The longest interval between lookups in a large network. With up to 6 peers it is a minute.
const PAUSE_OF_MANY: Duration = Duration::from_secs(15 * 60);
/// The mean random delay that each known peer adds before a lookup, and its maximum. Nodes that
/// share an IP address then do one lookup a second together: libtorrent ignores an address for five
/// minutes once it has sent 50 packets in 10 s.
const STAGGER_EACH: Duration = Duration::from_secs(1);
const STAGGER_MAX: Duration = Duration::from_secs(30);
/// The first retry delay when the DHT does not respond. It doubles with each failure.
const SILENCE_MIN: Duration = Duration::from_secs(5);
const SILENCE_MAX: Duration = Duration::from_secs(10 * 60);
const JITTER: f64 = 0.25;
/// For longer pauses the socket is closed.
const CLOSED_PAUSE: Duration = Duration::from_secs(10);
/// The delay after an address change, since several may come in a row.
const SETTLING: Duration = Duration::from_secs(1);
/// The age at which a node publishes its record again.
const REFRESH: Duration = Duration::from_secs(15 * 60);
/// A sequence number further in the future than this marks the slot as corrupted.
const SPOILT: SignedDuration = SignedDuration::from_hours(1);
/// The most nodes of the first lookup that are dialled at once: those of two full slots.
const MAX_FIRST_CONTACTS: usize = 16;

/// Looks up peers in the DHT and publishes this node's address there.
pub(in crate::discovery) struct DhtSource {
    client: MainlineClient,
    random: Random,
    pauses: LookupPauses,
    /// True for a user-configured DHT, which may run on this machine only.
    is_own: bool,
}

impl PeerSource for DhtSource {
    fn name(&self) -> &'static str {
        NAME
    }

    fn run(self: Box<Self>, reach: PeerConnector) -> BoxFuture<'static, ()> {
        Box::pin(async move { self.run_lookups(&reach).await })
    }
}

/// The growing intervals between lookups.
#[derive(Debug)]
struct LookupPauses {
    after_success: Duration,
    after_failure: Backoff,
}

impl LookupPauses {
    const FIRST: Self =
        Self { after_success: PAUSE_MIN, after_failure: Backoff::new(SILENCE_MIN, SILENCE_MAX) };

    /// Returns the delay after a successful lookup, given the number of known peers.
    fn after_success(&mut self, peers: usize) -> Duration {
        let each = PAUSE_EACH.saturating_mul(u32::try_from(peers).unwrap_or(u32::MAX));
        let longest = each.clamp(PAUSE_MAX, PAUSE_OF_MANY);
        let pause = self.after_success.min(longest);
        *self = Self { after_success: (pause * 3 / 2).min(longest), ..Self::FIRST };
        pause
    }

    /// Returns true once nodes that start together should have met.
    fn are_long(&self) -> bool {
        self.after_success > CLOSED_PAUSE
    }
}

impl DhtSource {
    /// `bootstrap` names nodes of a DHT; the public one is used if it is empty.
    pub(in crate::discovery) fn new(bootstrap: Vec<String>, random: Random) -> Self {
        let is_own = !bootstrap.is_empty();
        Self { client: MainlineClient::new(bootstrap), random, pauses: LookupPauses::FIRST, is_own }
    }

    /// Creates a source that uses a DHT in memory.
    #[cfg(test)]
    pub(in crate::discovery) fn over(
        table: crate::discovery::tests::dht::Table,
        random: Random,
    ) -> Self {
        let mut source = Self { is_own: true, ..Self::new(Vec::new(), random) };
        source.client.in_memory = Some(table);
        source
    }

    async fn run_lookups(mut self, reach: &PeerConnector) {
        let mut addresses = reach.transport.addr();
        let mut catalog = reach.shared().catalog_watch();
        sleep(self.random.jittered(FIRST, JITTER)).await;

        loop {
            let peers = u32::try_from(reach.peer_count()).unwrap_or(u32::MAX);
            if peers > 0 {
                let stagger = STAGGER_EACH.saturating_mul(peers).min(STAGGER_MAX);
                tokio::select! {
                    () = sleep(self.random.jittered(stagger, 1.0)) => {}
                    () = until_alone(&mut catalog) => self.pauses = LookupPauses::FIRST,
                }
            }

            // A node reachable only from this machine does not use the public DHT.
            let is_own = self.is_own;
            let is_of_use = |address: &EndpointAddr| is_own || is_beyond_machine(address);
            if !is_of_use(&addresses.borrow()) {
                reach.search.set_awaits_dht(false);
                self.client.reset();
                if addresses.wait_for(is_of_use).await.is_err() {
                    return;
                }
            }

            let address = addresses.borrow_and_update().clone();
            let lookup = AssertUnwindSafe(self.lookup(reach, &address)).catch_unwind().await;
            reach.search.set_awaits_dht(false);
            let pause =
                self.pause_after(lookup.unwrap_or_else(|panic| Err(broken(&*panic))), reach).await;

            let has_peers = reach.peer_count() > 0;
            tokio::select! {
                () = sleep(self.random.jittered(pause, JITTER)) => {}
                changed = addresses.changed() => match changed {
                    Ok(()) => sleep(SETTLING).await,
                    Err(_) => return,
                },
                () = until_alone(&mut catalog), if has_peers => self.pauses = LookupPauses::FIRST,
            }
        }
    }

    /// Returns the delay until the next lookup, and closes the sockets unless it is short.
    async fn pause_after(
        &mut self,
        lookup: Result<(), DhtError>,
        reach: &PeerConnector,
    ) -> Duration {
        if let Err(error) = lookup {
            let pause = self.pauses.after_failure.pause();
            let is_first = pause == SILENCE_MIN;
            // The client reports unusable nodes itself.
            if self.is_own && is_first && !matches!(error, DhtError::Unusable(_)) {
                tracing::warn!(
                    "peers are not found through the configured DHT: {error}; check --dht-node and \
                     that outgoing UDP is allowed"
                );
            } else {
                tracing::debug!(%error, "nodes are not found through the DHT for now");
            }
            // The client may know no live node, or its thread may have ended.
            self.client.reset();
            return pause;
        }

        let pause = self.pauses.after_success(reach.peer_count());
        if pause > CLOSED_PAUSE
            && AssertUnwindSafe(self.client.close()).catch_unwind().await.is_err()
        {
            self.client.reset();
        }
        pause
    }

    /// Reads the current slots, and publishes this node's address if needed.
    async fn lookup(
        &mut self,
        reach: &PeerConnector,
        address: &EndpointAddr,
    ) -> Result<(), DhtError> {
        let now = reach.shared().date();
        let mut positions = vec![SlotNumber { hour: now, number: 0 }];
        // Nodes move to a new hour's slot gradually, so read the previous one too.
        let an_hour_ago = now - SignedDuration::from_hours(1);
        if DhtRecord::can_be_from(an_hour_ago, now) {
            positions.push(SlotNumber { hour: an_hour_ago, number: 0 });
        }
        if reach.peer_count() == 0 && self.pauses.are_long() {
            // Somebody may fill the first slot again and again.
            let number = 1 + self.random.below(usize::from(SLOTS) - 1) as u8;
            positions.push(SlotNumber { hour: now, number });
        }

        while !positions.is_empty() {
            let network = reach.shared().network_id();
            let slots: Vec<_> = positions
                .iter()
                .map(|position| DhtSlot::new(network, position.hour, position.number))
                .collect();
            let seeds: Vec<_> = slots.iter().map(|slot| slot.seed).collect();
            let stored = self.client.read(&seeds).await?;
            if reach.search.awaits_dht() {
                let found = slots.iter().zip(&stored);
                contact_all(
                    reach,
                    found.flat_map(|(slot, values)| others(reach, slot, values, now)),
                );
                reach.search.set_awaits_dht(false);
            }

            let mut next = Vec::new();
            for ((position, slot), values) in positions.into_iter().zip(slots).zip(stored) {
                if report_peers(reach, &slot, &values, now).await {
                    if position.hour == now {
                        self.leave(reach, address, &slot, &values, now).await;
                    }
                } else if position.number + 1 < SLOTS {
                    next.push(SlotNumber { number: position.number + 1, ..position });
                }
            }
            positions = next;
        }
        Ok(())
    }

    /// Adds this node to a slot if it has no peers or the slot has capacity.
    async fn leave(
        &mut self,
        reach: &PeerConnector,
        address: &EndpointAddr,
        slot: &DhtSlot,
        values: &[StoredValue],
        now: Timestamp,
    ) {
        let shared = reach.shared();
        let own = DhtRecord::sign(slot, shared.secret_key(), address, now);
        let newest = values.iter().max_by_key(|value| value.sequence);
        let stored = newest.and_then(|value| slot.open(&value.value, now)).unwrap_or_default();
        let others = others(reach, slot, values, now);

        let is_there =
            stored.iter().any(|record| record.agrees_with(&own) && record.age(now) < REFRESH);
        if is_there || !(reach.peer_count() == 0 || has_capacity(&others, &own)) {
            return;
        }

        let records: Vec<_> = std::iter::once(own).chain(others).collect();
        let next = newest.map_or(0, |value| value.sequence.saturating_add(1));
        let value = StoredValue {
            sequence: next.max(now.as_millisecond()),
            value: slot.seal(&records, &self.random),
        };
        let is_written = self.client.write(&slot.seed, value).await;
        tracing::trace!(is_written, "this node's address for the DHT");
    }
}

/// A slot by its hour and number.
struct SlotNumber {
    hour: Timestamp,
    number: u8,
}

/// Reports the nodes in a slot to the worker. Returns false if the slot is corrupted.
async fn report_peers(
    reach: &PeerConnector,
    slot: &DhtSlot,
    values: &[StoredValue],
    now: Timestamp,
) -> bool {
    for record in others(reach, slot, values, now) {
        reach.found(NAME, record.address()).await;
    }
    let limit = (now + SPOILT).as_millisecond();
    values.iter().all(|value| value.sequence <= limit && slot.open(&value.value, now).is_some())
}

/// Dials all nodes of the first lookup at once, since groups wait for them. After a rollout most of
/// them have stopped, and the worker would spend a timeout on each pair.
fn contact_all(reach: &PeerConnector, records: impl Iterator<Item = DhtRecord>) {
    for record in records.take(MAX_FIRST_CONTACTS) {
        reach.search.on_found();
        let connector = reach.clone();
        reach.book.tasks.spawn("discovery.contact", async move {
            // The worker retries and logs a failure.
            drop(connector.contact(record.address()).await);
        });
    }
}

/// Returns the records of the other nodes in a slot.
fn others(
    reach: &PeerConnector,
    slot: &DhtSlot,
    values: &[StoredValue],
    now: Timestamp,
) -> Vec<DhtRecord> {
    let records =
        values.iter().filter_map(|value| slot.open(&value.value, now)).flatten().collect();
    merge(records, reach.shared().me())
}

/// Returns true if somebody outside this machine could reach the node.
fn is_beyond_machine(address: &EndpointAddr) -> bool {
    let mut ips = address.ip_addrs().peekable();
    let has_relay = address.relay_urls().next().is_some();
    (ips.peek().is_none() && has_relay) || ips.any(|address| !address.ip().is_loopback())
}

/// Waits until this node knows no other.
async fn until_alone(catalog: &mut watch::Receiver<Catalog>) {
    if catalog.wait_for(|catalog| catalog.signed_peers_count() == 0).await.is_err() {
        // The node is shutting down.
        pending().await
    }
}

/// Converts a panic into an error. The client panics if some input has ended the DHT's thread.
fn broken(panic: &(dyn Any + Send)) -> DhtError {
    DhtError::Socket(std::io::Error::other(panic_text(panic).to_owned()))
}
