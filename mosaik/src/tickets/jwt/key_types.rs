//! A type for each kind of key, made of its bytes.

use iroh::SecretKey;
use jsonwebtoken::{DecodingKey, EncodingKey, crypto::rust_crypto::DEFAULT_PROVIDER as CRYPTO};

use super::keys::{JwtAlgorithm, JwtKeyError, SigningKey, VerifyingKey, from_hex};
use crate::system::random::Random;

/// Writes the constructors that all key types have, and keeps them out of logs.
macro_rules! key_types {
    ($($(#[$doc:meta])* $name:ident[$length:literal];)*) => {$(
        $(#[$doc])*
        #[derive(Clone, Copy, derive_more::Debug, PartialEq, Eq)]
        #[debug("{} {{ .. }}", stringify!($name))]
        pub struct $name([u8; $length]);

        impl $name {
            /// The key that consists of these bytes.
            #[must_use]
            pub const fn new(bytes: [u8; $length]) -> Self {
                Self(bytes)
            }

            /// Creates the key from hexadecimal digits.
            ///
            /// # Panics
            /// If the text has the wrong length or other characters; in a constant, a compile
            /// error.
            #[must_use]
            pub const fn hex(text: &str) -> Self {
                Self(from_hex(text))
            }

            /// The bytes of the key.
            #[must_use]
            pub const fn as_bytes(&self) -> &[u8; $length] {
                &self.0
            }
        }
    )*};
}

key_types! {
    /// A shared secret for HMAC with SHA-256. Every verifier can also issue tokens.
    Hs256[32];
    /// A shared secret for HMAC with SHA-384. Every verifier can also issue tokens.
    Hs384[48];
    /// A shared secret for HMAC with SHA-512. Every verifier can also issue tokens.
    Hs512[64];
    /// A public key of the curve P-256: its point in compressed form (SEC1).
    Es256[33];
    /// A public key of the curve P-384: its point in compressed form (SEC1).
    Es384[49];
    /// A public key of Ed25519.
    EdDsa[32];
}

macro_rules! shared_secrets {
    ($($name:ident)*) => {$(
        impl From<$name> for VerifyingKey {
            fn from(key: $name) -> Self {
                let decoding = DecodingKey::from_secret(&key.0);
                let key = Self::checked(JwtAlgorithm::$name, decoding);
                key.expect("it is as long as its hash")
            }
        }

        impl From<$name> for SigningKey {
            fn from(key: $name) -> Self {
                let key = Self::checked(JwtAlgorithm::$name, EncodingKey::from_secret(&key.0));
                key.expect("it is as long as its hash")
            }
        }
    )*};
}

shared_secrets!(Hs256 Hs384 Hs512);

macro_rules! public_keys {
    ($($name:ident by $read:ident;)*) => {$(
        /// # Panics
        /// If the bytes are no public key of this kind.
        impl From<$name> for VerifyingKey {
            fn from(key: $name) -> Self {
                let key = Self::checked(JwtAlgorithm::$name, Ok(DecodingKey::$read(&key.0)));
                key.unwrap_or_else(|error| panic!("{error}"))
            }
        }
    )*};
}

public_keys! {
    Es256 by from_ec_der;
    Es384 by from_ec_der;
    EdDsa by from_ed_der;
}

/// A private key of Ed25519.
#[derive(Clone, derive_more::Debug)]
#[debug("EdDsaSigningKey {{ .. }}")]
pub struct EdDsaSigningKey(SecretKey);

impl EdDsaSigningKey {
    /// The key that consists of these bytes.
    #[must_use]
    pub fn from_bytes(bytes: [u8; 32]) -> Self {
        Self(SecretKey::from_bytes(&bytes))
    }

    /// A new key.
    #[must_use]
    pub fn random() -> Self {
        Self::from_bytes(Random::from_system().bytes())
    }

    /// The public key that verifies what this one signs.
    #[must_use]
    pub fn verifying_key(&self) -> EdDsa {
        EdDsa::new(*self.0.public().as_bytes())
    }
}

impl From<EdDsaSigningKey> for SigningKey {
    fn from(key: EdDsaSigningKey) -> Self {
        // The PKCS #8 encoding is a fixed prefix followed by the seed.
        let prefix = from_hex::<16>("302e020100300506032b657004220420");
        let der = [&prefix[..], &key.0.to_bytes()].concat();
        Self::checked(JwtAlgorithm::EdDsa, Ok(EncodingKey::from_ed_der(&der)))
            .expect("any 32 bytes are a key")
    }
}

macro_rules! elliptic_keys {
    ($($(#[$doc:meta])* $name:ident[$length:literal] of $public:ident, $prefix:literal;)*) => {$(
        $(#[$doc])*
        #[derive(Clone, derive_more::Debug)]
        #[debug("{} {{ .. }}", stringify!($name))]
        pub struct $name([u8; $length]);

        impl $name {
            /// Creates the key from a big-endian scalar.
            ///
            /// # Panics
            /// If the number is zero or not below the order of the curve. Numbers that are chosen at
            /// random are never so.
            #[must_use]
            pub fn from_bytes(bytes: [u8; $length]) -> Self {
                let key = Self(bytes);
                assert!(key.usable().is_ok(), "the number is outside the range of private keys");
                key
            }

            /// A new key.
            #[must_use]
            pub fn random() -> Self {
                let random = Random::from_system();
                loop {
                    let key = Self(random.bytes());
                    if key.usable().is_ok() {
                        return key;
                    }
                }
            }

            /// The public key that verifies what this one signs.
            #[must_use]
            pub fn verifying_key(&self) -> $public {
                let components = CRYPTO.key_utils.ec_pub_components_from_private_key;
                let algorithm = JwtAlgorithm::$public.inner();
                let (_, x, y) =
                    components(&self.der(), algorithm).expect("the key was checked when it was made");
                let mut point = [0; $length + 1];
                // The SEC1 tag encodes the parity of y.
                point[0] = 2 + (y[y.len() - 1] & 1);
                point[1..].copy_from_slice(&x);
                $public::new(point)
            }

            /// Returns the PKCS #8 encoding: a fixed prefix followed by the scalar.
            fn der(&self) -> Vec<u8> {
                const PREFIX: &str = $prefix;
                let prefix = from_hex::<{ PREFIX.len() / 2 }>(PREFIX);
                [&prefix[..], &self.0].concat()
            }

            fn usable(&self) -> Result<SigningKey, JwtKeyError> {
                SigningKey::checked(JwtAlgorithm::$public, Ok(EncodingKey::from_ec_der(&self.der())))
            }
        }

        impl From<$name> for SigningKey {
            fn from(key: $name) -> Self {
                key.usable().expect("the key was checked when it was made")
            }
        }
    )*};
}

elliptic_keys! {
    /// A private key of the curve P-256.
    Es256SigningKey[32] of Es256,
        "3041020100301306072a8648ce3d020106082a8648ce3d030107042730250201010420";
    /// A private key of the curve P-384.
    Es384SigningKey[48] of Es384,
        "304e020100301006072a8648ce3d020106052b81040022043730350201010430";
}
