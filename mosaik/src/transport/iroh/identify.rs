//! Learns the id of the node at an address. Iroh dials only ids that it knows.
//!
//! The request is the start of a QUIC handshake that offers the network's [`IdProtocol`] beside the control
//! lane's. The response is the node's certificate, after which the handshake is abandoned. It proves nothing:
//! the dial that follows does.

use std::{
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    sync::{Arc, OnceLock},
    time::Duration,
};

use futures::{StreamExt, future::OptionFuture, stream::FuturesUnordered};
use noq::{
    crypto::rustls::QuicClientConfig,
    rustls::{
        self, DigitallySignedStruct, SignatureScheme,
        client::{
            ResolvesClientCert,
            danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        },
        pki_types::{CertificateDer, ServerName, UnixTime},
        sign::CertifiedKey,
    },
};
use tokio::time::{Instant, sleep};

use super::{IrohIncoming, options::crypto_provider};
use crate::{
    id::{NetworkId, PeerId},
    transport::connection::LaneKind,
};

/// The ALPN protocol that marks a request for the id of a node of one network.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::transport) struct IdProtocol(Vec<u8>);

impl IdProtocol {
    const PREFIX: &[u8] = b"mosaik/id/";

    fn of(network: &NetworkId) -> Self {
        Self(
            [
                Self::PREFIX,
                &blake3::derive_key("mosaik 2026-12 id request", network.as_bytes())[..16],
            ]
            .concat(),
        )
    }

    pub(super) fn from_alpn(alpn: &[u8]) -> Option<Self> {
        alpn.starts_with(Self::PREFIX).then(|| Self(alpn.to_vec()))
    }
}

/// Sends a node's requests for ids, and recognises those that it receives.
#[derive(Debug)]
pub(in crate::transport) struct IdRequests {
    protocol: IdProtocol,
    /// A further ALPN protocol, by which the node knows its requests to its own address.
    own_mark: Vec<u8>,
    first_received: OnceLock<Instant>,
}

impl IdRequests {
    pub(in crate::transport) fn new(network: &NetworkId, node: &PeerId, start: u64) -> Self {
        let run = blake3::keyed_hash(node.as_bytes(), &start.to_le_bytes());
        Self {
            protocol: IdProtocol::of(network),
            own_mark: [b"mosaik/run/", &run.as_bytes()[..8]].concat(),
            first_received: OnceLock::new(),
        }
    }

    /// Returns true if a request is from this network, and records the first from another node.
    pub(in crate::transport) fn receive(&self, request: &IrohIncoming) -> bool {
        let is_of_network = request.id_protocol().as_ref() == Some(&self.protocol);
        if is_of_network && !request.offers(&self.own_mark) {
            self.first_received.get_or_init(Instant::now);
        }
        is_of_network
    }

    pub(in crate::transport) fn first_received(&self) -> Option<Instant> {
        self.first_received.get().copied()
    }

    /// Sends a request from a socket of its own, and another after each `interval`, because QUIC
    /// repeats a packet only after seconds. The caller applies the timeout.
    pub(in crate::transport) async fn send(
        &self,
        address: SocketAddr,
        interval: Option<Duration>,
    ) -> io::Result<PeerId> {
        let reader = Arc::new(CertificateReader::default());
        let mut tls = rustls::ClientConfig::builder_with_provider(crypto_provider())
            .with_protocol_versions(&[&rustls::version::TLS13])
            .map_err(io::Error::other)?
            .dangerous()
            .with_custom_certificate_verifier(reader.clone())
            .with_client_cert_resolver(reader.clone());
        tls.alpn_protocols =
            vec![self.protocol.0.clone(), self.own_mark.clone(), LaneKind::Control.alpn().to_vec()];
        tls.enable_sni = false;
        let config = noq::ClientConfig::new(Arc::new(
            QuicClientConfig::try_from(tls).map_err(io::Error::other)?,
        ));

        let local = match address.ip() {
            ip if ip.is_loopback() => ip,
            IpAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
            IpAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
        };
        let endpoint = noq::Endpoint::client((local, 0).into())?;

        let mut handshakes = FuturesUnordered::new();
        let ended = loop {
            let handshake = endpoint.connect_with(config.clone(), address, "mosaik.invalid");
            handshakes.push(handshake.map_err(io::Error::other)?);
            tokio::select! {
                biased;
                Some(ended) = handshakes.next() => break ended,
                Some(()) = OptionFuture::from(interval.map(sleep)) => {}
            }
        };

        reader.0.get().copied().ok_or_else(|| {
            ended.map_or_else(io::Error::other, |_| io::ErrorKind::InvalidData.into())
        })
    }
}

/// Keeps the key of the server's certificate, and accepts none.
#[derive(Debug, Default)]
struct CertificateReader(OnceLock<PeerId>);

const ABANDONED: rustls::Error =
    rustls::Error::InvalidCertificate(rustls::CertificateError::UnknownIssuer);

impl ServerCertVerifier for CertificateReader {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        // A raw Ed25519 key ends its encoding (RFC 8410).
        if let Some(id) = certificate.last_chunk().and_then(|key| PeerId::from_bytes(key).ok()) {
            self.0.get_or_init(|| id);
        }
        Err(ABANDONED)
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Err(ABANDONED)
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Err(ABANDONED)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        vec![SignatureScheme::ED25519]
    }

    fn requires_raw_public_keys(&self) -> bool {
        true
    }
}

/// Iroh sends its certificate only to a client that offers raw keys too.
impl ResolvesClientCert for CertificateReader {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        None
    }

    fn only_raw_public_keys(&self) -> bool {
        true
    }

    fn has_certs(&self) -> bool {
        false
    }
}
