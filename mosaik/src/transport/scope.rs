//! Classifies IP addresses by reachability.

use std::net::IpAddr;

/// The scope within which an address reaches this node, widest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum AddressScope {
    Internet,
    Lan,
    Machine,
}

impl AddressScope {
    pub(crate) fn of(ip: IpAddr) -> Self {
        let is_lan = match ip {
            IpAddr::V4(ip) => ip.is_private() || ip.is_link_local(),
            IpAddr::V6(ip) => ip.is_unique_local() || ip.is_unicast_link_local(),
        };
        if ip.is_loopback() {
            Self::Machine
        } else if is_lan {
            Self::Lan
        } else {
            Self::Internet
        }
    }
}
