//! A node's registration in a directory through which one user's nodes on a machine find each
//! other.
//!
//! `<id>.lock` is locked while the node runs, and `<id>.entry` holds its signed record. If the lock
//! can be taken, the node has died: its record is removed, and the lock file stays for a while as a
//! tombstone. Only files that belong to this user alone are opened, links are not followed, and
//! sizes are bounded.

use std::{
    fs::{File, FileTimes},
    io::{self, Write},
    os::fd::OwnedFd,
    path::{Path, PathBuf},
    sync::OnceLock,
    thread,
    time::{Duration, SystemTime},
};

use iroh::EndpointAddr;

use rustix::{
    fs::{
        AtFlags, CWD, Dir, FileType, FlockOperation, Mode, OFlags, Stat, flock, fstat, mkdirat,
        openat, renameat, statat, unlinkat,
    },
    io::Errno,
    process::geteuid,
};

use super::{
    files::{
        LOCK, LOCK_TRIES, MAX_FILES, RegistrationStatus, entry_name, living_entry, lock_name,
        peer_of_entry, peer_of_file, read_entry, report_unread,
    },
    tombstone,
};
use crate::{
    discovery::{
        entry::{RawEntry, SignedPeerEntry},
        shared::DiscoveryState,
    },
    id::PeerId,
    schema,
    util::sync::Mutex,
};

/// The number of attempts to recreate a removed directory before opening fails. If nodes start and
/// stop constantly, every second attempt may fail.
const OPEN_TRIES: usize = 128;
/// The number of failed attempts after which each further one waits a millisecond.
const OPEN_TRIES_AT_ONCE: usize = 16;

/// The age at which file timestamps are refreshed, because systems delete temporary files that were
/// unused for some days.
const FRESH: Duration = Duration::from_secs(3600);

const PRIVATE_DIRECTORY: Mode = Mode::RWXU;
const PRIVATE_FILE: Mode = Mode::RUSR.union(Mode::WUSR);

/// The open directory of a network, with this node's files in it.
#[derive(Debug)]
pub(in crate::discovery) struct LocalRegistration {
    path: PathBuf,
    name: String,
    parent: OwnedFd,
    directory: OwnedFd,
    me: PeerId,
    /// Held for its lock; unset as long as another process holds it under the same id.
    lock: OnceLock<File>,
    /// The address in this node's record, as it was written last.
    published: Mutex<Option<EndpointAddr>>,
}

impl LocalRegistration {
    /// Opens, or makes, the directory of this name in a base directory, and takes this node's lock
    /// in it.
    ///
    /// Fails if one of the two is not this user's alone.
    pub(super) fn open(base: &Path, name: &str, me: PeerId) -> io::Result<Self> {
        let parent = open_private(CWD, base)?;
        let directory = open_private(&parent, Path::new(name))?;
        let path = base.join(name);
        let name = name.to_owned();
        let lock = OnceLock::new();
        let published = Mutex::default();
        let mut this = Self { path, name, parent, directory, me, lock, published };

        for attempt in 0..OPEN_TRIES {
            match this.take_own_lock() {
                // The last node in the directory has just left and removed it.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {
                    if attempt >= OPEN_TRIES_AT_ONCE {
                        thread::sleep(Duration::from_millis(1));
                    }
                    this.directory = open_private(&this.parent, Path::new(&this.name))?;
                }
                taken => return taken.map(|()| this),
            }
        }
        Err(io::ErrorKind::NotFound.into())
    }

    /// Publishes this node's record if needed, and protects its files from cleanup.
    pub(super) fn keep(&self, entry: &SignedPeerEntry) -> io::Result<RegistrationStatus> {
        if self.lock.get().is_none() {
            match self.take_own_lock() {
                Err(error) if error.kind() == io::ErrorKind::NotFound => {
                    return Ok(RegistrationStatus::Gone);
                }
                taken => taken?,
            }
        }

        let Some(lock) = self.lock.get() else { return Ok(RegistrationStatus::Doubled) };
        if !self.is_at(lock, &lock_name(&self.me)) {
            return Ok(RegistrationStatus::Gone);
        }

        let is_published = {
            let published = self.published.lock();
            published.as_ref() == Some(entry.address())
        };
        match self.open_entry(&self.me) {
            Ok(file) if is_published => self.touch(lock, &file)?,
            _ => self.publish(entry)?,
        }
        Ok(RegistrationStatus::Held)
    }

    fn touch(&self, lock: &File, entry: &File) -> io::Result<()> {
        let now = SystemTime::now();
        let age =
            |file: &File| Ok::<_, io::Error>(now.duration_since(file.metadata()?.modified()?));
        // One that is dated in the future is not old.
        if age(lock)?.is_ok_and(|age| age >= FRESH) || age(entry)?.is_ok_and(|age| age >= FRESH) {
            let times = FileTimes::new().set_accessed(now).set_modified(now);
            let directory = File::from(self.directory.try_clone()?);
            for file in [lock, entry, &directory] {
                file.set_times(times)?;
            }
        }
        Ok(())
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Writes this node's record atomically.
    pub(super) fn publish(&self, entry: &SignedPeerEntry) -> io::Result<()> {
        if !self.is_held() {
            return Ok(());
        }

        let bytes = postcard::to_vec(&entry.to_raw_with_tickets()).map_err(io::Error::other)?;
        let temporary = format!("{}.tmp", self.me);
        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::TRUNC;
        let written = self.open_file(&temporary, flags).and_then(|mut file| {
            file.write_all(&bytes)?;
            Ok(renameat(&self.directory, &temporary, &self.directory, entry_name(&self.me))?)
        });
        if written.is_err() {
            self.remove(&temporary);
        }

        let mut published = self.published.lock();
        *published = written.is_ok().then(|| entry.address().clone());
        written
    }

    /// The records of all living nodes but this one; those of dead ones are removed.
    pub(super) fn entries(&self, shared: &DiscoveryState) -> io::Result<Vec<SignedPeerEntry>> {
        self.clear_tombstones();
        let names = Dir::read_from(&self.directory)?.take(MAX_FILES);
        let peers = names.filter_map(|file| peer_of_entry(file.ok()?.file_name().to_str().ok()?));
        Ok(peers.filter_map(|peer| self.entry_of(&peer, shared)).collect())
    }

    /// The record of a node, if it lives.
    pub(super) fn entry_of(
        &self,
        peer: &PeerId,
        shared: &DiscoveryState,
    ) -> Option<SignedPeerEntry> {
        if *peer == self.me {
            return None;
        }

        living_entry(self.open_entry(peer), peer, shared, || self.is_alive(peer, shared))
    }

    /// Returns the start of a node's last run if it died here, in microseconds since 1970.
    pub(super) fn died(&self, peer: &PeerId) -> Option<u64> {
        let name = lock_name(peer);
        let lock = self.open_file(&name, OFlags::RDWR).ok()?;
        flock(&lock, FlockOperation::NonBlockingLockExclusive).ok()?;
        if self.is_at(&lock, &name) { tombstone::start(&lock) } else { None }
    }

    /// Returns the nodes that have a lock file, living or dead.
    pub(super) fn registered_peers(&self) -> Vec<PeerId> {
        let Ok(files) = Dir::read_from(&self.directory) else { return Vec::new() };
        let files = files.take(MAX_FILES).flatten();
        files.filter_map(|file| peer_of_file(file.file_name().to_str().ok()?, LOCK)).collect()
    }

    /// Removes the lock files of nodes that died long ago.
    fn clear_tombstones(&self) {
        let Ok(files) = Dir::read_from(&self.directory) else { return };
        for file in files.take(MAX_FILES).flatten() {
            let Some(name) = file.file_name().to_str().ok().filter(|name| name.ends_with(LOCK))
            else {
                continue;
            };
            let Ok(lock) = self.open_file(name, OFlags::RDWR) else { continue };

            let modified = lock.metadata().and_then(|metadata| metadata.modified());
            let age = modified.ok().and_then(|modified| modified.elapsed().ok());
            if age.is_some_and(|age| age > tombstone::KEPT)
                && flock(&lock, FlockOperation::NonBlockingLockExclusive).is_ok()
                && tombstone::start(&lock).is_some()
                && self.is_at(&lock, name)
            {
                self.remove(name);
            }
        }
    }

    /// Returns the start of the run that wrote a peer's record.
    fn start_of(&self, peer: &PeerId, shared: &DiscoveryState) -> Option<u64> {
        let bytes = self.open_entry(peer).and_then(read_entry).ok()?;
        let entry = shared.verify(schema::decode_prefix::<RawEntry>(&bytes).ok()?).ok()?;
        (entry.id() == peer).then(|| entry.update_version().start())
    }

    /// Returns true if the peer is alive. Otherwise removes its record, under its lock.
    fn is_alive(&self, peer: &PeerId, shared: &DiscoveryState) -> bool {
        let name = lock_name(peer);
        let lock = match self.open_file(&name, OFlags::RDWR) {
            Ok(lock) => lock,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                self.remove(&entry_name(peer));
                return false;
            }
            Err(error) => {
                report_unread(peer, shared, &error);
                return false;
            }
        };

        match flock(&lock, FlockOperation::NonBlockingLockExclusive) {
            Err(_) => true,
            Ok(()) => {
                // A lock file that was replaced meanwhile belongs to a new run.
                if self.is_at(&lock, &name) && tombstone::start(&lock).is_none() {
                    let start = self.start_of(peer, shared);
                    self.remove(&entry_name(peer));
                    if !start.is_some_and(|start| tombstone::close(&lock, start)) {
                        self.remove(&name);
                    }
                }
                false
            }
        }
    }

    /// Removes this node's files, under its lock, and the directory if nobody else is in it.
    pub(super) fn leave(&self) {
        if !self.is_held() {
            return;
        }

        self.remove(&entry_name(&self.me));
        self.remove(&lock_name(&self.me));
        match unlinkat(&self.parent, &self.name, AtFlags::REMOVEDIR) {
            Ok(()) | Err(Errno::NOTEMPTY | Errno::EXIST | Errno::NOENT) => {}
            Err(error) => tracing::debug!(%error, "the local directory was not removed"),
        }
    }

    /// Returns true if this node holds its lock and has not left.
    fn is_held(&self) -> bool {
        self.lock.get().is_some_and(|lock| self.is_at(lock, &lock_name(&self.me)))
    }

    /// Takes this node's lock, unless another process holds it.
    fn take_own_lock(&self) -> io::Result<()> {
        let name = lock_name(&self.me);
        for attempt in 0..LOCK_TRIES {
            let lock = self.open_file(&name, OFlags::RDWR | OFlags::CREATE)?;
            match flock(&lock, FlockOperation::NonBlockingLockExclusive) {
                Ok(()) if self.is_at(&lock, &name) => {
                    tombstone::prepare(&lock);
                    // Only the lock holder sets it.
                    let _ = self.lock.set(lock);
                    return Ok(());
                }
                // It was removed between opening and locking: there is, or will be, a new one.
                Ok(()) => {}
                Err(Errno::WOULDBLOCK) if attempt + 1 < LOCK_TRIES => {
                    thread::sleep(Duration::from_millis(1));
                }
                Err(Errno::WOULDBLOCK) => break,
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }

    fn open_entry(&self, peer: &PeerId) -> io::Result<File> {
        self.open_file(&entry_name(peer), OFlags::RDONLY)
    }

    /// Opens a regular file of this user; never a link, a device or a pipe.
    fn open_file(&self, name: &str, flags: OFlags) -> io::Result<File> {
        let flags = flags | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
        let file = match openat(&self.directory, name, flags, PRIVATE_FILE) {
            Err(Errno::LOOP) => {
                return Err(io::Error::new(
                    io::ErrorKind::PermissionDenied,
                    "a link is not followed",
                ));
            }
            opened => opened?,
        };
        let stat = fstat(&file)?;
        let is_file = FileType::from_raw_mode(stat.st_mode) == FileType::RegularFile;
        if !is_file || stat.st_uid != geteuid().as_raw() {
            return Err(io::Error::new(io::ErrorKind::PermissionDenied, "not a file of this user"));
        }
        Ok(file.into())
    }

    /// Returns true if `name` still refers to the open file.
    fn is_at(&self, file: &File, name: &str) -> bool {
        let registration = |stat: Stat| (stat.st_dev, stat.st_ino);
        match (fstat(file), statat(&self.directory, name, AtFlags::SYMLINK_NOFOLLOW)) {
            (Ok(open), Ok(named)) => registration(open) == registration(named),
            _ => false,
        }
    }

    fn remove(&self, name: &str) {
        if let Err(error) = unlinkat(&self.directory, name, AtFlags::empty())
            && error != Errno::NOENT
        {
            tracing::debug!(name, %error, "a file in the local directory was not removed");
        }
    }
}

impl Drop for LocalRegistration {
    fn drop(&mut self) {
        self.leave();
    }
}

/// Opens a directory, which is made if it does not exist; refused unless it is this user's alone.
fn open_private(parent: impl rustix::fd::AsFd, path: &Path) -> io::Result<OwnedFd> {
    let flags = OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::RDONLY | OFlags::CLOEXEC;
    let create_and_open = || match mkdirat(&parent, path, PRIVATE_DIRECTORY) {
        Ok(()) | Err(Errno::EXIST) => openat(&parent, path, flags, Mode::empty()),
        Err(error) => Err(error),
    };

    let mut opened = create_and_open();
    for _ in 0..OPEN_TRIES {
        // Between the two calls a node that left may have removed it.
        if !matches!(opened, Err(Errno::NOENT)) {
            break;
        }
        opened = create_and_open();
    }
    let directory = opened?;

    let stat = fstat(&directory)?;
    let others = Mode::RWXG | Mode::RWXO;
    let is_open_to_others = Mode::from_raw_mode(stat.st_mode).intersects(others);
    if stat.st_uid != geteuid().as_raw() || is_open_to_others {
        let text = format!("{} is not a directory of this user alone", path.display());
        return Err(io::Error::new(io::ErrorKind::PermissionDenied, text));
    }
    Ok(directory)
}
