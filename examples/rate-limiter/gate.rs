//! The limiter: the shared state, and each process's admission logic.
//!
//! A transaction per request would add a round trip to each. Instead, a process prefetches tokens
//! for all its clients in one transaction, sized by recent demand, and hands them out locally.

use std::{
    collections::BTreeMap,
    mem,
    sync::{Mutex, MutexGuard, PoisonError},
    time::{Duration, SystemTime},
};

use mosaik::{
    PeerId,
    collections::{TxError, Version},
};
use tokio::{
    sync::oneshot,
    time::{MissedTickBehavior, interval},
};

use crate::bucket::{Bucket, Limit};

/// The interval between token fetches. A request waits at most this long, plus the fetch itself.
const FETCH_INTERVAL: Duration = Duration::from_millis(20);

/// The state shared by all processes. Three of them found it and a majority commits each change, so
/// a partitioned process gets no more tokens.
#[mosaik::replicated("examples.rate-limiter", quorum = 3)]
#[derive(Debug)]
pub struct Shared {
    /// The limit for all processes. The first write wins.
    pub limit: Once<Limit>,
    /// The buckets, by client name.
    pub buckets: Map<String, Bucket>,
    /// The decision counts, by client and process.
    pub decided: Map<(String, PeerId), Decided>,
}

/// Counts of admitted and refused requests.
#[mosaik::data]
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Decided {
    pub admitted: u64,
    pub refused: u64,
}

/// One process's part of the limiter.
#[derive(Debug)]
pub struct Gate {
    shared: SharedWriter,
    limit: Limit,
    /// Every client seen so far. With many clients, evict the idle ones: that loses only their
    /// prefetched tokens.
    clients: Mutex<BTreeMap<String, Client>>,
}

/// This process's state for one client.
#[derive(Debug, Default)]
struct Client {
    /// Tokens that were fetched and are still unused.
    prefetched: u64,
    /// The number of requests since the last fetch.
    requests: u64,
    /// Requests that are waiting for the next fetch.
    waiting: Vec<oneshot::Sender<bool>>,
    decided: Decided,
}

impl Gate {
    /// Creates a gate. [`Gate::take_tokens`] must run for as long as it is in use.
    pub fn new(shared: SharedWriter, limit: Limit, me: PeerId) -> Self {
        // A process with a data directory keeps its id, and so continues its counts.
        let own = shared.decided().iter().filter(|((_, process), _)| *process == me);
        let clients = own
            .map(|((name, _), decided)| (name, Client { decided, ..Client::default() }))
            .collect();
        Self { shared, limit, clients: Mutex::new(clients) }
    }

    /// Returns true if a request of this client is within the limit.
    pub async fn admits(&self, client: &str) -> bool {
        let decision = {
            let mut clients = self.clients();
            let own = clients.entry(client.to_owned()).or_default();
            own.requests += 1;

            if own.prefetched > 0 {
                own.prefetched -= 1;
                own.decided.admitted += 1;
                return true;
            }
            if self.tokens(client) <= own.waiting.len() as u64 {
                own.decided.refused += 1;
                return false;
            }

            let (sender, decision) = oneshot::channel();
            own.waiting.push(sender);
            decision
        };

        // The sender is only dropped when the process shuts down.
        decision.await.unwrap_or(false)
    }

    /// Returns the available tokens according to the local replica. This is an upper bound: other
    /// processes may have taken some, and none are ever returned.
    fn tokens(&self, client: &str) -> u64 {
        let bucket = self.shared.buckets().get(&client.to_owned());
        bucket.map_or(self.limit.burst.into(), |bucket| bucket.tokens(self.limit, now()))
    }

    /// Fetches tokens on demand until the network shuts down.
    pub async fn take_tokens(&self) -> Result<(), TxError> {
        let mut clock = interval(FETCH_INTERVAL);
        clock.set_missed_tick_behavior(MissedTickBehavior::Delay);

        loop {
            clock.tick().await;
            let wanted = self.wanted();
            if wanted.is_empty() {
                continue;
            }

            match self.take(&wanted).await {
                Ok(taken) => self.distribute(taken),
                Err(ended @ (TxError::NetworkDown | TxError::Failed(_))) => return Err(ended),
                // The outcome is unknown, so assume no tokens. Refusing the waiting requests never
                // exceeds the limit.
                Err(_) => self.distribute(wanted.into_keys().map(|client| (client, 0)).collect()),
            }
        }
    }

    fn wanted(&self) -> BTreeMap<String, u64> {
        let mut clients = self.clients();
        let wanted = clients.iter_mut().map(|(name, client)| {
            // Fetch for the waiting requests, and prefetch as many as arrived since the last fetch.
            let ahead = mem::take(&mut client.requests).saturating_sub(client.prefetched);
            (name.clone(), client.waiting.len() as u64 + ahead)
        });
        wanted.filter(|(_, wanted)| *wanted > 0).collect()
    }

    /// Takes tokens from the shared buckets. On a conflict with another process, the closure runs
    /// again with the new state.
    async fn take(&self, wanted: &BTreeMap<String, u64>) -> Result<BTreeMap<String, u64>, TxError> {
        let taken = self.shared.transaction(|tx| {
            let now = now();
            let mut taken = BTreeMap::new();
            for (client, wanted) in wanted {
                let bucket = tx.buckets().get(client);
                let mut bucket = bucket.unwrap_or_else(|| Bucket::open(now));
                let tokens = bucket.take(*wanted, self.limit, now);
                if tokens > 0 {
                    tx.buckets().insert(client.clone(), bucket);
                }
                taken.insert(client.clone(), tokens);
            }
            Ok(taken)
        });
        taken.await
    }

    /// Hands tokens to the waiting requests in order, and keeps the rest.
    fn distribute(&self, taken: BTreeMap<String, u64>) {
        let mut clients = self.clients();
        for (name, tokens) in taken {
            let Some(client) = clients.get_mut(&name) else { continue };
            client.prefetched += tokens;

            for waiting in client.waiting.drain(..) {
                let admitted = client.prefetched > 0;
                // A cancelled request leaves its token to the next one.
                if waiting.send(admitted).is_err() {
                    continue;
                }
                if admitted {
                    client.prefetched -= 1;
                    client.decided.admitted += 1;
                } else {
                    client.decided.refused += 1;
                }
            }
        }
    }

    /// Publishes this process's decision counts, and returns the version that contains them.
    pub async fn publish(&self, me: PeerId) -> anyhow::Result<Version> {
        let decided: Vec<_> = {
            let clients = self.clients();
            clients.iter().map(|(name, client)| ((name.clone(), me), client.decided)).collect()
        };
        Ok(self.shared.decided().extend(decided).await?)
    }

    fn clients(&self) -> MutexGuard<'_, BTreeMap<String, Client>> {
        self.clients.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns the time since the Unix epoch.
pub fn now() -> Duration {
    SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default()
}
