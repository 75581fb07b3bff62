//! Per-neighbour quotas on incoming gossip.

use std::{collections::HashMap, time::Duration};

use tokio::time::Instant;

use crate::id::PeerId;

/// The period over which a quota is counted.
const WINDOW: Duration = Duration::from_secs(10);
/// The most updates accepted from a neighbour in one window. Further ones are dropped and counted;
/// a catalog sync recovers them.
const MAX_RECORDS: usize = 1000;

/// The result of charging an update to its sender's quota.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum GossipQuotaStatus {
    Within,
    /// The first update over the quota in this window.
    First,
    Beyond,
}

/// The quotas of all neighbours.
#[derive(Debug, Default)]
pub(super) struct GossipQuotas(HashMap<PeerId, GossipQuota>);

#[derive(Debug)]
struct GossipQuota {
    since: Instant,
    used: usize,
}

impl GossipQuotas {
    /// Charges one update to a neighbour's quota.
    pub(super) fn take(&mut self, from: PeerId, now: Instant) -> GossipQuotaStatus {
        let share = self.0.entry(from).or_insert(GossipQuota { since: now, used: 0 });
        if share.since + WINDOW <= now {
            *share = GossipQuota { since: now, used: 0 };
        }
        share.used += 1;
        match share.used {
            ..=MAX_RECORDS => GossipQuotaStatus::Within,
            used if used == MAX_RECORDS + 1 => GossipQuotaStatus::First,
            _ => GossipQuotaStatus::Beyond,
        }
    }

    /// Removes quotas whose window has ended. A quota outlives its neighbour's stream, so
    /// reconnecting does not reset it.
    pub(super) fn expire(&mut self, now: Instant) {
        self.0.retain(|_, share| share.since + WINDOW > now);
    }
}

#[cfg(test)]
mod tests {
    use iroh::SecretKey;

    use super::*;

    #[test]
    fn each_neighbour_has_a_quota_that_refills() {
        let [loud, quiet] = [1, 2].map(|seed| SecretKey::from_bytes(&[seed; 32]).public());
        let (mut shares, now) = (GossipQuotas::default(), Instant::now());
        assert!((0..MAX_RECORDS).all(|_| shares.take(loud, now) == GossipQuotaStatus::Within));
        assert_eq!(shares.take(loud, now), GossipQuotaStatus::First);
        assert_eq!(shares.take(quiet, now), GossipQuotaStatus::Within);
        shares.expire(now + WINDOW / 2);
        assert_eq!(shares.take(loud, now + WINDOW / 2), GossipQuotaStatus::Beyond);
        assert_eq!(shares.take(loud, now + WINDOW), GossipQuotaStatus::Within);
        shares.expire(now + 3 * WINDOW);
        assert!(shares.0.is_empty());
    }
}
