//! Chooses the sockets that an endpoint binds, and the routing of datagrams among them.
//!
//! A reply leaves by the socket whose address received the original datagram. Any other datagram
//! leaves by the socket whose subnet contains its destination, else by the family's default socket.
//! Each socket therefore needs its own IP address; a different port is not enough.

use std::{
    collections::BTreeSet,
    net::{IpAddr, SocketAddr},
};

use iroh::endpoint::BindOpts;
use netwatch::interfaces;

/// A network that this machine is on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Subnet {
    /// The machine's own address there.
    address: IpAddr,
    prefix: u8,
    has_default_route: bool,
}

impl Subnet {
    fn contains(&self, address: IpAddr) -> bool {
        let differ = |one: u128, other: u128, bits: u8| {
            let host = u32::from(bits.saturating_sub(self.prefix));
            (one ^ other).checked_shr(host).unwrap_or(0) != 0
        };
        match (self.address, address) {
            (IpAddr::V4(own), IpAddr::V4(other)) => {
                !differ(own.to_bits().into(), other.to_bits().into(), 32)
            }
            (IpAddr::V6(own), IpAddr::V6(other)) => !differ(own.to_bits(), other.to_bits(), 128),
            _ => false,
        }
    }
}

/// A socket that is to be bound.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Socket {
    pub(super) address: SocketAddr,
    /// Length of its subnet's prefix; 0 if it is the only one of its family.
    prefix: u8,
    is_default: bool,
}

impl Socket {
    pub(super) fn options(&self) -> BindOpts {
        BindOpts::default().set_prefix_len(self.prefix).set_is_default_route(self.is_default)
    }
}

/// The sockets for these addresses, in the order in which iroh takes them: the default of a family
/// is its last.
pub(super) async fn sockets(addresses: &BTreeSet<SocketAddr>) -> Result<Vec<Socket>, BindError> {
    let [v4, v6] = [SocketAddr::is_ipv4, SocketAddr::is_ipv6]
        .map(|is_of| addresses.iter().copied().filter(is_of).collect::<Vec<_>>());
    let subnets = if v4.len().max(v6.len()) > 1 { subnets().await } else { Vec::new() };
    let mut sockets = of_family(&v4, &subnets)?;
    sockets.extend(of_family(&v6, &subnets)?);
    Ok(sockets)
}

/// The addresses of all interfaces of this machine.
pub(in crate::transport) async fn machine_addresses() -> BTreeSet<IpAddr> {
    subnets().await.into_iter().map(|subnet| subnet.address.to_canonical()).collect()
}

async fn subnets() -> Vec<Subnet> {
    let state = interfaces::State::new().await;
    let with_default = state.default_route_interface.as_deref();

    let mut subnets = Vec::new();
    for interface in state.interfaces.values() {
        let has_default_route = with_default == Some(interface.name());
        for net in interface.addrs() {
            let prefix = match net {
                interfaces::IpNet::V4(net) => net.prefix_len(),
                interfaces::IpNet::V6 { net, .. } => net.prefix_len(),
            };
            subnets.push(Subnet { address: net.addr(), prefix, has_default_route });
        }
    }
    subnets
}

fn of_family(addresses: &[SocketAddr], subnets: &[Subnet]) -> Result<Vec<Socket>, BindError> {
    if let [address] = addresses {
        return Ok(vec![Socket { address: *address, prefix: 0, is_default: true }]);
    }

    let mut seen = BTreeSet::new();
    let mut sockets = Vec::with_capacity(addresses.len());
    for address in addresses {
        let refuse = |reason: &str| {
            Err(BindError::InvalidAddress { addr: *address, reason: reason.to_owned() })
        };
        if address.ip().is_unspecified() {
            return refuse("it stands for all addresses: name it alone, or each address by itself");
        }
        if !seen.insert(address.ip()) {
            return refuse("a node listens at one port of an address, and another one is named");
        }
        sockets.push(socket(*address, subnets));
    }

    // Prefer a non-loopback socket as the default: loopback reaches no other machine.
    let rank = |socket: &Socket| (socket.is_default, !socket.address.ip().is_loopback());
    sockets.sort_by_key(rank);
    let last = sockets.len().saturating_sub(1);
    for (index, socket) in sockets.iter_mut().enumerate() {
        socket.is_default = index == last;
    }
    Ok(sockets)
}

/// Describes one of several sockets. It is the default if its subnet has the default route.
fn socket(address: SocketAddr, subnets: &[Subnet]) -> Socket {
    let own = subnets.iter().filter(|subnet| subnet.contains(address.ip()));
    let subnet = own.max_by_key(|subnet| (subnet.address == address.ip(), subnet.prefix));
    let host = if address.is_ipv4() { 32 } else { 128 };
    Socket {
        address,
        // A prefix of 0 would capture the other sockets' traffic.
        prefix: subnet.map_or(host, |subnet| subnet.prefix.max(1)),
        is_default: subnet.is_some_and(|subnet| subnet.has_default_route),
    }
}

/// The node's socket could not be bound. Nothing was started.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum BindError {
    /// The address is not one that can be bound.
    #[error("{addr} cannot be bound: {reason}")]
    InvalidAddress {
        /// The address that was asked for.
        addr: SocketAddr,
        /// The reason that it cannot be bound.
        reason: String,
    },
    /// The operating system refused: most often the port is in use, or the address is not local.
    #[error("the node's socket could not be bound: {0}")]
    Bind(String),
}

#[cfg(test)]
mod tests {
    use super::*;

    fn subnet(address: &str, prefix: u8, has_default_route: bool) -> Subnet {
        Subnet { address: address.parse().unwrap(), prefix, has_default_route }
    }

    fn machine() -> [Subnet; 5] {
        [
            subnet("127.0.0.1", 8, false),
            subnet("192.0.2.7", 24, true),
            subnet("198.51.100.7", 25, false),
            subnet("::1", 128, false),
            subnet("2001:db8::7", 64, true),
        ]
    }

    fn choose(addresses: &[&str]) -> Result<Vec<(String, u8, bool)>, BindError> {
        let addresses: Vec<SocketAddr> =
            addresses.iter().map(|text| text.parse().unwrap()).collect();
        let sockets = of_family(&addresses, &machine())?;
        let reported =
            |socket: Socket| (socket.address.to_string(), socket.prefix, socket.is_default);
        Ok(sockets.into_iter().map(reported).collect())
    }

    #[test]
    fn each_socket_serves_its_subnet_and_one_the_rest() {
        let sockets = choose(&["127.0.0.1:1", "192.0.2.7:1", "198.51.100.7:2"]).unwrap();
        let expected = [
            ("127.0.0.1:1".to_owned(), 8, false),
            ("198.51.100.7:2".to_owned(), 25, false),
            ("192.0.2.7:1".to_owned(), 24, true),
        ];
        assert_eq!(sockets, expected);
        let sockets = choose(&["[::1]:1", "[2001:db8::7]:1"]).unwrap();
        let expected =
            [("[::1]:1".to_owned(), 128, false), ("[2001:db8::7]:1".to_owned(), 64, true)];
        assert_eq!(sockets, expected);
    }

    #[test]
    fn without_a_default_route_loopback_is_not_the_default() {
        let sockets = choose(&["198.51.100.7:1", "127.0.0.2:1"]).unwrap();
        let expected =
            [("127.0.0.2:1".to_owned(), 8, false), ("198.51.100.7:1".to_owned(), 25, true)];
        assert_eq!(sockets, expected);
    }

    #[test]
    fn single_address_may_use_all_handshakes() {
        assert_eq!(choose(&["0.0.0.0:5"]).unwrap(), [("0.0.0.0:5".to_owned(), 0, true)]);
    }

    #[test]
    fn ambiguous_input_is_refused() {
        let refused = |addresses: &[&str], named: &str| {
            let Err(error) = choose(addresses) else { panic!("{addresses:?} are taken") };
            assert!(error.to_string().starts_with(named), "{error}");
        };
        refused(&["127.0.0.1:1", "127.0.0.1:2"], "127.0.0.1:2 cannot be bound");
        refused(&["0.0.0.0:1", "127.0.0.1:2"], "0.0.0.0:1 cannot be bound");
    }
}
