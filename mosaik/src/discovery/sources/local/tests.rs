//! The local directory, with friends and with hostile files in it.

use std::{
    collections::BTreeSet,
    fs,
    os::unix::fs::{PermissionsExt, symlink},
    path::Path,
    sync::Arc,
};

use iroh::{EndpointAddr, SecretKey};
use tempfile::TempDir;

use super::{files::RegistrationStatus, *};
use crate::{
    discovery::{
        config::Config, derived::directory_name, refusal::Refusal, shared::DiscoveryState,
    },
    id::NetworkId,
    system::clock::{Clock, micros},
};

fn node(seed: u8, base: &Path) -> (Arc<DiscoveryState>, LocalRegistration) {
    let shared = shared(seed, "net");
    let directory = open(&shared, base).unwrap();
    directory.publish(&shared.local()).unwrap();
    (shared, directory)
}

fn shared(seed: u8, network: &str) -> Arc<DiscoveryState> {
    let key = SecretKey::from_bytes(&[seed; 32]);
    let clock = Clock::system();
    let start = micros(clock.now());
    let address = EndpointAddr::new(key.public()).with_ip_addr(([127, 0, 0, 1], 7).into());
    let config = Config::default();
    Arc::new(
        DiscoveryState::new(NetworkId::from(network), key, clock, &config, start, address, |_| {})
            .unwrap(),
    )
}

fn open(shared: &DiscoveryState, base: &Path) -> std::io::Result<LocalRegistration> {
    LocalRegistration::open(base, &directory_name(shared.network_id()), shared.me())
}

/// A node with places in all directories of its network that it can use.
fn beside(seed: u8, bases: &[&Path]) -> (Arc<DiscoveryState>, LocalDirectory) {
    let shared = shared(seed, "net");
    let bases = bases.iter().map(|base| base.to_path_buf()).collect();
    let directory = LocalDirectory::with_bases(bases, shared.network_id(), shared.me());
    (shared, directory)
}

/// Returns the peers that a node finds.
fn found(directory: &LocalDirectory, shared: &DiscoveryState) -> BTreeSet<PeerId> {
    directory.entries(shared).unwrap().iter().map(|entry| *entry.id()).collect()
}

fn base() -> TempDir {
    let base = tempfile::tempdir().unwrap();
    fs::set_permissions(base.path(), fs::Permissions::from_mode(0o700)).unwrap();
    base
}

#[tokio::test]
async fn nodes_of_one_network_find_each_other() {
    let base = base();
    let (a, dir_a) = node(1, base.path());
    let (b, dir_b) = node(2, base.path());
    let found = dir_a.entries(&a).unwrap();
    assert_eq!(found.len(), 1);
    assert_eq!(found[0].entry(), b.local().entry());
    assert_eq!(dir_b.entry_of(&a.me(), &b).unwrap().id(), &a.me());
    let other = shared(3, "other");
    let dir_other = open(&other, base.path()).unwrap();
    assert!(dir_other.entries(&other).unwrap().is_empty());
    assert!(!dir_other.path().to_str().unwrap().contains(&other.network_id().to_string()));
}

#[tokio::test]
async fn the_entry_of_a_dead_node_is_removed() {
    let base = base();
    let (a, dir_a) = node(1, base.path());
    let (b, dir_b) = node(2, base.path());
    let entry = dir_b.path().join(format!("{}.entry", b.me()));
    let content = fs::read(&entry).unwrap();
    drop(dir_b);
    assert!(!entry.exists(), "a node that leaves takes its entry along");
    // One that is killed leaves its files, but not its lock.
    fs::write(&entry, content).unwrap();
    let lock = dir_a.path().join(format!("{}.lock", b.me()));
    fs::write(&lock, "").unwrap();
    assert!(dir_a.entries(&a).unwrap().is_empty());
    assert!(!entry.exists() && !lock.exists());
}

#[tokio::test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
async fn killed_node_is_reported_dead_until_it_restarts() {
    let base = base();
    let [(a, dir_a), (c, dir_c)] = [1, 3].map(|seed| beside(seed, &[base.path()]));
    dir_a.keep(&a.local()).unwrap();
    dir_c.keep(&c.local()).unwrap();
    let (b, dir_b) = node(2, base.path());
    let start = b.local().update_version().start();
    let files = ["entry", "lock"].map(|kind| dir_b.path().join(format!("{}.{kind}", b.me())));
    let contents = files.each_ref().map(|file| fs::read(file).unwrap());
    assert_eq!(dir_a.died(&b.me(), &a), None);
    drop(dir_b);
    assert_eq!(dir_a.died(&b.me(), &a), None, "it has left");
    // One that is killed leaves its files, but not its lock.
    for (file, content) in files.iter().zip(contents) {
        fs::write(file, content).unwrap();
    }
    assert_eq!(found(&dir_a, &a), [c.me()].into());
    // Whoever comes later knows it as well.
    assert_eq!(dir_c.died(&b.me(), &c), Some(start));
    let _back = node(2, base.path());
    assert_eq!(dir_c.died(&b.me(), &c), None);
}

#[tokio::test]
async fn the_same_id_twice_keeps_the_first_entry() {
    let base = base();
    let (a, _dir_a) = node(1, base.path());
    let (_twin, dir_twin) = node(1, base.path());
    drop(dir_twin);
    let (b, dir_b) = node(2, base.path());
    assert!(dir_b.entry_of(&a.me(), &b).is_some(), "the twin removed nothing");
}

#[tokio::test]
async fn a_directory_that_others_can_reach_is_refused() {
    let a = shared(1, "net");
    let base = base();
    fs::set_permissions(base.path(), fs::Permissions::from_mode(0o755)).unwrap();
    assert!(open(&a, base.path()).is_err());
    let real = self::base();
    let link = real.path().join("link");
    let target = self::base();
    symlink(target.path(), &link).unwrap();
    assert!(open(&a, &link).is_err(), "a link is not followed");
    fs::write(real.path().join("file"), "").unwrap();
    assert!(open(&a, &real.path().join("file")).is_err());
}

#[tokio::test]
async fn hostile_files_are_neither_followed_nor_believed() {
    let base = base();
    let (a, dir) = node(1, base.path());
    let path = |seed: u8, suffix: &str| {
        dir.path().join(format!("{}.{suffix}", SecretKey::from_bytes(&[seed; 32]).public()))
    };
    let secret = base.path().join("secret");
    fs::write(&secret, "do not read").unwrap();
    // Each of these "lives": its lock is held by this test.
    let locks: Vec<_> = (10..17)
        .map(|seed| {
            let lock = fs::File::create(path(seed, "lock")).unwrap();
            lock.try_lock().unwrap();
            lock
        })
        .collect();
    symlink(&secret, path(10, "entry")).unwrap();
    fs::create_dir(path(11, "entry")).unwrap();
    fs::write(path(12, "entry"), vec![0; 2 << 20]).unwrap();
    fs::write(path(13, "entry"), b"garbage").unwrap();
    // A true entry under another node's name, and one of another network.
    let own = fs::read(path(1, "entry")).unwrap();
    fs::write(path(14, "entry"), own).unwrap();
    let foreign = shared(15, "other").local();
    fs::write(path(15, "entry"), postcard::to_vec(&foreign).unwrap()).unwrap();
    // A pipe would block whoever opens it for reading.
    let pipe = path(16, "entry");
    let created = std::process::Command::new("mkfifo").arg(&pipe).status();
    assert!(created.is_ok_and(|status| status.success()));
    fs::write(dir.path().join("not-an-id.entry"), "x").unwrap();
    assert!(dir.entries(&a).unwrap().is_empty());
    assert_eq!(fs::read(&secret).unwrap(), b"do not read");
    assert!(a.refusals().of(Refusal::Forged) >= 1);
    assert!(a.refusals().of(Refusal::Foreign) >= 1);
    assert_eq!(a.refusals().of(Refusal::Oversized), 1);
    // The link, the directory, the garbage, the pipe.
    assert_eq!(a.refusals().of(Refusal::Malformed), 4);
    drop(locks);
}

#[tokio::test]
async fn last_node_removes_the_directory() {
    let base = base();
    let (a, dir_a) = node(1, base.path());
    let (_b, dir_b) = node(2, base.path());
    let path = dir_a.path().to_owned();
    dir_a.leave();
    assert!(path.exists());
    drop(dir_b);
    assert!(!path.exists());
    // A node that has left leaves nothing behind, even after later changes.
    dir_a.publish(&a.local()).unwrap();
    assert!(!path.exists());
}

#[tokio::test]
async fn registration_survives_concurrent_directory_removal() {
    let base = base();
    std::thread::scope(|scope| {
        for seed in 1..=4 {
            let (base, shared) = (base.path(), shared(seed, "net"));
            scope.spawn(move || {
                for _ in 0..100 {
                    let directory = open(&shared, base).unwrap();
                    directory.publish(&shared.local()).unwrap();
                    let own = directory.path().join(format!("{}.entry", shared.me()));
                    assert!(own.exists());
                }
            });
        }
    });
    assert_eq!(fs::read_dir(base.path()).unwrap().count(), 0);
}

#[tokio::test]
async fn deleted_registration_is_recreated() {
    let base = base();
    let (a, dir_a) = beside(1, &[base.path()]);
    dir_a.keep(&a.local()).unwrap();
    let path = dir_a.held()[0].path().to_owned();
    // Only the entry, the lock, and all of it.
    fs::remove_file(path.join(format!("{}.entry", a.me()))).unwrap();
    dir_a.keep(&a.local()).unwrap();
    let (b, dir_b) = beside(2, &[base.path()]);
    dir_b.keep(&b.local()).unwrap();
    assert_eq!(found(&dir_b, &b), [a.me()].into());
    fs::remove_file(path.join(format!("{}.lock", a.me()))).unwrap();
    dir_a.keep(&a.local()).unwrap();
    assert_eq!(found(&dir_b, &b), [a.me()].into());
    fs::remove_dir_all(&path).unwrap();
    dir_a.keep(&a.local()).unwrap();
    dir_b.keep(&b.local()).unwrap();
    assert_eq!((found(&dir_a, &a), found(&dir_b, &b)), ([b.me()].into(), [a.me()].into()));
    dir_a.leave();
    dir_a.keep(&a.local()).unwrap();
    assert_eq!(found(&dir_b, &b), [].into(), "who has left does not come back");
}

#[tokio::test]
async fn the_files_of_a_living_node_do_not_grow_old() {
    let base = base();
    let (a, dir) = beside(1, &[base.path()]);
    dir.keep(&a.local()).unwrap();
    let path = dir.held()[0].path().to_owned();
    let files =
        [path.join(format!("{}.entry", a.me())), path.join(format!("{}.lock", a.me())), path];
    let now = std::time::SystemTime::now();
    let old = now - Duration::from_secs(11 * 24 * 3600);
    for file in &files {
        let times = fs::FileTimes::new().set_accessed(old).set_modified(old);
        fs::File::open(file).unwrap().set_times(times).unwrap();
    }
    dir.keep(&a.local()).unwrap();
    for file in &files {
        let metadata = fs::metadata(file).unwrap();
        let (accessed, modified) = (metadata.accessed().unwrap(), metadata.modified().unwrap());
        assert!(accessed >= now && modified >= now, "{}", file.display());
    }
}

#[tokio::test]
async fn nodes_that_do_not_have_all_directories_find_each_other() {
    let (of_sessions, temporary) = (base(), base());
    let missing = of_sessions.path().join("1000/mosaik");
    let (a, dir_a) = beside(1, &[&missing, temporary.path()]);
    dir_a.keep(&a.local()).unwrap();
    // A session begins.
    fs::create_dir(of_sessions.path().join("1000")).unwrap();
    let (b, dir_b) = beside(2, &[&missing, temporary.path()]);
    dir_b.keep(&b.local()).unwrap();
    assert_eq!((found(&dir_a, &a), found(&dir_b, &b)), ([b.me()].into(), [a.me()].into()));
    // One that only looks into the first finds those that came before it was there, too.
    let (c, dir_c) = beside(3, &[&missing]);
    dir_c.keep(&c.local()).unwrap();
    dir_a.keep(&a.local()).unwrap();
    assert_eq!(found(&dir_c, &c), [a.me(), b.me()].into());
    assert_eq!(dir_a.entry_of(&c.me(), &a).unwrap().id(), &c.me());
}

#[tokio::test]
async fn restarted_node_registers_once_its_old_process_ends() {
    let base = base();
    let (former, registration) = node(1, base.path());
    let (a, directory) = beside(1, &[base.path()]);
    directory.keep(&a.local()).unwrap();
    let (b, dir_b) = node(2, base.path());
    assert_eq!(directory.held()[0].keep(&a.local()).unwrap(), RegistrationStatus::Doubled);
    drop((former, registration));
    directory.keep(&a.local()).unwrap();
    let entry = dir_b.entry_of(&a.me(), &b).unwrap();
    assert_eq!(entry.update_version(), a.local().update_version());
}
