//! A zone's group on the disks of confidential nodes, and its operators.

use std::{fs, io};

use mosaik::{
    collections::{CollectionConfig, Map},
    groups::{BackupError, Configure, Consistency, GroupKey, KeptResponses, Quorum, Storage},
    inspect::{InspectError, InspectRefusal},
    network::{Error as NetworkError, NetworkBuilder},
    tee::TeeError,
    testing::{DiskFaults, Faults, Simulation, simulate},
    tickets::Expiration,
};
use mosaik_tests::{discover_all, files_in, node_log::NodeLog, private_dir, within};

use super::{
    governed::{boot, document, operators},
    *,
};

/// Occurs in each bid.
const MARKER: &str = "bid-4711";

#[mosaik::group_state("auction.book", quorum = 1, snapshot_every = 5)]
#[derive(Clone, Default)]
pub struct Book(Vec<String>);

#[mosaik::group_state]
impl Book {
    pub fn place(&mut self, bid: String) {
        self.0.push(bid);
    }

    pub fn count(&self) -> usize {
        self.0.len()
    }
}

fn key() -> GroupKey {
    GroupKey::from_secret("public")
}

fn join(node: &Network, voters: usize) -> BookHandle {
    Book::join_as(node, key(), |book| {
        book.zone("bids").with_quorum(Quorum::Strict(voters)).with_storage(Storage::Disk)
    })
}

pub(super) fn confidential(builder: NetworkBuilder) -> NetworkBuilder {
    builder.confidential(async || Ok::<_, io::Error>([7; 32])).with_policy(document(1, &[1]))
}

/// Starts confidential nodes with disks, and last an operator.
async fn start(simulation: &Simulation, members: usize) -> Vec<Network> {
    let mut nodes = Vec::new();
    for _ in 0..members {
        nodes.push(confidential(simulation.builder_with_disk()).build().await.unwrap());
        let _ = boot(nodes.last().unwrap(), 1).await;
    }

    let operator = simulation.builder().build().await.unwrap();
    operator
        .discovery()
        .add_ticket(operators().issue(&operator.local().id(), Expiration::Never))
        .unwrap();
    nodes.push(operator);
    discover_all(&nodes).await;
    nodes
}

async fn place(book: &BookHandle, count: usize) {
    within(secs(60), "the book", book.when().online()).await;
    for number in 0..count {
        book.place(format!("{MARKER}-{number}")).await.unwrap();
    }
}

async fn backup(book: &BookHandle) -> Vec<u8> {
    let mut backup = Vec::new();
    mosaik::Group::backup(book, &mut backup).await.unwrap();
    backup
}

async fn restore(book: &BookHandle, backup: &[u8]) -> Result<(), BackupError> {
    book.when().online().await;
    mosaik::Group::restore(book, backup).await
}

#[test]
fn book_survives_a_power_cut_of_all_members() {
    simulate(1, async |simulation| {
        let mut nodes = start(&simulation, 3).await;
        let books = Vec::from_iter(nodes[..3].iter().map(|node| join(node, 3)));
        place(&books[0], 12).await;

        (0..3).for_each(|at| nodes.cut_power(at));
        let mut books = Vec::new();
        for at in 0..3 {
            nodes.restart(at).await;
            let _ = boot(&nodes[at], 1).await;
            books.push(join(&nodes[at], 3));
        }
        place(&books[2], 1).await;
        assert_eq!(books[2].count().await.unwrap(), 13);
    });
}

#[mosaik::group_state(
    "auction.safe",
    zone = "bids",
    quorum = 1,
    storage = "disk",
    snapshot_every = 2
)]
#[derive(Clone, Default)]
struct Safe(Vec<Secret>);

#[mosaik::group_state]
impl Safe {
    pub fn put(&mut self, bid: Secret) {
        self.0.push(bid);
    }

    pub fn bids(&self) -> Vec<Secret> {
        self.0.clone()
    }
}

#[test]
fn sealed_values_survive_a_reboot_and_a_restore_in_a_state_and_in_a_map() {
    let open = async |node: &Network| {
        let config = CollectionConfig::default().zone("bids").with_storage(Storage::Disk);
        let map = Map::<u8, Secret>::new_with_config(node, "safe", config);
        let safe = Safe::join(node, key());
        tokio::join!(safe.when().online(), map.when().online());
        (safe, map)
    };

    simulate(1, async |simulation| {
        let mut nodes = start(&simulation, 1).await;
        let bid = nodes[0].zones().get("bids").unwrap().seal(MARKER.to_owned());
        let (safe, map) = open(&nodes[0]).await;
        for key in 0..3 {
            safe.put(bid.clone()).await.unwrap();
            map.insert(key, bid.clone()).await.unwrap();
        }

        nodes.cut_power(0);
        nodes.restart(0).await;
        let _ = boot(&nodes[0], 1).await;
        let (safe, map) = open(&nodes[0]).await;
        let (mut of_safe, mut of_map) = (Vec::new(), Vec::new());
        safe.backup(&mut of_safe).await.unwrap();
        map.backup(&mut of_map).await.unwrap();
        nodes.crash(0);

        let fresh = start(&simulation, 1).await;
        let (safe, map) = open(&fresh[0]).await;
        safe.restore(&of_safe[..]).await.unwrap();
        map.restore(&of_map[..]).await.unwrap();
        assert_eq!((map.len(), map.get(&2)), (3, Some(bid.clone())));
        assert_eq!(safe.bids().await.unwrap(), vec![bid; 3]);
    });
}

#[test]
fn operator_repairs_and_backs_up_but_reads_nothing() {
    simulate(1, async |simulation| {
        let nodes = start(&simulation, 3).await;
        let books = Vec::from_iter(nodes[..3].iter().map(|node| join(node, 3)));
        place(&books[0], 3).await;
        (1..3).for_each(|at| nodes.crash(at));
        sleep(secs(20)).await;

        let (member, group) = (nodes[0].local().id(), *books[0].id());
        let stranger = simulation.builder().build().await.unwrap();
        stranger.discovery().dial(nodes[0].local().addr()).await;
        let refusal = stranger.inspector().recover(member, group, &key()).await;
        assert_eq!(refusal, Err(InspectRefusal::NotAllowed.into()));

        let operator = nodes[3].inspector();
        operator.recover(member, group, &key()).await.unwrap();
        let _ = operator.scrub(member, group, &key(), KeptResponses::Keep).await.unwrap();
        let mut backup = Vec::new();
        operator
            .backup(member, group, &key(), Consistency::Strong, &mut backup, drop)
            .await
            .unwrap();
        assert!(!String::from_utf8_lossy(&backup).contains(MARKER));

        let read = operator.read_state(member, group, &key(), "").await;
        std::assert_matches!(read, Err(InspectError::Refused(InspectRefusal::InTrustZone)));
        let refusals = operator.status(member).await.unwrap().attestation.refusals;
        assert!(refusals.iter().all(|record| record.peer != nodes[3].local().id()), "{refusals:?}");

        let fresh = start(&simulation, 1).await;
        let book = join(&fresh[0], 1);
        book.when().online().await;
        let member = fresh[0].local().id();
        fresh[1].inspector().restore(member, group, &key(), &backup[..], drop).await.unwrap();
        assert_eq!(book.count().await.unwrap(), 3);
    });
}

#[test]
fn backup_of_a_zone_restores_nowhere_else_and_the_zone_restores_nothing_else() {
    simulate(1, async |simulation| {
        let nodes = start(&simulation, 1).await;
        let (in_zone, outside) = (join(&nodes[0], 1), Book::join(&nodes[0], key()));
        let plain = Book::join(&nodes[1], GroupKey::from_secret("plain"));
        let mut backups = Vec::new();
        for book in [&in_zone, &outside, &plain] {
            place(book, 1).await;
            backups.push(backup(book).await);
        }

        nodes.crash(0);
        let fresh = start(&simulation, 1).await;
        let sibling =
            Book::join_as(&fresh[0], GroupKey::from_secret("sibling"), |book| book.zone("bids"));
        let (in_zone, outside) = (join(&fresh[0], 1), Book::join(&fresh[0], key()));
        for (book, backup) in [(&sibling, 0), (&outside, 0), (&in_zone, 1), (&in_zone, 2)] {
            let result = restore(book, &backups[backup]).await;
            std::assert_matches!(result, Err(BackupError::OtherGroup), "{backup}: {result:?}");
        }
        restore(&in_zone, &backups[0]).await.unwrap();

        // Without a data directory it has no key.
        let diskless = confidential(simulation.builder()).build().await.unwrap();
        let _ = boot(&diskless, 1).await;
        let book =
            Book::join_as(&diskless, GroupKey::from_secret("diskless"), |book| book.zone("bids"));
        std::assert_matches!(restore(&book, &backups[2]).await, Err(BackupError::InTrustZone));
        let refusal = mosaik::Group::backup(&book, Vec::new()).await;
        std::assert_matches!(refusal, Err(BackupError::InTrustZone));
    });
}

#[test]
fn data_of_a_later_epoch_is_not_served_or_restored_under_an_older_document() {
    simulate(1, async |simulation| {
        let directory = private_dir().unwrap();
        let builder = confidential(simulation.builder()).data_dir(directory.path());
        let mut nodes = [builder.build().await.unwrap()];
        boot(&nodes[0], 1).await.adopt(&document(2, &[1])).unwrap();
        let book = join(&nodes[0], 1);
        place(&book, 1).await;
        let backup = backup(&book).await;

        // The host puts back the first document, by the flag and by deleting the stored one.
        nodes.crash(0);
        sleep(secs(1)).await;
        let stored = files_in(directory.path()).into_iter();
        let stored = Vec::from_iter(
            stored.filter(|file| file.extension().is_some_and(|end| end == "policy")),
        );
        fs::remove_file(&stored[0]).unwrap();
        nodes.restart(0).await;
        let policy = boot(&nodes[0], 1).await;
        assert!(policy.document().is_none() && policy.adopt(&document(1, &[1])).is_err());
        assert!(nodes[0].discovery().me().validate_ticket(&policy).is_err());

        let (log, book) = (NodeLog::listen(), join(&nodes[0], 1));
        sleep(secs(30)).await;
        assert_eq!(log.count("waits for a document of the policy"), 1);
        assert_eq!(book.read(|book| book.0.len()), 0);
        let reasons = nodes[0].readiness().reasons().concat();
        assert!(reasons.contains("waits for a document of the policy"), "{reasons}");
        policy.adopt(&document(2, &[1])).unwrap();
        within(secs(30), "readiness", nodes[0].readiness().wait()).await.unwrap();
        assert_eq!(book.count().await.unwrap(), 1);
        nodes.crash(0);

        let other = confidential(simulation.builder_with_disk()).build().await.unwrap();
        let policy = boot(&other, 1).await;
        let book = join(&other, 1);
        let refusal = restore(&book, &backup).await;
        std::assert_matches!(refusal, Err(BackupError::LaterPolicy { epoch: 2, .. }));
        policy.adopt(&document(2, &[1])).unwrap();
        restore(&book, &backup).await.unwrap();
    });
}

#[test]
fn node_stops_if_its_key_is_not_fetched_or_its_directory_has_a_link() {
    simulate(1, async |simulation| {
        let (log, directory) = (NodeLog::listen(), private_dir().unwrap());
        let builder = simulation.builder().data_dir(directory.path());

        let fails =
            builder.clone().confidential(async || Err::<[u8; 32], _>("the service is down"));
        let hangs = builder.clone().confidential(std::future::pending::<io::Result<[u8; 32]>>);
        for builder in [fails, hangs] {
            std::assert_matches!(builder.build().await, Err(NetworkError::StorageKey(_)));
        }
        assert!(files_in(directory.path()).is_empty());
        assert_eq!(log.count("waits for its storage key"), 1);

        #[cfg(unix)]
        {
            let outside = tempfile::NamedTempFile::new().unwrap();
            fs::create_dir(directory.path().join("groups")).unwrap();
            std::os::unix::fs::symlink(outside.path(), directory.path().join("groups/head"))
                .unwrap();
            let error = confidential(builder).build().await.unwrap_err().to_string();
            assert!(error.contains("head: a confidential node opens no link"), "{error}");
        }
    });
}

#[test]
fn confidential_node_serves_no_console_and_only_another_refuses_to_attest_a_lasting_key() {
    simulate(1, async |simulation| {
        let directory = private_dir().unwrap();
        let node = confidential(simulation.builder())
            .data_dir(directory.path().join("a"))
            .build()
            .await
            .unwrap();
        let console = mosaik::console::Console::serve(&node, mosaik::console::Config::default());
        std::assert_matches!(console, Err(mosaik::console::ConsoleError::Confidential));

        let supplied =
            simulation.builder().with_secret_key(mosaik::SecretKey::from_bytes(&[5; 32]));
        let stored =
            simulation.builder().data_dir(directory.path().join("b")).with_storage_key([1; 32]);
        let _ = boot(&node, 1).await;
        let _ = boot(&simulation.builder().build().await.unwrap(), 1).await;

        for builder in [supplied, stored] {
            let node = builder.build().await.unwrap();
            let tee = Domain::default().host(&node);
            std::assert_matches!(tee.install_own_ticket().await, Err(TeeError::StoredKey));
            std::assert_matches!(tee.ticket().await, Err(TeeError::StoredKey));
            assert!(node.discovery().me().tickets().is_empty());

            tee.attest_stored_key().install_own_ticket().await.unwrap();
            node.tee().ticket().await.unwrap();
        }
    });
}
