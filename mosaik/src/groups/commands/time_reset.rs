//! Changes the difference between a group's date and the time in its log, which never goes back.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use super::{
    request_error::GroupRequestError,
    requests::{MemberRequest, encode, leader_response},
};
use crate::groups::{
    Access, MemberState, OperateError,
    consensus::raft::RaftNode,
    member::time::{estimate::MAX_SLEWED, micros},
    replica::state::{Control, LogPayload, LogTime, Replica},
};

/// The furthest that an operator may raise tokens, which cannot be undone.
const MAX_AHEAD_US: u64 = 100 * 365 * 86_400_000_000;

/// The leader's response to a reset.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum ResetResponse {
    /// The date has gone back by this many microseconds.
    Done(u64),
}

/// Passes the time in the replica's log to the member's clock. Returns true if it was reset.
pub(super) fn publish_time(core: &MemberState, replica: &Replica, is_revealed: bool) -> bool {
    let status = core.condition();
    let term = replica.applied().term();
    let leads = status.term == term && status.leader == Some(core.local());
    let followed = if leads { None } else { Some(term) };

    let is_reset = core.clock().ahead_us() != replica.log_time().ahead_us;
    core.clock().on_applied(
        replica.log_time(),
        followed,
        status.serves(Access::LogEntry) && is_revealed,
    );
    is_reset
}

/// Has the leader set the date back to the clocks, and returns the difference. With a `backup`, it continues
/// the time of that instead.
pub(crate) async fn reset(
    core: &MemberState,
    backup: Option<LogTime>,
) -> Result<Duration, OperateError> {
    let request = async {
        core.until_served(Access::Call).await;
        let node = core.node().ok_or(GroupRequestError::NOT_SERVING)?;
        request_time_reset(core, &node, backup).await
    };

    match core.tasks().until_cancelled(timeout(core.limit(), request)).await {
        Some(Ok(Ok(ResetResponse::Done(by_us)))) => Ok(Duration::from_micros(by_us)),
        Some(Ok(Err(error))) => {
            tracing::info!(group = %core.config().id.fmt_short(), %error, "a reset of the time has failed");
            Err(OperateError::Timeout)
        }
        Some(Err(_)) => Err(OperateError::Timeout),
        None => Err(OperateError::GroupTerminated),
    }
}

/// Before a restore: continues the time of a backup if that is ahead, so that its leases and keys end.
/// Its date stays, since it may be the clocks that are behind.
pub(crate) async fn continue_from(core: &MemberState, backup: LogTime) -> Result<(), OperateError> {
    let now_us = core.now_us();
    let date_us = now_us.saturating_sub(core.clock().ahead_us());
    let time_us = backup.time_us.max(date_us.saturating_add(backup.ahead_us));
    let is_ahead = time_us.saturating_sub(now_us) > micros(MAX_SLEWED);

    if is_ahead {
        reset(core, Some(LogTime { time_us, ..backup })).await?;
    }
    Ok(())
}

/// Moves the log's time past a fencing token or offset, which both hold that time. The date stays.
pub(crate) async fn raise_tokens(core: &MemberState, above: u64) -> Result<(), OperateError> {
    let now_us = core.now_us();
    if above < now_us {
        return Ok(());
    }

    // A smaller step would only be slewed.
    let time_us = above.saturating_add(2 * micros(MAX_SLEWED));
    let ahead_us = core.clock().ahead_us().saturating_add(time_us - now_us);
    if ahead_us > MAX_AHEAD_US {
        let reason = "that number is over a century ahead of the group's tokens; check its digits";
        return Err(OperateError::Unsuitable(core.local(), reason));
    }

    reset(core, Some(LogTime { time_us, ahead_us })).await.map(drop)
}

/// Fails if this member does not lead, or loses the lead.
pub(crate) async fn reset_as_leader(
    core: &MemberState,
    node: &RaftNode,
    backup: Option<LogTime>,
) -> Result<ResetResponse, GroupRequestError> {
    // Read first, so that a concurrent reset cannot count twice.
    let ahead_us = core.clock().ahead_us();
    let (time, clocks) = core.clock().read(core);
    let clocks = clocks.ok_or(GroupRequestError::Unavailable("too few clocks are known"))?;
    let by_us = micros(time.saturating_sub(clocks.nearest(time)));

    let next = match backup {
        Some(backup) => backup,
        None if by_us <= micros(MAX_SLEWED) => return Ok(ResetResponse::Done(0)),
        None => LogTime { time_us: micros(time), ahead_us: ahead_us.saturating_add(by_us) },
    };

    let control = Control::SetAhead { ahead_us: next.ahead_us };
    node.propose(LogPayload::control(next.time_us, &control)).await?.committed().await?;

    if backup.is_none() {
        let config = core.config();
        tracing::info!(group = %config.id.fmt_short(), seconds = by_us / 1_000_000, "{} has set its time back", config.title.name);
    }
    Ok(ResetResponse::Done(by_us))
}

pub(crate) async fn request_time_reset(
    core: &MemberState,
    node: &RaftNode,
    backup: Option<LogTime>,
) -> Result<ResetResponse, GroupRequestError> {
    let leader = node.current_view().leader.ok_or(GroupRequestError::NO_LEADER)?;
    if leader == node.me() {
        return reset_as_leader(core, node, backup).await;
    }

    let request = encode(&(node.incarnation(), MemberRequest::ResetTime { backup }));
    let bond = core.bond_with(&leader).ok_or(GroupRequestError::NO_LEADER)?;
    let response = bond.request(request, core.limit()).await?;
    leader_response(&response)
}
