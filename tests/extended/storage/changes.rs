//! Directories and backups that went through each change of types that their release allowed.
//!
//! `tests/stored/5/changes/RELEASE` was written by this file, built as a program on that release and run with
//! the folder as its argument. Never change the types: the files have them.

use std::{collections::BTreeSet, fmt::Debug, fs, path::Path, time::Duration};

use mosaik::{
    Network, SecretKey, UniqueId,
    collections::{Map, Value},
    groups::{GroupKey, Storage},
    primitives::datum::Identity,
};
use tokio::time::timeout;

const LIMIT: Duration = Duration::from_secs(60);

#[mosaik::group_state("tests.changes", quorum = 1)]
#[derive(Clone, Default)]
pub struct Shelf<T: Clone + Default + Sync>(Vec<T>);

#[mosaik::group_state]
impl<T: Clone + Default + Sync> Shelf<T> {
    pub fn put(&mut self, value: T) {
        self.0.push(value);
    }
}

/// Gives all versions of a type one id.
#[mosaik::data]
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Item<T>(T);

impl<T> Identity for Item<T> {
    const TYPE_ID: UniqueId = UniqueId::zero();
}

/// An order whose fields were added, reordered and renamed.
#[mosaik::data]
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Extended {
    #[serde(alias = "tags")]
    labels: Vec<u8>,
    note: Option<String>,
    id: u8,
    #[serde(default)]
    fee: u8,
}

/// An order whose list became a set, beside a new field whose default comes from a conversion.
#[mosaik::data]
#[derive(Clone, Debug, Default, PartialEq)]
#[serde(from = "Unconverted")]
pub struct Converted {
    id: u8,
    tags: BTreeSet<u8>,
    fee: Option<u8>,
}

#[mosaik::data]
struct Unconverted {
    id: u8,
    tags: BTreeSet<u8>,
    fee: Option<u8>,
}

impl From<Unconverted> for Converted {
    fn from(Unconverted { id, tags, fee }: Unconverted) -> Self {
        Self { id, tags, fee: fee.or(Some(7)) }
    }
}

/// A status that gained a variant, a wider integer and a stricter type.
#[mosaik::data]
#[derive(Clone, Debug, PartialEq)]
pub enum Widened {
    Open,
    Paid(u32, std::num::NonZeroU8),
}

fn extended(id: u8) -> Extended {
    Extended { id, labels: vec![1, 2], ..Extended::default() }
}

fn converted(id: u8) -> Converted {
    Converted { id, tags: [1, 2].into(), fee: Some(7) }
}

fn widened(id: u8) -> Widened {
    Widened::Paid(id.into(), std::num::NonZeroU8::MIN)
}

fn list(id: u8) -> Vec<u8> {
    vec![id, 9]
}

fn set(id: u8) -> BTreeSet<u8> {
    [id, 9].into()
}

async fn open_map<T: Value>(node: &Network, name: &str) -> Map<u8, T> {
    let map = Map::new(node, name);
    timeout(LIMIT, map.when().online().or_ended()).await.expect(name).expect(name);
    map
}

async fn open_shelf<T: Value + Default>(node: &Network, name: &str) -> ShelfHandle<Shelf<Item<T>>> {
    let shelf = Shelf::join(node, GroupKey::from_secret(name));
    timeout(LIMIT, shelf.when().online().or_ended()).await.expect(name).expect(name);
    shelf
}

#[cfg(not(test))]
#[tokio::main]
async fn main() {
    #[mosaik::data]
    #[derive(Clone, Default)]
    struct Order {
        id: u8,
        tags: Vec<u8>,
    }

    #[mosaik::data]
    #[derive(Clone)]
    enum Status {
        Paid(u8, u8),
    }

    async fn write_map<T: Value>(node: &Network, folder: &Path, name: &str, value: T) {
        let map = open_map(node, name).await;
        tokio::time::sleep(Duration::from_secs(3)).await;
        assert!(map.insert(map.len() as u8, value).await.is_ok());

        let mut backup = Vec::new();
        map.backup(&mut backup).await.unwrap();
        fs::write(folder.join(format!("{name}.map.backup")), backup).unwrap();
    }

    async fn write<T: Value + Default>(node: &Network, folder: &Path, name: &str, value: T) {
        let shelf = open_shelf(node, name).await;
        write_map(node, folder, name, value.clone()).await;
        assert!(shelf.put(Item(value)).await.is_ok());

        let mut backup = Vec::new();
        shelf.backup(&mut backup).await.unwrap();
        fs::write(folder.join(format!("{name}.shelf.backup")), backup).unwrap();
    }

    let folder = &std::path::PathBuf::from(std::env::args().nth(1).unwrap());
    let start = async || {
        let builder =
            Network::builder("changes").offline().with_secret_key(SecretKey::from_bytes(&[7; 32]));
        builder.data_dir(folder).with_storage(Storage::Disk).build().await.unwrap()
    };
    let order = Order { id: 0, tags: vec![1, 2] };

    let node = start().await;
    write(&node, folder, "extended", order.clone()).await;
    write_map(&node, folder, "widened", Status::Paid(0, 1)).await;
    if folder.ends_with("0.1.2") {
        write(&node, folder, "converted", order).await;
        write(&node, folder, "set", list(0)).await;
        write(&node, folder, "list", set(0)).await;
    }
    node.shutdown().await;

    let node = start().await;
    write(&node, folder, "extended", extended(1)).await;
    write_map(&node, folder, "widened", widened(1)).await;
    if folder.ends_with("0.1.2") {
        write(&node, folder, "converted", converted(1)).await;
        write(&node, folder, "set", set(1)).await;
        write(&node, folder, "list", list(1)).await;
    }
    node.shutdown().await;
}

async fn check_map<T: Value + Debug + PartialEq>(
    node: &Network,
    folder: &Path,
    name: &str,
    value: fn(u8) -> T,
) {
    let restored = open_map::<T>(node, &format!("restored {name}")).await;
    let backup = fs::read(folder.join(format!("{name}.map.backup"))).unwrap();
    restored.restore(&backup[..]).await.expect(name);

    for map in [open_map(node, name).await, restored] {
        assert_eq!([0, 1].map(|id| map.get(&id).unwrap()), [0, 1].map(value));
    }
}

async fn check<T: Value + Debug + Default + PartialEq>(
    node: &Network,
    folder: &Path,
    name: &str,
    value: fn(u8) -> T,
) {
    check_map(node, folder, name, value).await;

    let stored = open_shelf(node, name).await;
    let restored = open_shelf::<T>(node, &format!("restored {name}")).await;
    let backup = fs::read(folder.join(format!("{name}.shelf.backup"))).unwrap();
    restored.restore(&backup[..]).await.expect(name);

    for shelf in [stored, restored] {
        assert_eq!(shelf.read(|shelf| shelf.0.clone()), [0, 1].map(value).map(Item));
    }
}

#[test]
fn values_from_before_and_after_each_change_are_read() {
    for release in ["0.1.2", "0.1.3"] {
        let folder =
            &Path::new(env!("CARGO_MANIFEST_DIR")).join("../stored/5/changes").join(release);
        super::on_disks(0, async |disks| {
            super::copy(&folder.join("groups"), &disks.store(0));
            let builder =
                disks.simulation.builder().with_secret_key(SecretKey::from_bytes(&[7; 32]));
            let node = builder
                .data_dir(disks.data_dir(0))
                .with_storage(Storage::Disk)
                .build()
                .await
                .unwrap();

            check(&node, folder, "extended", extended).await;
            check_map(&node, folder, "widened", widened).await;
            if release == "0.1.2" {
                check(&node, folder, "converted", converted).await;
                check(&node, folder, "set", set).await;
                check(&node, folder, "list", list).await;
            }
        });
    }
}
