//! JSON that would depend on a hasher, or on the features of another crate.

use std::collections::HashSet;

use mosaik::{
    Network,
    collections::Cell,
    primitives::{encoding::encode, json::Json},
};
use mosaik_tests::node_log::NodeLog;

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
