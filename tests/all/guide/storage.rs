//! The examples of the chapter on storage.

use mosaik::groups::GroupKey;
use mosaik_tests::{lone, private_dir, unique_name};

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

#[tokio::test]
async fn a_till_is_migrated_backed_up_and_restored() -> anyhow::Result<()> {
    let (directory, key) = (private_dir()?, GroupKey::from_secret("a key"));
    let path = directory.path().join("till.backup");
    let network = lone(&unique_name()).data_dir(directory.path()).build().await?;
    let old = v1::Till::join(&network, key);
    old.when().online().await;
    old.add(3).await?;
    drop(old);
    let till = Till::join(&network, key);
    till.when().online().await;
    let mut file = tokio::fs::File::create(&path).await?;
    till.backup(&mut file).await?;
    file.sync_all().await?;

    // On any one member of a new group:
    let restored = Till::join(&network, GroupKey::from_secret("a new key"));
    restored.when().online().await;
    restored.restore(tokio::fs::File::open(&path).await?).await?;
    assert_eq!(restored.read(|till| till.cents), 300);
    Ok(())
}
