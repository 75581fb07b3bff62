//! Hostile peers: raw QUIC and TCP clients, and nodes that speak the protocol and lie.
//!
//! Nothing here uses mosaik's own encoders: the wire format is written a second time, from its
//! description, so that an attack can say what no honest node would.

mod attacks;
mod campaign;
mod files;
mod node;
mod pair;
mod peer;
mod tcp;
mod wire;

pub use attacks::{Attack, Victim};
pub use campaign::{Outcome, Scale, measure, withstand};
pub use files::HostileFiles;
pub use node::{Carrier, attacked, honest};
pub use peer::{Attacker, Session};
