//! JSON that would depend on a hasher, or on the features of another crate.

use std::collections::HashSet;

use mosaik::{
    Network,
    collections::Cell,
    primitives::{
        encoding::{decode, encode},
        json::Json,
    },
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
    assert!(nested.failure().unwrap().to_string().contains("serde-float"));
}

#[test]
fn equal_hash_sets_have_equal_json() {
    let sets = || Json((vec![2, 1], Some(HashSet::<u8>::from_iter(0..10))));
    let lists = Json((vec![2, 1], Vec::from_iter(0..10)));
    assert_eq!(encode(&sets()), encode(&lists));
}

#[test]
fn raw_values_keep_their_text() {
    let texts =
        [r#"{"b": 0.1000000000000000055, "a": "\"\u00e9"}"#, "123456789012345678901234567890"];
    let sent = Json(texts.map(|text| RawValue::from_string(text.into()).unwrap()));
    let read: Json<[Box<RawValue>; 2]> = decode(&encode(&sent).unwrap()).unwrap();
    assert_eq!(read.each_ref().map(|raw| raw.get()), texts);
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
