//! The directories through which nodes of one user on one machine find each other.
//!
//! There are two by default, since neither is always there: that of the user's sessions is removed
//! when the last session ends, and programs that no session has started do not have it. Each node
//! is in all that it can use.

use std::{
    env, io,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

use super::{LocalRegistration, files::RegistrationStatus};
use crate::{
    discovery::{derived::directory_name, entry::SignedPeerEntry, shared::DiscoveryState},
    id::{NetworkId, PeerId},
    util::sync::Mutex,
};

/// This node's registrations in the local directories of its network.
#[derive(Debug)]
pub(in crate::discovery) struct LocalDirectory {
    bases: Vec<PathBuf>,
    name: String,
    me: PeerId,
    registrations: Mutex<LocalRegistrations>,
    /// Held while files are written, so that `leave` waits for writes and leaves no file behind.
    writing: Mutex<()>,
    is_doubled: AtomicBool,
}

#[derive(Debug, Default)]
struct LocalRegistrations {
    /// One element for each base directory.
    held: Vec<Option<Arc<LocalRegistration>>>,
    has_left: bool,
}

impl LocalDirectory {
    /// Creates the value without registering the node yet.
    pub(in crate::discovery) fn new(base: Option<&Path>, network: &NetworkId, me: PeerId) -> Self {
        let bases = base.map_or_else(default_bases, |base| vec![base.to_owned()]);
        Self::with_bases(bases, network, me)
    }

    pub(super) fn with_bases(bases: Vec<PathBuf>, network: &NetworkId, me: PeerId) -> Self {
        let registrations = LocalRegistrations { held: vec![None; bases.len()], has_left: false };
        let name = directory_name(network);
        let registrations = Mutex::new(registrations);
        let writing = Mutex::default();
        let is_doubled = AtomicBool::new(false);
        Self { bases, name, me, registrations, writing, is_doubled }
    }

    /// Registers this node where it is missing and refreshes its existing registrations. Call it
    /// periodically, from one thread at a time.
    ///
    /// Fails if no directory holds the record.
    pub(in crate::discovery) fn keep(&self, entry: &SignedPeerEntry) -> io::Result<()> {
        let _writing = self.writing.lock();
        let held = {
            let registrations = self.registrations.lock();
            if registrations.has_left {
                return Ok(());
            }
            registrations.held.clone()
        };

        let mut is_held = false;
        let mut failed = None;
        for (at, registration) in held.into_iter().enumerate() {
            match self.keep_one(at, registration, entry) {
                Ok(kept) => is_held |= kept != RegistrationStatus::Gone,
                Err(error) => failed = Some(error),
            }
        }

        match failed {
            Some(error) if !is_held => Err(error),
            _ => Ok(()),
        }
    }

    fn keep_one(
        &self,
        at: usize,
        registration: Option<Arc<LocalRegistration>>,
        entry: &SignedPeerEntry,
    ) -> io::Result<RegistrationStatus> {
        let mut kept = match &registration {
            Some(registration) => registration.keep(entry)?,
            None => RegistrationStatus::Gone,
        };

        if kept == RegistrationStatus::Gone {
            let registration =
                Arc::new(LocalRegistration::open(&self.bases[at], &self.name, self.me)?);
            if !self.take(at, &registration) {
                return Ok(kept);
            }
            kept = registration.keep(entry)?;
        } else if kept == RegistrationStatus::Doubled && !self.is_doubled.swap(true, Relaxed) {
            // No warning on the first attempt: a restarted node may overlap with its former
            // process.
            tracing::warn!(
                peer = %self.me.fmt_short(),
                "another process on this machine runs under the same id; stop it, or give it its \
                 own key"
            );
        }
        Ok(kept)
    }

    /// Stores a new registration. Returns false if this node has left meanwhile.
    fn take(&self, at: usize, registration: &Arc<LocalRegistration>) -> bool {
        let mut registrations = self.registrations.lock();
        if !registrations.has_left {
            registrations.held[at] = Some(registration.clone());
        }
        !registrations.has_left
    }

    /// Returns the current registrations.
    pub(super) fn held(&self) -> Vec<Arc<LocalRegistration>> {
        self.registrations.lock().held.iter().flatten().cloned().collect()
    }

    /// The records of all living nodes but this one; those of dead ones are removed.
    pub(super) fn entries(&self, shared: &DiscoveryState) -> io::Result<Vec<SignedPeerEntry>> {
        let mut all = Vec::new();
        for registration in self.held() {
            all.extend(registration.entries(shared)?);
        }
        Ok(all)
    }

    /// The newest record of a node, if it lives.
    pub(in crate::discovery) fn entry_of(
        &self,
        peer: &PeerId,
        shared: &DiscoveryState,
    ) -> Option<SignedPeerEntry> {
        let held = self.held();
        let entries = held.iter().filter_map(|registration| registration.entry_of(peer, shared));
        entries.max_by_key(|entry| entry.update_version())
    }

    /// Returns the start of a node's last run if it died on this machine, in microseconds since
    /// 1970.
    pub(in crate::discovery) fn died(&self, peer: &PeerId, shared: &DiscoveryState) -> Option<u64> {
        // The lookup also detects a dead node and writes its tombstone.
        if self.entry_of(peer, shared).is_some() {
            return None;
        }
        self.held().iter().filter_map(|registration| registration.died(peer)).max()
    }

    /// Returns the nodes that have a lock file, living or dead. One may occur twice.
    pub(in crate::discovery) fn registered_peers(&self) -> Vec<PeerId> {
        self.held().iter().flat_map(|registration| registration.registered_peers()).collect()
    }

    /// Removes this node's files and prevents further registrations.
    pub(in crate::discovery) fn leave(&self) {
        self.registrations.lock().has_left = true;
        let _writing = self.writing.lock();
        let held = self.registrations.lock().held.clone();
        held.iter().flatten().for_each(|registration| registration.leave());
    }
}

/// On Windows, each user has a temporary directory that others cannot open.
#[cfg(not(unix))]
fn default_bases() -> Vec<PathBuf> {
    vec![env::temp_dir().join("mosaik")]
}

#[cfg(unix)]
fn default_bases() -> Vec<PathBuf> {
    let uid = rustix::process::geteuid().as_raw();
    let of_sessions = PathBuf::from(format!("/run/user/{uid}/mosaik"));
    vec![of_sessions, env::temp_dir().join(format!("mosaik-{uid}"))]
}
