//! The size of a member's state and the time of its clone, which operators are warned of.

use std::{
    sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use serde::{Deserialize, Serialize};

use super::{GroupConfig, MemberState};

const SLOW_CLONE_MS: u64 = 100;

/// The [size of a group's state](crate::guide::groups#large-states) at one member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct StateReport {
    /// The encoded size; for a state machine, as of its last snapshot or checkpoint.
    pub bytes: u64,
    /// The member's [`state_limit`](super::ConsensusConfig::state_limit).
    pub limit: u64,
    /// The milliseconds that a clone of a state machine takes, if those are 100 or more.
    pub slow_clone_ms: Option<u64>,
}

impl StateReport {
    pub(super) fn of(core: &MemberState) -> Self {
        let size = &core.counts().size;
        Self {
            bytes: core.collection().map_or(size.bytes.load(Relaxed), |it| it.bytes()),
            limit: core.config().consensus().state_limit,
            slow_clone_ms: Some(size.clone_ms.load(Relaxed)).filter(|it| *it >= SLOW_CLONE_MS),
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
pub(super) struct StateSize {
    bytes: AtomicU64,
    clone_ms: AtomicU64,
    has_logged_bytes: AtomicBool,
    has_logged_clone: AtomicBool,
}

impl StateSize {
    pub(super) fn set_bytes(&self, config: &GroupConfig, bytes: u64) {
        self.bytes.store(bytes, Relaxed);
        let limit = config.consensus().state_limit;
        if should_log(&self.has_logged_bytes, bytes, limit - limit / 5) {
            tracing::warn!(group = %config.id.fmt_short(), bytes, limit, "{} has reached 80 % of its `state_limit`; remove data, or raise the limit", config.title.name);
        }
    }

    pub(super) fn set_clone_time(&self, config: &GroupConfig, time: Duration) {
        let ms = u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        self.clone_ms.store(ms, Relaxed);
        if should_log(&self.has_logged_clone, ms, SLOW_CLONE_MS) {
            tracing::warn!(group = %config.id.fmt_short(), ms, "{} has a state that is slow to clone, which delays its commands; keep large collections in those of `mosaik::imbl`", config.title.name);
        }
    }
}

fn should_log(has_logged: &AtomicBool, value: u64, threshold: u64) -> bool {
    if value < threshold / 2 {
        has_logged.store(false, Relaxed);
    }
    value >= threshold && !has_logged.swap(true, Relaxed)
}
