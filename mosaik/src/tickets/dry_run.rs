//! A validator that only reports whom it would refuse.

use std::borrow::Cow;

use super::{Expiration, InvalidTicket, TicketClass, TicketValidator};
use crate::{discovery::PeerEntry, id::UniqueId};

/// Admits every peer, and reports those that the validator would refuse.
///
/// A node with it works with nodes that lack the validator, and with those that require it. So a stream,
/// function, group or collection
/// [begins to require tickets](crate::guide::operating#beginning-to-require-tickets) in two rollouts.
///
/// As the first validator of `admit_clients`, it admits nobody without the key. A trust zone has the same
/// ids with it as with the validator itself, and enforces a requirement unless all its alternatives are dry
/// runs.
///
/// ```no_run
/// # fn example(network: mosaik::Network, key: mosaik::tickets::SharedKey) -> anyhow::Result<()> {
/// use mosaik::tickets::DryRun;
///
/// let producer = network.streams().producer::<String>().require_ticket(DryRun(key)).build()?;
/// # Ok(()) }
/// ```
#[derive(Clone, derive_more::Debug)]
pub struct DryRun<V>(#[debug(skip)] pub V);

impl<V: TicketValidator> TicketValidator for DryRun<V> {
    fn class(&self) -> TicketClass {
        self.0.class()
    }

    fn signature(&self) -> UniqueId {
        self.0.signature()
    }

    fn validate(&self, ticket: &[u8], peer: &PeerEntry) -> Result<Expiration, InvalidTicket> {
        self.0.validate(ticket, peer)
    }

    fn reason(&self, ticket: &[u8], peer: &PeerEntry) -> &'static str {
        self.0.reason(ticket, peer)
    }

    fn fault(&self) -> Option<&'static str> {
        self.0.fault()
    }

    fn alternatives(&self) -> Option<&[std::sync::Arc<dyn TicketValidator>]> {
        self.0.alternatives()
    }

    fn __is_dry_run(&self) -> bool {
        true
    }

    fn name(&self) -> Cow<'_, str> {
        self.0.name()
    }
}
