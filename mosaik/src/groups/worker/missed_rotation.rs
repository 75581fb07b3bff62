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

/// This member's knowledge of the record.
enum RecordState {
    /// It holds this number of writers with a later key; zero if there is no record.
    Known(usize),
    /// The read at this time has failed.
    Unreadable { at: Instant, reason: String },
}

impl RecordState {
    fn later_writers(&self) -> usize {
        match self {
            Self::Known(later_writers) => *later_writers,
            // The file exists only after a missed rotation, and no number of writers disproves that.
            Self::Unreadable { .. } => usize::MAX,
        }
    }
}

pub(super) struct MissedRotation {
    store: Option<DiskStore>,
    record: RecordState,
    retry_at: Option<Instant>,
}

impl MissedRotation {
    pub(super) fn new(store: Option<DiskStore>) -> Self {
        Self { store, record: RecordState::Known(0), retry_at: None }
    }

    /// Returns the reason to show in the node's readiness while the record cannot be read.
    pub(super) fn unreadable_reason(&self) -> Option<&str> {
        match &self.record {
            RecordState::Known(_) => None,
            RecordState::Unreadable { reason, .. } => Some(reason.as_str()),
        }
    }

    pub(super) fn needs_reload(&self) -> bool {
        matches!(&self.record, RecordState::Unreadable { at, .. } if at.elapsed() >= RELOAD_PAUSE)
    }

    /// Returns the number of writers with a later key, which is zero if the node's keys have changed since.
    pub(super) fn load(&mut self, cx: &WorkerContext) -> usize {
        let Some(store) = &self.store else { return 0 };

        match read(cx, store) {
            Ok(None) => {
                self.record = RecordState::Known(0);
                0
            }
            Ok(Some(stored)) => {
                self.record = RecordState::Known(stored.later_writers);
                let has_same_keys = stored == StoredRotation::new(cx, stored.later_writers);
                if has_same_keys { stored.later_writers } else { 0 }
            }
            Err(cause) => {
                let name = cx.name();
                let reason =
                    format!("{name} cannot tell whether it has missed a rotation of keys: {cause}");
                let has_warned = self.unreadable_reason().is_some();
                if !has_warned {
                    tracing::warn!(group = %cx.group(), "{reason}");
                }

                self.record = RecordState::Unreadable { at: Instant::now(), reason };
                self.record.later_writers()
            }
        }
    }

    /// Stores the number if it has changed. Zero deletes the record.
    pub(super) async fn store(&mut self, cx: &WorkerContext, later_writers: usize) {
        let Some(store) = &self.store else { return };
        if later_writers == self.record.later_writers() || self.retry_at > Some(Instant::now()) {
            return;
        }

        match Box::pin(write(cx, store, later_writers)).await {
            Ok(()) => self.record = RecordState::Known(later_writers),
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
