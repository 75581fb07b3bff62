//! Records in the data directory that a member has missed a rotation of keys, so that it does not fork the
//! group after a restart. A group in memory has this record too.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::{Instant, timeout};

use super::{context::WorkerContext, spec};
use crate::{
    groups::{
        commands::requests::{decode, encode},
        storage::DiskStore,
        types::error::storage::StorageError,
    },
    id::Digest,
};

/// The pause after a failed write.
const RETRY_PAUSE: Duration = Duration::from_secs(60);
/// The pause after a failed read, whose cause may pass, as a lack of file descriptors does.
const RELOAD_PAUSE: Duration = Duration::from_secs(2);

/// Its encoding is part of the disk format.
#[derive(PartialEq, Serialize, Deserialize)]
struct StoredRotation {
    has_rotated_keys: bool,
    /// The fingerprint of the node's key, unless that is the original one.
    key: Option<Digest>,
    later_writers: usize,
}

impl StoredRotation {
    fn new(cx: &WorkerContext, later_writers: usize) -> Self {
        let keyring = &cx.config().keyring;
        let key = keyring.fingerprint(cx.config().group_id());
        Self { has_rotated_keys: keyring.is_rotated(), key, later_writers }
    }
}

struct FailedRead {
    at: Instant,
    reason: String,
}

pub(super) struct MissedRotation {
    store: Option<DiskStore>,
    /// The number of writers with a later key, as it is stored.
    later_writers: usize,
    retry_at: Option<Instant>,
    failed_read: Option<FailedRead>,
}

impl MissedRotation {
    pub(super) fn new(store: Option<DiskStore>) -> Self {
        Self { store, later_writers: 0, retry_at: None, failed_read: None }
    }

    /// Returns the reason to show in the node's readiness while the record cannot be read.
    pub(super) fn unreadable_reason(&self) -> Option<&str> {
        self.failed_read.as_ref().map(|read| read.reason.as_str())
    }

    pub(super) fn needs_reload(&self) -> bool {
        self.failed_read.as_ref().is_some_and(|read| read.at.elapsed() >= RELOAD_PAUSE)
    }

    /// Returns the number of writers with a later key, which is zero if the node's keys have changed since.
    pub(super) fn load(&mut self, cx: &WorkerContext) -> usize {
        let Some(store) = &self.store else { return 0 };
        let has_warned = self.failed_read.take().is_some();
        self.later_writers = 0;

        let stored = match read(cx, store) {
            Ok(None) => return 0,
            Ok(Some(stored)) => stored,
            Err(cause) => {
                let name = cx.name();
                let reason =
                    format!("{name} cannot tell whether it has missed a rotation of keys: {cause}");
                if !has_warned {
                    tracing::warn!(group = %cx.group(), "{reason}");
                }
                self.failed_read = Some(FailedRead { at: Instant::now(), reason });

                // The file exists only after a missed rotation, and no number of writers disproves that.
                self.later_writers = usize::MAX;
                return self.later_writers;
            }
        };

        self.later_writers = stored.later_writers;
        if stored == StoredRotation::new(cx, stored.later_writers) {
            stored.later_writers
        } else {
            0
        }
    }

    /// Stores the number if it has changed. Zero deletes the record.
    pub(super) async fn store(&mut self, cx: &WorkerContext, later_writers: usize) {
        let Some(store) = &self.store else { return };
        if later_writers == self.later_writers || self.retry_at > Some(Instant::now()) {
            return;
        }

        match Box::pin(write(cx, store, later_writers)).await {
            Ok(()) => {
                self.later_writers = later_writers;
                self.failed_read = None;
            }
            Err(error) => {
                self.retry_at = Some(Instant::now() + RETRY_PAUSE);
                tracing::warn!(group = %cx.group(), %error, "{} cannot record whether it has missed a rotation of keys; check this node's --rotated-keys before you restart it", cx.name());
            }
        }
    }
}

/// The error says what to do. That of the store would advise a restore, as for a damaged log.
fn read(cx: &WorkerContext, store: &DiskStore) -> Result<Option<StoredRotation>, String> {
    let group = cx.config().group_id();
    let damaged = || {
        let file = store.missed_rotation_file(group);
        format!(
            "{} is damaged; check this node's --rotated-keys, and delete that file",
            file.display()
        )
    };

    match store.missed_rotation_of(group) {
        Ok(bytes) if bytes.is_empty() => Ok(None),
        Ok(bytes) => decode(&bytes).map(Some).ok_or_else(damaged),
        Err(StorageError::Damaged { .. }) => Err(damaged()),
        Err(error) => Err(error.to_string()),
    }
}

async fn write(cx: &WorkerContext, store: &DiskStore, later_writers: usize) -> Result<(), String> {
    let record = (later_writers > 0).then(|| encode(&StoredRotation::new(cx, later_writers)));

    // A member in memory has no supervisor that would notice a hung disk.
    let limit = spec::timing(cx.config()).stall_limit();
    match timeout(limit, store.store_missed_rotation(cx.config().group_id(), record)).await {
        Ok(written) => written.map_err(|error| error.to_string()),
        Err(_) => Err(format!("a write has not ended within {limit:.1?}")),
    }
}
