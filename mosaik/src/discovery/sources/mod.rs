//! The sources of a node's first peers. All run concurrently and never stop. Their results are
//! combined, so an isolated or hostile source cannot hide the rest.

mod bootstrap;
#[cfg(feature = "dht")]
mod dht;
mod local;
#[cfg(feature = "mdns")]
mod mdns;
mod remembered;

use futures::future::BoxFuture;

pub(super) use bootstrap::BootstrapSource;
#[cfg(feature = "dht")]
pub(super) use dht::DhtSource;
#[cfg(all(feature = "dht", any(test, feature = "fuzzing")))]
pub(super) use dht::fuzzing as dht_records;
#[cfg(all(feature = "dht", test))]
pub(super) use dht::{DhtError, StoredValue};
#[cfg(any(test, feature = "fuzzing"))]
pub(super) use local::peer_of_entry;
pub(super) use local::{LocalDirectory, LocalSource};
#[cfg(feature = "mdns")]
pub(super) use mdns::MdnsSource;
#[cfg(all(feature = "mdns", any(test, feature = "fuzzing")))]
pub(super) use mdns::fuzzing as mdns_packets;
pub(super) use remembered::{PeersFile, RememberedSource};

#[cfg(feature = "cli")]
pub(crate) use self::{dht::probe_dht, mdns::probe_multicast};
use super::reach::PeerConnector;

/// One way of finding peers, and of being found.
pub(super) trait PeerSource: Send + 'static {
    /// Returns the name of the source's task.
    fn name(&self) -> &'static str;

    /// Finds peers and reports them to [`PeerConnector`] until the future is dropped.
    fn run(self: Box<Self>, reach: PeerConnector) -> BoxFuture<'static, ()>;
}
