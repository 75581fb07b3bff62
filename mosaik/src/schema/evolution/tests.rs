//! Conversions between versions of types, compared with the way through `serde_json`.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
};

use bytes::{BufMut, BytesMut};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::*;
use crate::schema::{Sent, checked_schema_of, decode, encode, shape::Leaf};

fn layout<T: Sent>() -> Arc<Layout> {
    checked_schema_of::<T>().layout().unwrap().clone()
}

fn convert<R: Sent, W: Sent>(value: &W, fidelity: Fidelity) -> Result<R, String> {
    let conversion = layout::<R>()
        .can_read(&layout::<W>())
        .map_err(|difference| difference.for_reader("there"))?;
    let mut out = BytesMut::new();
    conversion
        .convert(&encode(value).unwrap(), fidelity, &mut out)
        .map_err(|error| error.to_string())?;
    Ok(decode(&out).unwrap())
}

fn refusal<R: Sent, W: Sent>() -> String {
    layout::<R>().can_read(&layout::<W>()).unwrap_err().for_reader("there")
}

fn seven() -> Option<u8> {
    Some(7)
}

macro_rules! types {
    ($($item:item)*) => {$(#[derive(Debug, PartialEq, Serialize, Deserialize)] $item)*};
}

types! {
    struct Base<K = Kind, N = u16> { id: N, kind: K }
    struct Optional { id: u16, note: Option<String>, kind: Kind }
    struct Defaulted { #[serde(default = "seven")] level: Option<u8>, kind: Kind, id: u16, #[serde(default)] tags: Vec<u8> }
    struct Required { id: u16, kind: Kind, unit: String }
    struct Renamed { #[serde(alias = "id")] key: u16, kind: Kind }
    struct Replaced { key: Option<u16>, kind: Kind }
    #[serde(deny_unknown_fields)]
    struct Closed { id: u16, kind: Kind }
    struct Nested<T> { first: Option<T>, all: Vec<T>, named: BTreeMap<String, T>, pair: (T, bool), next: Option<Box<Self>> }
    struct Wrapped<T>(Single<T>, BTreeSet<u8>);
    struct Single<T>(T);

    enum Kind { Idle, Moving { speed: u8 }, Named(String) }
    enum Reordered { Named(String), Moving { speed: u32, load: Option<i8> }, Idle }
    enum Extended { Idle, Pair(u8, u8), Moving { speed: u8 }, Named(String) }
    enum Aliased { #[serde(alias = "Idle")] Parked, Moving { speed: u8 }, #[serde(alias = "Named")] Called(String) }
    enum Open { #[serde(alias = "Idle")] Parked, Named(String), #[serde(other)] Unknown }
}

/// One type, and its ways between bytes and JSON.
struct Version {
    layout: Arc<Layout>,
    to_json: fn(&[u8]) -> Option<Value>,
    through_json: fn(Value) -> Option<Value>,
}

fn version<T: Sent>() -> Version {
    Version {
        layout: layout::<T>(),
        to_json: |bytes| serde_json::to_value(decode::<T>(bytes).ok()?).ok(),
        through_json: |json| serde_json::to_value(serde_json::from_value::<T>(json).ok()?).ok(),
    }
}

/// Appends the encoding of a random value.
fn generate(layout: &Layout, id: NodeId, rng: &mut StdRng, out: &mut BytesMut) {
    let count = rng.random_range(0..3_u8);
    let parts = match layout.node(id) {
        Node::Leaf(leaf) => {
            let number = rng.random::<u64>() >> rng.random_range(0..64);
            let bytes = match leaf {
                Leaf::Unit => encode(&()),
                Leaf::Bool => encode(&(count == 0)),
                Leaf::U8 | Leaf::I8 => encode(&(number as u8)),
                Leaf::U16 | Leaf::I16 => encode(&(number as u16)),
                Leaf::U32 | Leaf::I32 => encode(&(number as u32)),
                Leaf::Str => encode(&number.to_string()),
                _ => encode(&number),
            };
            return out.extend_from_slice(&bytes.unwrap());
        }
        Node::Option(inner) => {
            out.put_u8(count & 1);
            vec![*inner; usize::from(count & 1)]
        }
        Node::Seq(inner) => {
            out.put_u8(count);
            vec![*inner; count.into()]
        }
        Node::Set(inner) => {
            out.put_u8(count & 1);
            vec![*inner; usize::from(count & 1)]
        }
        Node::Map(key, value) => {
            out.put_u8(count);
            [*key, *value].repeat(count.into())
        }
        Node::Newtype(inner) => vec![*inner],
        Node::Tuple(parts) | Node::TupleStruct(parts) => parts.clone(),
        Node::Struct { fields, .. } => fields.iter().map(|field| field.node).collect(),
        Node::Enum { variants, .. } => {
            let index = rng.random_range(0..variants.len());
            out.put_u8(index as u8);
            vec![variants[index].node]
        }
        node => panic!("no values of {node:?}"),
    };
    parts.into_iter().for_each(|part| generate(layout, part, rng, out));
}

/// Replaces new names with old ones, which JSON alone cannot do for an old reader.
fn with_old_names(json: &Value) -> Value {
    let names = [("\"key\"", "\"id\""), ("Parked", "Idle"), ("Called", "Named")];
    let text = names.iter().fold(json.to_string(), |text, (new, old)| text.replace(new, old));
    serde_json::from_str(&text).unwrap()
}

/// JSON refuses an unknown variant with content even where there is an `other`.
fn with_other_variant(json: &Value) -> Value {
    let mut json = json.clone();
    let is_unknown = |kind: &&mut Value| kind.get("Moving").or(kind.get("Pair")).is_some();
    json.get_mut("kind").filter(is_unknown).into_iter().for_each(|kind| *kind = "Unknown".into());
    json
}

/// Returns the number of values that were compared, or `None` if the pair is refused.
fn compare(reader: &Version, writer: &Version, rng: &mut StdRng) -> Option<usize> {
    let conversion = reader.layout.can_read(&writer.layout).ok()?;
    let mut compared = 0;
    for _ in 0..200 {
        let (mut value, mut out) = (BytesMut::new(), BytesMut::new());
        generate(&writer.layout, writer.layout.root, rng, &mut value);
        // A type may refuse random values.
        let Some(json) = (writer.to_json)(&value) else { continue };
        let converted = conversion.convert(&value, Fidelity::Lossy, &mut out);
        let read = converted.ok().map(|()| (reader.to_json)(&out).unwrap());
        let old = with_old_names(&json);
        let expected = [json.clone(), with_other_variant(&old), old].map(reader.through_json);
        let is_right = match &read {
            Some(_) => expected.contains(&read),
            None => expected == [None, None, None],
        };
        assert!(is_right, "{json} was read as {read:?}, and not as {expected:?}");
        assert!(read.is_some() || !conversion.limits().is_empty());
        compared += usize::from(read.is_some());

        out.clear();
        if conversion.convert(&value, Fidelity::Lossless, &mut out).is_ok()
            && let Ok(back) = writer.layout.can_read(&reader.layout)
        {
            let mut again = BytesMut::new();
            back.convert(&out, Fidelity::Lossless, &mut again).unwrap();
            assert_eq!(again, value, "{json} was not converted without loss");
        }
    }
    Some(compared)
}

#[test]
#[ignore = "long"]
fn each_pair_reads_as_through_json_or_is_refused() {
    macro_rules! versions {
        ($($ty:ty),*) => { [$(version::<$ty>()),*] };
    }
    #[rustfmt::skip]
    let versions = versions![
        Base, Base<Reordered>, Base<Extended>, Base<Aliased>, Base<Open>, Base<Kind, u8>,
        Base<Kind, i8>, Base<Kind, i32>, Base<Kind, u64>, Optional, Defaulted, Required, Renamed,
        Replaced, Closed, Nested<Base>, Nested<Defaulted>, Nested<Base<Extended, u64>>,
        Wrapped<Base>, Wrapped<Optional>, Wrapped<Base<Reordered, u32>>
    ];
    let rng = &mut StdRng::seed_from_u64(1);
    let pairs =
        versions.iter().flat_map(|reader| versions.iter().map(move |writer| (reader, writer)));
    let accepted: Vec<_> =
        pairs.filter_map(|(reader, writer)| compare(reader, writer, rng)).collect();
    assert!(accepted.len() > 120 && accepted.iter().all(|compared| *compared > 0), "{accepted:?}");
}

#[test]
fn refusals_name_the_field_and_what_would_work() {
    let required = refusal::<Nested<Required>, Nested<Base>>();
    assert!(required.starts_with("`Nested.first._.unit` is a string here and no field there"));
    assert!(required.contains("must be an `Option` or have `#[serde(default)]`"));
    assert!(
        refusal::<Base, Required>().starts_with("`Base.unit` is no field here and a string there")
    );
    let replaced = refusal::<Replaced, Base>();
    assert!(replaced.contains("with `key` here and with `id` there") && replaced.contains("alias"));
    assert!(refusal::<Result<u8, u8>, Kind>().contains("with `Ok` here and with `Idle` there"));
    assert!(refusal::<Closed, Optional>().contains("deny_unknown_fields"));
    assert!(refusal::<Base<Kind, i16>, Base>().starts_with("`Base.id` is i16 here and u16 there"));
    for key in [
        refusal::<BTreeMap<u64, u8>, BTreeMap<u32, u8>>(),
        refusal::<BTreeMap<String, u8>, BTreeMap<u32, u8>>(),
        refusal::<BTreeSet<(u8, u16)>, BTreeSet<(u8, u8)>>(),
    ] {
        assert!(key.contains("compared by their bytes"), "{key}");
    }
}

#[test]
fn lossless_conversion_drops_only_defaults() {
    let with = |level| Defaulted { level, kind: Kind::Idle, id: 3, tags: Vec::new() };
    let base: Base = Base { id: 3, kind: Kind::Idle };
    assert_eq!(convert(&base, Fidelity::Lossless), Ok(with(Some(7))));
    let error = convert::<Base, _>(&with(None), Fidelity::Lossless).unwrap_err();
    assert!(error.contains("the field `Base.level`"), "{error}");
    assert_eq!(convert(&with(Some(7)), Fidelity::Lossless), Ok(base));
    assert_eq!(convert(&Extended::Pair(1, 2), Fidelity::Lossy), Ok(Open::Unknown));
    assert!(convert::<Open, _>(&Extended::Pair(1, 2), Fidelity::Lossless).is_err());
}

#[test]
fn extreme_integers_fit_or_are_reported() {
    assert_eq!(convert(&i8::MIN, Fidelity::Lossy), Ok(i128::from(i8::MIN)));
    assert_eq!(convert(&u64::MAX, Fidelity::Lossy), Ok(i128::from(u64::MAX)));
    assert_eq!(convert(&-128_i128, Fidelity::Lossy), Ok(i8::MIN));
    assert!(convert::<i8, _>(&128_i16, Fidelity::Lossy).is_err());
    assert!(convert::<u8, _>(&-1_i16, Fidelity::Lossy).is_err());
    assert!(convert::<u64, _>(&u128::MAX, Fidelity::Lossy).is_err());
}

#[test]
fn reordered_variants_with_aliases_differ_although_their_fingerprints_do_not() {
    types! {
        enum One { #[serde(alias = "Old")] A, B }
        enum Other { B, #[serde(alias = "Old")] A }
    }
    let (one, other) = (checked_schema_of::<One>(), checked_schema_of::<Other>());
    assert_eq!(one.fingerprint(), other.fingerprint());
    assert_ne!(one.layout_id(), other.layout_id());
    assert_eq!(convert(&One::A, Fidelity::Lossless), Ok(Other::A));
}

/// Compares each kind of default beside a field of type `T` with serde's value.
fn assert_defaults_beside<T: Sent + Clone>(rng: &mut StdRng) {
    fn coin() -> bool {
        thread_local!(static RNG: std::cell::RefCell<StdRng> = StdRng::seed_from_u64(1).into());
        RNG.with_borrow_mut(|rng| rng.random())
    }
    types! {
        struct Old<T> { beside: T }
        struct Constant<T> { beside: T, #[serde(default = "seven")] fee: Option<u8> }
        struct Random<T> { beside: T, #[serde(default = "coin")] fee: bool }
        #[serde(from = "Constant<T>")]
        struct Validated<T> { beside: T, fee: Option<u8> }
        struct Stored<T, F: Default> { beside: T, #[serde(default)] fee: F }
        #[serde(from = "Stored<T, F>")]
        struct Computed<T: Serialize, F: Default + PartialEq + From<u8>, const SCALE: u8> { beside: T, fee: F }
    }
    impl<T> From<Constant<T>> for Validated<T> {
        fn from(Constant { beside, fee }: Constant<T>) -> Self {
            Self { beside, fee }
        }
    }
    impl<T: Serialize, F: Default + PartialEq + From<u8>, const SCALE: u8> From<Stored<T, F>>
        for Computed<T, F, SCALE>
    {
        fn from(Stored { beside, fee }: Stored<T, F>) -> Self {
            let computed = encode(&beside).unwrap()[0] / SCALE + u8::from(SCALE > 1);
            Self { beside, fee: if fee == F::default() { computed.into() } else { fee } }
        }
    }
    assert!(refusal::<Random<T>, Old<T>>().contains("always the same"));
    let old = version::<Old<T>>();
    for constant in [version::<Constant<T>>(), version::<Validated<T>>()] {
        assert!(compare(&constant, &old, rng).is_some());
    }
    // With the larger scale, all samples give one fee.
    compare(&version::<Computed<T, Option<u8>, 1>>(), &old, rng);
    compare(&version::<Computed<T, Option<u8>, 200>>(), &old, rng);
    compare(&version::<Computed<T, u16, 1>>(), &old, rng);
    compare(&version::<Computed<T, u16, 200>>(), &old, rng);
}

#[test]
fn default_is_serdes_or_is_refused_whatever_is_beside_it() {
    let rng = &mut StdRng::seed_from_u64(1);
    assert_defaults_beside::<u8>(rng);
    assert_defaults_beside::<Result<(), String>>(rng);
    assert_defaults_beside::<Vec<u8>>(rng);
    assert_defaults_beside::<(bool, jiff::civil::Date)>(rng);
    assert_defaults_beside::<crate::schema::json::Json<Value>>(rng);
}

#[test]
fn sequence_that_becomes_a_set_is_found_at_any_depth() {
    macro_rules! assert_found {
        ($($outer:ident),*) => {$(
            let (list, set) = (layout::<$outer<Vec<u8>>>(), layout::<$outer<BTreeSet<u8>>>());
            assert!(set.new_set(&list).is_some() && list.new_set(&set).is_none());
            assert!(layout::<$outer<std::collections::HashSet<u8>>>().new_set(&set).is_none());
        )*};
    }
    assert_found!(Box, Option, Vec, Base, Nested, Wrapped);
}

#[test]
fn parameters_may_differ_by_trailing_options() {
    fn read<R: Sent, W: Sent>(value: W) -> Option<R> {
        let mut out = BytesMut::new();
        let conversion = layout::<R>().can_read_parameters(&layout::<W>()).ok()?;
        conversion.convert(&encode(&value).unwrap(), Fidelity::Lossy, &mut out).ok()?;
        decode(&out).ok()
    }
    assert_eq!(read(()), Some(None::<u8>));
    assert_eq!(read(5_u8), Some((5_u8, None::<String>)));
    assert_eq!(read((5_u8, 6_u8)), Some(((5_u8, 6_u8), None::<u8>)));
    assert_eq!(read((5_u8, 6_u8, None::<u8>)), Some((5_u8, 6_u8)));
    assert_eq!(read::<(u8, u8), _>((5_u8, 6_u8, Some(7_u8))), None);
    assert_eq!(read::<(u8, u8), _>(5_u8), None);
    assert_eq!(read::<u8, _>((5_u8, 6_u8)), None);
}

#[test]
fn defaults_cannot_multiply_a_value_without_limit() {
    fn large() -> String {
        "x".repeat(1 << 20)
    }
    types! {
        struct Small { id: u8 }
        struct Large { id: u8, #[serde(default = "large")] text: String }
    }
    let read = |count| {
        convert::<Vec<Large>, _>(
            &Vec::from_iter((0..count).map(|id| Small { id })),
            Fidelity::Lossy,
        )
    };
    assert_eq!(read(3).map(|all| all.len()), Ok(3));
    assert!(read(17).is_err());
}

#[test]
fn sorted_encoding_ignores_the_order_of_maps() {
    type State = HashMap<u16, HashMap<String, u8>>;
    let state = || -> State {
        (0..50).map(|n| (n, (0..9).map(|m| (m.to_string(), m)).collect())).collect()
    };
    let sorted = |state: &State| layout::<State>().sorted(&encode(state).unwrap()).unwrap();
    assert_eq!(sorted(&state()), sorted(&state()));
    assert_eq!(decode(&sorted(&state())), Ok(state()));
}
