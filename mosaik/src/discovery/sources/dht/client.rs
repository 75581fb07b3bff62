//! The Mainline DHT as a store of values that can be replaced.

use std::{
    collections::BTreeSet,
    io,
    net::{SocketAddr, ToSocketAddrs},
    pin::pin,
    thread,
    time::Duration,
};

use futures::{StreamExt, future::try_join_all, stream};
use mainline::{DEFAULT_BOOTSTRAP_NODES, Dht, MutableItem, SigningKey, async_dht::AsyncDht};
use tokio::{sync::oneshot, time::sleep};

/// The time that the DHT's nodes have to answer a request; less on one machine.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
const LOCAL_REQUEST_TIMEOUT: Duration = Duration::from_millis(300);
/// The time that other nodes of the DHT have to answer once one has. Some never do.
const MORE_VALUES: Duration = Duration::from_millis(500);
/// The number of DHT nodes kept to bootstrap the next session.
const KNOWN_NODES: usize = 32;
/// The most values of one key that are read.
const MAX_VALUES: usize = 16;

/// A value that some of the DHT's nodes store. They may store different ones.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::discovery) struct StoredValue {
    /// The greater one is the newer one.
    pub(in crate::discovery) sequence: i64,
    pub(in crate::discovery) value: Vec<u8>,
}

#[derive(Debug, thiserror::Error)]
pub(in crate::discovery) enum DhtError {
    #[error("no socket for the DHT: {0}")]
    Socket(#[from] io::Error),
    #[error("no node of the DHT answers")]
    Unreachable,
    /// No bootstrap node is usable. Holds the cause for the first.
    #[error("{0}")]
    Unusable(String),
}

/// A client of the Mainline DHT. It serves no requests of others. A key pair is given by its seed.
#[derive(Default)]
pub(in crate::discovery) struct MainlineClient {
    /// Bootstrap nodes as `host:port`; empty for the public ones.
    bootstrap: Vec<String>,
    /// Nodes that answered the last time.
    known: Vec<String>,
    /// The bootstrap nodes that have been reported as unusable.
    reported: BTreeSet<String>,
    open: Option<AsyncDht>,
    /// Replaces the network in tests that run in paused time.
    #[cfg(test)]
    pub(super) in_memory: Option<crate::discovery::tests::dht::Table>,
}

impl MainlineClient {
    pub(in crate::discovery) fn new(bootstrap: Vec<String>) -> Self {
        Self { bootstrap, ..Self::default() }
    }

    async fn open(&mut self) -> Result<AsyncDht, DhtError> {
        if let Some(dht) = &self.open {
            return Ok(dht.clone());
        }

        let nodes = match (&self.known[..], &self.bootstrap[..]) {
            ([], []) => DEFAULT_BOOTSTRAP_NODES.map(String::from).to_vec(),
            ([], nodes) | (nodes, _) => nodes.to_vec(),
        };

        let (opened, opens) = oneshot::channel();
        // Name resolution may hang, which on a runtime thread would keep the program from exiting.
        thread::Builder::new().name("mosaik-dht-open".into()).spawn(move || {
            let mut addresses = Vec::new();
            let mut unusable = Vec::new();
            for node in nodes {
                match resolve(&node) {
                    Ok(resolved) => addresses.extend(resolved),
                    Err(cause) => unusable.push((node, cause)),
                }
            }

            let dht = match unusable.first() {
                Some((_, cause)) if addresses.is_empty() => Err(DhtError::Unusable(cause.clone())),
                _ => start(&addresses),
            };
            let _ = opened.send((dht, unusable));
        })?;

        let (dht, unusable) = opens.await.map_err(|_| DhtError::Unreachable)?;
        for (node, cause) in unusable {
            if self.bootstrap.contains(&node) && self.reported.insert(node) {
                tracing::warn!("{cause}; give --dht-node a host with an IPv4 address");
            }
        }
        Ok(self.open.insert(dht?).clone())
    }

    /// Reads all values that are stored under each key; an error if nobody responds.
    pub(super) async fn read(
        &mut self,
        seeds: &[[u8; 32]],
    ) -> Result<Vec<Vec<StoredValue>>, DhtError> {
        #[cfg(test)]
        if let Some(table) = &self.in_memory {
            return table.read(seeds).await;
        }

        let dht = self.open().await?;
        try_join_all(seeds.iter().map(|seed| read(&dht, seed))).await
    }

    /// Replaces every value with a lower sequence number. Returns false if it was refused.
    pub(super) async fn write(&mut self, seed: &[u8; 32], value: StoredValue) -> bool {
        #[cfg(test)]
        if let Some(table) = &self.in_memory {
            return table.write(seed, value).await;
        }

        let Ok(dht) = self.open().await else { return false };
        let signer = SigningKey::from_bytes(seed);
        let item = MutableItem::new(signer, &value.value, value.sequence, None);
        // With `cas`, a storing node that has missed one value would refuse all later ones.
        let written = dht.put_mutable(item, None).await;
        if let Err(error) = &written {
            // Mostly, another node was quicker.
            tracing::debug!(%error, "failed to publish this node's address in the DHT");
        }
        written.is_ok()
    }

    /// Releases the socket and the thread until the next request.
    pub(super) async fn close(&mut self) {
        if let Some(dht) = self.open.take() {
            self.known = dht.to_bootstrap().await;
            self.known.truncate(KNOWN_NODES);
        }
    }

    /// Closes the client and forgets the known DHT nodes.
    pub(super) fn reset(&mut self) {
        self.open = None;
        self.known.clear();
    }
}

/// Returns the IPv4 addresses of a bootstrap node, or the reason why it has none. Blocks.
fn resolve(node: &str) -> Result<Vec<SocketAddr>, String> {
    let unusable = |cause: String| format!("the DHT node {node} cannot be used: {cause}");
    let addresses = node.to_socket_addrs().map_err(|error| unusable(error.to_string()))?;
    let addresses: Vec<_> = addresses.filter(SocketAddr::is_ipv4).collect();
    if addresses.is_empty() {
        return Err(unusable("the DHT runs over IPv4 only".into()));
    }
    Ok(addresses)
}

fn start(bootstrap: &[SocketAddr]) -> Result<AsyncDht, DhtError> {
    let is_local = bootstrap.iter().all(|address| address.ip().is_loopback());
    let patience = if is_local { LOCAL_REQUEST_TIMEOUT } else { REQUEST_TIMEOUT };
    // Not the DHT's own port, which other programs may want.
    Ok(Dht::builder().port(0).request_timeout(patience).bootstrap(bootstrap).build()?.as_async())
}

/// Reads what is stored under one key.
async fn read(dht: &AsyncDht, seed: &[u8; 32]) -> Result<Vec<StoredValue>, DhtError> {
    let key = SigningKey::from_bytes(seed).verifying_key().to_bytes();
    let mut lookup = dht.get_mutable_detailed(&key, None, None);
    let mut values = Vec::new();
    let Some(first) = lookup.items.next().await else {
        // Nobody has it, or nobody has answered.
        let is_answered = lookup.outcome.recv().await.responded() > 0;
        return if is_answered { Ok(values) } else { Err(DhtError::Unreachable) };
    };

    let rest = lookup.items.take_until(sleep(MORE_VALUES));
    let mut items = pin!(stream::iter([first]).chain(rest));
    while let Some(item) = items.next().await {
        let value = StoredValue { sequence: item.seq(), value: item.value().to_vec() };
        if values.len() < MAX_VALUES && !values.contains(&value) {
            values.push(value);
        }
    }
    Ok(values)
}

#[cfg(test)]
mod tests {
    use std::net::UdpSocket;

    use mainline::Testnet;

    use super::*;

    fn value(sequence: i64) -> StoredValue {
        StoredValue { sequence, value: vec![7; 996] }
    }

    async fn testnet(nodes: usize) -> Testnet {
        let build = move || Testnet::builder(nodes).build();
        tokio::task::spawn_blocking(build).await.unwrap().unwrap()
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_value_is_read_by_another_client_and_after_a_pause() {
        let dht = testnet(5).await;
        let [mut one, mut other] = [0, 1].map(|_| MainlineClient::new(dht.bootstrap.clone()));
        assert_eq!(one.read(&[[1; 32], [2; 32]]).await.unwrap(), [vec![], vec![]]);
        assert!(one.write(&[1; 32], value(5)).await);
        assert_eq!(other.read(&[[1; 32]]).await.unwrap(), [vec![value(5)]]);
        assert!(!other.write(&[1; 32], value(4)).await, "it is older");
        one.close().await;
        // It begins with the nodes that it has met.
        assert!(one.open.is_none() && !one.known.is_empty());
        assert_eq!(one.read(&[[1; 32]]).await.unwrap(), [vec![value(5)]]);
    }

    #[tokio::test]
    async fn storing_node_that_missed_a_write_accepts_the_next() {
        let (current, stale) = (testnet(1).await, testnet(1).await);
        let mut both = MainlineClient::new([&current.bootstrap[..], &stale.bootstrap].concat());
        assert!(both.write(&[1; 32], value(1)).await);
        assert!(MainlineClient::new(current.bootstrap.clone()).write(&[1; 32], value(2)).await);
        assert!(both.write(&[1; 32], value(3)).await);
        let read = MainlineClient::new(stale.bootstrap.clone()).read(&[[1; 32]]).await;
        assert_eq!(read.unwrap(), [vec![value(3)]]);
    }

    #[tokio::test]
    async fn unusable_bootstrap_nodes_are_named() {
        // Resolving a name with a NUL fails without a name server.
        let unusable = ["[::1]:6881", "no\0host:6881"].map(String::from);
        for (node, cause) in unusable.iter().zip(["IPv4 only", "cannot be used"]) {
            let read = MainlineClient::new(vec![node.clone()]).read(&[[1; 32]]).await;
            let error = read.unwrap_err().to_string();
            assert!(error.contains(node) && error.contains(cause), "{error}");
        }
        let dht = testnet(1).await;
        let mut client = MainlineClient::new([&unusable[..], &dht.bootstrap].concat());
        client.read(&[[1; 32]]).await.unwrap();
        assert_eq!(client.reported, BTreeSet::from(unusable));
    }

    #[tokio::test]
    async fn silence_is_an_error() {
        let silent = UdpSocket::bind("127.0.0.1:0").unwrap();
        let mut client = MainlineClient::new(vec![silent.local_addr().unwrap().to_string()]);
        let read = client.read(&[[1; 32]]).await;
        std::assert_matches!(read, Err(DhtError::Unreachable));
    }
}
