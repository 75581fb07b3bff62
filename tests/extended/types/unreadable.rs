//! Types that need JSON and lack it.

use std::collections::BTreeMap;

use mosaik::{
    Network,
    collections::{Error, Map, Topic, Value},
    groups::CommandError,
    inspect::Declaration,
    primitives::json::Json,
    testing::Deployments,
};
use mosaik_tests::{node_log::NodeLog, secs};
use rust_decimal::Decimal;
use tokio::time::sleep;

use super::{assert_has, json::foreign, key, soon};

const CURE: &str = r#"#[serde(with = "mosaik::primitives::json")]"#;

#[mosaik::network_test(sim, seed = 1)]
async fn state_is_refused_with_the_path_and_the_cure(node: Network) {
    #[mosaik::group_state("tests.types.till", quorum = 1)]
    #[derive(Clone, Default)]
    struct Till {
        totals: BTreeMap<u8, Decimal>,
    }

    #[mosaik::group_state]
    impl Till {}

    let log = NodeLog::listen();
    let till = Till::join(&node, key());
    for text in
        [till.failure().unwrap().to_string(), node.readiness().reasons().concat(), log.lines()]
    {
        assert_has(text, &["`Till.totals._`", CURE]);
    }
}

#[mosaik::network_test(sim, seed = 1)]
async fn each_kind_is_refused_in_a_stream_and_a_function(node: Network) {
    async fn assert_refused<T: Value>(node: &Network, json: &str) {
        let producer = node.streams().producer::<T>().with_stream_id("items").build();
        assert_has(producer.expect_err(json), &[CURE]);
        let caller = node.functions().caller::<T, (), ()>().build();
        assert_has(caller.call(serde_json::from_str(json).unwrap()).await.unwrap_err(), &[CURE]);
    }

    assert_refused::<serde_json::Value>(&node, "1").await;
    assert_refused::<foreign::Tagged>(&node, r#"{"type":"Split","parts":[]}"#).await;
    assert_refused::<foreign::Adjacent>(&node, r#"{"t":"Days","c":1}"#).await;
    assert_refused::<foreign::Untagged<u8>>(&node, r#"{"name":""}"#).await;
    assert_refused::<foreign::Flattened>(&node, r#"{"id":1}"#).await;
    assert_refused::<foreign::Sparse>(&node, r#"{"id":1}"#).await;
    assert_has(Topic::<Decimal>::new(&node, "prices").failure().unwrap(), &[CURE]);
}

#[mosaik::network_test(sim, seed = 1)]
async fn struct_that_looks_like_a_tagged_enum_works(node: Network) {
    #[mosaik::data]
    #[derive(Clone)]
    #[serde(rename = "Result")]
    struct Outcome {
        result: Result<u8, u8>,
        at: u64,
    }

    let map = Map::new(&node, "outcomes");
    soon(map.when().online().or_ended()).await.unwrap();
    map.insert(1_u8, Outcome { result: Ok(1), at: 2 }).await.unwrap();
}

#[mosaik::network_test(sim, seed = 1)]
async fn command_makes_its_node_unready_and_is_not_sent(node: Network) {
    #[mosaik::group_state("tests.types.till", quorum = 1)]
    #[derive(Clone, Default)]
    struct Till;

    #[mosaik::group_state]
    impl Till {
        pub fn open(&mut self) {}

        pub fn add(&mut self, _amount: Decimal) {}
    }

    let till = Till::join(&node, key());
    soon(till.when().online()).await;
    till.open().await.unwrap();
    let Err(CommandError::Encoding(_, error)) = till.add(Decimal::ONE).await else { panic!() };
    assert_has(error, &["_amount", CURE]);
    assert_has(node.readiness().reasons().concat(), &["`TillCommand.Add._amount`", CURE]);
}

#[mosaik::network_test(sim, disk, seed = 1)]
async fn unwritten_variant_keeps_working_and_is_cured_without_a_migration(mut nodes: [Network; 1]) {
    let map = Map::<u8, Result<u8, Decimal>>::new(&nodes[0], "prices");
    soon(nodes[0].readiness().wait()).await.unwrap();
    map.insert(1, Ok(1)).await.unwrap();
    std::assert_matches!(map.insert(2, Err(Decimal::ONE)).await, Err(Error::Encoding(..)));

    nodes.restart(0).await;
    let map = Map::<u8, Json<Result<u8, Decimal>>>::new(&nodes[0], "prices");
    soon(map.when().upgraded().or_ended()).await.unwrap();
    map.insert(2, Json(Err(Decimal::ONE))).await.unwrap();
    assert_eq!([map.get(&1), map.get(&2)], [Ok(1), Err(Decimal::ONE)].map(Json).map(Some));
}

macro_rules! notes {
    ($module:ident $(#[$cure:meta])?) => {
        mod $module {
            #[mosaik::group_state("tests.types.notes", quorum = 1, snapshot_every = 5)]
            #[derive(Clone, Default)]
            pub struct Notes {
                $(#[$cure])?
                pub last: Option<serde_json::Value>,
                pub count: u64,
            }

            #[mosaik::group_state]
            impl Notes {
                pub fn note(&mut self) {
                    self.count += 1;
                    self.last = Some(serde_json::json!({ "count": self.count }));
                }
            }
        }
    };
}

notes!(bare);
notes!(cured #[serde(with = "mosaik::primitives::json")]);

#[mosaik::network_test(sim, disk, seed = 1)]
async fn log_stays_while_no_snapshot_can_be_restored(mut nodes: [Network; 1]) {
    let notes = bare::Notes::join(&nodes[0], key());
    soon(notes.when().online()).await;
    for _ in 0..30 {
        notes.note().await.unwrap();
        sleep(secs(1)).await;
    }
    let report = nodes[0].inspector().describe(nodes[0].local().id()).await.unwrap();
    assert_has(
        &report.members[0].declaration.options[Declaration::UNRESTORABLE],
        &["`last`", CURE],
    );
    assert_has(notes.backup(Vec::new()).await.unwrap_err(), &["`last`"]);

    for _ in 0..2 {
        nodes[0].drain().await;
        nodes.deploy(0, "cured").await;
        let notes = cured::Notes::join(&nodes[0], key());
        soon(notes.when().upgraded().or_ended()).await.unwrap();
        assert_eq!(notes.read(|it| it.last.clone()), Some(serde_json::json!({ "count": 30 })));
    }
}
