//! Nodes of the same user on the same machine: found through a directory, offline, at once.

mod directory;
mod files;
#[cfg(any(not(unix), test))]
mod portable;
#[cfg(unix)]
mod registration;
#[cfg(test)]
#[cfg(unix)]
mod tests;
#[cfg(unix)]
mod tombstone;
mod watcher;

use std::{collections::VecDeque, future::pending, io, sync::Arc, time::Duration};

use futures::future::BoxFuture;
use rand::{rngs::StdRng, seq::SliceRandom};
use tokio::{
    sync::mpsc,
    time::{Instant, sleep_until},
};

pub(in crate::discovery) use self::directory::LocalDirectory;
#[cfg(any(test, feature = "fuzzing"))]
pub(in crate::discovery) use self::files::peer_of_entry;
#[cfg(not(unix))]
use self::portable::PortableRegistration as LocalRegistration;
#[cfg(unix)]
use self::registration::LocalRegistration;
use self::watcher::DirectoryWatcher;
use super::{PeerConnector, PeerSource};
use crate::{discovery::entry::SignedPeerEntry, id::PeerId, system::random::Random};

const NAME: &str = "discovery.local";
/// The interval between scans of a directory that cannot be watched.
const POLL: Duration = Duration::from_millis(500);
/// The interval between scans of a watched directory, since a node's death causes no event. It also
/// bounds the time until this node registers again after its files were removed.
const RESCAN: Duration = Duration::from_secs(30);
/// The time that a new peer gets to dial this node before this node dials it.
const NEWCOMER: Duration = Duration::from_millis(200);
/// The most queued directory changes. The next scan finds further ones, within [`RESCAN`].
const BACKLOG: usize = 1024;

/// Watches the directory for other nodes, and keeps this node's record in it current.
pub(in crate::discovery) struct LocalSource {
    directory: Arc<LocalDirectory>,
    rng: StdRng,
}

impl LocalSource {
    pub(in crate::discovery) fn new(directory: Arc<LocalDirectory>, random: &Random) -> Self {
        Self { directory, rng: random.fork() }
    }
}

impl PeerSource for LocalSource {
    fn name(&self) -> &'static str {
        NAME
    }

    fn run(self: Box<Self>, reach: PeerConnector) -> BoxFuture<'static, ()> {
        Box::pin(run(self.directory, self.rng, reach))
    }
}

async fn run(directory: Arc<LocalDirectory>, mut rng: StdRng, reach: PeerConnector) {
    let (sender, mut changed) = mpsc::channel(BACKLOG);
    let mut watcher = DirectoryWatcher::new(sender);
    let mut next_pass = Instant::now();
    let mut catalog = reach.shared().catalog_watch();
    let mut newcomers: VecDeque<(Instant, PeerId)> = VecDeque::new();
    let mut published = reach.shared().catalog().local().address().clone();

    loop {
        tokio::select! {
            () = sleep_until(next_pass) => {
                keep(&directory, &reach).await;
                // Watch before scanning, so that no node is missed in between.
                let is_watched = watcher.follow(directory.held());
                match entries(&directory, &reach).await {
                    Ok(mut entries) => {
                        // Nodes that start together should not all dial the same one.
                        entries.shuffle(&mut rng);
                        for entry in entries {
                            report_peer(&reach, &entry).await;
                        }
                    }
                    Err(error) => tracing::debug!(%error, "the local directory was not read"),
                }
                next_pass = Instant::now() + if is_watched { RESCAN } else { POLL };
            }
            Some(peer) = changed.recv(), if newcomers.len() < BACKLOG => {
                newcomers.push_back((Instant::now() + NEWCOMER, peer));
            }
            peer = next_due(&mut newcomers) => {
                if let Some(entry) = reach.book.local_entry_of(peer).await {
                    report_peer(&reach, &entry).await;
                }
            }
            Ok(()) = catalog.changed() => {
                let address = catalog.borrow_and_update().local().address().clone();
                if address != published {
                    published = address;
                    keep(&directory, &reach).await;
                }
            }
        }
    }
}

/// Publishes this node's current record in the local directories.
async fn keep(directory: &Arc<LocalDirectory>, reach: &PeerConnector) {
    let directory = directory.clone();
    let shared = reach.shared().clone();
    let keep = move || directory.keep(&shared.local());
    if let Some(Err(error)) = reach.book.tasks.blocking("discovery.local.keep", keep).await {
        tracing::debug!(%error, "failed to register in the local discovery directory");
    }
}

/// The records of all living nodes, read on a thread that may block.
async fn entries(
    directory: &Arc<LocalDirectory>,
    reach: &PeerConnector,
) -> io::Result<Vec<SignedPeerEntry>> {
    let directory = directory.clone();
    let shared = reach.shared().clone();
    let read = move || directory.entries(&shared);
    let entries = reach.book.tasks.blocking("discovery.local.read", read).await;
    entries.unwrap_or_else(|| Ok(Vec::new()))
}

/// Waits until the first new peer is due to be dialled. Cancel safe.
async fn next_due(newcomers: &mut VecDeque<(Instant, PeerId)>) -> PeerId {
    match newcomers.front() {
        None => pending().await,
        Some((at, peer)) => {
            let peer = *peer;
            sleep_until(*at).await;
            newcomers.pop_front();
            peer
        }
    }
}

async fn report_peer(reach: &PeerConnector, entry: &SignedPeerEntry) {
    reach.found(NAME, entry.address().clone()).await;
}
