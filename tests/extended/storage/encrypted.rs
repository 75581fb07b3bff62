//! A node with a storage key, against changes of each byte of its directory and of its backup.

use mosaik::{
    groups::{BackupError, StorageError},
    network::{Error as NetworkError, StorageKey},
};
use mosaik_tests::{eventually, node_log::NodeLog};
use tokio::time::timeout;

use super::*;

/// The commands that the member has applied. Each adds 1, and a snapshot follows the third.
const TOTAL: u64 = 5;

fn storage_key() -> StorageKey {
    StorageKey::new([1; 32])
}

async fn start(
    simulation: &Simulation,
    directory: &Path,
    key: Option<StorageKey>,
) -> Result<(Network, Group<Counter>), NetworkError> {
    let builder = simulation.builder().data_dir(directory).with_storage(Storage::Disk);
    let node =
        key.into_iter().fold(builder, |builder, key| builder.with_storage_key(key)).build().await?;
    let group = node
        .groups()
        .with_key(super::key())
        .snapshot_every(3)
        .with_state_machine(Counter::default());
    let group = group.with_quorum(Quorum::Strict(1)).join();
    Ok((node, group))
}

/// Runs a member, and returns its backup.
async fn fill(
    simulation: &Simulation,
    directory: &Path,
    key: Option<StorageKey>,
    total: u64,
) -> Vec<u8> {
    let (node, group) = start(simulation, directory, key).await.unwrap();
    count(&group, total).await;
    let mut backup = Vec::new();
    group.backup(&mut backup).await.unwrap();
    node.shutdown().await;
    backup
}

/// Returns the total that a node serves from a copy of a directory, in which one file has this content.
async fn total_with(
    simulation: &Simulation,
    directory: &Path,
    file: &Path,
    content: &[u8],
) -> Option<u64> {
    let changed = private_dir().unwrap();
    copy(&directory.join("groups"), &changed.path().join("groups"));
    fs::copy(directory.join("node.key"), changed.path().join("node.key")).unwrap();
    fs::write(changed.path().join(file.strip_prefix(directory).unwrap()), content).unwrap();

    let (node, group) = start(simulation, changed.path(), Some(storage_key())).await.ok()?;
    let is_online =
        timeout(secs(5), group.when().online().or_ended()).await.is_ok_and(|online| online.is_ok());
    let served = is_online.then(|| total(&group));
    node.shutdown().await;
    served
}

#[test]
fn member_warns_once_if_it_lacks_the_key_of_another() {
    for (keys, warnings) in [([true, false], 1), ([true, true], 0), ([false, false], 0)] {
        simulate(seed(), async |simulation| {
            let (log, root) = (NodeLog::listen(), private_dir().unwrap());
            let directory = |name| root.path().join(name);
            let [first, second] = keys.map(|has_key| has_key.then(storage_key));
            let (ada, group) = start(&simulation, &directory("ada"), first).await.unwrap();
            count(&group, TOTAL).await;

            let (ben, joined) = start(&simulation, &directory("ben"), second).await.unwrap();
            ben.discovery().dial(ada.local().addr()).await;
            eventually(secs(60), "the state", || total(&joined) == TOTAL).await;
            assert_eq!(log.count("in plain text"), warnings, "{}", log.lines());
        });
    }
}

#[test]
#[ignore = "long"]
fn changed_swapped_or_planted_file_never_gives_another_state() {
    simulate(seed(), async |simulation| {
        let (own, plain) = (private_dir().unwrap(), private_dir().unwrap());
        fill(&simulation, own.path(), Some(storage_key()), TOTAL).await;
        fill(&simulation, plain.path(), None, 10 * TOTAL).await;
        let all =
            |directory: &Path| files(&directory.join("groups")).chain([directory.join("node.key")]);
        assert!(all(own.path()).any(|file| file.extension().is_some_and(|end| end == "snapshot")));

        let (mut served, mut refused) = (0, 0);
        for file in all(own.path()) {
            let whole = fs::read(&file).unwrap();
            let flipped = (0..whole.len()).map(|at| {
                let mut changed = whole.clone();
                changed[at] ^= 1;
                changed
            });
            let others =
                all(own.path()).chain(all(plain.path())).map(|other| fs::read(other).unwrap());

            for content in flipped.chain(others) {
                match total_with(&simulation, own.path(), &file, &content).await {
                    Some(TOTAL) => served += 1,
                    None => refused += 1,
                    Some(other) => panic!("{} gives the total {other}", file.display()),
                }
            }
        }
        println!(
            "{served} changed directories served the committed state, and {refused} served nothing"
        );
        assert!(served > 0 && refused > 0);
    });
}

#[test]
fn directory_opens_only_with_its_own_key() {
    simulate(seed(), async |simulation| {
        let (encrypted, plain) = (private_dir().unwrap(), private_dir().unwrap());
        fill(&simulation, encrypted.path(), Some(storage_key()), TOTAL).await;
        fill(&simulation, plain.path(), None, TOTAL).await;

        let refusal = async |directory: &TempDir, key| match start(
            &simulation,
            directory.path(),
            key,
        )
        .await
        {
            Err(NetworkError::Storage(error)) => error,
            other => panic!("{:?}", other.map(drop)),
        };
        let newer = StorageKey::new([2; 32]).with_older([1; 32]);
        std::assert_matches!(refusal(&encrypted, None).await, StorageError::KeyMissing { .. });
        std::assert_matches!(refusal(&encrypted, Some(newer)).await, StorageError::OtherKey { .. });
        std::assert_matches!(
            refusal(&plain, Some(storage_key())).await,
            StorageError::NotEncrypted { .. }
        );

        let node_key = encrypted.path().join("node.key");
        fs::rename(&node_key, plain.path().join("moved")).unwrap();
        std::assert_matches!(refusal(&encrypted, None).await, StorageError::KeyMissing { .. });
        assert!(!node_key.exists());
        fs::rename(plain.path().join("moved"), node_key).unwrap();

        let (_node, group) =
            start(&simulation, encrypted.path(), Some(storage_key())).await.unwrap();
        assert_eq!(count(&group, 1).await, TOTAL + 1);
    });
}

#[test]
fn backup_restores_by_an_older_key_and_not_with_a_changed_byte() {
    simulate(seed(), async |simulation| {
        let root = private_dir().unwrap();
        let backup =
            fill(&simulation, &root.path().join("first"), Some(storage_key()), TOTAL).await;
        let plain = fill(&simulation, &root.path().join("plain"), None, TOTAL).await;
        let new = async |name: &str, key| {
            let (node, group) = start(&simulation, &root.path().join(name), key).await.unwrap();
            group.when().online().await;
            (node, group)
        };

        for (name, key) in [("keyless", None), ("other", Some(StorageKey::new([2; 32])))] {
            let (_node, group) = new(name, key).await;
            std::assert_matches!(group.restore(&backup[..]).await, Err(BackupError::OtherKey));
        }

        // The outer checksum has no key, so whoever changes a byte can repair it.
        let (_node, group) = new("newer", Some(StorageKey::new([2; 32]).with_older([1; 32]))).await;
        let (content, _) = backup.split_at(backup.len() - 32);
        for at in 0..content.len() {
            let mut changed = content.to_vec();
            changed[at] ^= 1;
            changed.extend(blake3::hash(&changed).as_bytes());
            assert!(group.restore(&changed[..]).await.is_err(), "byte {at}");
        }
        group.restore(&backup[..]).await.unwrap();
        assert_eq!(total(&group), TOTAL);

        // That is how a group of one adopts a key.
        let (_node, group) = new("adopting", Some(storage_key())).await;
        group.restore(&plain[..]).await.unwrap();
        assert_eq!(total(&group), TOTAL);
    });
}
