//! A TCP lane, written a second time: TLS with raw public keys, a token, and the records of QMux.

use std::sync::Arc;

use anyhow::Context;
use iroh::EndpointAddr;
use mosaik::PeerId;
use tokio::{
    io::{self, AsyncReadExt, AsyncWriteExt, ReadHalf, WriteHalf},
    net::TcpStream,
    task::JoinHandle,
};
use tokio_rustls::{
    TlsConnector,
    client::TlsStream,
    rustls::{
        CertificateError, ClientConfig, DigitallySignedStruct, Error, SignatureScheme,
        client::{
            AlwaysResolvesClientRawPublicKeys,
            danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        },
        crypto::ring,
        pki_types::{CertificateDer, PrivatePkcs8KeyDer, ServerName, UnixTime},
        sign::CertifiedKey,
        version::TLS13,
    },
};

use super::{
    peer::{Attacker, Session},
    wire::{self, Signal},
};

/// The DER in front of an Ed25519 public key, and of a secret one (RFC 8410).
const PUBLIC_PREFIX: &[u8] = b"\x30\x2a\x30\x05\x06\x03\x2b\x65\x70\x03\x21\x00";
const SECRET_PREFIX: &[u8] = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";

/// The longest record that a node takes.
pub(super) const RECORD_BYTES: usize = 16_382;
/// The lowest two bits of the id of a stream that the dialler opens.
pub(super) const BIDIRECTIONAL: u64 = 0;
pub(super) const UNIDIRECTIONAL: u64 = 2;
/// The types of frames.
const STREAM_WITH_LENGTH: u8 = 0x0a;
const TRANSPORT_PARAMETERS: u64 = 0x3f51_5330_0d0a_0d0a;

/// Encodes a variable-length integer of QUIC.
pub(super) fn integer(value: u64) -> Vec<u8> {
    match value {
        0..0x40 => vec![value as u8],
        0x40..0x4000 => (value as u16 | 0x4000).to_be_bytes().into(),
        0x4000..0x4000_0000 => (value as u32 | 0x8000_0000).to_be_bytes().into(),
        _ => (value | 0xc0 << 56).to_be_bytes().into(),
    }
}

/// Puts the length in front, as a record and the value of a parameter have it.
pub(super) fn with_length(bytes: &[u8]) -> Vec<u8> {
    [&integer(bytes.len() as u64), bytes].concat()
}

/// Returns the shortest frame with data for a stream. It has no offset, which the node does not need.
pub(super) fn stream_frame(direction: u64, index: u64, data: &[u8]) -> Vec<u8> {
    [vec![STREAM_WITH_LENGTH], integer(index << 2 | direction), with_length(data)].concat()
}

/// Returns the first frame of a session, with limits that never hold the node back.
pub(super) fn parameters() -> Vec<u8> {
    let limits = (0x04..=0x09).flat_map(|id| [integer(id), with_length(&integer(1 << 40))]);
    [integer(TRANSPORT_PARAMETERS), with_length(&Vec::from_iter(limits.flatten()))].concat()
}

/// Connects to the TCP port with the number of the node's UDP port.
pub(super) async fn connect(node: &EndpointAddr) -> anyhow::Result<TcpStream> {
    let socket =
        TcpStream::connect(node.ip_addrs().next().context("the node has no address")?).await?;
    socket.set_nodelay(true)?;
    Ok(socket)
}

/// The dialler's end of a TCP lane.
#[derive(Debug)]
pub(super) struct TcpLane {
    /// `None` once a task reads it.
    reader: Option<ReadHalf<TlsStream<TcpStream>>>,
    writer: WriteHalf<TlsStream<TcpStream>>,
    draining: Option<JoinHandle<()>>,
}

impl TcpLane {
    /// Completes the TLS handshake for the lane with this ALPN, and shows a token.
    pub(super) async fn dial(
        attacker: &Attacker,
        lane: &[u8],
        token: &[u8],
    ) -> anyhow::Result<Self> {
        let socket = connect(&attacker.target).await?;
        let name = ServerName::from(socket.peer_addr()?.ip());
        let connector = TlsConnector::from(Arc::new(tls_config(attacker, lane)?));
        let (reader, writer) = io::split(connector.connect(name, socket).await?);

        let mut lane = Self { reader: Some(reader), writer, draining: None };
        lane.write(token).await?;
        Ok(lane)
    }

    /// Opens the lane as an honest node would.
    pub(super) async fn open(
        attacker: &Attacker,
        session: &mut Session,
        lane: &[u8],
    ) -> anyhow::Result<Self> {
        let token = session.request_token(lane).await?;
        Self::open_with(attacker, session, lane, token).await
    }

    pub(super) async fn open_with(
        attacker: &Attacker,
        session: &mut Session,
        lane: &[u8],
        token: [u8; 16],
    ) -> anyhow::Result<Self> {
        let mut this = Self::dial(attacker, lane, &token).await?;
        this.send(&parameters()).await?;

        // The node's first record confirms the token.
        this.reader.as_mut().context("the lane is new")?.read_u8().await?;
        session.signal(&Signal::TcpOpened { is_log: lane == wire::LOG, token }).await?;
        Ok(this)
    }

    pub(super) async fn write(&mut self, bytes: &[u8]) -> anyhow::Result<()> {
        self.writer.write_all(bytes).await?;
        Ok(self.writer.flush().await?)
    }

    /// Writes one record with these frames.
    pub(super) async fn send(&mut self, frames: &[u8]) -> anyhow::Result<()> {
        self.write(&with_length(frames)).await
    }

    /// Reads and discards all that the node sends from now on.
    pub(super) fn drained(mut self) -> Self {
        if let Some(mut reader) = self.reader.take() {
            self.draining = Some(tokio::spawn(async move {
                let _ = io::copy(&mut reader, &mut io::sink()).await;
            }));
        }
        self
    }

    /// Waits until the node closes the connection.
    pub(super) async fn closed(self) {
        if let Some(draining) = &mut self.drained().draining {
            let _ = draining.await;
        }
    }
}

impl Drop for TcpLane {
    fn drop(&mut self) {
        self.draining.iter().for_each(JoinHandle::abort);
    }
}

fn tls_config(attacker: &Attacker, lane: &[u8]) -> Result<ClientConfig, Error> {
    let secret = PrivatePkcs8KeyDer::from([SECRET_PREFIX, &attacker.key.to_bytes()].concat());
    let public = [PUBLIC_PREFIX, attacker.key.public().as_bytes()].concat();
    let key = CertifiedKey::new(vec![public.into()], ring::sign::any_eddsa_type(&secret)?);

    let mut config = ClientConfig::builder_with_provider(mosaik::iroh::tls::default_provider())
        .with_protocol_versions(&[&TLS13])?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(ExpectedKey(attacker.target.id)))
        .with_client_cert_resolver(Arc::new(AlwaysResolvesClientRawPublicKeys::new(Arc::new(key))));
    config.alpn_protocols = vec![lane.into()];
    Ok(config)
}

/// Accepts a server that shows this key, without checking its signature.
#[derive(Debug)]
struct ExpectedKey(PeerId);

impl ServerCertVerifier for ExpectedKey {
    fn verify_server_cert(
        &self,
        key: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if key.strip_prefix(PUBLIC_PREFIX) != Some(self.0.as_bytes()) {
            return Err(CertificateError::NotValidForName.into());
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(Error::General("TLS 1.2 is not offered".into()))
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        vec![SignatureScheme::ED25519]
    }

    fn requires_raw_public_keys(&self) -> bool {
        true
    }
}
