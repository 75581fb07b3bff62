//! TLS 1.3 with the nodes' own keys, as raw public keys (RFC 7250).

use std::sync::Arc;

use iroh::SecretKey;
use tokio_rustls::rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, DistinguishedName, Error, ServerConfig,
    SignatureScheme,
    client::{
        AlwaysResolvesClientRawPublicKeys, Resumption,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    },
    crypto::{
        CryptoProvider,
        ring::{
            self,
            cipher_suite::{TLS13_AES_128_GCM_SHA256, TLS13_CHACHA20_POLY1305_SHA256},
        },
        verify_tls13_signature_with_raw_key,
    },
    pki_types::{CertificateDer, PrivatePkcs8KeyDer, ServerName, UnixTime},
    server::{
        AlwaysResolvesServerRawPublicKeys,
        danger::{ClientCertVerified, ClientCertVerifier},
    },
    sign::CertifiedKey,
    version::TLS13,
};

use crate::{
    id::PeerId,
    transport::connection::{LaneKind, SideLaneKind},
};

/// The DER in front of an Ed25519 public key, and of a secret one (RFC 8410).
const PUBLIC_PREFIX: &[u8] = b"\x30\x2a\x30\x05\x06\x03\x2b\x65\x70\x03\x21\x00";
const SECRET_PREFIX: &[u8] = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";

/// A node's key, as TLS needs it.
#[derive(derive_more::Debug)]
#[debug("TlsIdentity")]
pub(super) struct TlsIdentity {
    key: Arc<CertifiedKey>,
    provider: Arc<CryptoProvider>,
}

impl TlsIdentity {
    pub(super) fn new(secret_key: &SecretKey) -> Result<Self, Error> {
        let secret = PrivatePkcs8KeyDer::from([SECRET_PREFIX, &secret_key.to_bytes()].concat());
        let public = [PUBLIC_PREFIX, secret_key.public().as_bytes()].concat();

        let key = CertifiedKey::new(vec![public.into()], ring::sign::any_eddsa_type(&secret)?);

        // Encryption is the largest cost of a busy lane, and AES-128 takes less time than AES-256.
        let cipher_suites = vec![TLS13_AES_128_GCM_SHA256, TLS13_CHACHA20_POLY1305_SHA256];
        let quic_provider = Arc::unwrap_or_clone(iroh::tls::default_provider());
        let provider = CryptoProvider { cipher_suites, ..quic_provider };
        Ok(Self { key: Arc::new(key), provider: Arc::new(provider) })
    }

    /// Returns the configuration that accepts any key. The token shows whether it is the right one.
    pub(super) fn server(&self) -> Result<ServerConfig, Error> {
        let mut config = ServerConfig::builder_with_provider(self.provider.clone())
            .with_protocol_versions(&[&TLS13])?
            .with_client_cert_verifier(self.verifier(None))
            .with_cert_resolver(Arc::new(AlwaysResolvesServerRawPublicKeys::new(self.key.clone())));

        config.alpn_protocols = SideLaneKind::ALL.map(alpn).into();
        config.send_tls13_tickets = 0;
        Ok(config)
    }

    /// Returns the configuration that accepts only the key of `peer`.
    pub(super) fn client(&self, peer: PeerId, side: SideLaneKind) -> Result<ClientConfig, Error> {
        let key = AlwaysResolvesClientRawPublicKeys::new(self.key.clone());
        let mut config = ClientConfig::builder_with_provider(self.provider.clone())
            .with_protocol_versions(&[&TLS13])?
            .dangerous()
            .with_custom_certificate_verifier(self.verifier(Some(peer)))
            .with_client_cert_resolver(Arc::new(key));

        config.alpn_protocols = vec![alpn(side)];
        config.resumption = Resumption::disabled();
        Ok(config)
    }

    fn verifier(&self, expected: Option<PeerId>) -> Arc<KeyVerifier> {
        Arc::new(KeyVerifier { expected, provider: self.provider.clone() })
    }
}

fn alpn(side: SideLaneKind) -> Vec<u8> {
    LaneKind::Side(side).alpn().to_vec()
}

/// Returns the id of a raw public key; `None` unless it is one of Ed25519.
pub(super) fn peer_of(key: &CertificateDer<'_>) -> Option<PeerId> {
    PeerId::from_bytes(key.strip_prefix(PUBLIC_PREFIX)?.try_into().ok()?).ok()
}

#[derive(Debug)]
struct KeyVerifier {
    /// `None` accepts any peer.
    expected: Option<PeerId>,
    provider: Arc<CryptoProvider>,
}

impl KeyVerifier {
    fn check_key(&self, key: &CertificateDer<'_>) -> Result<(), Error> {
        let peer = peer_of(key).ok_or(CertificateError::BadEncoding)?;
        if self.expected.is_some_and(|expected| expected != peer) {
            return Err(CertificateError::NotValidForName.into());
        }
        Ok(())
    }
}

/// Implements the methods that the verifiers of clients and servers have in common.
macro_rules! verify_signatures {
    () => {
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
            message: &[u8],
            key: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            let algorithms = &self.provider.signature_verification_algorithms;
            verify_tls13_signature_with_raw_key(message, &key[..].into(), signature, algorithms)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            vec![SignatureScheme::ED25519]
        }

        fn requires_raw_public_keys(&self) -> bool {
            true
        }
    };
}

impl ServerCertVerifier for KeyVerifier {
    verify_signatures!();

    fn verify_server_cert(
        &self,
        key: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.check_key(key).map(|()| ServerCertVerified::assertion())
    }
}

impl ClientCertVerifier for KeyVerifier {
    verify_signatures!();

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        key: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.check_key(key).map(|()| ClientCertVerified::assertion())
    }
}
