//! Ends connections that a change of this node's addresses has cut off.
//!
//! A connection migrates only with the side that dialled it. If the accepting side changes its
//! address, the peer keeps sending to the old one until the idle timeout. The accepting side
//! therefore closes the connection as soon as it has a new address, and both redial. Connections
//! that also have a relay path find the new address through the relay.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use iroh::EndpointAddr;

use super::{Transport, close::CloseReason, iroh::machine_addresses};

/// Maximum addresses in the history. Beyond it, those no longer in use are forgotten.
const REMEMBERED: usize = 256;

/// The IP addresses that this node had, each with the number of the change that brought it.
#[derive(Debug, Default)]
struct AddressHistory {
    changes: u64,
    came: BTreeMap<IpAddr, u64>,
    current: BTreeSet<IpAddr>,
}

impl AddressHistory {
    /// Records the current addresses.
    fn update(&mut self, address: &EndpointAddr) {
        let current = address.ip_addrs().map(|address| address.ip().to_canonical());
        self.current = current.filter(|ip| !ip.is_loopback()).collect();
        self.changes += 1;

        if self.came.len() > REMEMBERED {
            self.came.retain(|ip, _| self.current.contains(ip));
        }
        for ip in &self.current {
            self.came.entry(*ip).or_insert(self.changes);
        }
    }

    /// Returns true if the node acquired another address of the same family after `ip`. An address
    /// that vanished without a successor may return, as when a cable is briefly unplugged.
    fn has_successor(&self, ip: IpAddr) -> bool {
        let came = self.came.get(&ip).copied().unwrap_or_default();
        self.current
            .iter()
            .any(|other| other.is_ipv4() == ip.is_ipv4() && self.came.get(other) > Some(&came))
    }
}

/// Ends links that were cut off, whenever the node's addresses change.
pub(super) async fn follow_address_changes(transport: Transport) {
    let mut address = transport.addr();
    let mut history = AddressHistory::default();
    history.update(&address.borrow_and_update());

    while address.changed().await.is_ok() {
        history.update(&address.borrow_and_update());
        // The endpoint does not report all of the machine's addresses.
        let present = machine_addresses().await;
        for link in transport.links() {
            let is_cut_off = |ip| !present.contains(&ip) && history.has_successor(ip);
            if link.accepted_at().is_some_and(is_cut_off) {
                tracing::debug!(
                    peer = %link.peer().fmt_short(),
                    "closing a link: this node no longer has the address that the peer dialled"
                );
                link.close(CloseReason::UnexpectedClose);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use iroh::SecretKey;

    use super::*;

    #[test]
    fn an_address_has_a_successor_once_a_later_one_has_come() {
        let mut history = AddressHistory::default();
        let mut succeeded = |ips: &[&str]| {
            let id = SecretKey::from_bytes(&[1; 32]).public();
            let ips = ips.iter().map(|ip| (ip.parse::<IpAddr>().unwrap(), 7).into());
            history.update(&ips.fold(EndpointAddr::new(id), EndpointAddr::with_ip_addr));
            ["10.0.0.1", "10.0.0.2", "fd00::1"].map(|ip| history.has_successor(ip.parse().unwrap()))
        };
        assert_eq!(succeeded(&["10.0.0.1", "10.0.0.2", "fd00::1"]), [false, false, false]);
        // A cable is out for a moment, and another interface stays.
        assert_eq!(succeeded(&["10.0.0.2"]), [false, false, false]);
        assert_eq!(succeeded(&["10.0.0.1", "10.0.0.2"]), [false, false, false]);
        assert_eq!(succeeded(&["10.0.0.2", "10.0.0.3"]), [true, true, false]);
        assert_eq!(succeeded(&["10.0.0.2", "10.0.0.3", "fd00::2"]), [true, true, true]);
    }
}
