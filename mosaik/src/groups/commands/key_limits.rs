//! At a leader: logs its limits for the keys of `once`, once no node of 0.1.2 follows the log.

use std::time::Duration;

use futures::future::join_all;
use tokio::time::Instant;

use super::{
    request_error::GroupRequestError,
    requests::{MemberRequest, decode, encode},
    time_reset::{absent_voter, earlier_release},
};
use crate::{
    groups::{
        ConsensusConfig, MemberState,
        consensus::{bonds::BondHandle, raft::RaftNode},
        health::size::{KeyMonitor, WARNING_PERCENT},
        member::served_readers::ServedReaders,
        replica::state::{Control, KeyLimits, LogPayload},
    },
    id::PeerId,
};

/// The time between two attempts.
const RETRY: Duration = Duration::from_secs(5);

pub(super) fn limits_of(config: &ConsensusConfig) -> KeyLimits {
    let keep_us = config.once_max_keep.and_then(|it| it.as_micros().try_into().ok());
    KeyLimits { bytes: config.once_limit, keep_us: keep_us.unwrap_or(u64::MAX) }
}

/// Prepares the log for a run with keys.
pub(crate) async fn prepare_for_keys(
    core: &MemberState,
    node: &RaftNode,
) -> Result<(), GroupRequestError> {
    core.formats().use_services().map_err(GroupRequestError::NotYet)?;
    let config = core.config();
    let limits = limits_of(config.consensus());
    let usage = core.service::<KeyMonitor>().usage();
    let is_due = match usage.limits() {
        Some(logged) => logged != limits,
        None => usage.is_large() || limits != limits_of(&ConsensusConfig::default()),
    };
    if !is_due {
        return Ok(());
    }
    let mut tried_at = core.service::<KeyMonitor>().tried_at.lock().await;
    if tried_at.is_some_and(|at| at.elapsed() < RETRY) {
        return Ok(());
    }
    let is_first = tried_at.replace(Instant::now()).is_none();
    if usage.limits().is_none()
        && let Some(peer) =
            Box::pin(find_earlier_release(core, node, usage.fill().0 >= WARNING_PERCENT)).await
    {
        if is_first {
            tracing::warn!(group = %config.id.fmt_short(), peer = %peer.fmt_short(), "{} does not apply `once_limit` yet; upgrade or start that peer, and upgrade the readers that tail it", config.title.name);
        }
        return Ok(());
    }
    core.formats().exclude_third_release();
    node.propose(LogPayload::control(core.now_us(), &Control::SetKeyLimits(limits))).await?;
    Ok(())
}

/// Returns a member that runs 0.1.2 or serves a reader of it. Unless the table is nearly full,
/// a silent member counts as one.
pub(crate) async fn find_earlier_release(
    core: &MemberState,
    node: &RaftNode,
    is_urgent: bool,
) -> Option<PeerId> {
    let missing = absent_voter(core, node).filter(|_| !is_urgent);
    let own = core.service::<ServedReaders>().has_earlier_release().then(|| core.local());
    if let Some(peer) = earlier_release(core).or(own).or(missing) {
        return Some(peer);
    }
    let request = &encode(&(node.incarnation(), MemberRequest::HasEarlierReaders));
    let check = |bond: BondHandle| async move {
        let response =
            bond.request(request.clone(), core.config().consensus().election_timeout).await;
        response.ok().and_then(|it| decode(&it)).unwrap_or(!is_urgent).then(|| bond.peer())
    };
    let bonds = Vec::from_iter(core.bonds().borrow().iter().map(|it| it.bond.clone()));
    join_all(bonds.into_iter().map(check)).await.into_iter().flatten().next()
}
