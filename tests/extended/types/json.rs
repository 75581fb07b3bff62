//! Values that travel as JSON.

use std::collections::HashMap;

use futures::StreamExt;
use mosaik::{
    Datum, Network,
    collections::Map,
    primitives::{encoding::encode, json::Json},
    testing::assert_no_divergence,
};
use rust_decimal::Decimal;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use uuid::Uuid;

use super::{assert_has, key, soon};

/// Declares one type for each attribute of serde that needs JSON.
macro_rules! self_describing {
    ($module:ident: #[$derive:meta]) => {
        pub(super) mod $module {
            use super::*;

            #[$derive]
            #[derive(Clone, Debug, PartialEq)]
            #[serde(tag = "type")]
            pub enum Tagged {
                Card { id: Uuid, limits: (u8, Decimal), inner: Adjacent },
                Split { parts: Vec<Self> },
            }

            #[$derive]
            #[derive(Clone, Debug, PartialEq)]
            #[serde(tag = "t", content = "c")]
            pub enum Adjacent {
                Days(u8),
            }

            #[$derive]
            #[derive(Clone, Debug, PartialEq)]
            #[serde(untagged)]
            pub enum Untagged<T> {
                Point { x: T, y: T },
                Named { name: String },
            }

            #[$derive]
            #[derive(Clone, Debug, PartialEq)]
            pub struct Flattened {
                id: u8,
                #[serde(flatten)]
                rest: HashMap<String, Value>,
            }

            #[$derive]
            #[derive(Clone, Debug, PartialEq)]
            pub struct Sparse {
                #[serde(skip_serializing_if = "Option::is_none")]
                note: Option<String>,
                id: u8,
            }
        }
    };
}

self_describing!(own: #[mosaik::data(json)]);
self_describing!(foreign: #[derive(Serialize, Deserialize)]);

#[mosaik::stream("tests.types.order")]
#[derive(Clone, Debug, PartialEq)]
pub struct Order {
    #[serde(with = "mosaik::primitives::json")]
    prices: Vec<Decimal>,
    own: (own::Tagged, own::Untagged<f64>, own::Flattened, own::Sparse),
    foreign: (
        Json<foreign::Tagged>,
        Json<foreign::Untagged<f64>>,
        Json<foreign::Flattened>,
        Json<foreign::Sparse>,
    ),
    last: u8,
}

fn as_json() -> Value {
    let card = json!({ "type": "Card", "id": Uuid::max(), "limits": [1, "0.10"], "inner": { "t": "Days", "c": 3 } });
    let flat =
        json!({ "id": 1, "e": 1, "d": [true], "c": { "z": 1, "y": null }, "b": "x", "a": -1 });
    let parts =
        json!([{ "type": "Split", "parts": [card] }, { "x": 0.1, "y": 1e300 }, flat, { "id": 2 }]);
    json!({ "prices": ["12.50"], "own": parts, "foreign": parts, "last": 7 })
}

fn order() -> Order {
    serde_json::from_value(as_json()).unwrap()
}

#[mosaik::function("tests.types.echo")]
async fn echo(order: Order, count: u8) -> (Order, u8) {
    (order, count)
}

#[mosaik::group_state("tests.types.shop", quorum = 3, snapshot_every = 2)]
#[derive(Clone, Default)]
struct Shop {
    orders: Vec<Order>,
    total: Json<Decimal>,
}

#[mosaik::group_state]
impl Shop {
    pub fn add(
        &mut self,
        order: Order,
        #[serde(with = "mosaik::primitives::json")] fee: Decimal,
    ) -> Json<Decimal> {
        *self.total += order.prices[0] + fee;
        self.orders.push(order);
        self.total
    }
}

#[mosaik::network_test(sim, disk, seed = 1)]
async fn json_works_in_streams_functions_groups_and_collections(mut nodes: [Network; 3]) {
    let (producer, mut consumer) = (Order::producer(&nodes[0]), Order::consumer(&nodes[1]));
    soon(producer.send(order())).await.unwrap();
    assert_eq!(soon(consumer.next()).await, Some(order()));
    let _handler = echo::serve(&nodes[0]).unwrap();
    assert_eq!(echo::caller(&nodes[1]).call((order(), 1)).await.unwrap(), (order(), 1));

    for (round, total) in [(1, "13.50"), (2, "27.00")] {
        let shops = nodes.each_ref().map(|node| Shop::join(node, key()));
        let map = Map::<Order, u8>::new(&nodes[0], "orders");
        soon(shops[0].when().online()).await;
        soon(map.when().online()).await;
        assert_eq!(shops[0].add(order(), Decimal::ONE).await.unwrap().to_string(), total);
        assert_eq!(shops[0].read(|it| it.orders.clone()), vec![order(); round]);
        map.insert(order(), 1).await.unwrap();
        assert_eq!(Vec::from_iter(map.keys()), [order()]);
        assert_no_divergence(&nodes).await;
        for at in 0..3 {
            nodes.restart(at).await;
        }
    }
}

#[test]
fn json_has_equal_bytes_a_whole_schema_and_its_usual_text() {
    let (schema, bytes) = (Order::schema().unwrap(), encode(&order()).unwrap());
    assert!(schema.is_complete(), "{schema:#}");
    assert!((0..20).all(|_| encode(&order()).unwrap() == bytes));
    assert_eq!(serde_json::to_value(order()).unwrap(), as_json());
    let shown = schema.decode(&bytes).unwrap();
    assert_eq!(serde_json::to_value(&shown).unwrap(), as_json());
    assert_eq!(schema.encode(&shown).unwrap(), bytes);
    assert_eq!(
        encode(&Json(json!({ "b": 1, "a": 0.5 }))).unwrap(),
        &b"\x0f{\"a\":0.5,\"b\":1}"[..]
    );
}

#[test]
fn attribute_stands_on_either_side_of_another_and_above_serdes_derives() {
    #[mosaik::data(json)]
    #[mosaik::stream("tests.types.above")]
    #[serde(untagged)]
    enum Above {
        Number(u8),
    }

    #[mosaik::stream("tests.types.below")]
    #[mosaik::data(json)]
    #[derive(Serialize, Deserialize)]
    #[serde(untagged)]
    enum Below {
        Number(u8),
    }

    assert!(matches!(Below::decode(&Above::Number(7).encode().unwrap()), Ok(Below::Number(7))));
}

#[test]
fn value_that_json_cannot_carry_is_refused_with_the_cause() {
    #[mosaik::data(json)]
    #[serde(tag = "type")]
    enum Payment {
        Voucher(String),
        Other(HashMap<String, Value>),
    }

    let other = |key: &str| encode(&Payment::Other([(key.into(), json!("Voucher"))].into()));
    other("kind").unwrap();
    assert_has(other("type").unwrap_err(), &["Payment", "the key \"type\" occurs twice"]);
    assert_has(encode(&Payment::Voucher("a".into())).unwrap_err(), &["Payment::Voucher"]);
}
