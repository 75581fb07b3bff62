//! JSON that would depend on a hasher, or on the features of another crate.

use std::collections::{BTreeMap, HashSet};

use mosaik::{
    Network,
    collections::Cell,
    primitives::{encoding::encode, json::Json},
};
use mosaik_tests::node_log::NodeLog;
use serde_json::{json, value::RawValue};

/// Stands for that crate with `serde-float`, which would hold for all tests.
mod rust_decimal {
    #[derive(Clone, serde::Serialize, serde::Deserialize)]
    #[serde(transparent)]
    pub struct Decimal(pub f64);
}

#[mosaik::network_test(sim, seed = 1)]
async fn decimal_that_is_written_as_a_float_is_reported([node]: [Network; 1]) {
    #[mosaik::data]
    #[derive(Clone)]
    struct Invoice {
        weight: Json<f64>,
        #[serde(with = "mosaik::primitives::json")]
        total: rust_decimal::Decimal,
    }

    let log = NodeLog::listen();
    encode(&Json(vec![Some(rust_decimal::Decimal(0.1))])).unwrap();
    assert_eq!(log.count("serde-float"), 1);

    let failure = Cell::<Invoice>::new(&node, "invoice").failure().unwrap().to_string();
    assert!(failure.contains("`Invoice.total`") && failure.contains("serde-float"), "{failure}");

    let nested = Cell::<Json<(u8, Box<rust_decimal::Decimal>)>>::new(&node, "nested");
    let optional = Cell::<Json<Option<rust_decimal::Decimal>>>::new(&node, "optional");
    let list = Cell::<Json<Vec<rust_decimal::Decimal>>>::new(&node, "list");
    let map = Cell::<Json<BTreeMap<String, rust_decimal::Decimal>>>::new(&node, "map");
    let by_id = Cell::<Json<BTreeMap<uuid::Uuid, rust_decimal::Decimal>>>::new(&node, "by id");
    for failure in
        [nested.failure(), optional.failure(), list.failure(), map.failure(), by_id.failure()]
    {
        assert!(failure.unwrap().to_string().contains("serde-float"));
    }
}

#[test]
fn equal_hash_sets_have_equal_json() {
    let sets = || Json((vec![2, 1], Some(HashSet::<u8>::from_iter(0..10))));
    let lists = Json((vec![2, 1], Vec::from_iter(0..10)));
    assert_eq!(encode(&sets()), encode(&lists));
}

#[test]
fn raw_value_whose_text_changes_is_logged() {
    let log = NodeLog::listen();
    for (text, errors) in [(r#"{"a":0.1}"#, 0), (r#"{"a":0.1000000000000000055}"#, 1)] {
        encode(&Json(RawValue::from_string(text.into()).unwrap())).unwrap();
        assert_eq!(log.count("a `RawValue` loses"), errors);
    }
}

#[mosaik::network_test(sim, seed = 1)]
async fn decimal_in_a_transparent_wrapper_is_logged_when_it_is_opened([node]: [Network; 1]) {
    #[derive(Clone, serde::Deserialize)]
    #[serde(transparent)]
    struct Money(::rust_decimal::Decimal);

    /// As the derive does with `serde-float`.
    impl serde::Serialize for Money {
        fn serialize<S: serde::Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
            out.serialize_f64(self.0.try_into().unwrap())
        }
    }

    let log = NodeLog::listen();
    let _total = Cell::<Json<Money>>::new(&node, "total");
    assert_eq!(log.count("Money`, a `Decimal` loses digits"), 1);
}

#[test]
fn object_that_would_be_read_as_a_raw_value_is_refused() {
    let reserved = "$serde_json::private::RawValue";
    assert!(encode(&Json(json!({ reserved: "1" }))).is_err());
    assert!(encode(&Json(json!({ "text": reserved }))).is_ok());
}

#[test]
fn values_that_become_null_are_logged() {
    let log = NodeLog::listen();
    encode(&Json((None::<u8>, Some("null"), 1.5))).unwrap();
    assert_eq!(log.count("becomes `null`"), 0);

    encode(&Json([Some(None::<u8>)])).unwrap();
    encode(&Json([f32::NAN])).unwrap();
    assert_eq!(log.count("becomes `null`"), 2);
}

#[test]
fn hash_set_in_a_transparent_wrapper_is_sorted() {
    #[derive(serde::Serialize)]
    #[serde(transparent)]
    struct Tags(HashSet<u8>);

    let sorted = encode(&Json(Vec::from_iter(10..99))).unwrap();
    assert_eq!(encode(&Json(Tags((10..99).collect()))).unwrap(), sorted);
}
