//! The examples of the chapter on upgrading.

use mosaik::{
    collections::Map,
    groups::{GroupKey, Storage},
};
use mosaik_tests::{lone, private_dir, secs, unique_name, within};

mod counting {
    use mosaik::groups::ApplyContext;

    #[mosaik::group_state("shop.till", quorum = 1, upgrade = "by-hand")]
    #[derive(Clone, Default)]
    pub struct Till {
        total: u64,
        #[serde(default)]
        sales: u64, // new
    }

    #[mosaik::group_state]
    impl Till {
        pub fn add(&mut self, amount: u64, ctx: &ApplyContext) {
            self.total += amount;
            if ctx.upgraded() {
                self.sales += 1;
            }
        }
    }
}

mod v1 {
    #[mosaik::group_state("shop.till", quorum = 1, storage = "disk", version = 1)]
    #[derive(Clone, Default)]
    pub struct Till {
        pub euros: u64,
    }

    #[mosaik::group_state]
    impl Till {
        pub fn add(&mut self, euros: u64) {
            self.euros += euros;
        }
    }
}

#[mosaik::group_state("shop.till", quorum = 1, storage = "disk", version = 2, migrate = from_v1)]
#[derive(Clone, Default)]
pub struct Till {
    cents: u64,
}

fn from_v1(old: v1::Till) -> Till {
    Till { cents: old.euros * 100 }
}

#[mosaik::group_state]
impl Till {
    pub fn add(&mut self, cents: u64) {
        self.cents += cents;
    }
}

mosaik::collection!(
    Scores = Map<String, u64>, "game.scores", version: 1,
    migrate: Map<u32, u64> => |old| old.map(|id, score| (format!("player-{id}"), *score))
);

#[tokio::test]
async fn a_till_and_a_map_are_migrated() -> anyhow::Result<()> {
    let (directory, key, name) = (private_dir()?, GroupKey::from_secret("a key"), unique_name());
    let start = || lone(&name).data_dir(directory.path()).with_storage(Storage::Disk).build();
    let network = start().await?;
    let (till, scores) = (v1::Till::join(&network, key), Map::new(&network, "game.scores"));
    within(secs(10), "the till", till.when().online()).await;
    within(secs(10), "the map", scores.when().online()).await;
    till.add(3).await?;
    scores.insert(7_u32, 100_u64).await?;
    network.shutdown().await;

    let network = start().await?;
    let till = Till::join(&network, key);
    within(secs(10), "the till", till.when().online()).await;
    assert_eq!(till.read(|till| till.cents), 300);
    let scores = within(secs(10), "the map", Scores::online_writer(&network)).await;
    assert_eq!(scores.get(&"player-7".into()), Some(100));
    Ok(())
}
