//! `tests/stored/6/` holds the directory and the backup of a node with a storage key, and those of a
//! confidential node, as commit 9014e6a4 wrote them with the ignored test below. They are never changed.
//!
//! Their snapshots have a limit of `once` keys, a corrected time and a scrub.

use std::{
    fs,
    path::{Path, PathBuf},
};

use mosaik::{
    groups::{Configure, ConsensusConfig, GroupKey, KeptResponses},
    network::StorageKey,
    testing::{Faults, Simulation, simulate},
};
use mosaik_tests::{copy_data_dir, private_dir, within};

use super::{confidential::confidential, governed::boot, *};

const NOTES: [&str; 4] = ["one", "two", "three", "four"];
const DAY: u64 = 24 * 3600;

fn consensus() -> ConsensusConfig {
    ConsensusConfig::builder().with_once_limit(1000).build().unwrap()
}

#[mosaik::group_state("tests.diary", quorum = 1, storage = "disk", consensus = consensus())]
#[derive(Clone, Default)]
struct Diary(Vec<String>);

#[mosaik::group_state]
impl Diary {
    pub fn note(&mut self, text: String) -> usize {
        self.0.push(text);
        self.0.len()
    }
}

/// The source of a node's storage key.
#[derive(Clone, Copy)]
enum Protection {
    Encrypted,
    Confidential,
}

impl Protection {
    const ALL: [Self; 2] = [Self::Encrypted, Self::Confidential];

    fn stored(self) -> PathBuf {
        let folder = match self {
            Self::Encrypted => "../stored/6/encrypted",
            Self::Confidential => "../stored/6/confidential",
        };
        Path::new(env!("CARGO_MANIFEST_DIR")).join(folder)
    }

    async fn open(self, simulation: &Simulation, directory: &Path) -> (Network, DiaryHandle) {
        let builder = simulation.builder().data_dir(directory);
        let key = GroupKey::from_secret("diary");

        let (node, diary) = match self {
            Self::Encrypted => {
                let node =
                    builder.with_storage_key(StorageKey::new([1; 32])).build().await.unwrap();
                let diary = Diary::join(&node, key);
                (node, diary)
            }
            Self::Confidential => {
                let node = confidential(builder).build().await.unwrap();
                let _ = boot(&node, 1).await;
                let diary = Diary::join_as(&node, key, |diary| diary.zone("bids"));
                (node, diary)
            }
        };

        within(secs(60), "the diary", diary.when().online()).await;
        (node, diary)
    }
}

async fn assert_whole(diary: &DiaryHandle) {
    assert_eq!(diary.once("third").note("three".into()).await.unwrap(), 3);
    assert_eq!(diary.read(|diary| diary.0.clone()), NOTES);
}

#[test]
#[ignore = "writes tests/stored/6; run it once for a new format version, with another folder"]
fn write_the_encrypted_formats() {
    for protection in Protection::ALL {
        simulate(1, async |simulation| {
            let directory = private_dir().unwrap();
            let (node, diary) = protection.open(&simulation, directory.path()).await;
            let nodes = [node];
            diary.note("one".into()).await.unwrap();

            nodes.set_clock_ahead(0, secs(DAY));
            sleep(secs(600)).await;
            diary.note("two".into()).await.unwrap();
            nodes.set_clock_ahead(0, secs(0));
            sleep(secs(600)).await;
            assert!(diary.reset_time().await.unwrap() > secs(DAY / 2));

            // The scrub takes a snapshot, so only the last note is in the log.
            diary.once("third").note("three".into()).await.unwrap();
            assert!(diary.scrub(KeptResponses::Keep).await.unwrap().pending.is_empty());
            diary.note("four".into()).await.unwrap();

            let mut backup = Vec::new();
            diary.backup(&mut backup).await.unwrap();
            nodes[0].clone().shutdown().await;
            copy_data_dir(directory.path(), &protection.stored().join("directory"));
            fs::write(protection.stored().join("diary.backup"), backup).unwrap();
        });
    }
}

#[test]
fn encrypted_directories_open_whole() {
    for protection in Protection::ALL {
        simulate(1, async |simulation| {
            let directory = private_dir().unwrap();
            copy_data_dir(&protection.stored().join("directory"), directory.path());

            // The second start reads what the first has added.
            for _ in 0..2 {
                let (node, diary) = protection.open(&simulation, directory.path()).await;
                assert_whole(&diary).await;
                node.shutdown().await;
            }
        });
    }
}

#[test]
fn encrypted_backups_restore_whole() {
    for protection in Protection::ALL {
        simulate(1, async |simulation| {
            let directory = private_dir().unwrap();
            let (_node, diary) = protection.open(&simulation, directory.path()).await;
            let backup = fs::read(protection.stored().join("diary.backup")).unwrap();
            diary.restore(&backup[..]).await.unwrap();
            assert_whole(&diary).await;
        });
    }
}
