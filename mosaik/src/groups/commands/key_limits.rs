//! The limits for the keys of `once`: a leader logs its own, and each member publishes their usage.

use std::time::Duration;

use tokio::time::Instant;

use super::{
    features::{self, SilentMembers},
    request_error::GroupRequestError,
};
use crate::groups::{
    ConsensusConfig, GroupCaller, MemberState,
    compat::Feature,
    consensus::raft::RaftNode,
    health::size::{KeyMonitor, WARNING_PERCENT},
    replica::state::{Control, KeyLimits, LogPayload, Replica},
};

/// The time between two attempts.
const RETRY: Duration = Duration::from_secs(5);

pub(super) fn limits_of(config: &ConsensusConfig) -> KeyLimits {
    let keep_us = config.once_max_keep.and_then(|keep| keep.as_micros().try_into().ok());
    KeyLimits { bytes: config.once_limit, keep_us: keep_us.unwrap_or(u64::MAX) }
}

/// Publishes the size of the state's keys, and refuses peers without the feature that they use.
pub(super) fn publish_usage(core: &GroupCaller, monitor: &KeyMonitor, replica: &Replica) {
    let Some(keys) = replica.key_usage() else { return };

    let feature = if keys.limits().is_some() { Feature::HashedKeys } else { Feature::Services };
    core.formats().levels.require(feature);
    monitor.set_usage(core.config(), keys);
}

/// Prepares the log for a run with keys.
pub(crate) async fn prepare_for_keys(
    core: &MemberState,
    node: &RaftNode,
) -> Result<(), GroupRequestError> {
    core.formats().use_services().map_err(GroupRequestError::NotYet)?;

    let config = core.config();
    let limits = limits_of(config.consensus());
    let usage = core.monitors().keys.usage();
    let is_due = match usage.limits() {
        Some(logged) => logged != limits,
        None => usage.is_large() || limits != limits_of(&ConsensusConfig::default()),
    };
    if !is_due {
        return Ok(());
    }

    let mut tried_at = core.monitors().keys.tried_at.lock().await;
    if tried_at.is_some_and(|at| at.elapsed() < RETRY) {
        return Ok(());
    }
    let is_first = tried_at.replace(Instant::now()).is_none();

    let is_urgent = usage.fill().0 >= WARNING_PERCENT;
    let silent = if is_urgent { SilentMembers::Ignore } else { SilentMembers::HoldBack };
    if let Err(peer) = Box::pin(features::enable(core, node, Feature::HashedKeys, silent)).await {
        if is_first {
            tracing::warn!(group = %config.id.fmt_short(), peer = %peer.fmt_short(), "{} does not apply `once_limit` yet; upgrade or start that peer, and upgrade the readers that tail it", config.title.name);
        }
        return Ok(());
    }

    node.propose(LogPayload::control(core.now_us(), &Control::SetKeyLimits(limits))).await?;
    Ok(())
}
