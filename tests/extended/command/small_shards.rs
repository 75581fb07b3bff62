//! The commands for sharded services, with single hosts in this process.

use std::{cell::Cell, fs, io::ErrorKind, path::PathBuf};

use mosaik::{
    Network,
    groups::{self, CommandError, GroupKey, Upgrade},
    imbl::OrdMap,
    shards::{Manifest, Split},
};
use mosaik_tests::{eventually, lone, private_dir, secs, unique_name, within};
use tempfile::TempDir;
use tokio::process::Command;

use super::{fails, observing, outcome, succeeds};

/// Declares the scores of players, with these options and further methods.
macro_rules! scores {
    ($name:ident [$($options:tt)*] $(#[$key:meta])? fn add($player:ident); $($methods:tt)*) => {
        #[mosaik::group_state("scores", quorum = 1, $($options)*)]
        #[derive(Clone, Debug, Default)]
        struct $name(OrdMap<u32, u64>);

        #[mosaik::group_state]
        impl $name {
            $(#[$key])?
            pub fn add(&mut self, $player: u32) -> u64 {
                let points = self.0.entry($player).or_default();
                *points += 1;
                *points
            }

            $($methods)*
        }
    };
}

scores!(Plain [storage = "disk"] fn add(player););
scores!(Halves [shards = 2, key = u32, retain = Self::retain] #[key(player)] fn add(player);
    fn retain(&mut self, split: &Split<Self>) {
        self.0 = self.0.clone().into_iter().filter(|(player, _)| split.keeps(player)).collect();
    }
);
scores!(Newer [shards = 2, key = u32, version = 1, compatible_with = 0] #[key(player)] fn add(player);
    #[key(player)]
    pub fn reset(&mut self, player: u32) {
        self.0.remove(&player);
    }
);

#[mosaik::group_state("notes", quorum = 1, storage = "memory")]
#[derive(Clone, Default)]
struct Notes;

#[mosaik::group_state]
impl Notes {}

fn key() -> GroupKey {
    GroupKey::from_secret("scores")
}

struct Deployment {
    name: String,
    /// The bootstrap node.
    entry: Network,
    directory: TempDir,
}

impl Deployment {
    async fn new() -> Self {
        let name = unique_name();
        let entry = lone(&name).build().await.unwrap();
        Self { name, entry, directory: private_dir().unwrap() }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Starts a node that knows no other yet.
    async fn node_apart(&self, directory: &str) -> Network {
        let settings = groups::Config::builder().with_upgrade(Upgrade::ByHand);
        let builder = lone(&self.name).data_dir(self.path(directory)).with_groups(settings);
        builder.build().await.unwrap()
    }

    async fn node(&self, directory: &str) -> Network {
        let node = self.node_apart(directory).await;
        self.introduce(&node).await;
        node
    }

    async fn introduce(&self, node: &Network) {
        node.discovery().dial(self.entry.local().addr()).await;
        let is_known = || self.entry.discovery().catalog().get(&node.local().id()).is_some();
        eventually(secs(30), "its record", is_known).await;
    }

    fn mosaik(&self, words: &str) -> Command {
        let mut command = observing(&self.name, &self.entry, words);
        command
            .env("MOSAIK_GROUP_KEY", "scores")
            .args(["--wait", "30s"])
            .current_dir(self.path(""));
        command
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn file_of_a_group_is_split_and_that_of_a_shard_is_not() {
    let scores = Deployment::new().await;
    let nodes = [scores.node("plain").await, scores.node("host").await];
    let plain = Plain::join(&nodes[0], key());
    within(secs(30), "the group", plain.when().online()).await;
    plain.add(7).await.unwrap();

    // The waiting host has the group's name.
    let _host = nodes[1].shards().host::<Halves>(key());
    succeeds(&mut scores.mosaik("backup scores whole --final --yes")).await;
    drop(plain);
    fs::write(scores.path("other"), "no backup").unwrap();
    fails(&mut scores.mosaik("restore scores other --hosts 1"), "it is not a backup").await;
    succeeds(&mut scores.mosaik("restore scores whole --hosts 1")).await;
    assert_eq!(succeeds(&mut scores.mosaik("call scores add 7")).await.trim(), "2");

    fs::create_dir(scores.path("halves")).unwrap();
    let lock = fs::File::create(scores.path("halves/backup.lock")).unwrap();
    lock.lock().unwrap();
    fails(&mut scores.mosaik("backup scores halves"), "another backup writes into").await;
    lock.unlock().unwrap();
    succeeds(&mut scores.mosaik("backup scores halves")).await;

    fs::copy(scores.path("halves/shard-0.backup"), scores.path("half")).unwrap();
    fails(&mut scores.mosaik("restore scores half --hosts 1"), "one part of a larger backup").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn shard_is_not_called_before_the_restore_has_ended() {
    let scores = Deployment::new().await;
    let apart = scores.node_apart("plain").await;
    let plain = Plain::join(&apart, key());
    within(secs(30), "the group", plain.when().online()).await;
    let mut file = Vec::new();
    plain.backup(&mut file).await.unwrap();

    // The file is checked, is loaded into the first shard, and then vanishes.
    let node = scores.node("host").await;
    let _host = node.shards().host::<Halves>(key());
    let manifest = Manifest::of_group("scores", &file[..]).await.unwrap();
    let opened = Cell::new(0);
    let open = async |_| {
        opened.update(|count| count + 1);
        (opened.get() <= 2).then_some(&file[..]).ok_or(ErrorKind::NotFound.into())
    };
    let inspector = scores.entry.inspector();
    inspector.restore_service(&manifest, key(), 1, secs(30), open).await.unwrap_err();

    for shard in 0..2 {
        let mut call = scores.mosaik(&format!("call scores/{shard} add 7"));
        fails(&mut call, "is not founded or restored yet").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn service_is_upgraded_by_hand() {
    let scores = Deployment::new().await;
    let node = scores.node("host").await;
    let host = node.shards().host::<Halves>(key());
    succeeds(&mut scores.mosaik("found scores --hosts 1")).await;
    drop(host);
    node.shutdown().await;

    let node = scores.node("host").await;
    let _host = node.shards().host::<Newer>(key());
    within(secs(30), "the host", node.readiness().wait()).await.unwrap();
    let client = node.shards().client::<Newer>(key());
    std::assert_matches!(client.reset(0).await, Err(CommandError::NotYet(..)));

    succeeds(&mut scores.mosaik("groups upgrade scores --yes")).await;
    for shard in 0..2 {
        let player = (0..).find(|player| client.shard_of(player) == Ok(shard)).unwrap();
        client.reset(player).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn service_with_two_foundings_is_not_called() {
    let scores = Deployment::new().await;
    let nodes = [scores.node_apart("one").await, scores.node_apart("other").await];
    let _hosts = nodes.each_ref().map(|node| node.shards().host::<Halves>(key()));
    for node in &nodes {
        node.shards().found("scores", key(), 1, secs(30)).await.unwrap();
    }
    for node in &nodes {
        scores.introduce(node).await;
    }

    fails(&mut scores.mosaik("call scores add 7"), "has been founded more than once").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn host_is_removed_from_its_other_groups_and_keeps_its_shards() {
    let scores = Deployment::new().await;
    let first = Notes::join(&scores.entry, key());
    within(secs(30), "the group", first.when().online()).await;
    let node = scores.node("host").await;
    let _host = node.shards().host::<Halves>(key());
    succeeds(&mut scores.mosaik("found scores --hosts 1")).await;
    let second = Notes::join(&node, key());
    within(secs(30), "the second member", second.when().online()).await;

    let (code, output, errors) =
        outcome(&mut scores.mosaik(&format!("remove {} --yes", node.local().id()))).await;
    assert!(code == 1 && errors.contains("still holds shards"), "{errors}");
    assert!(
        output.contains("was evicted from notes") && !output.contains("scores"),
        "{output}\n{errors}"
    );
}
