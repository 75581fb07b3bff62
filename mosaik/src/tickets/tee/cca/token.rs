//! Attestation tokens of ARM CCA, and the form in which they travel.
//!
//! A token has two parts. The platform signs the hash of the realm's key, and the realm signs what it runs
//! with that key.

use ciborium::value::Value;
use coset::{
    CborSerializable, CoseKey, CoseSign1, Label, ProtectedHeader, SignatureContext,
    TaggedCborSerializable, iana, sig_structure_data,
};
use ring::{
    digest,
    signature::{ECDSA_P256_SHA256_FIXED, ECDSA_P384_SHA384_FIXED, UnparsedPublicKey},
};
use serde::{Deserialize, Serialize};

use super::RealmMeasurement;
use crate::tickets::tee::{
    Evidence, EvidenceError, refusal::TeeRefusal, statement::decode_strictly,
};

/// The deepest nesting that is read.
const MAX_DEPTH: usize = 16;
const TOKEN_TAG: u64 = 399;
/// The keys of the two parts, and of what they claim.
const PLATFORM_PART: i64 = 44234;
const REALM_PART: i64 = 44241;
const CHALLENGE: i64 = 10;
const INSTANCE: i64 = 256;
const PROFILE: i64 = 265;
const LIFECYCLE: i64 = 2395;
const COMPONENTS: i64 = 2399;
const COMPONENT_MEASUREMENT: i64 = 2;
const PERSONALIZATION: i64 = 44235;
const REALM_KEY: i64 = 44237;
const REALM_KEY_HASH: i64 = 44240;
const INITIAL: i64 = 44238;
const EXTENDED: i64 = 44239;
const PLATFORM_PROFILES: [&str; 2] =
    ["http://arm.com/CCA-SSD/1.0.0", "tag:arm.com,2023:cca_platform#1.0.0"];
/// Realm tokens of 2022 name no profile.
const REALM_PROFILE: &str = "tag:arm.com,2023:realm#1.0.0";
/// The longest protected header, in bytes. It bounds the nesting that `coset` follows.
const MAX_HEADER: usize = 128;

/// One part: only what its signature covers, and that.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct SignedPart {
    protected: Vec<u8>,
    payload: Vec<u8>,
    signature: Vec<u8>,
}

/// The evidence in a ticket.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct CcaEvidence {
    platform: SignedPart,
    realm: SignedPart,
}

/// The claims of a token that validators read.
#[derive(Clone, Debug)]
pub(super) struct TokenClaims {
    pub(super) instance: Vec<u8>,
    pub(super) lifecycle: u64,
    pub(super) firmware: Vec<RealmMeasurement>,
    pub(super) personalization: Vec<u8>,
    /// The report data.
    pub(super) challenge: Vec<u8>,
    pub(super) initial: RealmMeasurement,
    pub(super) extended: Vec<RealmMeasurement>,
}

/// Packs the evidence of this machine for a ticket.
pub(in crate::tickets::tee) fn pack(evidence: &Evidence) -> Result<Vec<u8>, EvidenceError> {
    let unusable = |reason: &str| EvidenceError::Unusable(reason.to_owned());
    let packed = CcaEvidence::of(&evidence.report);
    let packed = packed.ok_or_else(|| unusable("it is no token of ARM CCA"))?;
    let packed = crate::schema::encode(&packed);
    packed.map(Into::into).map_err(|error| unusable(&error.to_string()))
}

/// The token in packed evidence, without its unsigned parts.
pub(in crate::tickets::tee) fn unpack(packed: &[u8]) -> Option<Vec<u8>> {
    let packed: CcaEvidence = decode_strictly(packed).ok()?;
    let part = |key: i64, part: SignedPart| Some((key.into(), Value::Bytes(part.unpack()?)));
    let parts = vec![part(PLATFORM_PART, packed.platform)?, part(REALM_PART, packed.realm)?];
    let token = Value::Tag(TOKEN_TAG, Box::new(Value::Map(parts)));

    let mut bytes = Vec::new();
    ciborium::into_writer(&token, &mut bytes).ok()?;
    Some(bytes)
}

impl CcaEvidence {
    pub(super) fn of(token: &[u8]) -> Option<Self> {
        let token = match read(token)? {
            Value::Tag(TOKEN_TAG, token) => ClaimMap::of(*token)?,
            _ => return None,
        };
        let part = |key| SignedPart::of(token.bytes(key)?);
        Some(Self { platform: part(PLATFORM_PART)?, realm: part(REALM_PART)? })
    }

    /// Reads the claims without verifying them.
    pub(super) fn claims(&self) -> Option<TokenClaims> {
        let platform = self.platform.claims()?;
        let realm = self.realm.claims()?;
        let measurement = |value: &Value| Some(RealmMeasurement::new(value.as_bytes()?.clone()));
        let lifecycle = platform.get(LIFECYCLE)?.as_integer()?;
        let components = platform.get(COMPONENTS)?.as_array().filter(|all| !all.is_empty())?;
        let component =
            |value: &Value| measurement(ClaimMap::of(value.clone())?.get(COMPONENT_MEASUREMENT)?);

        Some(TokenClaims {
            firmware: components.iter().map(component).collect::<Option<_>>()?,
            personalization: realm.bytes(PERSONALIZATION)?.to_vec(),
            instance: platform.bytes(INSTANCE)?.to_vec(),
            lifecycle: lifecycle.try_into().ok()?,
            challenge: realm.bytes(CHALLENGE)?.to_vec(),
            initial: measurement(realm.get(INITIAL)?)?,
            extended: realm
                .get(EXTENDED)?
                .as_array()?
                .iter()
                .map(measurement)
                .collect::<Option<_>>()?,
        })
    }
}

/// Verifies packed evidence by the key of its platform, which `key_of` knows by the platform's id.
pub(super) fn verify<'k>(
    packed: &[u8],
    key_of: impl FnOnce(&[u8]) -> Option<&'k [u8]>,
) -> Result<TokenClaims, TeeRefusal> {
    let packed: CcaEvidence = decode_strictly(packed)?;
    let token = packed.claims().ok_or(TeeRefusal::Malformed)?;
    let platform = packed.platform.claims().ok_or(TeeRefusal::Malformed)?;
    let realm = packed.realm.claims().ok_or(TeeRefusal::Malformed)?;

    packed.platform.verify(key_of(&token.instance).ok_or(TeeRefusal::UntrustedRoot)?)?;

    // The platform vouches for the realm's key.
    let key = realm.bytes(REALM_KEY).ok_or(TeeRefusal::Malformed)?;
    let algorithm = match realm.get(REALM_KEY_HASH).and_then(Value::as_text) {
        Some("sha-256") => &digest::SHA256,
        Some("sha-384") => &digest::SHA384,
        Some("sha-512") => &digest::SHA512,
        _ => return Err(TeeRefusal::Malformed),
    };
    if platform.bytes(CHALLENGE) != Some(digest::digest(algorithm, key).as_ref()) {
        return Err(TeeRefusal::RealmBinding);
    }

    packed.realm.verify(&point(key).ok_or(TeeRefusal::Malformed)?)?;

    let profile = platform.get(PROFILE).and_then(Value::as_text).unwrap_or_default();
    let is_known = PLATFORM_PROFILES.contains(&profile)
        && realm.get(PROFILE).is_none_or(|profile| profile.as_text() == Some(REALM_PROFILE));
    if is_known { Ok(token) } else { Err(TeeRefusal::Profile) }
}

impl SignedPart {
    fn of(part: &[u8]) -> Option<Self> {
        let part = CoseSign1::from_tagged_slice(part).or_else(|_| CoseSign1::from_slice(part));
        let CoseSign1 { protected, payload, signature, .. } = part.ok()?;
        Some(Self { protected: protected.original_data?, payload: payload?, signature })
    }

    fn unpack(self) -> Option<Vec<u8>> {
        let protected = ProtectedHeader::from_cbor_bstr(Value::Bytes(self.protected)).ok()?;
        let payload = Some(self.payload);
        let part =
            CoseSign1 { protected, payload, signature: self.signature, ..Default::default() };
        part.to_tagged_vec().ok()
    }

    fn claims(&self) -> Option<ClaimMap> {
        ClaimMap::of(read(&self.payload)?)
    }

    /// Verifies it by a key, which is a point on P-256 or P-384. The key chooses the algorithm.
    fn verify(&self, key: &[u8]) -> Result<(), TeeRefusal> {
        let (name, algorithm) = match key.len() {
            65 => (iana::Algorithm::ES256, &ECDSA_P256_SHA256_FIXED),
            _ => (iana::Algorithm::ES384, &ECDSA_P384_SHA384_FIXED),
        };

        if self.protected.len() > MAX_HEADER {
            return Err(TeeRefusal::Malformed);
        }
        let header = ProtectedHeader::from_cbor_bstr(Value::Bytes(self.protected.clone()));
        let header = header.map_err(|_| TeeRefusal::Malformed)?;
        if header.header.alg != Some(coset::Algorithm::Assigned(name)) {
            return Err(TeeRefusal::Signature);
        }

        let signed =
            sig_structure_data(SignatureContext::CoseSign1, header, None, &[], &self.payload);
        let key = UnparsedPublicKey::new(algorithm, key);
        key.verify(&signed, &self.signature).map_err(|_| TeeRefusal::Signature)
    }
}

/// The claims of a part, by their numeric keys.
struct ClaimMap(Vec<(Value, Value)>);

impl ClaimMap {
    fn of(value: Value) -> Option<Self> {
        value.into_map().ok().map(Self)
    }

    fn get(&self, key: i64) -> Option<&Value> {
        let (_, value) = self.0.iter().find(|(name, _)| name.as_integer() == Some(key.into()))?;
        Some(value)
    }

    fn bytes(&self, key: i64) -> Option<&[u8]> {
        self.get(key)?.as_bytes().map(Vec::as_slice)
    }
}

fn read(bytes: &[u8]) -> Option<Value> {
    ciborium::de::from_reader_with_recursion_limit(bytes, MAX_DEPTH).ok()
}

/// A realm's key as a point: older firmware writes it so, newer one as a COSE key.
fn point(key: &[u8]) -> Option<Vec<u8>> {
    if key.len() == 97 {
        return Some(key.to_vec());
    }

    let key = CoseKey::from_slice(key).ok()?;
    let part = |name: iana::Ec2KeyParameter| {
        let label = Label::Int(iana::EnumI64::to_i64(&name));
        let (_, value) = key.params.iter().find(|(found, _)| *found == label)?;
        value.as_bytes().filter(|bytes| bytes.len() == 48)
    };
    let [x, y] = [iana::Ec2KeyParameter::X, iana::Ec2KeyParameter::Y].map(part);
    Some([&[4][..], x?, y?].concat())
}
