//! Remembers the peers that lack a new key or a ticket, for `doctor`.

use std::{collections::BTreeMap, time::Duration};

use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::{id::PeerId, util::sync::Mutex};

/// The most records. Beyond it, the oldest is dropped.
const MAX_RECORDS: usize = 256;

/// A peer that has failed its last check of a key or a ticket.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct AccessRecord {
    /// The peer.
    pub peer: PeerId,
    /// The validator's name; empty for a key.
    pub validator: String,
    /// What the check has found.
    pub reason: String,
    /// The time since the check.
    pub age: Duration,
}

#[derive(Debug, Default)]
pub(crate) struct AccessLog(Mutex<BTreeMap<(PeerId, String), FailedCheck>>);

/// The time and the reason.
type FailedCheck = (Instant, &'static str);

impl AccessLog {
    /// Records the failure of a check, or that it has passed. Returns true for a new failure.
    pub(crate) fn record(
        &self,
        peer: PeerId,
        validator: &str,
        failure: Option<&'static str>,
    ) -> bool {
        let mut records = self.0.lock();
        let key = (peer, validator.to_owned());
        let is_new = records.remove(&key).is_none();
        let Some(reason) = failure else { return false };

        if records.len() >= MAX_RECORDS
            && let Some(oldest) =
                records.iter().min_by_key(|(_, (at, _))| *at).map(|(key, _)| key.clone())
        {
            records.remove(&oldest);
        }
        records.insert(key, (Instant::now(), reason));
        is_new
    }

    pub(crate) fn contains(&self, peer: &PeerId) -> bool {
        self.0.lock().range((*peer, String::new())..).next().is_some_and(|(key, _)| key.0 == *peer)
    }

    pub(crate) fn records(&self) -> Vec<AccessRecord> {
        let records = self.0.lock().clone().into_iter();
        records
            .map(|((peer, validator), (at, reason))| AccessRecord {
                peer,
                validator,
                reason: reason.into(),
                age: at.elapsed(),
            })
            .collect()
    }
}
