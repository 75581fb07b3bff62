//! Follows a bootstrap name, whose addresses and the nodes at them change.

use std::{collections::BTreeMap, io, net::SocketAddr};

use futures::{StreamExt, future::BoxFuture, stream::FuturesUnordered};
use iroh::EndpointAddr;
use rand::seq::SliceRandom;
use tokio::time::{Instant, sleep_until};

use super::{
    ContactError, JITTER, MAX_ADDRESSES, PeerConnector, liveness::until_lost, log_failure,
    redial::RedialSchedule, resolve,
};
use crate::{id::PeerId, system::random::Random};

/// Keeps contacting the nodes at a name that this one has no sign of life from, so that halves meet.
/// A silent address delays neither the others nor the next resolution.
pub(super) struct NameFollower<'a> {
    name: &'a str,
    reach: &'a PeerConnector,
    random: &'a Random,
    schedule: RedialSchedule,
    /// `None` while the name is being resolved.
    resolve_at: Option<Instant>,
    /// The addresses that the name had at first; none if it was not resolved then.
    first_addresses: Option<Vec<SocketAddr>>,
    addresses: BTreeMap<SocketAddr, AddressState>,
    jobs: FuturesUnordered<BoxFuture<'a, NameEvent>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum AddressState {
    Contacting,
    Reached,
    Own,
}

enum NameEvent {
    Resolved(io::Result<Vec<SocketAddr>>),
    Contacted(SocketAddr, Result<PeerId, ContactError>),
    Lost(SocketAddr),
}

impl<'a> NameFollower<'a> {
    pub(super) fn new(name: &'a str, reach: &'a PeerConnector, random: &'a Random) -> Self {
        Self {
            name,
            reach,
            random,
            schedule: RedialSchedule::new(),
            resolve_at: Some(Instant::now()),
            first_addresses: None,
            addresses: BTreeMap::new(),
            jobs: FuturesUnordered::new(),
        }
    }

    pub(super) async fn run(mut self) {
        let mut retries = self.reach.search.retries();
        loop {
            let due = sleep_until(self.resolve_at.unwrap_or_else(Instant::now));
            tokio::select! {
                Some(event) = self.jobs.next() => self.on_event(event),
                () = due, if self.resolve_at.is_some() => self.resolve(),
                Ok(()) = retries.changed() => self.resolve(),
            }
        }
    }

    fn resolve(&mut self) {
        if self.resolve_at.take().is_some() {
            let name = self.name;
            self.jobs.push(Box::pin(async move { NameEvent::Resolved(resolve(name).await) }));
        }
    }

    fn on_event(&mut self, event: NameEvent) {
        let reach = self.reach;
        match event {
            NameEvent::Resolved(resolved) => self.on_resolved(resolved),
            NameEvent::Contacted(address, Ok(id)) if id == reach.shared().me() => {
                self.on_own_address(address);
            }
            NameEvent::Contacted(address, Ok(id)) => {
                self.addresses.insert(address, AddressState::Reached);
                self.schedule.on_reached();
                reach.search.on_identified();
                reach.search.set_bootstrap_reached(self.name, true);
                self.jobs.push(Box::pin(async move {
                    until_lost(id, &[address], reach).await;
                    NameEvent::Lost(address)
                }));
            }
            NameEvent::Contacted(address, Err(error)) => {
                self.addresses.remove(&address);
                self.on_failure(&error);
            }
            NameEvent::Lost(address) => {
                self.addresses.remove(&address);
                self.schedule.on_lost();
                reach.search.set_bootstrap_reached(self.name, false);
                let delay = self.schedule.next_delay(reach.live_peer_count());
                self.resolve_by(Instant::now() + delay / 2);
            }
        }
    }

    fn resolve_by(&mut self, latest: Instant) {
        self.resolve_at = self.resolve_at.map(|at| at.min(latest));
    }

    fn on_resolved(&mut self, resolved: io::Result<Vec<SocketAddr>>) {
        let delay = self.schedule.next_delay(self.reach.live_peer_count());
        self.resolve_at = Some(Instant::now() + self.random.jittered(delay, JITTER));

        let mut found = resolved.unwrap_or_else(|error| {
            self.on_failure(&error.into());
            Vec::new()
        });
        self.first_addresses.get_or_insert_with(|| found.clone());
        self.addresses
            .retain(|address, state| *state != AddressState::Own || found.contains(address));

        found.shuffle(&mut self.random.fork());
        for address in found {
            let has_capacity = self.count(AddressState::Contacting) < MAX_ADDRESSES;
            if has_capacity && !self.addresses.contains_key(&address) {
                self.contact(address);
            }
        }
    }

    fn contact(&mut self, address: SocketAddr) {
        let reach = self.reach;
        let interval = self.schedule.request_interval(reach.live_peer_count());
        // Among more nodes, one that restarts finds the others by the name.
        let is_watched = self.addresses.len() < 2;
        let contact = async move {
            let identified = reach.transport.identify(address, interval).await;
            let id = identified.map_err(|error| ContactError::Unidentified(address, error))?;
            if is_watched {
                reach.transport.watch(id);
            }

            // A node that has just restarted under its id still counts as alive.
            let is_known = reach.is_alive(&id) && !reach.transport.links().is_empty();
            if id != reach.shared().me() && (interval.is_some() || !is_known) {
                reach.contact(EndpointAddr::new(id).with_ip_addr(address)).await?;
            }
            Ok(id)
        };

        self.addresses.insert(address, AddressState::Contacting);
        self.jobs.push(Box::pin(async move { NameEvent::Contacted(address, contact.await) }));
    }

    /// Ends the wait for the name if it has stood for this node alone from the start. A name that
    /// was stale here may still be stale at the peers.
    fn on_own_address(&mut self, own: SocketAddr) {
        self.addresses.insert(own, AddressState::Own);

        // A host's address of the other IP version is silent unless the node is bound to it.
        let first = self.first_addresses.iter().flatten();
        let mut same_version = first.filter(|other| other.is_ipv4() == own.is_ipv4()).peekable();
        let is_own = |address| self.addresses.get(address) == Some(&AddressState::Own);
        if same_version.peek().is_some() && same_version.all(is_own) {
            self.schedule.on_reached();
            self.reach.search.on_own_bootstrap(self.name);
        }
    }

    /// A failure counts only if no other node is at the name.
    fn on_failure(&mut self, error: &ContactError) {
        let warns = self.count(AddressState::Reached) == 0 && self.schedule.on_failure(error);
        log_failure(self.name, error, warns);

        // The usual delay would leave a gap between the requests.
        if error.is_absence()
            && let Some(interval) = self.schedule.request_interval(self.reach.live_peer_count())
        {
            self.resolve_by(Instant::now() + interval);
        }
    }

    fn count(&self, state: AddressState) -> usize {
        self.addresses.values().filter(|other| **other == state).count()
    }
}
