//! A leader logs its limits for the keys of `once`.

use std::time::Duration;

use tokio::time::Instant;

use super::{acceptance::log_entry, request_error::GroupRequestError};
use crate::groups::{
    Access, ConsensusConfig, MemberState,
    consensus::raft::RaftNode,
    replica::state::{Control, KeyLimits, LogPayload},
};

/// The time after which limits that the state does not show yet are logged again.
const RETRY: Duration = Duration::from_secs(5);

pub(super) fn limits_of(config: &ConsensusConfig) -> KeyLimits {
    let keep_us = config.once_max_keep.and_then(|keep| keep.as_micros().try_into().ok());
    KeyLimits { bytes: config.once_limit, keep_us: keep_us.unwrap_or(u64::MAX) }
}

/// Prepares the log for a run with keys.
pub(super) async fn prepare_for_keys(
    core: &MemberState,
    node: &RaftNode,
) -> Result<(), GroupRequestError> {
    let limits = limits_of(core.config().consensus());
    let usage = core.monitors().keys.usage();
    let is_due = match usage.limits() {
        Some(logged) => logged != limits,
        None => usage.is_large() || limits != limits_of(&ConsensusConfig::default()),
    };
    if !is_due {
        return Ok(());
    }

    let mut tried_at = core.monitors().keys.tried_at.lock().await;
    if tried_at.is_none_or(|at| at.elapsed() >= RETRY) {
        let payload = LogPayload::control(core.now_us(), &Control::SetKeyLimits(limits));
        log_entry(core, node, Access::LogCommands, payload, ()).await?;
        *tried_at = Some(Instant::now());
    }
    Ok(())
}
