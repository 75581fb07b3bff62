//! The size of a member's state and keys, and the time of its clone, which operators are warned of.

use std::{
    sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::{
    groups::{GroupConfig, replica::state::KeyUsage},
    util::sync::Mutex,
};

const SLOW_CLONE_MS: u64 = 100;
pub(crate) const WARNING_PERCENT: u64 = 80;

/// The [size of a group's state](crate::guide::groups#large-states) at one member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct StateReport {
    /// The encoded size; for a state machine, as of its last snapshot or checkpoint.
    pub bytes: u64,
    /// The member's [`state_limit`](crate::groups::ConsensusConfig::state_limit).
    pub limit: u64,
    /// The milliseconds that a clone of a state machine takes, if those are 100 or more.
    pub slow_clone_ms: Option<u64>,
    /// The fill of the [keys of `once`](crate::guide::services#once-for-a-key). At 100, new ones are refused.
    pub once_percent: u64,
    /// The short id of the node that holds the most keys, or zeros if those kept for over a day are more.
    /// `None` while `once_limit` is not in force.
    pub once_caller: Option<[u8; 5]>,
}

impl StateReport {
    /// `bytes` is the size of a collection, which is always known.
    pub(crate) fn new(
        config: &GroupConfig,
        size: &StateSize,
        keys: &KeyMonitor,
        bytes: Option<u64>,
    ) -> Self {
        let (once_percent, once_caller) = keys.usage().fill();
        let clone_ms = size.clone_ms.load(Relaxed);

        Self {
            once_percent,
            once_caller,
            bytes: bytes.unwrap_or(size.bytes.load(Relaxed)),
            limit: config.consensus().state_limit,
            slow_clone_ms: (clone_ms >= SLOW_CLONE_MS).then_some(clone_ms),
        }
    }

    /// Returns true from 80 % of the limit.
    #[must_use]
    pub const fn is_near_limit(&self) -> bool {
        self.bytes >= self.limit - self.limit / 5
    }
}

/// The last measurements. Each warning is logged again only after the value has halved.
#[derive(Debug, Default)]
pub(crate) struct StateSize {
    bytes: AtomicU64,
    clone_ms: AtomicU64,
    has_logged_bytes: AtomicBool,
    has_logged_clone: AtomicBool,
}

impl StateSize {
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes.load(Relaxed)
    }

    pub(crate) fn set_bytes(&self, config: &GroupConfig, bytes: u64) {
        self.bytes.store(bytes, Relaxed);
        let limit = config.consensus().state_limit;
        if should_log(&self.has_logged_bytes, bytes, limit - limit / 5) {
            tracing::warn!(group = %config.id.fmt_short(), bytes, limit, "{} has reached 80 % of its `state_limit`; remove data, or raise the limit", config.title.name);
        }
    }

    pub(crate) fn set_clone_time(&self, config: &GroupConfig, time: Duration) {
        let ms = u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        self.clone_ms.store(ms, Relaxed);
        if should_log(&self.has_logged_clone, ms, SLOW_CLONE_MS) {
            tracing::warn!(group = %config.id.fmt_short(), ms, "{} has a state that is slow to clone, which delays its commands; keep large collections in those of `mosaik::imbl`", config.title.name);
        }
    }
}

/// The size of the keys of `once`, as of the last applied entry.
#[derive(Debug, Default)]
pub(crate) struct KeyMonitor {
    usage: Mutex<KeyUsage>,
    has_logged: AtomicBool,
    /// The last attempt of this member to log its limits. Runs wait for the lock, and so stay in order.
    pub(crate) tried_at: tokio::sync::Mutex<Option<Instant>>,
}

impl KeyMonitor {
    pub(crate) fn usage(&self) -> KeyUsage {
        self.usage.lock().clone()
    }

    pub(crate) fn set_usage(&self, config: &GroupConfig, usage: KeyUsage) {
        if should_log(&self.has_logged, usage.fill().0, WARNING_PERCENT) {
            tracing::warn!(group = %config.id.fmt_short(), "{} will soon refuse new keys of `once`; `mosaik status` has the cause. \
                Raise `once_limit`, or let keys expire sooner with `keep_for`", config.title.name);
        }
        *self.usage.lock() = usage;
    }
}

fn should_log(has_logged: &AtomicBool, value: u64, threshold: u64) -> bool {
    if value < threshold / 2 {
        has_logged.store(false, Relaxed);
    }
    value >= threshold && !has_logged.swap(true, Relaxed)
}
