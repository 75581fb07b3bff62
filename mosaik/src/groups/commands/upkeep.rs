//! Has the leader log a scrub, or freeze the group for a final backup.

use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};

use super::{
    acceptance::log_entry,
    key_limits::limits_of,
    request_error::GroupRequestError,
    requests::{MemberRequest, encode, leader_response},
};
use crate::groups::{
    Access,
    consensus::raft::RaftNode,
    member::state::MemberState,
    replica::state::{Control, LogPayload, OperatorMarks, ScrubScope},
    types::error::OperateError,
};

/// Each may be repeated.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum UpkeepRequest {
    Scrub { forgets_keys: bool },
    SetFrozen(bool),
}

/// The leader's response to an [`UpkeepRequest`].
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum UpkeepResponse {
    /// The marks after the entry.
    Done(OperatorMarks),
}

/// Returns once the entry is committed, also across a change of leader.
pub(crate) async fn request(
    core: &MemberState,
    request: UpkeepRequest,
) -> Result<OperatorMarks, OperateError> {
    let attempts = async {
        loop {
            match send(core, request).await {
                Ok(UpkeepResponse::Done(marks)) => return marks,
                Err(error) => tracing::debug!(?request, %error, "the request is repeated"),
            }
            sleep(core.config().consensus().heartbeat_interval).await;
        }
    };

    let response = core.tasks().until_cancelled(timeout(3 * core.limit(), attempts)).await;
    response.ok_or(OperateError::GroupTerminated)?.or(Err(OperateError::Timeout))
}

async fn send(
    core: &MemberState,
    request: UpkeepRequest,
) -> Result<UpkeepResponse, GroupRequestError> {
    let node = core.node().ok_or(GroupRequestError::NOT_SERVING)?;
    let leader = node.current_view().leader.ok_or(GroupRequestError::NO_LEADER)?;
    if leader == node.me() {
        return log_as_leader(core, &node, request).await;
    }

    let request = encode(&(node.incarnation(), MemberRequest::Upkeep(request)));
    let bond = core.bond_with(&leader).ok_or(GroupRequestError::NO_LEADER)?;
    let response = bond.request(request, 2 * core.limit()).await?;
    leader_response(&response)
}

pub(super) async fn log_as_leader(
    core: &MemberState,
    node: &RaftNode,
    request: UpkeepRequest,
) -> Result<UpkeepResponse, GroupRequestError> {
    let consensus = core.config().consensus();
    let control = match request {
        UpkeepRequest::SetFrozen(is_frozen) => Control::SetFrozen(is_frozen),
        UpkeepRequest::Scrub { forgets_keys } => {
            let responses_until = node.last().index();
            // The callers get those responses meanwhile.
            sleep(consensus.lease().min(core.limit())).await;
            Control::Scrub(ScrubScope {
                responses_until,
                forgets_keys,
                limits: limits_of(consensus),
            })
        }
    };

    let upkeep = core.upkeep();
    let payload = LogPayload::control(core.now_us(), &control);
    log_entry(core, node, Access::LogEntry, payload, upkeep.proposals.clone())
        .await?
        .committed()
        .await?;
    Ok(UpkeepResponse::Done(*upkeep.marks.borrow()))
}
