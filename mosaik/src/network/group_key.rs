//! Opens groups under the node's key, so that a program has none in its code.

use super::{Network, NetworkConfig};
use crate::{
    groups::{ClientOf, Configure, Connect, GroupKey, GroupReaderOf, Observe},
    id::Digest,
    shards::{ShardHost, Sharded, ShardedClientOf},
};

/// The text of the key that a node without a group key and a secret uses. It is part of the ids of stored
/// groups, and so never changes.
const PUBLIC_GROUP_KEY: &str = "public";

/// Returns the node's key. A secret gives the key that its text would as a group key, so an operator can keep
/// the groups when the secret changes. A rotated secret gives none, since the groups that it was added to
/// have theirs.
pub(super) fn node_key(config: &NetworkConfig, network_secret: Option<&[u8]>) -> GroupKey {
    if let Some(key) = config.group_key {
        return key;
    }

    let secret = network_secret.unwrap_or(PUBLIC_GROUP_KEY.as_bytes());
    GroupKey::new(str::from_utf8(secret).map_or(Digest::hash(secret), Digest::from_secret))
}

impl Network {
    /// Returns the key of the groups that [`join`](Self::join), [`client`](Self::client) and
    /// [`reader`](Self::reader) open. Pass it wherever else a key is needed. It is the first of these:
    ///
    /// 1. the key of [`with_group_key`](super::NetworkBuilder::with_group_key), which `#[mosaik::main]` reads
    ///    from `--group-key-file` or `MOSAIK_GROUP_KEY`;
    /// 2. the network's [secret](super::NetworkBuilder::secret);
    /// 3. the key `public`, which admits every node of the network.
    ///
    /// A key names its groups. If you add or change the secret, give the previous key as the group key to keep
    /// them. A node founds no group whose name its data directory holds under another key.
    #[must_use]
    pub fn group_key(&self) -> GroupKey {
        self.group_key
    }

    /// Joins the group of a `#[group_state]` as a member, under the node's [key](Self::group_key).
    ///
    /// ```
    /// #[mosaik::group_state("docs.counter", quorum = 3)]
    /// #[derive(Clone, Default)]
    /// struct Counter(u64);
    ///
    /// #[mosaik::group_state]
    /// impl Counter {
    ///     pub fn add(&mut self, by: u64) {
    ///         self.0 += by;
    ///     }
    /// }
    ///
    /// # async fn example(network: mosaik::Network) -> anyhow::Result<()> {
    /// let counter = network.join::<Counter>();
    /// counter.when().online().await;
    /// counter.add(5).await?;
    /// # Ok(())
    /// # }
    /// ```
    #[must_use = "the group is left when its last handle is dropped"]
    pub fn join<M: Configure + Default>(&self) -> M::Handle {
        M::join_as(self, self.group_key(), |builder| builder)
    }

    /// Like [`join`](Self::join), as a [client](crate::groups::Client), which holds no state.
    #[must_use]
    pub fn client<M: Connect>(&self) -> ClientOf<M> {
        M::client(self, self.group_key())
    }

    /// Like [`join`](Self::join), as a [reader](crate::groups::GroupReader), which never votes.
    #[must_use = "the group is left when its last handle is dropped"]
    pub fn reader<M: Observe + Default>(&self) -> GroupReaderOf<M> {
        M::reader(self, self.group_key())
    }

    /// Makes this node a [host](crate::shards::Shards::host) of a `#[group_state]` with `shards`, under the
    /// node's [key](Self::group_key).
    #[must_use = "the host stops when its last handle is dropped"]
    pub fn host<M: Sharded>(&self) -> ShardHost {
        self.shards.host::<M>(self.group_key())
    }

    /// Like [`host`](Self::host), as a [client](crate::shards::ShardedClient), which holds no shard.
    #[must_use]
    pub fn sharded_client<M: Sharded>(&self) -> ShardedClientOf<M> {
        self.shards.client::<M>(self.group_key())
    }
}
