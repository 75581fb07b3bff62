//! Limits concurrent handshakes with unauthenticated peers.
//!
//! Each connection costs memory during its handshake and hello. When all permits are taken, the
//! address that holds the most loses one to a new connection from elsewhere, and a slow handshake
//! loses its permit to any new connection. Hundreds of silent connections therefore cannot keep out
//! an honest peer, which needs milliseconds.

use std::{
    collections::{BTreeMap, HashMap},
    net::{IpAddr, Ipv6Addr},
    sync::Arc,
    time::Duration,
};

use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::util::sync::Mutex;

/// The time for which a handshake keeps its permit against others from the same address. After it,
/// the handshake is cancelled if another needs the permit.
const UNDISTURBED: Duration = Duration::from_millis(500);

/// Issues a node's handshake permits. Clones share the state.
#[derive(Clone, Debug)]
pub(super) struct HandshakeLimiter(Arc<Mutex<HandshakeTable>>);

#[derive(Debug)]
struct HandshakeTable {
    max: usize,
    next: u64,
    /// The handshakes in order of arrival.
    pending: BTreeMap<u64, PendingHandshake>,
}

#[derive(Debug)]
struct PendingHandshake {
    since: Instant,
    /// None behind a relay.
    from: Option<IpAddr>,
    gives_way: CancellationToken,
}

/// A permit for one handshake, released on drop.
#[derive(Debug)]
pub(super) struct HandshakePermit {
    limiter: HandshakeLimiter,
    number: u64,
    gives_way: CancellationToken,
}

impl HandshakeLimiter {
    pub(super) fn new(max: usize) -> Self {
        Self(Arc::new(Mutex::new(HandshakeTable { max, next: 0, pending: BTreeMap::new() })))
    }

    /// Issues a permit, cancelling another handshake if necessary. Returns `None` if recent
    /// handshakes hold all permits and no address has more than its share.
    pub(super) fn admit(&self, from: Option<IpAddr>, now: Instant) -> Option<HandshakePermit> {
        let from = from.map(site_of);
        let mut inner = self.0.lock();
        if inner.pending.len() >= inner.max {
            let number = inner.choose_victim(from, now)?;
            inner.pending.remove(&number)?.gives_way.cancel();
        }

        let number = inner.next;
        inner.next += 1;
        let gives_way = CancellationToken::new();
        let taken = PendingHandshake { since: now, from, gives_way: gives_way.clone() };
        inner.pending.insert(number, taken);
        Some(HandshakePermit { limiter: self.clone(), number, gives_way })
    }

    /// Returns true if at least half of the permits are taken.
    pub(super) fn is_crowded(&self) -> bool {
        let inner = self.0.lock();
        2 * inner.pending.len() >= inner.max
    }
}

impl HandshakeTable {
    fn choose_victim(&self, newcomer: Option<IpAddr>, now: Instant) -> Option<u64> {
        let mut held: HashMap<Option<IpAddr>, usize> = HashMap::new();
        for taken in self.pending.values() {
            *held.entry(taken.from).or_default() += 1;
        }

        let (crowd, most) = held.iter().max_by_key(|(_, count)| **count)?;
        if held.get(&newcomer).copied().unwrap_or(0) + 1 < *most {
            let of_crowd = self.pending.iter().find(|(_, taken)| taken.from == *crowd);
            return of_crowd.map(|(number, _)| *number);
        }

        let (number, oldest) = self.pending.first_key_value()?;
        (oldest.since + UNDISTURBED <= now).then_some(*number)
    }
}

/// The key under which an address is counted: in IPv6 its /64, which usually has one owner.
fn site_of(address: IpAddr) -> IpAddr {
    match address {
        IpAddr::V4(_) => address,
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
    }
}

impl HandshakePermit {
    /// Runs `work`; returns `None` if the permit is revoked first.
    pub(super) async fn during<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        self.gives_way.run_until_cancelled(work).await
    }
}

impl Drop for HandshakePermit {
    fn drop(&mut self) {
        self.limiter.0.lock().pending.remove(&self.number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn from(last: u8) -> Option<IpAddr> {
        Some([192, 0, 2, last].into())
    }

    #[tokio::test]
    async fn slowest_handshake_is_evicted() {
        let limiter = HandshakeLimiter::new(2);
        let now = Instant::now();
        let slow = limiter.admit(None, now).expect("there is room");
        let other = limiter.admit(None, now).expect("there is room");
        assert!(limiter.admit(None, now).is_none(), "both came just now");
        let later = now + UNDISTURBED;
        let newcomer = limiter.admit(None, later).expect("one gives way");
        assert_eq!(slow.during(std::future::pending::<()>()).await, None);
        assert_eq!(other.during(async { 7 }).await, Some(7));
        assert_eq!(newcomer.during(async { 7 }).await, Some(7));
        drop(slow);
        assert_eq!(limiter.0.lock().pending.len(), 2);
    }

    #[tokio::test]
    async fn handshakes_from_one_address_are_evicted_first() {
        let limiter = HandshakeLimiter::new(4);
        let now = Instant::now();
        let crowd: Vec<_> = (0..4).map(|_| limiter.admit(from(1), now)).collect();
        assert!(crowd.iter().all(Option::is_some));
        assert!(limiter.admit(from(1), now).is_none());
        let guest = limiter.admit(from(2), now).expect("the crowd gives way");
        let first = crowd[0].as_ref().expect("it was admitted");
        assert_eq!(first.during(std::future::pending::<()>()).await, None);
        assert!(limiter.admit(from(2), now).is_some(), "two each");
        assert_eq!(guest.during(async { 7 }).await, Some(7));
        let third = [from(3), from(3)].map(|from| limiter.admit(from, now));
        assert!(third[0].is_some() && third[1].is_none());
    }

    #[tokio::test]
    async fn addresses_of_one_ipv6_site_share_a_limit() {
        let of_site =
            |site: u16, host: u16| Some(IpAddr::from([0x2001, 0xdb8, 0, site, 0, 0, 0, host]));
        let limiter = HandshakeLimiter::new(4);
        let now = Instant::now();
        let mut crowd = Vec::new();
        for host in 0..4 {
            assert_eq!(limiter.is_crowded(), host >= 2);
            crowd.push(limiter.admit(of_site(1, host), now).expect("there is room"));
        }
        assert!(limiter.admit(of_site(1, 9), now).is_none());
        assert!(limiter.admit(of_site(2, 1), now).is_some());
        assert_eq!(crowd[0].during(std::future::pending::<()>()).await, None);
    }

    #[tokio::test]
    async fn dropped_permit_frees_its_slot() {
        let limiter = HandshakeLimiter::new(1);
        let now = Instant::now();
        drop(limiter.admit(None, now));
        assert!(limiter.admit(None, now).is_some());
    }
}
