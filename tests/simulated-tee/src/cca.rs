//! Realms of ARM CCA, and the platforms on which they run.

use ciborium::value::Value;
use coset::{
    CborSerializable, CoseKeyBuilder, CoseSign1Builder, HeaderBuilder, TaggedCborSerializable, iana,
};
use mosaik::{
    tee::{Platform, cca::RealmMeasurement},
    tickets::Cca,
};
use rsa::sha2::{Digest, Sha256};

use crate::{SimulatedMachine, authority::PrivateKey, bytes_of};

/// A realm, and the platform on which it runs.
#[derive(Clone, Debug)]
pub struct Realm {
    /// The initial measurement.
    pub initial: [u8; 32],
    /// The registers that its programs extend.
    pub extended: [[u8; 32]; 4],
    /// The platform's id.
    pub instance: [u8; 33],
    /// The measurement of the platform's firmware.
    pub firmware: [u8; 32],
    /// The platform protects its realms from 0x3000 to 0x30ff.
    pub lifecycle: u64,
    /// The profile of the platform token.
    pub profile: &'static str,
    /// The seed of the realm key that the platform token names.
    pub certified_key: &'static str,
}

const KEY: &str = "cca realm";

impl Default for Realm {
    fn default() -> Self {
        Self {
            initial: bytes_of("initial"),
            extended: ["0", "1", "2", "3"].map(bytes_of),
            instance: [1; 33],
            firmware: bytes_of("firmware"),
            lifecycle: 0x3003,
            profile: "tag:arm.com,2023:cca_platform#1.0.0",
            certified_key: KEY,
        }
    }
}

impl SimulatedMachine for Realm {
    const PLATFORM: Platform = Platform::Cca;
    type Validator = Cca;

    fn validator() -> Cca {
        let Self { initial, instance, .. } = Self::default();
        let key = PrivateKey::p384("cca platform").point();
        Cca::new().accept_platform(instance, key).require_initial(RealmMeasurement::new(initial))
    }

    fn report(&self, data: &[u8; 64]) -> Vec<u8> {
        let bytes = |bytes: &[u8]| Value::Bytes(bytes.to_vec());
        let hash = Sha256::digest(cose_key(self.certified_key));
        let platform = vec![
            (10, bytes(&hash)),
            (256, bytes(&self.instance)),
            (265, Value::Text(self.profile.into())),
            (2395, self.lifecycle.into()),
            (2399, Value::Array(vec![map(vec![(2, bytes(&self.firmware))])])),
        ];
        let realm = vec![
            (10, bytes(data)),
            (265, Value::Text("tag:arm.com,2023:realm#1.0.0".into())),
            (44235, bytes(&[0; 64])),
            (44236, Value::Text("sha-256".into())),
            (44237, bytes(&cose_key(KEY))),
            (44238, bytes(&self.initial)),
            (44239, Value::Array(self.extended.iter().map(|it| bytes(it)).collect())),
            (44240, Value::Text("sha-256".into())),
        ];
        let parts = vec![
            (44234, Value::Bytes(signed(platform, &PrivateKey::p384("cca platform")))),
            (44241, Value::Bytes(signed(realm, &PrivateKey::p384(KEY)))),
        ];
        encoded(&Value::Tag(399, Box::new(map(parts))))
    }
}

fn cose_key(seed: &str) -> Vec<u8> {
    let point = PrivateKey::p384(seed).point();
    let (x, y) = (point[1..49].to_vec(), point[49..].to_vec());
    CoseKeyBuilder::new_ec2_pub_key(iana::EllipticCurve::P_384, x, y).build().to_vec().unwrap()
}

fn signed(claims: Vec<(i64, Value)>, key: &PrivateKey) -> Vec<u8> {
    let header = HeaderBuilder::new().algorithm(iana::Algorithm::ES384).build();
    let part = CoseSign1Builder::new().protected(header).payload(encoded(&map(claims)));
    part.create_signature(&[], |content| key.sign(content)).build().to_tagged_vec().unwrap()
}

fn map(entries: Vec<(i64, Value)>) -> Value {
    Value::Map(entries.into_iter().map(|(key, value)| (key.into(), value)).collect())
}

fn encoded(value: &Value) -> Vec<u8> {
    let mut bytes = Vec::new();
    ciborium::into_writer(value, &mut bytes).unwrap();
    bytes
}
