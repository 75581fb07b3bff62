//! Endpoint options and their translation to iroh's configuration.

use std::{collections::BTreeSet, net::SocketAddr, sync::Arc, time::Duration};

use iroh::{
    NetReportConfig, RelayMode, SecretKey,
    endpoint::{self, IdleTimeout, PortmapperConfig, QuicTransportConfig, VarInt, presets},
};
use noq::rustls::{NamedGroup, crypto::CryptoProvider};

use super::{
    address_server::AddressServer,
    sockets::{BindError, Socket},
};
use crate::{
    system::tls::TlsRoots,
    transport::{
        config::Config,
        connection::{FlowLimits, LaneKind},
    },
};

/// Maximum unacknowledged bytes on one connection. Beyond it the writes of every stream wait, so it
/// is larger than any stream window.
const SEND_WINDOW: u64 = 16 * 1024 * 1024;
/// The first estimate of a round trip; iroh's 333 ms makes a lost first packet cost a second.
const INITIAL_RTT: Duration = Duration::from_millis(100);
/// The cap on the keep-alive interval: iroh keeps each path alive at least this often.
const SLOWEST_KEEP_ALIVE: Duration = Duration::from_secs(5);

/// The options for binding an endpoint.
#[derive(Clone, Debug)]
pub(crate) struct EndpointOptions {
    pub(crate) secret_key: SecretKey,
    /// Empty: all interfaces, a random port.
    pub(crate) bind: BTreeSet<SocketAddr>,
    /// Addresses under which others reach this node beside those it finds itself.
    pub(crate) advertise: BTreeSet<SocketAddr>,
    pub(crate) internet: Internet,
    /// True if the node also listens on TCP, and dials side lanes there.
    pub(crate) tcp_lanes: bool,
}

/// The internet services that a node uses.
#[derive(Clone, Debug)]
pub(crate) enum Internet {
    /// None.
    Unused,
    Used {
        relays: RelayMode,
        address_services: AddressServices,
        /// These replace iroh's address servers.
        address_servers: Vec<AddressServer>,
        tls_roots: TlsRoots,
    },
}

/// The servers, if any, where a node publishes its address and looks up peers by id.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum AddressServices {
    /// The servers given to
    /// [`with_address_server`](crate::network::NetworkBuilder::with_address_server), else iroh's:
    /// `dns.iroh.link`. A node without relays does not use iroh's, because it publishes only its
    /// relay there.
    #[default]
    Default,
    /// None: nodes are found by discovery alone.
    Disabled,
}

/// Creates an iroh endpoint builder for these options and sockets.
pub(super) fn builder(
    options: &EndpointOptions,
    sockets: &[Socket],
    config: &Config,
) -> Result<endpoint::Builder, BindError> {
    let mut builder = with_internet(&options.internet);
    if !sockets.is_empty() {
        builder = builder.clear_ip_transports();
    }
    for socket in sockets {
        let bound = builder.bind_addr_with_opts(socket.address, socket.options());
        builder = bound.map_err(|error| BindError::InvalidAddress {
            addr: socket.address,
            reason: format!("{error:#}"),
        })?;
    }

    let advertised = options.advertise.iter().copied();
    Ok(advertised
        .fold(builder, endpoint::Builder::external_addr)
        .secret_key(options.secret_key.clone())
        .crypto_provider(crypto_provider())
        .transport_config(quic_config(config, LaneKind::Control))
        .alpns(LaneKind::ALL.iter().map(|lane| lane.alpn().to_vec()).collect()))
}

/// Returns iroh's provider, without post-quantum key exchanges.
///
/// A listener chooses a lane's windows, and recognises a request for its id, by the first packet. So the
/// TLS hello must fit in it. A post-quantum key does not, and iroh would send one as soon as any crate of
/// the program has turned on its default features.
pub(super) fn crypto_provider() -> Arc<CryptoProvider> {
    let mut provider = Arc::unwrap_or_clone(iroh::tls::default_provider());
    let classical = [NamedGroup::X25519, NamedGroup::secp256r1, NamedGroup::secp384r1];
    provider.kx_groups.retain(|group| classical.contains(&group.name()));
    Arc::new(provider)
}

fn with_internet(internet: &Internet) -> endpoint::Builder {
    match internet {
        Internet::Unused => endpoint::Endpoint::builder(presets::Minimal)
            .relay_mode(RelayMode::Disabled)
            .portmapper_config(PortmapperConfig::Disabled)
            .net_report_config(NetReportConfig::minimal()),
        Internet::Used { relays, address_services, address_servers, tls_roots } => {
            let mut builder = endpoint::Endpoint::builder(presets::N0)
                .relay_mode(relays.clone())
                .ca_tls_config(tls_roots.config());
            if let Some(proxy) = super::relays::proxy_from_env(relays) {
                builder = builder.proxy_url(proxy);
            }

            match (address_services, &address_servers[..], relays) {
                (AddressServices::Default, [], RelayMode::Disabled)
                | (AddressServices::Disabled, ..) => builder.clear_address_lookup(),
                (AddressServices::Default, [], _) => builder,
                (AddressServices::Default, own, _) => own
                    .iter()
                    .fold(builder.clear_address_lookup(), |builder, own| own.add_to(builder)),
            }
        }
    }
}

/// The initial QUIC configuration of a lane. The limits are raised as the peer authenticates.
pub(super) fn quic_config(config: &Config, lane: LaneKind) -> QuicTransportConfig {
    let stranger = FlowLimits::UNADMITTED;
    // A time-out beyond QUIC's range (146 years in ms) means none.
    let idle = IdleTimeout::try_from(config.idle_timeout).ok();
    let keep_alive = config.keep_alive.min(SLOWEST_KEEP_ALIVE);

    // No `ack_frequency_config`: noq 1.7 writes that frame without checking the space, and panics.
    QuicTransportConfig::builder()
        .max_concurrent_bidi_streams(VarInt::from_u32(stranger.bi_streams))
        .max_concurrent_uni_streams(VarInt::from_u32(stranger.uni_streams))
        .receive_window(super::connection::receive_window(stranger))
        .stream_receive_window(VarInt::from_u32(lane.stream_window()))
        .send_window(SEND_WINDOW)
        .max_idle_timeout(idle)
        .keep_alive_interval(keep_alive)
        .default_path_keep_alive_interval(keep_alive)
        .initial_rtt(INITIAL_RTT)
        .datagram_receive_buffer_size(None)
        .build()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The `Debug` text of iroh's builder.
    fn debug_text(relays: RelayMode, address_services: AddressServices, own: &[&str]) -> String {
        let address_servers = own.iter().map(|server| server.parse().unwrap()).collect();
        format!(
            "{:?}",
            with_internet(&Internet::Used {
                relays,
                address_services,
                address_servers,
                tls_roots: TlsRoots::default()
            })
        )
    }

    #[test]
    fn relays_and_address_services_are_chosen_apart() {
        let own = || RelayMode::custom(["https://relay.example.org".parse().unwrap()]);
        let asks = |text: &str| text.contains("Pkarr") || text.contains("DnsAddressLookup");
        let relays = |text: &str| text.contains("https://");
        for (mode, services, expected) in [
            (RelayMode::Default, AddressServices::Default, (true, true)),
            (RelayMode::Default, AddressServices::Disabled, (true, false)),
            (own(), AddressServices::Default, (true, true)),
            (own(), AddressServices::Disabled, (true, false)),
            (RelayMode::Disabled, AddressServices::Default, (false, false)),
            (RelayMode::Disabled, AddressServices::Disabled, (false, false)),
        ] {
            let text = debug_text(mode, services, &[]);
            assert_eq!((relays(&text), asks(&text)), expected, "{text}");
        }
        let text = debug_text(
            RelayMode::Disabled,
            AddressServices::Default,
            &["http://own.example/pkarr"],
        );
        assert!(asks(&text) && !text.contains("iroh.link"), "{text}");
        let text = debug_text(
            RelayMode::Default,
            AddressServices::Disabled,
            &["http://own.example/pkarr"],
        );
        assert!(!asks(&text), "{text}");
        let offline = format!("{:?}", with_internet(&Internet::Unused));
        assert!(!asks(&offline) && !relays(&offline), "{offline}");
    }
}
