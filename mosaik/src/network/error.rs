//! Errors of starting and running a node.

use std::{io, net::SocketAddr, path::PathBuf};

use thiserror::Error;

use crate::{
    discovery, functions, groups, streams,
    transport::{self, BindError},
};

/// The ways from an unguarded network to other machines.
pub(super) const GUARD_ADVICE: &str = "give all nodes a secret (--network-secret-file, `secret(..)`), or an \
    id from `mosaik new-id` as the network's name. --open (MOSAIK_OPEN=true, `open()`) lets anyone in";

/// An error that stops a node or prevents its start. A failed start leaves nothing running.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum Error {
    /// No network was named: call `with_network_id`, or begin with `Network::builder(id)`.
    #[error("the network has no name: call with_network_id")]
    MissingNetworkId,
    /// A secret or key is empty, as when its variable or file has got lost.
    #[error("{setting} is empty, and would keep nobody out: give it at least 16 random bytes")]
    #[non_exhaustive]
    EmptySecret {
        /// The secret or key, in words.
        setting: &'static str,
    },
    /// A setting involves other machines, and the network is [unguarded](crate::guide::networks#who-can-join).
    #[error(
        "the node does not {action}, since anyone could join its network by name: {GUARD_ADVICE}"
    )]
    #[non_exhaustive]
    Unguarded {
        /// What the setting asks for, in words.
        action: String,
    },
    /// The data directory remembers peers on other machines, and the network is
    /// [unguarded](crate::guide::networks#who-can-join). The node would start without them.
    #[error(
        "this node had a peer at {peer}, and would start alone, since it stays on this machine while its \
         network has only a name: give it the secret that it had, or pass --open (MOSAIK_OPEN=true, \
         `open()`). If those peers are gone for good, delete {}", path.display()
    )]
    #[non_exhaustive]
    UnguardedPeers {
        /// The address of one such peer.
        peer: String,
        /// The file that remembers it.
        path: PathBuf,
    },
    /// The node's socket could not be bound.
    #[error(transparent)]
    Bind(#[from] BindError),
    /// Nobody can reach a node at this address: advertise the one that others dial, with its port.
    #[error("{address} cannot be advertised: it needs the address and the port that others dial")]
    Advertised {
        /// The address.
        address: SocketAddr,
    },
    /// The [build id](super::NetworkBuilder::with_build_id) is invalid.
    #[error("the build id cannot be used: {reason}; give a version or the hash of a commit")]
    BuildId {
        /// The reason for refusing it.
        reason: &'static str,
    },
    /// The discovery configuration contradicts itself.
    #[error("discovery: {0}")]
    DiscoveryConfig(#[from] discovery::ConfigBuilderError),
    /// The functions configuration contradicts itself.
    #[error("functions: {0}")]
    FunctionsConfig(#[from] functions::ConfigBuilderError),
    /// The streams configuration contradicts itself.
    #[error("streams: {0}")]
    StreamsConfig(#[from] streams::ConfigBuilderError),
    /// The configuration of groups contradicts itself.
    #[error("groups: {0}")]
    GroupsConfig(#[from] groups::ConfigBuilderError),
    /// Connections cannot work with the values of the transport's configuration.
    #[error("transport: {0}")]
    TransportConfig(#[from] transport::ConfigError),
    /// Discovery could not be started.
    #[error("discovery: {0}")]
    Discovery(#[from] discovery::Error),
    /// The address for metrics cannot be served, most often because another process has it: choose
    /// a free one, or port 0.
    #[cfg(feature = "prometheus")]
    #[error("metrics cannot be served: {0}")]
    Prometheus(String),
    /// The data directory is used by another running node: give each node its own.
    #[error("the data directory {} is used by another node", path.display())]
    DataDirInUse {
        /// The directory.
        path: PathBuf,
    },
    /// The node has run with [`RotatedKeys`](super::RotatedKeys) that it lacks now.
    #[error(
        "this node has run with {flag}, and would admit the replaced key without it: give it that \
         setting again. If it is obsolete, delete its line in {}", path.display()
    )]
    #[non_exhaustive]
    RotationMissing {
        /// The setting, as a flag.
        flag: String,
        /// The file that records it.
        path: PathBuf,
    },

    /// The groups in the data directory cannot be read, or there is no directory for them.
    #[error(transparent)]
    Storage(#[from] crate::groups::StorageError),
    /// A [confidential](super::NetworkBuilder::confidential) node's function has not returned a storage key
    /// within two minutes, or has failed. The data directory was not opened.
    #[error("the storage key could not be fetched")]
    StorageKey(#[source] Box<dyn std::error::Error + Send + Sync>),
    /// The data directory, or a file in it, cannot be used. What was in it is unchanged.
    #[error("{}: {reason}{}", path.display(), advice(reason))]
    DataDir {
        /// The directory or file.
        path: PathBuf,
        /// The operating system's error.
        reason: io::Error,
    },
    /// This node has stopped because another node with the same key started later. It has announced
    /// nothing since. Give each node its own key. A restart does not cause this error: the new run
    /// replaces the previous one.
    #[error("another node with the same key has started later, and has taken this one's place")]
    Superseded,
    /// The node's key cannot be used: its file must hold 64 hex digits, and must not be
    /// world-readable.
    #[error("the node's key in {} cannot be used: {reason}", path.display())]
    Key {
        /// The key's file.
        path: PathBuf,
        /// The reason for refusing the file.
        reason: &'static str,
    },
}

/// Returns advice to append to a data directory error.
fn advice(reason: &io::Error) -> &'static str {
    match reason.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
            "; free some space there, or choose another data directory"
        }
        io::ErrorKind::ReadOnlyFilesystem => {
            "; choose a data directory that this user can write to"
        }
        io::ErrorKind::PermissionDenied => {
            "; give it to this user (chown -R), or choose a data directory that this user can write to"
        }
        io::ErrorKind::AlreadyExists | io::ErrorKind::NotADirectory => {
            "; a file is in the place of a directory"
        }
        _ => "",
    }
}
