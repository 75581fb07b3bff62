//! Files that an earlier version wrote must open in every later one. They are in `tests/stored/`, a
//! folder for each format version, and are never changed. The backups in `4` have version 2: they
//! are from `mosaik storage check --backup`. Those in `5` have version 3. Version 6 is encrypted, and
//! tested in `zones/stored.rs`.

use std::{
    fs,
    path::{Path, PathBuf},
};

use mosaik::{
    Network,
    collections::{CollectionConfig, Vec as List, WorkQueue},
    groups::{Quorum, Storage},
    iroh::SecretKey,
    testing::Faults,
    trace::TraceContext,
};
use mosaik_tests::{secs, within};
use tokio::time::sleep;

use super::{DiskNodes, copy, key, on_disks};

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

/// Declares a version of a struct whose values have these further fields.
macro_rules! shelf {
    ($module:ident $options:tt {$($fields:tt)*}) => {
        mod $module {
            #[mosaik::data]
            #[derive(Clone, Default)]
            pub struct Book {
                $($fields)*
                pub pages: u32,
            }

            #[mosaik::replicated $options]
            pub struct Shelf {
                pub books: Map<u8, Book>,
            }
        }
    };
}

shelf!(first ("tests.shelf", storage = "disk") {});
shelf!(titled ("tests.shelf", storage = "disk") { pub title: Option<String>, });
shelf!(dated ("tests.shelf", storage = "disk") { pub year: Option<u16>, pub title: Option<String>, });

/// Leaves a snapshot after a switch, and a call of the next generation. Returns a backup.
async fn switch_types(disks: &DiskNodes, node: Network) -> (Network, Vec<u8>) {
    let shelf = first::Shelf::writer(&node);
    within(secs(10), "the shelf", shelf.when().online()).await;
    shelf.books().insert(1, first::Book { pages: 10 }).await.unwrap();
    node.shutdown().await;
    let (node, ..) = open(disks).await;
    let shelf = titled::Shelf::writer(&node);
    within(secs(10), "the switch", shelf.when().upgraded()).await;
    shelf.books().insert(2, titled::Book { title: Some("two".into()), pages: 20 }).await.unwrap();
    let mut backup = Vec::new();
    shelf.books().backup(&mut backup).await.unwrap();
    (node, backup)
}

/// Opens the shelf with newer types than those that wrote it.
async fn assert_shelf_is_whole(node: &Network, backup: Option<Vec<u8>>) {
    let shelf = dated::Shelf::writer(node);
    within(secs(10), "the switch", shelf.when().upgraded()).await;
    if let Some(backup) = backup {
        shelf.books().restore(&backup[..]).await.unwrap();
    }
    let book = |key| shelf.books().get(&key).map(|it| (it.pages, it.title, it.year));
    assert_eq!([book(1), book(2)], [Some((10, None, None)), Some((20, Some("two".into()), None))]);
}

fn stored() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../stored")
}

pub(super) async fn start(disks: &DiskNodes) -> Network {
    let builder = disks.simulation.builder().with_secret_key(SecretKey::from_bytes(&[7; 32]));
    builder.data_dir(disks.data_dir(0)).build().await.unwrap()
}

async fn open(disks: &DiskNodes) -> (Network, EveryKindWriter, StoredNotesHandle) {
    let node = start(disks).await;
    let (kinds, notes) = (EveryKind::writer(&node), StoredNotes::join(&node, key()));
    within(secs(10), "the struct", kinds.when().online()).await;
    within(secs(10), "the group", notes.when().online()).await;
    (node, kinds, notes)
}

#[test]
#[ignore = "writes tests/stored/new; run it once for a new format version"]
fn write_the_current_format() {
    on_disks(0, async |disks| {
        let (node, of_shelf) = switch_types(disks, open(disks).await.0).await;
        let (kinds, notes) = (EveryKind::writer(&node), StoredNotes::join(&node, key()));
        sleep(secs(10)).await;
        kinds.once().write(9).await.unwrap();
        // The first rounds end up in a snapshot, the last in the log.
        for number in 1..=3 {
            kinds.map().insert(number, number.to_string()).await.unwrap();
            kinds.list().push_back(number).await.unwrap();
            kinds.set().insert(number).await.unwrap();
            kinds.cell().write(number).await.unwrap();
            kinds.queue().insert(number, number, number).await.unwrap();
            kinds.jobs().push(number).await.unwrap();
            traced().scope(async { notes.note(number.to_string()).await }).await.unwrap();
        }
        let node = split_and_heal(disks, node).await;
        let [mut of_kinds, mut of_notes] = [Vec::new(), Vec::new()];
        kinds.map().backup(&mut of_kinds).await.unwrap();
        notes.backup(&mut of_notes).await.unwrap();
        sleep(secs(1)).await;
        node.shutdown().await;
        copy(&disks.store(0), &stored().join("new/groups"));
        fs::write(stored().join("new/kinds.backup"), of_kinds).unwrap();
        fs::write(stored().join("new/notes.backup"), of_notes).unwrap();
        fs::write(stored().join("new/shelf.backup"), of_shelf).unwrap();
    });
}

/// A context that the log stores with a command.
fn traced() -> TraceContext {
    let parent = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";
    TraceContext::from_headers([(&"traceparent", &parent)]).unwrap()
}

fn elastic_on_disk() -> CollectionConfig {
    CollectionConfig::default().with_quorum(Quorum::Elastic).with_storage(Storage::Disk)
}

fn replayed_list(node: &Network) -> List<u8> {
    List::writer_with_config(node, "tests.replayed", elastic_on_disk())
}

fn replayed_jobs(node: &Network) -> WorkQueue<u8> {
    let config = elastic_on_disk();
    WorkQueue::writer_with_config(node, "tests.replayed", config)
}

/// Leaves a reformed snapshot, a renumbered job and a replay in the node's log.
async fn split_and_heal(disks: &DiskNodes, node: Network) -> Network {
    let nodes =
        [node, disks.simulation.builder().data_dir(disks.data_dir(1)).build().await.unwrap()];
    nodes[1].discovery().dial(nodes[0].local().addr()).await;
    let lists = nodes.each_ref().map(replayed_list);
    sleep(secs(10)).await;
    let jobs = nodes.each_ref().map(replayed_jobs);
    sleep(secs(10)).await;
    lists[0].extend([1, 2]).await.unwrap();
    // The second snapshot holds the report of the first replay.
    for number in [3, 4] {
        nodes.partition(&[&[0], &[1]]);
        sleep(secs(20)).await;
        for list in &lists {
            list.pop_front_and_get().await.unwrap();
            list.push_back(number).await.unwrap();
        }
        for queue in &jobs {
            queue.push(number).await.unwrap();
        }
        nodes.heal();
        sleep(secs(60)).await;
    }
    lists[1].leave().await.unwrap();
    jobs[1].leave().await.unwrap();
    let [node, _] = nodes;
    node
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
fn directories_and_backups_of_every_format_open_whole() {
    for version in ["1", "2", "3", "4", "5"].map(|version| stored().join(version)) {
        let of_shelf = fs::read(version.join("shelf.backup")).ok();
        assert!(of_shelf.is_some() || !version.ends_with("5"));
        on_disks(0, async |disks| {
            copy(&version.join("groups"), &disks.store(0));
            let (node, kinds, notes) = open(disks).await;
            assert_whole(&kinds, &notes);
            if !version.ends_with("1") {
                let list = replayed_list(&node);
                within(secs(10), "the list", list.when().online()).await;
                assert_eq!(Vec::from_iter(list.iter()), [3, 3, 4, 4]);
                let jobs = replayed_jobs(&node);
                for expected in [3, 3, 4, 4] {
                    let job = within(secs(10), "a job", jobs.take()).await.unwrap();
                    assert_eq!(*job, expected);
                    job.done().await.unwrap();
                }
            }
            if of_shelf.is_some() {
                assert_shelf_is_whole(&node, None).await;
            }
            // The log now continues in the current format.
            node.shutdown().await;
            let (_node, kinds, notes) = open(disks).await;
            assert_whole(&kinds, &notes);
        });
        on_disks(0, async |disks| {
            let (node, kinds, notes) = open(disks).await;
            if of_shelf.is_some() {
                assert_shelf_is_whole(&node, of_shelf.clone()).await;
            }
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

/// 0.1.2 left the stored format as it was when a list became a set, so such a directory looks like this one.
#[test]
fn list_of_an_unchecked_directory_may_have_become_a_set() {
    #[mosaik::group_state("tests.notes", quorum = 1, storage = "disk")]
    #[derive(Clone, Default)]
    struct StoredNotes(std::collections::BTreeSet<String>);

    #[mosaik::group_state]
    impl StoredNotes {
        pub fn note(&mut self, text: String) {
            self.0.insert(text);
        }
    }

    for was_opened_as_list in [false, true] {
        on_disks(0, async |disks| {
            copy(&stored().join("5/groups"), &disks.store(0));
            if was_opened_as_list {
                open(disks).await.0.shutdown().await;
            }

            for count in 4..=5 {
                let node = start(disks).await;
                let notes = StoredNotes::join(&node, key());
                if was_opened_as_list {
                    return assert!(notes.failure().unwrap().to_string().contains("a set here"));
                }

                within(secs(10), "the group", notes.when().online()).await;
                notes.note(count.to_string()).await.unwrap();
                assert_eq!(notes.read(|notes| notes.0.len()), count);
                node.shutdown().await;
            }
        });
    }
}
