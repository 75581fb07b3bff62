//! Decides which HTTPS servers a node trusts: relays, address servers, collectors and manufacturers' caches.

use std::{io, sync::Arc};

use iroh::tls::CaTlsConfig;
use tokio_rustls::rustls::{
    DigitallySignedStruct, Error, SignatureScheme,
    client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    crypto::{CryptoProvider, verify_tls13_signature_with_raw_key},
    pki_types::{CertificateDer, ServerName, SubjectPublicKeyInfoDer, UnixTime, pem::PemObject},
};

use super::text;

/// Certificates that are trusted for HTTPS, beside the public authorities.
///
/// Each is a private authority, or a server's own certificate. The latter is accepted whatever name and dates it
/// has, so a self-signed one works.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TlsRoots(Vec<(CertificateDer<'static>, SubjectPublicKeyInfoDer<'static>)>);

impl TlsRoots {
    /// Reads the certificates of a PEM file.
    ///
    /// # Errors
    /// If it has none, or a damaged one.
    pub fn from_pem(pem: impl AsRef<[u8]>) -> io::Result<Self> {
        let pem = text::read(pem.as_ref(), 16)?;
        let mut roots = Vec::new();
        for certificate in CertificateDer::pem_slice_iter(text::clean(&pem).as_bytes()) {
            let certificate = certificate.map_err(io::Error::other)?;
            let anchor = webpki::anchor_from_trusted_cert(&certificate)
                .map_err(|error| io::Error::other(format!("a certificate is damaged: {error}")))?;
            let key = webpki::spki_for_anchor(&anchor);
            roots.push((certificate, key));
        }

        if roots.is_empty() {
            return Err(io::Error::other("it holds no certificate in PEM"));
        }
        Ok(Self(roots))
    }

    pub(crate) fn extend(&mut self, more: Self) {
        self.0.extend(more.0);
    }

    /// Returns the settings for iroh, from which those of any other client follow.
    pub(crate) fn config(&self) -> CaTlsConfig {
        let roots = self.clone();
        CaTlsConfig::custom_server_cert_verifier(Arc::new(move |provider| {
            let certificates = roots.0.iter().map(|(certificate, _)| certificate.clone());
            let authorities = CaTlsConfig::embedded().with_extra_roots(certificates);
            let chains = authorities.server_cert_verifier(provider.clone())?;
            Ok(Arc::new(RootVerifier { roots: roots.clone(), chains, provider }))
        }))
    }

    fn key_of(&self, shown: &CertificateDer<'_>) -> Option<&SubjectPublicKeyInfoDer<'static>> {
        let (_, key) = self.0.iter().find(|(certificate, _)| certificate == shown)?;
        Some(key)
    }
}

/// Accepts a server that shows one of the roots itself, or a chain to any authority.
#[derive(Debug)]
struct RootVerifier {
    roots: TlsRoots,
    chains: Arc<dyn ServerCertVerifier>,
    provider: Arc<CryptoProvider>,
}

impl ServerCertVerifier for RootVerifier {
    fn verify_server_cert(
        &self,
        shown: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if self.roots.key_of(shown).is_some() {
            return Ok(ServerCertVerified::assertion());
        }
        self.chains.verify_server_cert(shown, intermediates, name, ocsp, now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        shown: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.chains.verify_tls12_signature(message, shown, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        shown: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        // By its key alone, since webpki reads a certificate of version 1 only as an authority.
        if let Some(key) = self.roots.key_of(shown) {
            let algorithms = &self.provider.signature_verification_algorithms;
            return verify_tls13_signature_with_raw_key(message, key, signature, algorithms);
        }
        self.chains.verify_tls13_signature(message, shown, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.chains.supported_verify_schemes()
    }
}

#[cfg(test)]
mod tests {
    use iroh::tls::default_provider;
    use tokio_rustls::{
        TlsAcceptor, TlsConnector,
        rustls::{
            ServerConfig,
            pki_types::PrivateKeyDer,
            sign::{CertifiedKey, SingleCertAndKey},
        },
    };

    use super::*;

    const AUTHORITY: &[u8] = include_bytes!("../../fixtures/tls/authority.pem");
    const ISSUED: &[u8] = include_bytes!("../../fixtures/tls/issued.pem");
    const SELF_SIGNED: &[u8] = include_bytes!("../../fixtures/tls/self-signed.pem");
    const KEY: &[u8] = include_bytes!("../../fixtures/tls/server.key");

    async fn connects(trusted: &[u8], shown: &[u8], name: &'static str) -> bool {
        let provider = default_provider();
        let key = PrivateKeyDer::from_pem_slice(KEY).unwrap();
        let key = provider.key_provider.load_private_key(key).unwrap();
        let key = CertifiedKey::new(vec![CertificateDer::from_pem_slice(shown).unwrap()], key);
        let server = ServerConfig::builder_with_provider(provider.clone())
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_cert_resolver(Arc::new(SingleCertAndKey::from(key)));
        let client = TlsRoots::from_pem(trusted).unwrap().config().client_config(provider).unwrap();

        let (near, far) = tokio::io::duplex(1 << 16);
        let (connected, _) = tokio::join!(
            TlsConnector::from(Arc::new(client)).connect(name.try_into().unwrap(), near),
            TlsAcceptor::from(Arc::new(server)).accept(far),
        );
        connected.is_ok()
    }

    #[tokio::test]
    async fn private_authority_vouches_only_for_the_names_that_it_has_signed() {
        assert!(connects(AUTHORITY, ISSUED, "localhost").await);
        assert!(!connects(AUTHORITY, ISSUED, "other.example").await);
        assert!(!connects(AUTHORITY, SELF_SIGNED, "localhost").await);
    }

    #[tokio::test]
    async fn own_certificate_is_accepted_only_from_the_holder_of_its_key() {
        assert!(connects(SELF_SIGNED, SELF_SIGNED, "localhost").await);
        assert!(!connects(SELF_SIGNED, ISSUED, "localhost").await);
        assert!(!connects(AUTHORITY, AUTHORITY, "localhost").await);
    }

    #[test]
    fn file_without_a_certificate_is_refused() {
        assert_eq!(
            TlsRoots::from_pem(KEY).unwrap_err().to_string(),
            "it holds no certificate in PEM"
        );
    }
}
