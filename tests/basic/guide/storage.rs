//! The examples of the chapter on storage.

use mosaik::groups::GroupKey;
use mosaik_tests::{lone, private_dir, unique_name};

#[mosaik::group_state("shop.till", quorum = 1, storage = "disk")]
#[derive(Clone, Default)]
pub struct Till {
    cents: u64,
}

#[mosaik::group_state]
impl Till {
    pub fn add(&mut self, cents: u64) {
        self.cents += cents;
    }
}

#[tokio::test]
async fn a_till_is_backed_up_and_restored() -> anyhow::Result<()> {
    let (directory, key) = (private_dir()?, GroupKey::from_secret("a key"));
    let path = directory.path().join("till.backup");
    let network = lone(&unique_name()).data_dir(directory.path()).build().await?;
    let till = Till::join(&network, key);
    till.when().online().await;
    till.add(300).await?;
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
