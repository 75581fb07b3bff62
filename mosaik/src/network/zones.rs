//! Keeps a node unready while it serves in a trust zone in which no peer would use it.

use std::{collections::BTreeMap, mem, time::Duration};

use tokio::time::{Instant, sleep};

use crate::{
    discovery::Discovery,
    id::UniqueId,
    inspect::Inspector,
    lifecycle::{Readiness, ReadinessGuard},
    tickets::{self, TrustZone, Zones},
};

/// The longest time between two checks. No event announces an expiry, or new rules of a validator.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

pub(super) struct ZoneWatch {
    pub(super) zones: Zones,
    pub(super) discovery: Discovery,
    pub(super) inspector: Inspector,
    pub(super) readiness: Readiness,
}

/// The node's standing in one zone.
struct ZoneStanding {
    refused: ReadinessGuard,
    apart: ReadinessGuard,
    /// The reason for the present refusal, and the time at which to log it, unless that is done.
    reason: Option<&'static str>,
    logs_at: Option<Instant>,
}

impl ZoneWatch {
    pub(super) async fn run(self) {
        let mut entered = self.zones.entered();
        let mut record = self.discovery.record_watch();
        let mut standings = BTreeMap::<UniqueId, ZoneStanding>::new();

        // A node without zones never wakes.
        let _ = entered.wait_for(|zones| !zones.is_empty()).await;
        loop {
            let zones = entered.borrow_and_update().clone();
            for (digest, zone) in &zones {
                self.check(zone, standings.entry(*digest).or_insert_with(|| self.enter(zone)));
            }

            // The record changes with the node's tickets, and with all that it serves.
            tokio::select! {
                Ok(()) = entered.changed() => {}
                Ok(()) = record.changed() => {}
                () = sleep(CHECK_INTERVAL) => {}
            }
        }
    }

    fn enter(&self, zone: &TrustZone) -> ZoneStanding {
        if tickets::pins_measurements(&zone.validators()) {
            self.discovery.add_tags(tickets::policy_tags(zone.label()));
        }
        ZoneStanding {
            refused: self.readiness.guard(),
            apart: self.readiness.guard(),
            reason: None,
            logs_at: None,
        }
    }

    fn check(&self, zone: &TrustZone, standing: &mut ZoneStanding) {
        let name = zone.name();
        let serves = || self.inspector.serves_in_zone(name);
        let validators = zone.validators();

        let refusal = tickets::refusal_of(&validators, &self.discovery.me(), self.discovery.date());
        let refusal = refusal.filter(|_| serves());
        let text = refusal.map(|reason| format!("the zone \"{name}\" refuses this node: {reason}"));

        // A starting node is refused until it has its ticket and its policy document, which is no news.
        if mem::replace(&mut standing.reason, refusal) != refusal {
            standing.logs_at = Some(Instant::now() + CHECK_INTERVAL);
        }
        if let Some(text) = &text
            && standing.logs_at.take_if(|at| *at <= Instant::now()).is_some()
        {
            tracing::warn!("{text}; see the refusals in the guide's page on attested peers");
        }
        standing.refused.set(text);

        // A node that was ready has peers of its own policy, or had the zone first.
        let other = (!self.readiness.was_ready())
            .then(|| tickets::other_policy(zone.label(), &validators, &self.discovery.catalog()));
        standing.apart.set_until_ready(other.flatten().filter(|_| serves()));
    }
}
