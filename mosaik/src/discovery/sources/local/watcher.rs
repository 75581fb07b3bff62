//! Detects new nodes in the local directory through file system notifications.

use std::sync::Arc;

use notify::{Event, EventKind, RecommendedWatcher, RecursiveMode, Watcher, event::ModifyKind};
use tokio::sync::mpsc;

use super::{LocalRegistration, files::peer_of_entry};
use crate::id::PeerId;

/// Reports the peers whose record files are written.
pub(super) struct DirectoryWatcher {
    watcher: Option<RecommendedWatcher>,
    watched: Vec<Arc<LocalRegistration>>,
}

impl DirectoryWatcher {
    pub(super) fn new(changed: mpsc::Sender<PeerId>) -> Self {
        let handler = move |event: notify::Result<Event>| {
            if let Ok(event) = event {
                report_written(&event, &changed);
            }
        };
        let watcher = notify::recommended_watcher(handler);
        let watcher = watcher
            .inspect_err(|error| tracing::debug!(%error, "the local directory is polled"))
            .ok();
        Self { watcher, watched: Vec::new() }
    }

    /// Watches exactly these directories. Returns false if one cannot be watched.
    pub(super) fn follow(&mut self, registrations: Vec<Arc<LocalRegistration>>) -> bool {
        let Some(watcher) = &mut self.watcher else { return false };

        for gone in self.watched.extract_if(.., |registration| !is_in(registration, &registrations))
        {
            // A directory that was removed is not watched any more.
            let _ = watcher.unwatch(gone.path());
        }

        let mut are_all_watched = true;
        for registration in registrations {
            if is_in(&registration, &self.watched) {
                continue;
            }
            match watcher.watch(registration.path(), RecursiveMode::NonRecursive) {
                Ok(()) => self.watched.push(registration),
                Err(error) => {
                    tracing::debug!(%error, "the local directory is polled");
                    are_all_watched = false;
                }
            }
        }
        are_all_watched
    }
}

/// Reports the peers whose records the event has written.
fn report_written(event: &Event, changed: &mpsc::Sender<PeerId>) {
    let is_written = match event.kind {
        // Ignore the periodic timestamp refresh.
        EventKind::Modify(ModifyKind::Metadata(_)) => false,
        EventKind::Create(_) | EventKind::Modify(_) => true,
        _ => false,
    };
    if !is_written {
        return;
    }

    let names = event.paths.iter().filter_map(|path| path.file_name()?.to_str());
    for peer in names.filter_map(peer_of_entry) {
        // If the queue is full, the next scan finds the peer.
        let _ = changed.try_send(peer);
    }
}

fn is_in(registration: &Arc<LocalRegistration>, registrations: &[Arc<LocalRegistration>]) -> bool {
    registrations.iter().any(|other| Arc::ptr_eq(other, registration))
}
