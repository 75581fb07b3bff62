//! A peer that says what TLS does not allow, behind a handshake that went well.

use std::any::Any;

use noq::{
    ConnectionId, Side as QuicSide,
    crypto::{self, ExportKeyingMaterialError, HeaderKey, KeyPair, Keys, PacketKey, Session},
    rustls::{
        self, DigitallySignedStruct, SignatureScheme,
        client::{
            AlwaysResolvesClientRawPublicKeys,
            danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        },
        crypto::ring,
        pki_types::{CertificateDer, PrivatePkcs8KeyDer, ServerName, UnixTime},
        sign::CertifiedKey,
    },
};
use noq_proto::{ConnectError, TransportError, transport_parameters::TransportParameters};

use super::*;
use crate::transport::hello::tag_of;

/// `KeyUpdate`, which QUIC forbids: a TLS session that reads it is at its end.
const FORBIDDEN: [u8; 5] = [24, 0, 0, 1, 0];

/// TLS as it should be, with one message more.
struct Talkative(crypto::rustls::QuicClientConfig);

struct TalkativeSession {
    inner: Box<dyn Session>,
    has_sent: bool,
}

impl crypto::ClientConfig for Talkative {
    fn start_session(
        &self,
        version: u32,
        server_name: &str,
        params: &TransportParameters,
    ) -> Result<Box<dyn Session>, ConnectError> {
        let inner = crypto::ClientConfig::start_session(&self.0, version, server_name, params)?;
        Ok(Box::new(TalkativeSession { inner, has_sent: false }))
    }
}

impl Session for TalkativeSession {
    fn write_handshake(&mut self, buf: &mut Vec<u8>) -> Option<Keys> {
        let was_handshaking = self.inner.is_handshaking();
        let keys = self.inner.write_handshake(buf);
        // The keys of application data are in use from the call after the one that gave them out.
        if keys.is_none() && !was_handshaking && !std::mem::replace(&mut self.has_sent, true) {
            buf.extend_from_slice(&FORBIDDEN);
        }
        keys
    }

    fn initial_keys(&self, dst_cid: ConnectionId, side: QuicSide) -> Keys {
        self.inner.initial_keys(dst_cid, side)
    }

    fn handshake_data(&self) -> Option<Box<dyn Any>> {
        self.inner.handshake_data()
    }

    fn peer_identity(&self) -> Option<Box<dyn Any>> {
        self.inner.peer_identity()
    }

    fn early_crypto(&self) -> Option<(Box<dyn HeaderKey>, Box<dyn PacketKey>)> {
        self.inner.early_crypto()
    }

    fn early_data_accepted(&self) -> Option<bool> {
        self.inner.early_data_accepted()
    }

    fn is_handshaking(&self) -> bool {
        self.inner.is_handshaking()
    }

    fn read_handshake(&mut self, buf: &[u8]) -> Result<bool, TransportError> {
        self.inner.read_handshake(buf)
    }

    fn transport_parameters(&self) -> Result<Option<TransportParameters>, TransportError> {
        self.inner.transport_parameters()
    }

    fn next_1rtt_keys(&mut self) -> Option<KeyPair<Box<dyn PacketKey>>> {
        self.inner.next_1rtt_keys()
    }

    fn is_valid_retry(&self, orig_dst_cid: ConnectionId, header: &[u8], payload: &[u8]) -> bool {
        self.inner.is_valid_retry(orig_dst_cid, header, payload)
    }

    fn export_keying_material(
        &self,
        output: &mut [u8],
        label: &[u8],
        context: &[u8],
    ) -> Result<(), ExportKeyingMaterialError> {
        self.inner.export_keying_material(output, label, context)
    }
}

/// Takes any server for the right one.
#[derive(Debug)]
struct AnyServer;

impl ServerCertVerifier for AnyServer {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        vec![SignatureScheme::ED25519]
    }

    fn requires_raw_public_keys(&self) -> bool {
        true
    }
}

/// A client with this key that asks for the control lane.
fn talkative(seed: u8) -> noq::ClientConfig {
    // An Ed25519 key in PKCS #8 is this and the seed.
    let mut pkcs8 = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20".to_vec();
    pkcs8.extend([seed; 32]);
    let key = ring::sign::any_eddsa_type(&PrivatePkcs8KeyDer::from(pkcs8)).unwrap();
    let public = CertificateDer::from(key.public_key().unwrap().to_vec());
    let identity = Arc::new(CertifiedKey::new(vec![public], key));
    let mut tls = rustls::ClientConfig::builder_with_provider(::iroh::tls::default_provider())
        .with_protocol_versions(&[&rustls::version::TLS13])
        .unwrap()
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(AnyServer))
        .with_client_cert_resolver(Arc::new(AlwaysResolvesClientRawPublicKeys::new(identity)));
    tls.alpn_protocols = vec![LaneKind::Control.alpn().to_vec()];
    noq::ClientConfig::new(Arc::new(Talkative(tls.try_into().unwrap())))
}

/// Dials as that client does, and waits until the other side has had enough.
async fn dial(seed: u8, to: &EndpointAddr) {
    let address = *to.ip_addrs().next().unwrap();
    let client = noq::Endpoint::client("127.0.0.1:0".parse().unwrap()).unwrap();
    let connecting = client.connect_with(talkative(seed), address, "node.invalid").unwrap();
    let refused = match connecting.await {
        Ok(connection) => connection.closed().await,
        Err(error) => error,
    };
    // An alert: `unexpected_message`.
    assert!(refused.to_string().contains("error 10"), "{refused}");
}

#[tokio::test]
async fn a_peer_that_breaks_its_tls_session_harms_nobody() {
    let node = quic_node(1).await;
    let to = node.addr().borrow().clone();
    for seed in 10..20 {
        dial(seed, &to).await;
    }
    let honest = quic_node(2).await;
    echo(&honest.connect(to).await.expect("the node goes on")).await.expect("it answers");
    assert_eq!(node.links().len(), 1);
    tokio::join!(node.close(), honest.close());
}

#[tokio::test]
async fn a_connection_keeps_its_name_when_its_tls_session_breaks() {
    let node = bind(parts(1, 1, "test")).await;
    let to = node.addr().borrow().clone();
    let accepting = async {
        let incoming = node.0.endpoint.accept().await.expect("somebody dials");
        // None if the session broke before the connection was taken over.
        if let Some((_, connection)) = incoming.establish().await {
            connection.closed().await;
            tag_of(&connection);
        }
    };
    tokio::join!(accepting, dial(3, &to));
    node.close().await;
}
