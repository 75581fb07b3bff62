//! Files that an earlier version wrote must open in every later one. They are in `tests/stored/`, a
//! folder for each format version, and are never changed.

use std::{
    fs,
    path::{Path, PathBuf},
};

use mosaik::{
    Network,
    collections::{Vec as List, WorkQueue},
    iroh::SecretKey,
};
use mosaik_tests::{secs, within};
use tokio::time::sleep;

use super::{DiskNodes, copy, files, key, on_disks};

#[mosaik::replicated("tests.every-kind", storage = "disk", snapshot_every = 16)]
struct EveryKind {
    map: Map<u8, String>,
    list: List<u8>,
    set: Set<u8>,
    cell: Cell<u8>,
    once: Once<u8>,
    queue: PriorityQueue<u8, u8, u8>,
    jobs: WorkQueue<u8>,
}

#[mosaik::group_state("tests.notes", quorum = 1, storage = "disk")]
#[derive(Clone, Default)]
struct StoredNotes(Vec<String>);

#[mosaik::group_state]
impl StoredNotes {
    pub fn note(&mut self, text: String) {
        self.0.push(text);
    }
}

fn stored() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("stored")
}

async fn open(disks: &DiskNodes) -> (Network, EveryKindWriter, StoredNotesHandle) {
    let builder = disks.simulation.builder().with_secret_key(SecretKey::from_bytes(&[7; 32]));
    let node = builder.data_dir(disks.data_dir(0)).build().await.unwrap();
    let (kinds, notes) = (EveryKind::writer(&node), StoredNotes::join(&node, key()));
    within(secs(10), "the struct", kinds.when().online()).await;
    within(secs(10), "the group", notes.when().online()).await;
    (node, kinds, notes)
}

#[test]
#[ignore = "writes tests/stored/new; run it once for a new format version"]
fn write_the_current_format() {
    on_disks(0, async |disks| {
        let (node, kinds, notes) = open(disks).await;
        kinds.once().write(9).await.unwrap();
        // The first rounds end up in a snapshot, the last in the log.
        for number in 1..=3 {
            kinds.map().insert(number, number.to_string()).await.unwrap();
            kinds.list().push_back(number).await.unwrap();
            kinds.set().insert(number).await.unwrap();
            kinds.cell().write(number).await.unwrap();
            kinds.queue().insert(number, number, number).await.unwrap();
            kinds.jobs().push(number).await.unwrap();
            notes.note(number.to_string()).await.unwrap();
        }
        let [mut of_kinds, mut of_notes] = [Vec::new(), Vec::new()];
        kinds.map().backup(&mut of_kinds).await.unwrap();
        notes.backup(&mut of_notes).await.unwrap();
        sleep(secs(1)).await;
        node.shutdown().await;
        copy(&disks.store(0), &stored().join("new/groups"));
        fs::write(stored().join("new/kinds.backup"), of_kinds).unwrap();
        fs::write(stored().join("new/notes.backup"), of_notes).unwrap();
    });
}

fn assert_whole(kinds: &EveryKindWriter, notes: &StoredNotesHandle) {
    assert_eq!(notes.read(|notes| notes.0.clone()), ["1", "2", "3"]);
    assert_eq!(
        (kinds.cell().read(), kinds.once().read(), kinds.jobs().len()),
        (Some(3), Some(9), 3)
    );
    assert_eq!(Vec::from_iter(kinds.list().iter()), [1, 2, 3]);
    for number in 1..=3 {
        assert_eq!(kinds.map().get(&number), Some(number.to_string()));
        assert_eq!(kinds.queue().get(&number), Some(number));
        assert!(kinds.set().contains(&number));
    }
}

#[test]
fn the_directories_and_backups_of_every_format_open_whole() {
    assert!(stored().join("1").exists());
    for version in files(&stored()) {
        on_disks(0, async |disks| {
            copy(&version.join("groups"), &disks.store(0));
            let (_node, kinds, notes) = open(disks).await;
            assert_whole(&kinds, &notes);
        });
        on_disks(0, async |disks| {
            let (_node, kinds, notes) = open(disks).await;
            kinds
                .map()
                .restore(&fs::read(version.join("kinds.backup")).unwrap()[..])
                .await
                .unwrap();
            notes.restore(&fs::read(version.join("notes.backup")).unwrap()[..]).await.unwrap();
            assert_whole(&kinds, &notes);
        });
    }
}
