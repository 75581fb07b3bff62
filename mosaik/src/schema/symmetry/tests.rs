use std::{
    cell::Cell,
    collections::{BTreeMap, HashMap, HashSet},
    net::SocketAddr,
    path::PathBuf,
    time::{Duration, SystemTime},
};

use serde::{Deserialize, Deserializer, Serialize, Serializer, de::DeserializeOwned};

use super::*;
use crate::schema::{EncodeError, decode, encode};

fn fault<T: Serialize + DeserializeOwned + 'static>() -> Option<String> {
    checked_schema_of::<T>().fault().map(ToOwned::to_owned)
}

/// The fault of a type that has one.
fn found<T: Serialize + DeserializeOwned + 'static>() -> String {
    fault::<T>().unwrap_or_else(|| panic!("{} has no fault", std::any::type_name::<T>()))
}

fn assert_sound<T: Serialize + DeserializeOwned + 'static>() {
    assert_eq!(fault::<T>(), None, "{}", std::any::type_name::<T>());
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
enum Command {
    Start,
    #[expect(dead_code, reason = "it never travels")]
    #[serde(skip)]
    Internal,
    Stop,
    Delete,
}

#[derive(Serialize, Deserialize)]
struct Envelope<T> {
    to: String,
    content: Option<Vec<T>>,
}

/// Takes no value that the tracer has.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
struct Checksummed(String);

impl TryFrom<String> for Checksummed {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        if text.ends_with("-7") { Ok(Self(text)) } else { Err("the checksum is another one") }
    }
}

impl From<Checksummed> for String {
    fn from(id: Checksummed) -> Self {
        id.0
    }
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Order {
    id: Checksummed,
    others: HashMap<u8, u8>,
    command: Command,
}

#[test]
fn siblings_of_unsampled_fields_are_checked_when_sent() {
    assert_sound::<Order>();
    let order = |command| Order {
        id: Checksummed("1-7".into()),
        others: (0..20).map(|number| (number, number)).collect(),
        command,
    };
    for _ in 0..2 {
        let start = order(Command::Start);
        assert_eq!(decode::<Order>(&encode_sent(&start).unwrap()).unwrap(), start);
        for shifted in [Command::Stop, Command::Delete] {
            let Err(EncodeError::Unreadable(text)) = encode_sent(&order(shifted)) else {
                panic!("it would be read as another value")
            };
            assert!(text.contains("put `#[mosaik::data]` on `Command`"), "{text}");
        }
    }
}

#[test]
fn most_types_need_no_check_when_they_are_sent() {
    #[derive(Serialize, Deserialize)]
    struct Tree {
        leaf: Option<Harmless>,
        branches: Vec<Self>,
        by_name: BTreeMap<String, (std::net::IpAddr, Duration, char)>,
    }
    assert!(checked(TypeCode::of::<Tree>()).unseen.is_none());
    assert!(checked(TypeCode::of::<(SocketAddr, PathBuf, SystemTime)>()).unseen.is_none());
    assert!(checked(TypeCode::of::<Order>()).unseen.is_some());
}

#[test]
fn a_skipped_variant_before_others_shifts_them() {
    let read = decode::<Command>(&encode(&Command::Stop).unwrap()).unwrap();
    assert_eq!(read, Command::Delete, "this is what must not happen to anybody");
    let text = found::<Command>();
    for part in
        ["`Command::Stop` is read as `Command::Delete`", "put `#[mosaik::data]` on `Command`"]
    {
        assert!(text.contains(part), "{text}");
    }
    assert_eq!(found::<Envelope<Command>>(), text);
    assert_eq!(found::<BTreeMap<u8, (u8, Command)>>(), text);
}

#[derive(Serialize, Deserialize)]
enum Harmless {
    #[serde(rename(serialize = "a", deserialize = "b"))]
    Renamed {
        #[serde(rename(serialize = "c"))]
        field: u8,
        other: String,
    },
    #[serde(skip_serializing)]
    NeverSent,
    #[serde(alias = "another")]
    Aliased(#[serde(default)] u8, #[serde(skip)] u8, u8),
    #[serde(other)]
    Other,
}

#[derive(Serialize, Deserialize)]
enum SkippedAtTheEnd {
    First(u8),
    Second,
    #[expect(dead_code, reason = "it never travels")]
    #[serde(skip)]
    Last,
}

#[test]
fn attributes_that_change_both_sides_or_none_are_fine() {
    assert_sound::<Harmless>();
    assert_sound::<Envelope<Harmless>>();
    assert_sound::<SkippedAtTheEnd>();
}

#[derive(Serialize, Deserialize)]
enum AliasedAndSkipped {
    #[serde(alias = "x", alias = "y")]
    One,
    #[expect(dead_code, reason = "it never travels")]
    #[serde(skip)]
    Two,
    Three(u8),
    Four,
}

#[test]
fn variants_with_aliases_are_checked() {
    let text = found::<AliasedAndSkipped>();
    assert!(text.contains("`AliasedAndSkipped::Three` is read as another variant"), "{text}");
}

#[derive(Serialize, Deserialize)]
struct NotWritten {
    #[expect(dead_code, reason = "it is not written")]
    #[serde(skip_serializing)]
    note: String,
    rest: u8,
}

#[derive(Serialize, Deserialize)]
struct NotRead {
    #[serde(skip_deserializing)]
    note: String,
    rest: u8,
}

#[derive(Serialize, Deserialize)]
struct SometimesWritten<T> {
    before: u8,
    #[serde(skip_serializing_if = "Option::is_none")]
    maybe: Option<T>,
    after: String,
}

#[derive(Serialize, Deserialize)]
struct SometimesTuple(
    #[serde(skip_serializing_if = "Vec::is_empty", default)] Vec<u8>,
    #[serde(default)] u8,
);

#[derive(Serialize, Deserialize)]
struct SometimesTrue {
    #[serde(skip_serializing_if = "Clone::clone")]
    enabled: bool,
    rest: u8,
}

#[derive(Serialize, Deserialize)]
#[serde(tag = "kind")]
struct Tagged {
    rest: u8,
}

#[derive(Serialize, Deserialize)]
enum Choice<T> {
    Nothing,
    Deep { within: Vec<Option<T>>, also: Option<u8> },
}

#[test]
fn fields_on_one_side_only_shift_the_others() {
    for (text, how) in [
        (found::<NotWritten>(), "`NotWritten` is written without `note`, which is read"),
        (found::<NotRead>(), "`NotRead` is written with `note`, which is not read"),
        (found::<Tagged>(), "`Tagged` is written with `kind`, which is not read"),
        (found::<SometimesWritten<u8>>(), "`SometimesWritten` is written without `maybe`"),
        (found::<SometimesWritten<Command>>(), "`Command::Stop` is read as `Command::Delete`"),
        (found::<Choice<SometimesWritten<()>>>(), "`SometimesWritten` is written without `maybe`"),
        (found::<Choice<SometimesTrue>>(), "`SometimesTrue` is written without `enabled`"),
        (found::<SometimesTuple>(), "`SometimesTuple` is written as a tuple of 1"),
    ] {
        assert!(text.contains(how), "{text}");
    }
    assert_sound::<Choice<u8>>();
}

mod as_text {
    use super::*;

    pub(super) fn serialize<S: Serializer>(cents: &u64, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(cents)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<u64, D::Error> {
        String::deserialize(from)?.parse().map_err(serde::de::Error::custom)
    }
}

#[derive(Serialize, Deserialize)]
struct Price {
    #[serde(serialize_with = "as_text::serialize")]
    cents: u64,
    currency: [u8; 3],
}

#[derive(Serialize, Deserialize)]
struct PriceAsText {
    #[serde(with = "as_text")]
    cents: u64,
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(into = "LatLon")]
struct LonLat {
    lon: f64,
    lat: f64,
}

#[derive(Clone, Serialize, Deserialize)]
struct LatLon {
    lat: f64,
    lon: f64,
}

impl From<LonLat> for LatLon {
    fn from(LonLat { lon, lat }: LonLat) -> Self {
        Self { lat, lon }
    }
}

impl From<LatLon> for BothWays {
    fn from(LatLon { lat, lon }: LatLon) -> Self {
        Self(lon, lat)
    }
}

impl From<BothWays> for LatLon {
    fn from(BothWays(lon, lat): BothWays) -> Self {
        Self { lat, lon }
    }
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(into = "LatLon", from = "LatLon")]
struct BothWays(f64, f64);

#[test]
fn mismatched_serialize_and_deserialize_are_reported() {
    let text = found::<Price>();
    assert!(text.contains("`Price.cents` is written as a string and read as u64"), "{text}");
    let text = found::<LonLat>();
    assert!(text.contains("is written in another order than it is read"), "{text}");
    assert_sound::<PriceAsText>();
    assert_sound::<BothWays>();
}

/// Sorted on its way out, redacted, counted down, dated: all of it meant so.
#[derive(Serialize, Deserialize)]
struct Peculiar {
    #[serde(serialize_with = "sorted")]
    sorted: HashMap<String, u8>,
    #[serde(serialize_with = "redacted")]
    secret: String,
    #[serde(deserialize_with = "count_down")]
    hops: u8,
    #[serde(serialize_with = "number")]
    number: u8,
}

fn sorted<S: Serializer>(map: &HashMap<String, u8>, serializer: S) -> Result<S::Ok, S::Error> {
    map.iter().collect::<BTreeMap<_, _>>().serialize(serializer)
}

fn redacted<S: Serializer>(_: &str, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str("***")
}

fn count_down<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u8, D::Error> {
    u8::deserialize(deserializer).map(|hops| hops.saturating_sub(1))
}

fn number<S: Serializer>(_: &u8, serializer: S) -> Result<S::Ok, S::Error> {
    thread_local!(static NEXT: Cell<u8> = const { Cell::new(0) });
    serializer.serialize_u8(NEXT.replace(NEXT.get().wrapping_add(1)))
}

#[test]
fn values_that_are_meant_to_change_on_their_way_are_fine() {
    assert_sound::<Peculiar>();
}

#[test]
fn types_of_others_are_fine() {
    assert_sound::<(bytes::Bytes, PathBuf, std::ffi::CString, Box<[u8]>, std::sync::Arc<str>)>();
    assert_sound::<(SocketAddr, std::net::IpAddr, Duration, SystemTime, char, usize, i128)>();
    assert_sound::<(std::num::NonZeroU8, std::ops::Range<u32>, Result<u8, String>, [u8; 32])>();
    assert_sound::<(jiff::Timestamp, jiff::civil::Date, jiff::SignedDuration)>();
    assert_sound::<(semver::Version, iroh::PublicKey, iroh::EndpointAddr, iroh::Signature)>();
    assert_sound::<(HashMap<u8, HashSet<String>>, imbl::OrdMap<u8, imbl::Vector<Option<()>>>)>();
    assert_sound::<Schema>();
    assert_sound::<crate::id::UniqueId>();
    assert_sound::<crate::discovery::PeerEntry>();
}

/// Only a value that no sample of a schema gives can be built.
#[derive(Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
#[derive(Clone)]
struct Email(String);

impl TryFrom<String> for Email {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, &'static str> {
        if text.contains('@') { Ok(Self(text)) } else { Err("no address") }
    }
}

impl From<Email> for String {
    fn from(email: Email) -> Self {
        email.0
    }
}

#[test]
fn a_type_that_is_hard_to_build_is_checked() {
    assert!(found::<(Email, Command)>().contains("`Command::Stop`"));
    assert_sound::<(Email, u8)>();
}

/// Panics when it is written.
#[derive(Deserialize)]
struct Touchy(u8);

impl Serialize for Touchy {
    fn serialize<S: Serializer>(&self, _: S) -> Result<S::Ok, S::Error> {
        panic!("{} is not for writing (a test panics here on purpose)", self.0)
    }
}

#[test]
fn a_type_that_panics_when_it_is_written_can_be_read() {
    assert_sound::<Touchy>();
}
