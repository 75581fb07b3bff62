//! A node's registration in a local directory, on systems other than Unix. It uses only the standard library, so
//! its tests run everywhere.
//!
//! As on Unix, `<id>.lock` is locked while the node runs, and `<id>.entry` holds its signed record. The directory
//! inherits its privacy from the one above it. A dead node leaves no tombstone.

use std::{
    fs::{self, File, TryLockError},
    io,
    path::{Path, PathBuf},
    sync::OnceLock,
    thread,
    time::Duration,
};

use super::files::{
    LOCK_TRIES, MAX_FILES, RegistrationStatus, entry_name, living_entry, lock_name, peer_of_entry,
    read_entry, report_unread,
};
use crate::{
    discovery::{entry::SignedPeerEntry, shared::DiscoveryState},
    id::PeerId,
};

/// The directory of a network, with this node's files in it.
#[derive(Debug)]
pub(in crate::discovery) struct PortableRegistration {
    path: PathBuf,
    me: PeerId,
    /// Held for its lock; unset as long as another process holds it under the same id.
    lock: OnceLock<File>,
}

impl PortableRegistration {
    /// Opens, or makes, the directory of this name in a base directory.
    pub(super) fn open(base: &Path, name: &str, me: PeerId) -> io::Result<Self> {
        let path = base.join(name);
        fs::create_dir_all(&path)?;
        Ok(Self { path, me, lock: OnceLock::new() })
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Takes this node's lock and publishes its record, unless that is done.
    pub(super) fn keep(&self, entry: &SignedPeerEntry) -> io::Result<RegistrationStatus> {
        if self.lock.get().is_none() {
            match self.take_own_lock() {
                Ok(()) => {}
                Err(TryLockError::WouldBlock) => return Ok(RegistrationStatus::Doubled),
                Err(TryLockError::Error(error)) if error.kind() == io::ErrorKind::NotFound => {
                    return Ok(RegistrationStatus::Gone);
                }
                Err(TryLockError::Error(error)) => return Err(error),
            }
        }
        if !self.path.join(lock_name(&self.me)).exists() {
            return Ok(RegistrationStatus::Gone);
        }

        let bytes = postcard::to_vec(&entry.to_raw_with_tickets()).map_err(io::Error::other)?;
        if self.open_entry(&self.me).and_then(read_entry).ok().as_ref() != Some(&bytes) {
            let temporary = self.path.join(format!("{}.tmp", self.me));
            fs::write(&temporary, bytes)?;
            fs::rename(temporary, self.path.join(entry_name(&self.me)))?;
        }
        Ok(RegistrationStatus::Held)
    }

    /// The records of all living nodes but this one; those of dead ones are removed.
    pub(super) fn entries(&self, shared: &DiscoveryState) -> io::Result<Vec<SignedPeerEntry>> {
        let files = fs::read_dir(&self.path)?.take(MAX_FILES);
        let peers = files.filter_map(|file| peer_of_entry(file.ok()?.file_name().to_str()?));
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

    /// Knows of no death: without a boot id, a free lock may be that of another machine.
    pub(super) const fn died(&self, _peer: &PeerId) -> Option<u64> {
        None
    }

    /// Lists nobody, since only [`Self::died`] needs the list.
    pub(super) const fn registered_peers(&self) -> Vec<PeerId> {
        Vec::new()
    }

    /// Removes this node's files. The directory stays, since peers watch it.
    pub(super) fn leave(&self) {
        if self.lock.get().is_some() {
            self.remove_files_of(&self.me);
        }
    }

    fn take_own_lock(&self) -> Result<(), TryLockError> {
        let path = self.path.join(lock_name(&self.me));
        for _ in 0..LOCK_TRIES {
            let lock = File::options().write(true).create(true).truncate(false).open(&path);
            let lock = lock.map_err(TryLockError::Error)?;
            match lock.try_lock() {
                Ok(()) => {
                    // Only the lock holder sets it.
                    let _ = self.lock.set(lock);
                    return Ok(());
                }
                Err(TryLockError::WouldBlock) => thread::sleep(Duration::from_millis(1)),
                Err(error) => return Err(error),
            }
        }
        Err(TryLockError::WouldBlock)
    }

    /// Returns true if the peer holds its lock. Otherwise removes its files, under that lock.
    fn is_alive(&self, peer: &PeerId, shared: &DiscoveryState) -> bool {
        let lock = match File::open(self.path.join(lock_name(peer))) {
            Ok(lock) => lock,
            Err(error) => {
                report_unread(peer, shared, &error);
                return false;
            }
        };
        if lock.try_lock_shared().is_err() {
            return true;
        }

        self.remove_files_of(peer);
        false
    }

    fn open_entry(&self, peer: &PeerId) -> io::Result<File> {
        File::open(self.path.join(entry_name(peer)))
    }

    fn remove_files_of(&self, peer: &PeerId) {
        for name in [entry_name(peer), lock_name(peer)] {
            if let Err(error) = fs::remove_file(self.path.join(&name)) {
                tracing::debug!(name, %error, "a file in the local directory was not removed");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use iroh::{EndpointAddr, SecretKey};

    use super::*;
    use crate::{
        discovery::{config::Config, refusal::Refusal, sources::local::files::MAX_FILE_BYTES},
        system::clock::{Clock, micros},
    };

    fn node(seed: u8, base: &Path) -> (DiscoveryState, PortableRegistration) {
        let key = SecretKey::from_bytes(&[seed; 32]);
        let clock = Clock::system();
        let start = micros(clock.now());
        let address = EndpointAddr::new(key.public()).with_ip_addr(([127, 0, 0, 1], 7).into());
        let config = Config::default();
        let shared = DiscoveryState::new("net".into(), key, clock, &config, start, address, drop);
        let shared = shared.unwrap();
        let registration = PortableRegistration::open(base, "net", shared.me()).unwrap();
        (shared, registration)
    }

    #[test]
    fn node_is_listed_until_it_leaves_or_dies() {
        let base = tempfile::tempdir().unwrap();
        let nodes = [1, 2, 3].map(|seed| node(seed, base.path()));
        for (shared, registration) in &nodes {
            assert_eq!(registration.keep(&shared.local()).unwrap(), RegistrationStatus::Held);
        }
        let [(shared, own), (_, leaving), (dead, dying)] = nodes;
        assert_eq!(own.entries(&shared).unwrap().len(), 2);

        leaving.leave();
        assert_eq!(own.entries(&shared).unwrap().len(), 1);

        // The end of a process frees its lock, and leaves its files.
        drop(dying);
        assert_eq!(own.entries(&shared).unwrap().len(), 0);
        assert_eq!((own.died(&dead.me()), own.registered_peers()), (None, Vec::new()));
        assert_eq!(fs::read_dir(own.path()).unwrap().count(), 2);
    }

    #[test]
    fn oversized_record_is_counted() {
        let base = tempfile::tempdir().unwrap();
        let [(shared, own), (peer, _)] = [1, 2].map(|seed| node(seed, base.path()));
        fs::write(own.path().join(entry_name(&peer.me())), vec![0; MAX_FILE_BYTES + 1]).unwrap();

        assert_eq!(own.entries(&shared).unwrap().len(), 0);
        assert_eq!(shared.refusals().of(Refusal::Oversized), 1);
    }

    #[test]
    fn second_process_with_the_same_id_waits_for_the_first() {
        let base = tempfile::tempdir().unwrap();
        let [(shared, first), (_, second)] = [1, 1].map(|seed| node(seed, base.path()));
        assert_eq!(first.keep(&shared.local()).unwrap(), RegistrationStatus::Held);
        assert_eq!(second.keep(&shared.local()).unwrap(), RegistrationStatus::Doubled);

        drop(first);
        assert_eq!(second.keep(&shared.local()).unwrap(), RegistrationStatus::Held);

        fs::remove_file(second.path().join(lock_name(&shared.me()))).unwrap();
        assert_eq!(second.keep(&shared.local()).unwrap(), RegistrationStatus::Gone);
    }
}
