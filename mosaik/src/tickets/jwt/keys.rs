//! Keys that sign tokens, and keys that verify them. Each is for one algorithm.

use std::{fmt, ops::RangeInclusive, sync::Arc};

use jsonwebtoken::{
    Algorithm, AlgorithmFamily, DecodingKey, DecodingKeyKind, EncodingKey,
    crypto::rust_crypto::DEFAULT_PROVIDER as CRYPTO,
};

use crate::{id::UniqueId, system::text, util::hex::array_from_hex};

/// The sizes of an RSA modulus, in bits: from the minimum of RFC 7518, section 3.3, to the maximum
/// of the `rsa` crate. Another key fails with `JwtKeyError::Unusable`.
const RSA_BITS: RangeInclusive<usize> = 2048..=8192;

/// Every encoding of y for the Ed25519 points of order 1, 2, 4 or 8.
const SMALL_ORDER: [[u8; 32]; 7] = [
    from_hex("0000000000000000000000000000000000000000000000000000000000000000"),
    from_hex("0100000000000000000000000000000000000000000000000000000000000000"),
    from_hex("ecffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff7f"),
    from_hex("edffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff7f"),
    from_hex("eeffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff7f"),
    from_hex("26e8958fc2b227b045c3f489f2ef98f0d5dfac05d3c63339b13802886d53fc05"),
    from_hex("c7176a703d4dd84fba3c0b760d10670f2a2053fa2c39ccc64ec7fd7792ac037a"),
];

/// The name that RFC 9864 gives to `EdDSA` with this curve.
pub(super) const ED25519: &str = "Ed25519";

/// The signature algorithm of a token (RFC 7518).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
#[allow(missing_docs, reason = "they are called what they are")]
pub enum JwtAlgorithm {
    Hs256,
    Hs384,
    Hs512,
    Es256,
    Es384,
    EdDsa,
    Rs256,
    Rs384,
    Rs512,
    Ps256,
    Ps384,
    Ps512,
}

impl JwtAlgorithm {
    /// Returns true if `bytes` is a possible signature length for this algorithm.
    pub(super) const fn may_sign_with(self, bytes: usize) -> bool {
        match self {
            Self::Hs256 => bytes == 32,
            Self::Hs384 => bytes == 48,
            Self::Hs512 | Self::Es256 | Self::EdDsa => bytes == 64,
            Self::Es384 => bytes == 96,
            // As long as the key: 2,048 bits and then in steps of 1,024.
            _ => bytes >= 256 && bytes.is_multiple_of(128),
        }
    }

    /// Returns the name used in a token's `alg` header.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Hs256 => "HS256",
            Self::Hs384 => "HS384",
            Self::Hs512 => "HS512",
            Self::Es256 => "ES256",
            Self::Es384 => "ES384",
            Self::EdDsa => "EdDSA",
            Self::Rs256 => "RS256",
            Self::Rs384 => "RS384",
            Self::Rs512 => "RS512",
            Self::Ps256 => "PS256",
            Self::Ps384 => "PS384",
            Self::Ps512 => "PS512",
        }
    }

    pub(super) const fn inner(self) -> Algorithm {
        match self {
            Self::Hs256 => Algorithm::HS256,
            Self::Hs384 => Algorithm::HS384,
            Self::Hs512 => Algorithm::HS512,
            Self::Es256 => Algorithm::ES256,
            Self::Es384 => Algorithm::ES384,
            Self::EdDsa => Algorithm::EdDSA,
            Self::Rs256 => Algorithm::RS256,
            Self::Rs384 => Algorithm::RS384,
            Self::Rs512 => Algorithm::RS512,
            Self::Ps256 => Algorithm::PS256,
            Self::Ps384 => Algorithm::PS384,
            Self::Ps512 => Algorithm::PS512,
        }
    }
}

/// A key that cannot be used. Nothing was changed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum JwtKeyError {
    /// The key is damaged, too weak, or does not fit the algorithm.
    #[error("this is no key for {}: {reason}", .algorithm.name())]
    Unusable {
        /// The intended algorithm.
        algorithm: JwtAlgorithm,
        /// The reason for refusing the key.
        reason: String,
    },
    /// The text is not a JWK set.
    #[error("this is no JWK set: {0}")]
    NoSet(String),
    /// None of the keys in a set can be used.
    #[error("there is no key in the set that signs tokens by a known algorithm")]
    Empty,
    /// The file cannot be read.
    #[error("cannot read the keys in {}", .path.display())]
    File {
        /// The file.
        path: std::path::PathBuf,
        /// The operating system's error.
        source: std::io::Error,
    },
}

/// A key that verifies tokens of one algorithm; made of a key type such as [`EdDsa`](super::EdDsa), of a PEM file, or
/// in a [`JwkSet`](super::JwkSet).
#[derive(Clone, derive_more::Debug)]
#[debug("{}({})", algorithm.name(), kid.as_deref().unwrap_or("-"))]
pub struct VerifyingKey {
    algorithm: JwtAlgorithm,
    kid: Option<Arc<str>>,
    key: Arc<DecodingKey>,
    id: UniqueId,
    /// The reason why the key verifies nothing. Such a key still has an id.
    fault: Option<&'static str>,
}

impl VerifyingKey {
    /// A public key in PEM form: `-----BEGIN PUBLIC KEY-----`.
    ///
    /// # Errors
    /// [`JwtKeyError::Unusable`] if it is not a key for this algorithm, or an RSA key under 2,048
    /// bits. A shared secret has no PEM form.
    pub fn from_pem(algorithm: JwtAlgorithm, pem: impl AsRef<[u8]>) -> Result<Self, JwtKeyError> {
        let pem = &to_utf8(pem.as_ref());
        let key = match algorithm.inner().family() {
            AlgorithmFamily::Rsa => DecodingKey::from_rsa_pem(pem),
            AlgorithmFamily::Ec => DecodingKey::from_ec_pem(pem),
            AlgorithmFamily::Ed => DecodingKey::from_ed_pem(pem),
            AlgorithmFamily::Hmac => return Err(no_pem(algorithm)),
        };
        Self::checked(algorithm, key)?.usable()
    }

    pub(super) fn checked(
        algorithm: JwtAlgorithm,
        key: Result<DecodingKey, jsonwebtoken::errors::Error>,
    ) -> Result<Self, JwtKeyError> {
        let unusable = |reason: &dyn fmt::Display| unusable(algorithm, reason);
        let key = key.map_err(|error| unusable(&error))?;
        let content = content(&key).map_err(|error| unusable(&error))?;

        match algorithm {
            // `jsonwebtoken` assumes this length.
            JwtAlgorithm::EdDsa if content.len() != 32 => {
                return Err(unusable(&"a public key of Ed25519 has 32 bytes"));
            }
            // RFC 7518, section 3.2.
            JwtAlgorithm::Hs256 if content.len() < 32 => return Err(unusable(&SHORT)),
            JwtAlgorithm::Hs384 if content.len() < 48 => return Err(unusable(&SHORT)),
            JwtAlgorithm::Hs512 if content.len() < 64 => return Err(unusable(&SHORT)),
            _ => {}
        }
        (CRYPTO.verifier_factory)(&algorithm.inner(), &key).map_err(|error| unusable(&error))?;

        // A validator's signature is public, and must not reveal a shared secret.
        let id = UniqueId::from_bytes(blake3::derive_key("mosaik 2026-12 jwt key", &content));
        let id = id.derive(algorithm.name());
        Ok(Self { algorithm, kid: None, fault: fault(&key), key: Arc::new(key), id })
    }

    /// Turns the key's fault into an error.
    pub(super) fn usable(self) -> Result<Self, JwtKeyError> {
        let Some(fault) = self.fault else { return Ok(self) };
        Err(JwtKeyError::Unusable { algorithm: self.algorithm, reason: fault.to_owned() })
    }

    pub(super) fn fault(&self) -> Option<&'static str> {
        self.fault
    }

    /// Sets the key id. The key is not tried on tokens with a different `kid`.
    #[must_use]
    pub fn with_kid(self, kid: impl Into<Arc<str>>) -> Self {
        Self { kid: Some(kid.into()), ..self }
    }

    /// The algorithm that it is for.
    #[must_use]
    pub fn algorithm(&self) -> JwtAlgorithm {
        self.algorithm
    }

    pub(super) fn id(&self) -> UniqueId {
        self.id
    }

    /// Returns true if the token's `kid` matches this key's, or either is absent.
    pub(super) fn may_be(&self, kid: Option<&str>) -> bool {
        kid.is_none() || self.kid.is_none() || self.kid.as_deref() == kid
    }

    pub(super) fn verifies(&self, message: &[u8], signature: &[u8]) -> bool {
        let verifier = (CRYPTO.verifier_factory)(&self.algorithm.inner(), &self.key);
        self.fault.is_none()
            && verifier.is_ok_and(|verifier| verifier.verify(message, &signature.to_vec()).is_ok())
    }
}

/// A key that signs tokens by one algorithm; made of a key type such as [`EdDsaSigningKey`](super::EdDsaSigningKey), or of a PEM
/// file.
#[derive(Clone, derive_more::Debug)]
#[debug("{}({})", algorithm.name(), kid.as_deref().unwrap_or("-"))]
pub struct SigningKey {
    algorithm: JwtAlgorithm,
    kid: Option<Arc<str>>,
    key: Arc<EncodingKey>,
}

impl SigningKey {
    /// A private key in PEM form: `-----BEGIN PRIVATE KEY-----`.
    ///
    /// # Errors
    /// [`JwtKeyError::Unusable`] if it is not a key for this algorithm, or an RSA key under 2,048
    /// bits. A shared secret has no PEM form.
    pub fn from_pem(algorithm: JwtAlgorithm, pem: impl AsRef<[u8]>) -> Result<Self, JwtKeyError> {
        let pem = &to_utf8(pem.as_ref());
        let key = match algorithm.inner().family() {
            AlgorithmFamily::Rsa => EncodingKey::from_rsa_pem(pem),
            AlgorithmFamily::Ec => EncodingKey::from_ec_pem(pem),
            AlgorithmFamily::Ed => EncodingKey::from_ed_pem(pem),
            AlgorithmFamily::Hmac => return Err(no_pem(algorithm)),
        };
        Self::checked(algorithm, key)
    }

    pub(super) fn checked(
        algorithm: JwtAlgorithm,
        key: Result<EncodingKey, jsonwebtoken::errors::Error>,
    ) -> Result<Self, JwtKeyError> {
        let unusable = |reason: &dyn fmt::Display| unusable(algorithm, reason);
        let key = key.map_err(|error| unusable(&error))?;
        let signer = (CRYPTO.signer_factory)(&algorithm.inner(), &key);
        let signed = signer.map_err(|error| unusable(&error))?.try_sign(b"a probe");

        // An RSA signature is as long as the modulus.
        let bits = 8 * signed.map_err(|error| unusable(&error))?.len();
        if algorithm.inner().family() == AlgorithmFamily::Rsa && !RSA_BITS.contains(&bits) {
            return Err(unusable(&RSA_SIZE));
        }
        Ok(Self { algorithm, kid: None, key: Arc::new(key) })
    }

    /// Sets the `kid` header of each token, so that verifiers need not try other keys.
    #[must_use]
    pub fn with_kid(self, kid: impl Into<Arc<str>>) -> Self {
        Self { kid: Some(kid.into()), ..self }
    }

    /// The algorithm that it is for.
    #[must_use]
    pub fn algorithm(&self) -> JwtAlgorithm {
        self.algorithm
    }

    pub(super) fn kid(&self) -> Option<&str> {
        self.kid.as_deref()
    }

    pub(super) fn sign(&self, message: &[u8]) -> Vec<u8> {
        let signer = (CRYPTO.signer_factory)(&self.algorithm.inner(), &self.key);
        let signed = signer.ok().and_then(|signer| signer.try_sign(message).ok());
        signed.expect("the key has signed a probe")
    }
}

const SHORT: &str = "a shared secret must be as long as the hash, or anybody can find it";
const RSA_SIZE: &str = "an RSA key must have 2,048 to 8,192 bits; generate a new one";

/// Converts a PEM file from UTF-16. Other bytes stay: the text around a key may be in any encoding.
fn to_utf8(pem: &[u8]) -> Vec<u8> {
    text::read(pem, 1).map_or_else(|_| pem.to_vec(), String::into_bytes)
}

/// Returns the reason why a key that `jsonwebtoken` loads is forgeable or can verify nothing.
fn fault(key: &DecodingKey) -> Option<&'static str> {
    match (key.family(), key.kind()) {
        (_, DecodingKeyKind::RsaModulusExponent { n, e }) => rsa_fault(n, e),
        (AlgorithmFamily::Rsa, DecodingKeyKind::SecretOrDer(der)) => {
            let (n, e) = (CRYPTO.key_utils.rsa_pub_components_from_public_key)(der).ok()?;
            rsa_fault(&n, &e)
        }
        (AlgorithmFamily::Ed, DecodingKeyKind::SecretOrDer(point)) => {
            let mut y: [u8; 32] = *point.first_chunk()?;
            // The last bit is the sign of x.
            y[31] &= 0x7f;
            SMALL_ORDER.contains(&y).then_some("anybody can sign for this key; generate a new one")
        }
        _ => None,
    }
}

/// Checks a big-endian modulus and exponent, which may have leading zeros.
fn rsa_fault(n: &[u8], e: &[u8]) -> Option<&'static str> {
    let bits = |number: &[u8]| {
        let first = number.iter().position(|byte| *byte != 0);
        first.map_or(0, |at| 8 * (number.len() - at) - number[at].leading_zeros() as usize)
    };
    let is_odd = |number: &[u8]| number.last().is_some_and(|byte| byte & 1 == 1);

    if !RSA_BITS.contains(&bits(n)) {
        return Some(RSA_SIZE);
    }
    let is_valid = is_odd(n) && is_odd(e) && (2..=33).contains(&bits(e));
    (!is_valid).then_some("its modulus or its exponent is damaged")
}

/// Returns the canonical bytes of a key, which are the same for its raw, PEM and JWK forms.
fn content(key: &DecodingKey) -> Result<Vec<u8>, jsonwebtoken::errors::Error> {
    let joined = |n: &[u8], e: &[u8]| [n, b"/", e].concat();
    match (key.family(), key.kind()) {
        (_, DecodingKeyKind::RsaModulusExponent { n, e }) => Ok(joined(n, e)),
        (AlgorithmFamily::Rsa, DecodingKeyKind::SecretOrDer(der)) => {
            let (n, e) = (CRYPTO.key_utils.rsa_pub_components_from_public_key)(der)?;
            Ok(joined(&n, &e))
        }
        // A point that is not compressed has both coordinates.
        (AlgorithmFamily::Ec, DecodingKeyKind::SecretOrDer(point))
            if point.first() == Some(&4) && point.len() % 2 == 1 =>
        {
            let (x, y) = point[1..].split_at(point.len() / 2);
            Ok([&[2 + (y.last().copied().unwrap_or(0) & 1)], x].concat())
        }
        (_, DecodingKeyKind::SecretOrDer(bytes)) => Ok(bytes.clone()),
    }
}

fn unusable(algorithm: JwtAlgorithm, reason: &dyn fmt::Display) -> JwtKeyError {
    JwtKeyError::Unusable { algorithm, reason: reason.to_string() }
}

fn no_pem(algorithm: JwtAlgorithm) -> JwtKeyError {
    unusable(algorithm, &"a shared secret is given by its bytes, and has no PEM form")
}

/// The bytes that an even number of hexadecimal digits stand for.
pub(super) const fn from_hex<const N: usize>(text: &str) -> [u8; N] {
    assert!(text.len() == 2 * N, "a key in hexadecimal form has another length");
    array_from_hex(text.as_bytes()).expect("a key in hexadecimal form has other characters in it")
}
