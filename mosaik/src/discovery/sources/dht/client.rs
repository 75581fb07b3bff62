//! The Mainline DHT as a store of values that can be replaced.

use std::{io, pin::pin, thread, time::Duration};

use futures::{StreamExt, future::try_join_all, stream};
use mainline::{Dht, MutableItem, SigningKey, async_dht::AsyncDht};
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
}

/// A DHT with values that can be replaced. A key pair is given by its seed.
pub(in crate::discovery) trait DhtClient: Send + 'static {
    /// All values that are stored under each key; an error if nobody answers.
    fn read(
        &mut self,
        seeds: &[[u8; 32]],
    ) -> impl Future<Output = Result<Vec<Vec<StoredValue>>, DhtError>> + Send;

    /// Replaces the value whose sequence number is expected. Returns false if it was refused.
    fn write(
        &mut self,
        seed: &[u8; 32],
        value: StoredValue,
        expected: Option<i64>,
    ) -> impl Future<Output = bool> + Send;

    /// Releases the socket and the thread until the next request.
    fn close(&mut self) -> impl Future<Output = ()> + Send;

    /// Closes the client and forgets the known DHT nodes.
    fn reset(&mut self);
}

/// A client of the Mainline DHT. It answers no requests of others.
#[derive(Debug, Default)]
pub(in crate::discovery) struct MainlineClient {
    /// Bootstrap nodes as `host:port`; empty for the public ones.
    bootstrap: Vec<String>,
    /// Nodes that answered the last time.
    known: Vec<String>,
    open: Option<AsyncDht>,
}

impl MainlineClient {
    pub(in crate::discovery) fn new(bootstrap: Vec<String>) -> Self {
        Self { bootstrap, ..Self::default() }
    }

    async fn open(&mut self) -> Result<AsyncDht, DhtError> {
        if let Some(dht) = &self.open {
            return Ok(dht.clone());
        }
        let begin_with = if self.known.is_empty() { &self.bootstrap } else { &self.known }.clone();
        let (opened, opens) = oneshot::channel();
        // Name resolution may hang, which on a runtime thread would keep the program from exiting.
        thread::Builder::new().name("mosaik-dht-open".into()).spawn(move || {
            let mut builder = Dht::builder();
            // Not the DHT's own port, which other programs may want.
            builder.port(0).request_timeout(REQUEST_TIMEOUT);
            if !begin_with.is_empty() {
                builder.bootstrap(&begin_with);
            }
            if !begin_with.is_empty() && begin_with.iter().all(|node| is_local(node)) {
                builder.request_timeout(LOCAL_REQUEST_TIMEOUT);
            }
            let _ = opened.send(builder.build());
        })?;
        let dht = opens.await.map_err(|_| DhtError::Unreachable)??.as_async();
        self.open = Some(dht.clone());
        Ok(dht)
    }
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

fn is_local(node: &str) -> bool {
    node.starts_with("127.") || node.starts_with("localhost:")
}

impl DhtClient for MainlineClient {
    async fn read(&mut self, seeds: &[[u8; 32]]) -> Result<Vec<Vec<StoredValue>>, DhtError> {
        let dht = self.open().await?;
        try_join_all(seeds.iter().map(|seed| read(&dht, seed))).await
    }

    async fn write(&mut self, seed: &[u8; 32], value: StoredValue, expected: Option<i64>) -> bool {
        let Ok(dht) = self.open().await else { return false };
        let signer = SigningKey::from_bytes(seed);
        let item = MutableItem::new(signer, &value.value, value.sequence, None);
        let written = dht.put_mutable(item, expected).await;
        if let Err(error) = &written {
            // Mostly, another node was quicker.
            tracing::debug!(%error, "failed to publish this node's address in the DHT");
        }
        written.is_ok()
    }

    async fn close(&mut self) {
        if let Some(dht) = self.open.take() {
            self.known = dht.to_bootstrap().await;
            self.known.truncate(KNOWN_NODES);
        }
    }

    fn reset(&mut self) {
        self.open = None;
        self.known.clear();
    }
}

#[cfg(test)]
mod tests {
    use std::net::UdpSocket;

    use mainline::Testnet;

    use super::*;

    fn value(sequence: i64) -> StoredValue {
        StoredValue { sequence, value: vec![7; 996] }
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_value_is_read_by_another_client_and_after_a_pause() {
        let build = || Testnet::builder(5).build();
        let dht = tokio::task::spawn_blocking(build).await.unwrap().unwrap();
        let [mut one, mut other] = [0, 1].map(|_| MainlineClient::new(dht.bootstrap.clone()));
        assert_eq!(one.read(&[[1; 32], [2; 32]]).await.unwrap(), [vec![], vec![]]);
        assert!(one.write(&[1; 32], value(5), None).await);
        assert_eq!(other.read(&[[1; 32]]).await.unwrap(), [vec![value(5)]]);
        assert!(!other.write(&[1; 32], value(4), Some(5)).await, "it is older");
        one.close().await;
        // It begins with the nodes that it has met.
        assert!(one.open.is_none() && !one.known.is_empty());
        assert_eq!(one.read(&[[1; 32]]).await.unwrap(), [vec![value(5)]]);
    }

    #[tokio::test]
    async fn silence_is_an_error() {
        let silent = UdpSocket::bind("127.0.0.1:0").unwrap();
        let mut client = MainlineClient::new(vec![silent.local_addr().unwrap().to_string()]);
        let read = client.read(&[[1; 32]]).await;
        assert!(matches!(read, Err(DhtError::Unreachable)), "{read:?}");
    }
}
