//! The sockets of multicast DNS, one for each version of IP.

use std::{
    collections::BTreeSet,
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
};

use socket2::{Domain, Protocol, SockRef, Socket, Type};
use tokio::net::UdpSocket;

const PORT: u16 = 5353;
const GROUP_V4: Ipv4Addr = Ipv4Addr::new(224, 0, 0, 251);
const GROUP_V6: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 0xfb);

/// The IPv4 and IPv6 sockets, of which at least one is open.
#[derive(Debug)]
pub(super) struct Sockets {
    v4: Option<UdpSocket>,
    v6: Option<UdpSocket>,
}

impl Sockets {
    /// Opens a socket for each available IP version. Other programs may share the port.
    pub(super) fn open() -> io::Result<Self> {
        let v4 = open(Domain::IPV4, (Ipv4Addr::UNSPECIFIED, PORT).into());
        let v6 = open(Domain::IPV6, (Ipv6Addr::UNSPECIFIED, PORT).into());
        match (v4, v6) {
            (Err(error), Err(_)) => Err(error),
            (v4, v6) => Ok(Self { v4: v4.ok(), v6: v6.ok() }),
        }
    }

    /// Joins the multicast group on the interfaces with these addresses and on the default ones.
    /// Returns true if any was newly joined: a join fails on an interface that is down, gone or
    /// already joined.
    pub(super) fn join(&self, lan: &BTreeSet<IpAddr>) -> bool {
        let mut is_news = false;
        if let Some(v4) = &self.v4 {
            for address in v4_of(lan).chain([Ipv4Addr::UNSPECIFIED]) {
                is_news |= v4.join_multicast_v4(GROUP_V4, address).is_ok();
            }
        }
        if let Some(v6) = &self.v6 {
            is_news |= v6.join_multicast_v6(&GROUP_V6, 0).is_ok();
        }
        is_news
    }

    /// Waits for a packet. Cancel safe.
    pub(super) async fn receive(&self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            let socket = tokio::select! {
                socket = readable(self.v4.as_ref()) => socket?,
                socket = readable(self.v6.as_ref()) => socket?,
            };
            match socket.try_recv_from(buffer) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                received => return received.map(|(length, _)| length),
            }
        }
    }

    /// Sends a packet to the LANs of these addresses, skipping those that are unreachable.
    pub(super) async fn send(&self, packet: &[u8], lan: &BTreeSet<IpAddr>) {
        if let Some(v4) = &self.v4 {
            for address in v4_of(lan) {
                if SockRef::from(v4).set_multicast_if_v4(&address).is_ok() {
                    log(v4.send_to(packet, (GROUP_V4, PORT)).await, address.into());
                }
            }
        }

        if let Some(v6) = &self.v6
            && let Some(address) = lan.iter().find(|address| address.is_ipv6())
        {
            log(v6.send_to(packet, (GROUP_V6, PORT)).await, *address);
        }
    }
}

fn v4_of(lan: &BTreeSet<IpAddr>) -> impl Iterator<Item = Ipv4Addr> {
    lan.iter().filter_map(|address| match address {
        IpAddr::V4(address) => Some(*address),
        IpAddr::V6(_) => None,
    })
}

fn log(sent: io::Result<usize>, by: IpAddr) {
    if let Err(error) = sent {
        tracing::debug!(%by, %error, "nothing was sent by multicast");
    }
}

async fn readable(socket: Option<&UdpSocket>) -> io::Result<&UdpSocket> {
    match socket {
        Some(socket) => socket.readable().await.map(|()| socket),
        None => std::future::pending().await,
    }
}

fn open(domain: Domain, address: SocketAddr) -> io::Result<UdpSocket> {
    let socket = Socket::new(domain, Type::DGRAM, Some(Protocol::UDP))?;
    socket.set_reuse_address(true)?;
    // Some programs on this port set only `SO_REUSEADDR`, and some set both options.
    #[cfg(unix)]
    socket.set_reuse_port(true)?;

    if domain == Domain::IPV6 {
        socket.set_only_v6(true)?;
        socket.set_multicast_loop_v6(true)?;
        socket.set_multicast_hops_v6(255)?;
    } else {
        socket.set_multicast_loop_v4(true)?;
        socket.set_multicast_ttl_v4(255)?;
    }

    socket.bind(&address.into())?;
    socket.set_nonblocking(true)?;
    UdpSocket::from_std(socket.into())
}
