//! Authorities: they issue certificates, and revoke them.

use std::{convert::Infallible, str::FromStr, time::Duration};

use mosaik::jiff::{SignedDuration, Timestamp};
use p256::ecdsa::signature::Signer as _;
use rsa::{
    pkcs8::EncodePublicKey,
    rand_core::{TryCryptoRng, TryRng, utils::next_word_via_fill},
    sha2::Sha384,
    signature::{RandomizedSigner as _, SignatureEncoding as _},
};
use x509_cert::{
    Version,
    crl::{RevokedCert, TbsCertList},
    der::{
        Decode, Encode, Tag, TagNumber,
        asn1::{Any, BitString, OctetString, UtcTime},
        oid::ObjectIdentifier,
    },
    ext::Extension,
    name::Name,
    serial_number::SerialNumber,
    spki::{AlgorithmIdentifierOwned, DynSignatureAlgorithmIdentifier, SubjectPublicKeyInfoOwned},
    time::Time,
};

use crate::bytes_of;

const ECDSA_SHA256: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.10045.4.3.2");
const BASIC_CONSTRAINTS: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.5.29.19");
const KEY_USAGE: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.5.29.15");
const CRL_NUMBER: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.5.29.20");

/// A period of validity.
#[derive(Clone, Copy, Debug)]
pub struct Validity {
    /// The beginning.
    pub from: Timestamp,
    /// The end.
    pub until: Timestamp,
}

impl Validity {
    /// From a month before this date until a month after it.
    #[must_use]
    pub fn around(date: Timestamp) -> Self {
        Self {
            from: date - SignedDuration::from_hours(30 * 24),
            until: date + SignedDuration::from_hours(30 * 24),
        }
    }

    /// The years from 2020 to 2049.
    #[must_use]
    pub fn long() -> Self {
        let date = |year: i64| Timestamp::from_second((year - 1970) * 31_557_600).unwrap();
        Self { from: date(2020), until: date(2049) }
    }
}

/// A key of one of the kinds that manufacturers use.
#[derive(Clone)]
pub(crate) enum PrivateKey {
    P256(p256::ecdsa::SigningKey),
    P384(p384::ecdsa::SigningKey),
    Rsa(Box<rsa::pss::SigningKey<Sha384>>),
}

impl PrivateKey {
    pub(crate) fn p256(name: &str) -> Self {
        Self::P256(p256::ecdsa::SigningKey::from_slice(&bytes_of::<32>(name)).unwrap())
    }

    pub(crate) fn p384(name: &str) -> Self {
        Self::P384(p384::ecdsa::SigningKey::from_slice(&bytes_of::<48>(name)).unwrap())
    }

    pub(crate) fn rsa(name: &str) -> Self {
        let key = rsa::PrivateKey::new(&mut SeededRng::from(name), 2048).unwrap();
        Self::Rsa(Box::new(rsa::pss::SigningKey::new(key)))
    }

    fn algorithm(&self) -> AlgorithmIdentifierOwned {
        match self {
            Self::P256(_) => AlgorithmIdentifierOwned { oid: ECDSA_SHA256, parameters: None },
            Self::P384(_) => unreachable!("no authority has such a key"),
            Self::Rsa(key) => key.signature_algorithm_identifier().unwrap(),
        }
    }

    fn public(&self) -> SubjectPublicKeyInfoOwned {
        let der = match self {
            Self::P256(key) => key.verifying_key().to_public_key_der(),
            Self::P384(key) => key.verifying_key().to_public_key_der(),
            Self::Rsa(key) => {
                use rsa::signature::Keypair;
                key.verifying_key().to_public_key_der()
            }
        };
        SubjectPublicKeyInfoOwned::from_der(der.unwrap().as_bytes()).unwrap()
    }

    /// As certificates have it.
    fn sign_certificate(&self, content: &[u8]) -> Vec<u8> {
        match self {
            Self::P256(key) => {
                let signature: p256::ecdsa::DerSignature = key.sign(content);
                signature.to_vec()
            }
            Self::P384(_) => unreachable!("no authority has such a key"),
            Self::Rsa(key) => {
                let salt = &mut SeededRng::from("salt");
                key.sign_with_rng(salt, content).to_vec()
            }
        }
    }

    /// The two numbers one after the other, for the keys of machines.
    pub(crate) fn sign(&self, content: &[u8]) -> Vec<u8> {
        match self {
            Self::P256(key) => {
                let signature: p256::ecdsa::Signature = key.sign(content);
                signature.to_bytes().to_vec()
            }
            Self::P384(key) => {
                let signature: p384::ecdsa::Signature = key.sign(content);
                signature.to_bytes().to_vec()
            }
            Self::Rsa(_) => unreachable!("no machine has such a key"),
        }
    }

    /// The point of a key on a curve, with the mark of its form.
    pub(crate) fn point(&self) -> Vec<u8> {
        self.public().subject_public_key.raw_bytes().to_vec()
    }
}

/// An issuer of certificates.
#[derive(Clone)]
pub(crate) struct Authority {
    name: String,
    key: PrivateKey,
}

/// The content of a certificate.
pub(crate) struct Subject<'a> {
    pub(crate) name: &'a str,
    pub(crate) key: &'a PrivateKey,
    pub(crate) serial: u8,
    pub(crate) validity: Validity,
    pub(crate) is_authority: bool,
    pub(crate) extensions: Vec<Extension>,
}

impl<'a> Subject<'a> {
    pub(crate) fn new(name: &'a str, key: &'a PrivateKey, serial: u8) -> Self {
        let (validity, extensions) = (Validity::long(), Vec::new());
        Self { name, key, serial, validity, is_authority: false, extensions }
    }
}

impl Authority {
    pub(crate) fn new(name: &str, key: PrivateKey) -> Self {
        Self { name: name.to_owned(), key }
    }

    /// Its own certificate.
    pub(crate) fn root(&self) -> Vec<u8> {
        self.issue(Subject { is_authority: true, ..Subject::new(&self.name, &self.key, 1) })
    }

    /// The certificate of an authority below this one.
    pub(crate) fn appoint(&self, authority: &Self, serial: u8) -> Vec<u8> {
        let subject = Subject::new(&authority.name, &authority.key, serial);
        self.issue(Subject { is_authority: true, ..subject })
    }

    pub(crate) fn issue(&self, subject: Subject<'_>) -> Vec<u8> {
        let constraints: &[u8] =
            if subject.is_authority { &[0x30, 3, 1, 1, 0xff] } else { &[0x30, 0] };
        // Certificates and revocation lists, or signatures.
        let usage: &[u8] = if subject.is_authority { &[3, 2, 1, 6] } else { &[3, 2, 7, 0x80] };
        let mut extensions = vec![
            extension(BASIC_CONSTRAINTS, true, constraints),
            extension(KEY_USAGE, true, usage),
        ];
        extensions.extend(subject.extensions);

        // The crate's own type can be made only by its builder, which refuses the faults that tests need.
        let (from, until) = (time(subject.validity.from), time(subject.validity.until));
        self.signed(sequence(&[
            explicit(0, &Version::V3),
            subject.serial.to_der().unwrap(),
            self.key.algorithm().to_der().unwrap(),
            name(&self.name).to_der().unwrap(),
            sequence(&[from.to_der().unwrap(), until.to_der().unwrap()]),
            name(subject.name).to_der().unwrap(),
            subject.key.public().to_der().unwrap(),
            explicit(3, &extensions),
        ]))
    }

    /// The list of the certificates that it has revoked.
    pub(crate) fn revocations(&self, serials: &[u8], validity: Validity) -> Vec<u8> {
        let revoked = |serial: &u8| RevokedCert {
            serial_number: SerialNumber::new(&[*serial]).unwrap(),
            revocation_date: time(validity.from),
            crl_entry_extensions: None,
        };
        let content: TbsCertList = TbsCertList {
            version: Version::V2,
            signature: self.key.algorithm(),
            issuer: name(&self.name),
            this_update: time(validity.from),
            next_update: Some(time(validity.until)),
            revoked_certificates: (!serials.is_empty())
                .then(|| serials.iter().map(revoked).collect()),
            crl_extensions: Some(vec![extension(CRL_NUMBER, false, &[2, 1, 1])]),
        };
        self.signed(content.to_der().unwrap())
    }

    /// A certificate or a list of revocations with this content.
    fn signed(&self, content: Vec<u8>) -> Vec<u8> {
        let signature = BitString::from_bytes(&self.key.sign_certificate(&content)).unwrap();
        sequence(&[content, self.key.algorithm().to_der().unwrap(), signature.to_der().unwrap()])
    }
}

/// A field that is known by its number.
fn explicit(number: u32, value: &impl Encode) -> Vec<u8> {
    let tag = Tag::ContextSpecific { constructed: true, number: TagNumber(number) };
    Any::new(tag, value.to_der().unwrap()).unwrap().to_der().unwrap()
}

pub(crate) fn extension(oid: ObjectIdentifier, critical: bool, content: &[u8]) -> Extension {
    Extension { extn_id: oid, critical, extn_value: OctetString::new(content).unwrap() }
}

/// An extension whose content is one value.
pub(crate) fn extension_of(oid: &str, content: &impl Encode) -> Extension {
    extension(ObjectIdentifier::new(oid).unwrap(), false, &content.to_der().unwrap())
}

/// A sequence of values.
pub(crate) fn sequence(values: &[Vec<u8>]) -> Vec<u8> {
    Any::new(Tag::Sequence, values.concat()).unwrap().to_der().unwrap()
}

fn name(text: &str) -> Name {
    Name::from_str(&format!("CN={text},O=Simulated")).unwrap()
}

fn time(date: Timestamp) -> Time {
    let since = Duration::from_secs(u64::try_from(date.as_second()).unwrap());
    Time::UtcTime(UtcTime::from_unix_duration(since).unwrap())
}

/// Numbers that follow from a text: keys are the same in each program.
struct SeededRng {
    name: String,
    number: u64,
}

impl From<&str> for SeededRng {
    fn from(name: &str) -> Self {
        Self { name: name.to_owned(), number: 0 }
    }
}

impl TryRng for SeededRng {
    type Error = Infallible;

    fn try_next_u32(&mut self) -> Result<u32, Infallible> {
        next_word_via_fill(self)
    }

    fn try_next_u64(&mut self) -> Result<u64, Infallible> {
        next_word_via_fill(self)
    }

    fn try_fill_bytes(&mut self, bytes: &mut [u8]) -> Result<(), Infallible> {
        for part in bytes.chunks_mut(32) {
            self.number += 1;
            let next = bytes_of::<32>(&format!("{} {}", self.name, self.number));
            part.copy_from_slice(&next[..part.len()]);
        }
        Ok(())
    }
}

impl TryCryptoRng for SeededRng {}
