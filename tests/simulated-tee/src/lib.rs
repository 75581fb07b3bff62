//! Simulated confidential machines. Their reports have the form of real ones, and are signed by keys
//! that everybody can compute: they prove nothing.
//!
//! Each machine stands behind [`ConfigFs`], as the Linux kernel does with a real one. Its authority takes the
//! place of the manufacturer's. Everything follows from fixed texts, so that all programs have the same
//! authorities.

#![allow(clippy::unwrap_used, reason = "all that is encoded here is made here")]

mod authority;
pub mod cca;
mod kernel;
pub mod snp;
pub mod tdx;

use std::time::Duration;

use mosaik::{
    Network,
    discovery::PeerEntry,
    tee::{ConfigFs, Endorsements, Platform, Tee},
    testing::simulate,
    tickets::{Ticket, TicketValidator},
};

pub use authority::Validity;

/// A machine that makes reports about itself. Its `Default` passes [`validator`](Self::validator); tests
/// change its fields to make it fail.
pub trait SimulatedMachine: Default + Send + Sync + 'static {
    /// The platform that it imitates.
    const PLATFORM: Platform;
    /// The validator of that platform.
    type Validator: TicketValidator + Clone;

    /// Returns a validator that trusts the simulated authority and requires the default machine.
    fn validator() -> Self::Validator;

    /// Makes a report with these data.
    fn report(&self, data: &[u8; 64]) -> Vec<u8>;

    /// Returns the certificate table of its host.
    fn certificates(&self) -> Vec<u8> {
        Vec::new()
    }

    /// Returns the endorsements that its operator supplies.
    fn endorsements(&self) -> Endorsements {
        Endorsements::new()
    }

    /// Returns its kernel's interface.
    fn configfs(self) -> ConfigFs {
        ConfigFs::with_files("/simulated", kernel::Kernel::new(self))
    }

    /// Makes a node run on this machine.
    fn host(self, node: &Network) -> Tee {
        let tee = node.tee();
        tee.set_endorsements(self.endorsements());
        tee.set_evidence_source(self.configfs());
        tee
    }

    /// Returns a peer on this machine and its ticket, issued at the first moment of a simulation. Runs a
    /// runtime of its own.
    fn peer(self, lifetime: Duration) -> (PeerEntry, Ticket) {
        simulate(0, async |simulation| {
            let node = simulation.builder().build().await.unwrap();
            let ticket = self.host(&node).with_lifetime(lifetime).ticket().await.unwrap();
            (PeerEntry::new(*node.network_id(), node.local().id()), ticket)
        })
    }
}

/// Bytes that follow from a text, as many as are asked for.
fn bytes_of<const N: usize>(text: &str) -> [u8; N] {
    let mut bytes = [0; N];
    for (number, part) in bytes.chunks_mut(32).enumerate() {
        let digest = mosaik::UniqueId::from(format!("simulated tee {text} {number}").as_str());
        part.copy_from_slice(&digest.as_bytes()[..part.len()]);
    }
    bytes
}
