//! `tests/stored/5/unreadable` is from release 0.1.2, which could not open it again. Its groups have
//! the fields below without their attributes, and 25 commands each; only `Draft` has no snapshot.

use std::{collections::BTreeMap, path::Path};

use mosaik::{Network, iroh::SecretKey};
use mosaik_tests::{secs, within};
use rust_decimal::Decimal;
use serde_json::{Value, json};

use super::{DiskNodes, copy, key, on_disks};

#[mosaik::group_state("tests.till", quorum = 1, storage = "disk")]
#[derive(Clone, Default)]
struct Till {
    #[serde(with = "mosaik::primitives::json")]
    total: Decimal,
    #[serde(with = "mosaik::primitives::json")]
    sales: BTreeMap<i64, Option<Decimal>>,
}

#[mosaik::group_state]
impl Till {
    pub fn add(&mut self, cents: i64) {
        self.total += Decimal::new(cents, 2);
        self.sales.insert(cents, Some(self.total));
    }

    /// The log ends with one such command, which was rejected.
    pub fn set(&mut self, #[serde(with = "mosaik::primitives::json")] total: Decimal) {
        self.total = total;
    }
}

macro_rules! counts {
    ($name:ident $options:tt #[$reading:meta]) => {
        #[mosaik::group_state $options]
        #[derive(Clone, Default)]
        struct $name {
            #[$reading]
            counts: Value,
        }

        #[mosaik::group_state]
        impl $name {
            pub fn set(&mut self, count: u64) {
                self.counts = json!({ "count": count });
            }
        }
    };
}

counts!(Draft ("tests.draft", quorum = 1, storage = "disk") #[serde(with = "mosaik::primitives::json")]);
counts!(Cured ("tests.counts", quorum = 1, storage = "disk") #[serde(with = "mosaik::primitives::json")]);
counts!(Stored ("tests.counts", quorum = 1, storage = "disk")
    #[serde(deserialize_with = "mosaik::primitives::json::stored_as::<BTreeMap<String, u64>, _, _>")]);
counts!(Migrated ("tests.counts", quorum = 1, storage = "disk", version = 1, migrate = |Stored { counts }| Migrated { counts })
    #[serde(with = "mosaik::primitives::json")]);

async fn start(disks: &DiskNodes) -> Network {
    if !disks.store(0).exists() {
        copy(
            &Path::new(env!("CARGO_MANIFEST_DIR")).join("../stored/5/unreadable"),
            &disks.store(0),
        );
    }
    let builder = disks.simulation.builder().with_secret_key(SecretKey::from_bytes(&[7; 32]));
    builder.data_dir(disks.data_dir(0)).build().await.unwrap()
}

#[test]
fn decimals_and_a_whole_log_open_with_the_cure() {
    on_disks(0, async |disks| {
        for total in ["3.25", "3.26"] {
            let node = start(disks).await;
            let (till, draft) = (Till::join(&node, key()), Draft::join(&node, key()));
            within(secs(30), "the till", till.when().upgraded().or_ended()).await.unwrap();
            within(secs(30), "the draft", draft.when().upgraded().or_ended()).await.unwrap();
            assert_eq!(
                till.read(|it| (it.total.to_string(), it.sales[&3])),
                (total.into(), Some(Decimal::new(6, 2)))
            );
            assert_eq!(draft.read(|it| it.counts.clone()), json!({ "count": 25 }));
            till.add(1).await.unwrap();
            node.shutdown().await;
        }
    });
}

#[test]
fn other_value_in_a_snapshot_is_not_guessed_and_opens_with_its_shape() {
    on_disks(0, async |disks| {
        let node = start(disks).await;
        let cured = Cured::join(&node, key());
        let failure =
            within(secs(30), "the refusal", cured.when().online().or_ended()).await.unwrap_err();
        assert!(failure.to_string().contains("`json::stored_as`"), "{failure}");
        node.shutdown().await;

        let node = start(disks).await;
        let migrated = Migrated::join(&node, key());
        within(secs(30), "the group", migrated.when().online().or_ended()).await.unwrap();
        assert_eq!(migrated.read(|it| it.counts.clone()), json!({ "count": 25 }));
    });
}
