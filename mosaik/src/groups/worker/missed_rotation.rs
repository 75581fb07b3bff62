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

pub(super) struct MissedRotation {
    store: Option<DiskStore>,
    /// The number of writers with a later key, as it is stored.
    later_writers: usize,
    retry_at: Option<Instant>,
}

impl MissedRotation {
    pub(super) fn new(store: Option<DiskStore>) -> Self {
        Self { store, later_writers: 0, retry_at: None }
    }

    /// Returns the number of writers with a later key, which is zero if the node's keys have changed since.
    pub(super) fn load(&mut self, cx: &WorkerContext) -> usize {
        let Some(store) = &self.store else { return 0 };
        let stored = match store.missed_rotation_of(cx.config().group_id()) {
            Ok(bytes) => decode::<StoredRotation>(&bytes),
            Err(error) => {
                tracing::warn!(group = %cx.group(), %error, "{} may have missed a rotation of keys; check this node's --rotated-keys, delete that file, and restart the node", cx.name());
                // The file exists only after a missed rotation, and no number of writers disproves that.
                if let StorageError::Damaged { .. } = error {
                    self.later_writers = usize::MAX;
                }
                return self.later_writers;
            }
        };
        let Some(stored) = stored else { return 0 };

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
            Ok(()) => self.later_writers = later_writers,
            Err(error) => {
                self.retry_at = Some(Instant::now() + RETRY_PAUSE);
                tracing::warn!(group = %cx.group(), %error, "{} cannot record whether it has missed a rotation of keys; check this node's --rotated-keys before you restart it", cx.name());
            }
        }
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
