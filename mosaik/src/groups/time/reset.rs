//! Sets a group's date back to its members' clocks.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use super::{MAX_SLEWED, micros};
use crate::{
    groups::{
        MemberState, OperateError,
        raft::RaftNode,
        state::{Control, LogPayload, LogTime},
        worker::request_time_reset,
    },
    id::PeerId,
};

/// The leader's response to a reset.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum ResetResponse {
    /// The date has gone back by this many microseconds.
    Done(u64),
    /// This member would skip the entry.
    EarlierRelease(PeerId),
}

/// Has the leader raise the time in the log to `floor_us`, and give it the date of the clocks. Returns the
/// amount by which the date of that time has gone back.
pub(crate) async fn reset(core: &MemberState, floor_us: u64) -> Result<Duration, OperateError> {
    let request = async {
        if let Some(peer) = earlier_release(core) {
            return Some(ResetResponse::EarlierRelease(peer));
        }
        core.leader_status().subscribe().wait_for(|it| it.online).await.ok()?;
        request_time_reset(core, &*core.node()?, floor_us).await
    };
    match core.tasks().until_cancelled(timeout(core.limit(), request)).await {
        Some(Ok(Some(ResetResponse::Done(by_us)))) => Ok(Duration::from_micros(by_us)),
        Some(Ok(Some(ResetResponse::EarlierRelease(peer)))) => Err(OperateError::Unsuitable(
            peer,
            "it runs an earlier release of mosaik; upgrade it first",
        )),
        Some(_) => Err(OperateError::Timeout),
        None => Err(OperateError::GroupTerminated),
    }
}

/// Before a restore: continues the time of a backup if that is ahead, so that its leases and keys end.
pub(crate) async fn continue_from(core: &MemberState, backup: LogTime) -> Result<(), OperateError> {
    let now_us = core.now_us();
    let date_us = now_us.saturating_sub(core.clock().ahead_us());
    let floor_us = backup.time_us.max(date_us.saturating_add(backup.ahead_us));
    if floor_us.saturating_sub(now_us) > micros(MAX_SLEWED) {
        reset(core, floor_us).await?;
    }
    Ok(())
}

/// Returns `None` if this member does not lead, or loses the lead.
pub(crate) async fn reset_as_leader(
    core: &MemberState,
    node: &RaftNode,
    floor_us: u64,
) -> Option<ResetResponse> {
    if let Some(peer) = earlier_release(core) {
        return Some(ResetResponse::EarlierRelease(peer));
    }
    // Read first: after a concurrent reset the date is then too late, and has no effect.
    let ahead_us = core.clock().ahead_us();
    let (time, clocks) = core.clock().read(core);
    let agreed_us = micros(clocks?.nearest(time));
    let time_us = micros(time).max(floor_us);
    let by_us = time_us.saturating_sub(agreed_us);
    if by_us <= micros(MAX_SLEWED) {
        return Some(ResetResponse::Done(0));
    }
    let control = Control::SetDate { date_us: agreed_us.saturating_sub(ahead_us) };
    node.propose(LogPayload::control(time_us, &control)).await.ok()?.committed().await.ok()?;
    // The entry takes no index, but moves the deadlines of timers.
    core.applied_watch().send_modify(|_| ());
    let config = core.config();
    tracing::info!(group = %config.id.fmt_short(), seconds = by_us / 1_000_000, "{} has set its time back", config.title.name);
    Some(ResetResponse::Done(by_us))
}

/// Returns a member whose release sends no clock. It knows neither resets nor the limit of a state.
pub(crate) fn earlier_release(core: &MemberState) -> Option<PeerId> {
    let bonds = core.bonds().borrow();
    bonds.iter().find(|it| it.bond.clock().is_none()).map(|it| it.bond.peer())
}
