//! JSON that would not be read back as it was written, or would depend on a hasher.

use std::collections::{BTreeMap, HashSet};

use mosaik::{
    Network,
    collections::Cell,
    primitives::{encoding::encode, json::Json},
    testing::assert_no_divergence,
};
use serde_json::{Value, json, value::RawValue};

use super::{assert_has, key, soon};

/// A transparent wrapper of a decimal under `serde-float`, which would hold for all tests.
#[derive(Clone, Debug, PartialEq, serde::Deserialize)]
#[serde(transparent)]
struct Money(rust_decimal::Decimal);

impl serde::Serialize for Money {
    fn serialize<S: serde::Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        out.serialize_f64(self.0.try_into().unwrap())
    }
}

#[mosaik::network_test(sim, seed = 1)]
async fn decimal_that_a_float_rounds_is_refused_and_others_are_stored([node]: [Network; 1]) {
    let totals = |amount: &str| Json([(7, vec![Some(Money(amount.parse().unwrap()))])].into());
    let cell = Cell::<Json<BTreeMap<u8, Vec<Option<Money>>>>>::new(&node, "totals");
    soon(cell.when().online()).await;

    for amount in ["0", "-19.99", "1234567890123.45"] {
        cell.write(totals(amount)).await.unwrap();
        assert_eq!(cell.read(), Some(totals(amount)));
    }

    let error = cell.write(totals("1234.123456789012345678")).await.unwrap_err();
    assert_has(error, &["loses digits", "serde-float"]);
    assert_eq!(cell.read(), Some(totals("1234567890123.45")));
}

#[mosaik::network_test(sim, seed = 1)]
async fn value_that_is_read_back_as_another_or_not_at_all_is_refused([node]: [Network; 1]) {
    #[mosaik::data(json)]
    #[derive(Clone)]
    #[serde(untagged)]
    enum Shape {
        Square { width: u8 },
        Oblong { width: u8, height: u8 },
        Other(Vec<Value>),
        Area(rust_decimal::Decimal),
    }

    let cell = Cell::<Shape>::new(&node, "shape");
    soon(cell.when().online()).await;
    cell.write(Shape::Area(-rust_decimal::Decimal::ZERO)).await.unwrap();
    cell.write(Shape::Square { width: 1 }).await.unwrap();

    let cut = cell.write(Shape::Oblong { width: 2, height: 3 }).await.unwrap_err();
    assert_has(cut, &["would not be read back", "untagged"]);
    let deep = (0..200).fold(json!(1), |inner, _| json!([inner]));
    assert!(cell.write(Shape::Other(vec![deep])).await.is_err());
    assert!(matches!(cell.read(), Some(Shape::Square { width: 1 })));
}

#[mosaik::network_test(sim, seed = 1)]
async fn state_with_a_computed_loss_keeps_its_backups(nodes: [Network; 3]) {
    #[mosaik::group_state("tests.types.ratio", quorum = 3)]
    #[derive(Clone, Default)]
    struct Ratio(Json<Option<f64>>);

    #[mosaik::group_state]
    impl Ratio {
        pub fn divide(&mut self, number: Json<f64>, by: f64) {
            self.0 = Json(Some(*number / by));
        }
    }

    let [ratio, _second, _third] = nodes.each_ref().map(|node| Ratio::join(node, key()));
    soon(ratio.when().online()).await;
    assert_has(ratio.divide(Json(f64::NAN), 1.0).await.unwrap_err(), &["NaN"]);

    ratio.divide(Json(0.0), 0.0).await.unwrap();
    assert_no_divergence(&nodes).await;
    ratio.backup(&mut Vec::new()).await.unwrap();
}

#[test]
fn equal_hash_sets_have_equal_json() {
    let sets = || Json((vec![2, 1], Some(HashSet::<u8>::from_iter(0..10))));
    let lists = Json((vec![2, 1], Vec::from_iter(0..10)));
    assert_eq!(encode(&sets()), encode(&lists));
}

#[test]
fn raw_value_whose_text_would_change_is_refused() {
    let raw = |text: &str| encode(&Json([RawValue::from_string(text.into()).unwrap()]));
    raw(r#"{"a":0.1}"#).unwrap();
    assert_has(raw(r#"{"a":0.1000000000000000055}"#).unwrap_err(), &["RawValue", "`String`"]);
}

#[test]
fn object_that_would_be_read_as_a_raw_value_is_refused() {
    let reserved = "$serde_json::private::RawValue";
    assert!(encode(&Json(json!({ reserved: "1" }))).is_err());
    assert!(encode(&Json(json!({ "text": reserved }))).is_ok());
}

#[test]
fn values_that_would_become_null_are_refused() {
    assert_has(encode(&Json([Some(None::<u8>)])).unwrap_err(), &["becomes `null`"]);
    assert_has(encode(&Json([f32::NAN])).unwrap_err(), &["becomes `null`"]);
    encode(&Json((None::<u8>, Some("null"), 1.5))).unwrap();
}

#[test]
fn hash_set_in_a_transparent_wrapper_is_sorted() {
    #[derive(serde::Serialize)]
    #[serde(transparent)]
    struct Tags(HashSet<u8>);

    let sorted = encode(&Json(Vec::from_iter(10..99))).unwrap();
    assert_eq!(encode(&Json(Tags((10..99).collect()))).unwrap(), sorted);
}

#[mosaik::group_state("tests.types.supply", quorum = 3)]
#[derive(Clone, Default)]
struct Supply(mosaik::primitives::json::Json<u128>);

#[mosaik::group_state]
impl Supply {
    pub fn mint(&mut self, amount: u64) {
        *self.0 += u128::from(amount);
    }
}

#[mosaik::network_test(sim)]
async fn state_that_cannot_be_encoded_is_no_divergence(nodes: [Network; 3]) {
    let log = mosaik_tests::node_log::NodeLog::listen();
    let members = nodes.each_ref().map(Network::join::<Supply>);
    members[0].when().online().await;
    let mut events = members[0].events();
    for _ in 0..2 {
        members[0].mint(u64::MAX).await.unwrap();
    }
    tokio::time::sleep(mosaik_tests::secs(30)).await;

    while let Ok(event) = events.try_recv() {
        assert!(!matches!(event, mosaik::groups::GroupEvent::Diverged { .. }));
    }
    assert_eq!(log.count("no snapshot can be made"), 3, "{}", log.lines());
    assert_eq!(log.count("before the switch"), 0);
}
