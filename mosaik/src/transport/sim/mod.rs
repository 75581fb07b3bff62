//! The backend for tests and for the loopback link: an in-memory network in tokio's (paused) time.
//!
//! To upper layers, connections behave like QUIC's. Streams are ordered and flow-controlled. Data
//! arrives after its direction's latency, drawn from a seed, plus jitter, queueing for bandwidth,
//! and retransmission delays. These delay the whole stream but no other stream. A cut direction
//! delivers nothing; data in flight is retransmitted when it heals. An end that receives nothing
//! for the idle timeout closes silently, and the other end follows after another idle timeout. The
//! peer of a crashed node times out in the same way.
//!
//! Not modelled: congestion control, acknowledgements and keep-alives as traffic (a cut way back
//! does not slow a sender down until its connection ends), stateless resets, migration.

mod connection;
mod endpoint;
mod faults;
mod net;
mod path;
mod pipe;
mod quality;
mod queue;
#[cfg(test)]
mod tests;
mod traffic;

pub(super) use connection::SimConnection;
pub(super) use endpoint::SimEndpoint;
pub(crate) use net::{SimConfig, SimNet};
pub(super) use pipe::{SimRecvStream, SimSendStream};
pub use quality::LinkQuality;
pub use traffic::Traffic;
