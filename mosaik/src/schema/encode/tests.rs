use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use serde::Deserialize;

use super::*;
use crate::{
    id::UniqueId,
    schema::{
        self,
        EncodeError::{LengthUnknown, Refused},
        sealed::{self, Sealed, ZoneLabel},
    },
};

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
enum Shape {
    Unit,
    One(f64),
    Two(char, i128),
    Named { text: String, more: Option<Box<Shape>> },
}

#[derive(Serialize)]
struct Marker;

#[derive(Serialize)]
struct Newtype<T>(T);

#[derive(Serialize)]
struct Pair(u8, i16);

#[derive(Serialize)]
struct Record {
    id: u16,
    tags: Option<HashSet<u8>>,
}

/// Iterates in descending order, and has a name that only the digest format takes for a hash set.
struct LinkedHashSet;

impl Serialize for LinkedHashSet {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq([3_u8, 2, 1])
    }
}

/// A sequence that does not declare its length.
struct UnknownLength;

impl Serialize for UnknownLength {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq((0..4_u8).filter(|n| n % 2 == 1))
    }
}

/// A map that does not declare its length.
#[derive(Serialize)]
struct Flattened {
    z: u8,
    #[serde(flatten)]
    rest: BTreeMap<&'static str, u8>,
}

struct Failing;

impl Serialize for Failing {
    fn serialize<S: Serializer>(&self, _: S) -> Result<S::Ok, S::Error> {
        Err(ser::Error::custom("no"))
    }
}

type Hex = Result<&'static str, EncodeError>;

/// Checks a value's bytes in both formats. Released nodes produce these, so they must not change.
#[track_caller]
fn check<T: Serialize>(value: &T, postcard: Hex, digest: Hex) {
    let hex = |bytes: BytesMut| format!("{bytes:x}");
    let mut out = BytesMut::new();
    let encoded = encode_canonical_into(value, &mut out).map(|()| hex(out));
    assert_eq!(encoded, postcard.map(String::from));
    assert_eq!(encode_for_digest(value).map(hex), digest.map(String::from));
}

#[test]
fn scalars_have_the_released_bytes() {
    check(&(true, false, 200_u8, -2_i8), Ok("0100c8fe"), Ok("04000000000000000100c8fe"));
    check(
        &(300_u16, -300_i16, 70_000_u32, -70_000_i32),
        Ok("ac02d704f0a204dfc508"),
        Ok("04000000000000002c01d4fe7011010090eefeff"),
    );
    check(
        &(u64::MAX, i64::MIN),
        Ok("ffffffffffffffffff01ffffffffffffffffff01"),
        Ok("0200000000000000ffffffffffffffff0000000000000080"),
    );
    check(
        &(1_u128 << 100),
        Ok("808080808080808080808080808004"),
        Ok("00000000000000000000000010000000"),
    );
    check(&(-1_i128), Ok("01"), Ok("ffffffffffffffffffffffffffffffff"));
    check(
        &(0.0_f32, -0.0_f32, f32::from_bits(0x7fc0_0001)),
        Ok("00000000000000800100c07f"),
        Ok("030000000000000000000000000000800100c07f"),
    );
    check(
        &(-1.5_f64, f64::INFINITY),
        Ok("000000000000f8bf000000000000f07f"),
        Ok("0200000000000000000000000000f8bf000000000000f07f"),
    );
    check(&('a', '€'), Ok("016103e282ac"), Ok("020000000000000061000000ac200000"));
    check(&"größe", Ok("076772c3b6c39f65"), Ok("07000000000000006772c3b6c39f65"));
    check(&bytes::Bytes::from_static(&[1, 2, 255]), Ok("030102ff"), Ok("03000000000000000102ff"));
    check(&format_args!("{}-{}", 1, 2), Ok("03312d32"), Ok("0300000000000000312d32"));
    check(
        &std::net::IpAddr::from([127, 0, 0, 1]),
        Ok("007f000001"),
        Ok("0000000004000000000000007f000001"),
    );
}

#[test]
fn structs_enums_and_options_have_the_released_bytes() {
    check(&(), Ok(""), Ok(""));
    check(&Marker, Ok(""), Ok(""));
    check(&Newtype(7_u32), Ok("07"), Ok("07000000"));
    check(&Pair(1, -1), Ok("0101"), Ok("020000000000000001ffff"));
    check(&[1_u8, 2], Ok("0102"), Ok("02000000000000000102"));
    check(
        &(None::<u8>, Some(0_u8), Some(None::<u8>)),
        Ok("0001000100"),
        Ok("03000000000000000001000100"),
    );
    check(&Shape::Unit, Ok("00"), Ok("00000000"));
    check(&Shape::One(-0.5), Ok("01000000000000e0bf"), Ok("01000000000000000000e0bf"));
    check(
        &Shape::Two('ö', -2),
        Ok("0202c3b603"),
        Ok("020000000200000000000000f6000000feffffffffffffffffffffffffffffff"),
    );
    check(
        &Shape::Named { text: "a".into(), more: Some(Box::new(Shape::Unit)) },
        Ok("0301610100"),
        Ok("0300000002000000000000000100000000000000610100000000"),
    );
    check(&Err::<u8, _>("e"), Ok("010165"), Ok("01000000010000000000000065"));
}

#[test]
fn sequences_maps_and_sets_have_the_released_bytes() {
    check(&vec![3_u8, 1, 2], Ok("03030102"), Ok("0300000000000000030102"));
    check(&Vec::<u8>::new(), Ok("00"), Ok("0000000000000000"));
    check(&HashMap::<u8, u8>::new(), Ok("00"), Ok("0000000000000000"));
    check(&HashSet::from([(); 1]), Ok("01"), Ok("0100000000000000"));
    check(
        &HashSet::from([1_u16, 256, 129]),
        Ok("030180028101"),
        Ok("0300000000000000000101008100"),
    );
    check(&Box::new(HashSet::from([3_u8, 1, 2])), Ok("03010203"), Ok("0300000000000000010203"));
    check(&Newtype(HashSet::from([3_u8, 1, 2])), Ok("03010203"), Ok("0300000000000000010203"));
    check(
        &Record { id: 1, tags: Some([3, 1, 2].into()) },
        Ok("010103010203"),
        Ok("02000000000000000100010300000000000000010203"),
    );
    check(
        &HashMap::from([("b", 1_u8), ("aa", 2), ("a", 3)]),
        Ok("0301610301620102616102"),
        Ok("030000000000000001000000000000006103010000000000000062010200000000000000616102"),
    );
    check(
        &HashMap::from([(2_u8, HashSet::from([9_u8, 8])), (1, HashSet::new())]),
        Ok("02010002020809"),
        Ok("02000000000000000100000000000000000202000000000000000809"),
    );
    check(
        &vec![HashMap::from([(2_u8, HashMap::from([(4_u8, 0_u8), (3, 1)])), (1, HashMap::new())])],
        Ok("01020100020203010400"),
        Ok("0100000000000000020000000000000001000000000000000002020000000000000003010400"),
    );
    check(
        &imbl::HashSet::<u8>::from(vec![3_u8, 1, 2]),
        Ok("03010203"),
        Ok("0300000000000000010203"),
    );
    check(
        &imbl::HashMap::<u8, u8>::from(vec![(3_u8, 0_u8), (1, 1), (2, 2)]),
        Ok("03010102020300"),
        Ok("0300000000000000010102020300"),
    );
    check(&BTreeSet::from([1_u16, 256]), Ok("02018002"), Ok("020000000000000001000001"));
    check(
        &BTreeMap::from([(-2_i8, 0_u8), (1, 1)]),
        Ok("02fe000101"),
        Ok("02000000000000000101fe00"),
    );
    check(&LinkedHashSet, Ok("03030201"), Ok("0300000000000000010203"));
}

#[test]
fn unknown_lengths_and_failures_have_the_released_bytes() {
    check(&UnknownLength, Err(LengthUnknown), Ok("02000000000000000103"));
    check(
        &Flattened { z: 1, rest: [("a", 2)].into() },
        Err(LengthUnknown),
        Ok("02000000000000000100000000000000610201000000000000007a01"),
    );
    check(&Failing, Err(Refused), Err(Refused));
    check(&HashMap::from([(1_u8, Some(Failing))]), Err(Refused), Err(Refused));
}

#[test]
fn sealed_values_have_the_released_bytes_in_their_zone_only() {
    let zone = ZoneLabel::of("a", UniqueId::hash_str("canonical"));
    let value = Sealed::new(zone, HashSet::from([3_u8, 1, 2]));
    check(&value, Err(Refused), Err(Refused));
    sealed::within(Some(zone), || {
        check(&value, Ok("03010203"), Ok("01000000000000000300000000000000010203"));
    });
}

fn canonical<T: Serialize>(value: &T) -> BytesMut {
    let mut out = BytesMut::new();
    encode_canonical_into(value, &mut out).unwrap();
    out
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Ordered {
    shapes: Vec<Shape>,
    map: BTreeMap<i64, (u16, f32, bool)>,
    unit: (),
    address: std::net::IpAddr,
}

#[test]
fn ordered_values_encode_as_in_postcard() {
    let named = Shape::Named { text: "ä".into(), more: Some(Box::new(Shape::Unit)) };
    let value = Ordered {
        shapes: vec![Shape::Unit, Shape::One(-0.5), Shape::Two('ö', i128::MIN), named],
        map: (-300..300).map(|n| (n, (n as u16, 0.5, n > 0))).collect(),
        unit: (),
        address: [127, 0, 0, 1].into(),
    };
    assert_eq!(canonical(&value), postcard::to_vec(&value).unwrap());
    assert_eq!(schema::encode(&value).unwrap(), postcard::to_vec(&value).unwrap());
}

#[test]
fn byte_vec_has_the_released_bytes() {
    check(&vec![200_u8, 1], Ok("02c801"), Ok("0200000000000000c801"));
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Hashed {
    maps: HashMap<String, HashMap<u64, Vec<u8>>>,
    set: Option<HashSet<u64>>,
}

fn hashed(numbers: impl Iterator<Item = u64> + Clone) -> Hashed {
    let inner: HashMap<_, _> = numbers.clone().map(|n| (n, vec![n as u8; 3])).collect();
    Hashed {
        maps: numbers.clone().map(|n| (n.to_string(), inner.clone())).collect(),
        set: Some(numbers.collect()),
    }
}

#[test]
fn equal_hash_maps_and_sets_give_equal_decodable_bytes() {
    let (one, other) = (hashed(0..300), hashed((0..300).rev()));
    let encoded = canonical(&one);
    assert_eq!(encoded, canonical(&other));
    assert_ne!(encoded, canonical(&hashed(1..301)));
    assert_eq!(schema::decode::<Hashed>(&encoded).unwrap(), one);
}

#[test]
fn hash_maps_and_sets_are_known_by_their_names() {
    assert!(is_unordered(type_name::<HashSet<Vec<u8>>>()));
    assert!(is_unordered(type_name::<&Box<HashMap<u8, u8>>>()));
    assert!(is_unordered(type_name::<imbl::HashSet<u8>>()));
    assert!(is_unordered(type_name::<imbl::HashMap<u8, u8>>()));
    assert!(!is_unordered(type_name::<Vec<HashSet<u8>>>()));
    assert!(!is_unordered(type_name::<BTreeMap<u8, HashSet<u8>>>()));
    assert!(!is_unordered("linked::LinkedHashMap<u8, u8>"), "its order counts");
}

#[test]
fn a_failed_encoding_leaves_the_buffer_unchanged() {
    let mut out = BytesMut::from("before");
    let refused = encode_canonical_into(&(7, UnknownLength), &mut out);
    assert_eq!(refused, Err(EncodeError::LengthUnknown));
    assert_eq!(&out[..], b"before");
}

#[derive(Serialize)]
struct State {
    maps: HashMap<String, HashMap<u64, Vec<u8>>>,
    set: HashSet<u64>,
    shared: Option<HashSet<u64>>,
    list: Vec<u64>,
}

fn state(numbers: impl Iterator<Item = u64> + Clone, list: [u64; 2]) -> BytesMut {
    let inner: HashMap<_, _> = numbers.clone().map(|n| (n, vec![n as u8; 3])).collect();
    let state = State {
        maps: numbers.clone().map(|n| (n.to_string(), inner.clone())).collect(),
        set: numbers.clone().collect(),
        shared: Some(numbers.collect()),
        list: list.into(),
    };
    encode_for_digest(&state).unwrap()
}

#[test]
fn digest_format_depends_on_the_order_of_lists_only() {
    let encoded = state(0..50, [1, 2]);
    assert_eq!(encoded, state((0..50).rev(), [1, 2]));
    assert_ne!(encoded, state(0..50, [2, 1]));
    assert_ne!(encoded, state(0..51, [1, 2]));
}

#[test]
fn digest_format_delimits_parts() {
    assert_ne!(encode_for_digest(&("ab", "c")).unwrap(), encode_for_digest(&("a", "bc")).unwrap());
    assert_ne!(
        encode_for_digest(&[vec![1_u8], vec![]]).unwrap(),
        encode_for_digest(&[vec![], vec![1_u8]]).unwrap()
    );
    assert_ne!(encode_for_digest(&Some(0_u8)).unwrap(), encode_for_digest(&None::<u8>).unwrap());
}

#[test]
fn encoder_refuses_the_depths_that_the_decoder_does() {
    let mut refused = Vec::new();
    let mut shape = Shape::Unit;
    let mut bytes = vec![0];
    for links in 1..100 {
        shape = Shape::Named { text: String::new(), more: Some(Box::new(shape)) };
        bytes.splice(..0, [3, 0, 1]);

        let is_read = schema::decode::<Shape>(&bytes).is_ok();
        assert_eq!(schema::encode(&shape).ok(), is_read.then(|| bytes.clone().into()), "{links}");
        refused.extend((!is_read).then_some(links));
    }
    assert_eq!(refused.first(), Some(&64));
}

#[test]
fn endless_value_overflows_no_stack() {
    struct Endless;

    impl Serialize for Endless {
        fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
            serializer.serialize_some(&[Self])
        }
    }

    let errors = [schema::encode(&Endless).unwrap_err(), hash_for_digest(&Endless).unwrap_err()];
    for error in errors {
        assert!(error.to_string().contains("nested deeper than 128 levels"), "{error}");
    }
}
