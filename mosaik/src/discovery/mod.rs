//! Peer discovery: records, the catalog that holds them, and the protocols that spread them.
//!
//! Every node signs a record, its [`PeerEntry`], with its addresses and what it offers. Records
//! spread by gossip and catalog syncs, so that the [`Catalog`]s of all nodes converge. A peer
//! leaves the catalog when it announces its departure or is silent for `purge_after`.
//!
//! A first peer is found in the local directory of the machine, by multicast DNS, through the
//! Mainline DHT, by a bootstrap node or among the peers of the previous run; see [`Config`].

mod admission;
mod beat;
pub(crate) mod beyond_loopback;
mod bootstrap;
mod catalog;
mod config;
pub(crate) mod credential;
mod derived;
mod description;
mod entry;
mod error;
mod event;
#[cfg(any(test, feature = "fuzzing"))]
pub(crate) mod fuzzing;
mod gate;
mod gossip;
mod handle;
mod incarnation;
mod label;
mod meter;
mod node_ticket;
mod peer_info;
mod purged;
mod reach;
mod refusal;
mod request;
pub(crate) mod roles;
mod rtt;
pub(crate) mod samples;
mod search;
mod shared;
mod skew;
mod sources;
mod start;
mod sync;
#[cfg(test)]
mod tests;
mod ticket_refusals;
mod version;
mod worker;

pub(crate) use admission::HelloSections;
pub use bootstrap::{Bootstrap, BootstrapError, BootstrapHost};
pub use catalog::Catalog;
pub(crate) use catalog::{PeerDelta, PeerDeltas};
pub use config::{Config, ConfigBuilder, ConfigBuilderError};
pub use description::Description;
pub use entry::{PeerEntry, SignedPeerEntry};
pub use error::Error;
pub use event::Event;
pub(crate) use gate::CatalogGate;
pub use handle::Discovery;
pub(crate) use label::FAILURE_DOMAIN;
pub use label::Label;
pub use node_ticket::{NodeTicket, NodeTicketError};
pub use peer_info::PeerInfo;
pub use refusal::{Refusal, Refusals};
pub(crate) use roles::{MAX_ROLES, Roles};
pub(crate) use search::{ExpectedPeer, SEARCH_LIMIT};
pub use skew::ClockSkew;
#[cfg(feature = "cli")]
pub(crate) use sources::{probe_dht, probe_multicast};
pub(crate) use start::{DiscoveryParts, SourceOptions, start};
pub(crate) use ticket_refusals::TicketRefusals;
pub use version::PeerEntryVersion;
