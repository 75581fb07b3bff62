//! A follower's calls to its leader: its own while it is unconfirmed, and those of clients that cannot reach
//! the leader. They travel as a client's do, and so convert types.

use std::{pin::pin, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::future::{Either, select};
use tokio::{sync::watch, time::sleep};

use super::{
    ClientError,
    protocol::{CALLS, ClientRequest, ClientResponse, RecallRequest, function_id},
};
use crate::{
    groups::{
        Access, MemberState, RequestRefusal,
        commands::{applier::ReplicaApplier, request_error::GroupRequestError},
        consensus::raft::transmission_limit,
        member::{calls::SLOW_COMMIT, condition::MemberCondition},
        replica::{encoding::session_id::SessionId, state::ApplyOutcome},
        types::index::Term,
    },
    id::PeerId,
    schema::{self, Sent},
    transport::decode_message,
};

const RETRY_PAUSE: Duration = Duration::from_millis(10);

/// The reason why the leader has not answered.
pub(crate) enum RelayError {
    /// The caller tries again; it has paused already.
    Unavailable,
    /// The leader's program lacks the function, or cannot answer this request.
    Unanswerable,
}

/// Calls a function that the members serve, at the leader.
pub(crate) async fn call_leader<Req: Sent, Res: Sent>(
    core: &MemberState,
    name: &str,
    request: Req,
    limit: Duration,
) -> Result<Res, RelayError> {
    let seen = core.conditions().subscribe();
    let leader = seen.borrow().leader.filter(|leader| *leader != core.local());
    let Some(leader) = leader else { return Err(unavailable().await) };

    let id = function_id(&core.config().id, name);
    let caller = core.results().relay.caller(core.config(), core.discovery(), id);
    let call = Box::pin(caller.call(leader, request, limit));

    let error = match select(call, pin!(leader_changed(seen, leader))).await {
        Either::Left((Ok(response), _)) => return Ok(response),
        Either::Left((Err(error), _)) => ClientError::from(error),
        Either::Right(_) => ClientError::Offline,
    };
    Err(relay_error(core, name, leader, error).await)
}

async fn leader_changed(mut seen: watch::Receiver<MemberCondition>, leader: PeerId) {
    let _ = seen.wait_for(|seen| seen.leader != Some(leader)).await;
}

async fn relay_error(
    core: &MemberState,
    name: &str,
    leader: PeerId,
    error: ClientError,
) -> RelayError {
    let is_final = match error {
        ClientError::Unanswerable(_) | ClientError::Encoding(_) => true,
        // A leader that has just stopped lacks all functions.
        ClientError::NotServed if name != CALLS => match core.node() {
            Some(node) => {
                node.read_index().await.is_some()
                    && node.current_view().leader.is_some_and(|member| member.is_of(&leader))
            }
            None => false,
        },
        _ => false,
    };
    if is_final { RelayError::Unanswerable } else { unavailable().await }
}

async fn unavailable() -> RelayError {
    sleep(RETRY_PAUSE).await;
    RelayError::Unavailable
}

/// Serves [`ClientRequest::Probe`].
pub(super) async fn probe(core: &MemberState, term: Term) -> Option<ClientResponse> {
    if core.is_observer() {
        return None;
    }
    let node = core.node()?;
    let mut seen = core.conditions().subscribe();
    let leader = node.current_view().leader?;
    core.bond_with(&leader)?;

    // A new caller does not know the members yet, and would fail the first request that follows.
    let id = function_id(&core.config().id, CALLS);
    core.results().relay.caller::<Bytes, Bytes>(core.config(), core.discovery(), id);

    tokio::select! {
        biased;
        _ = seen.wait_for(|seen| seen.term != term) => None,
        index = node.read_index() => index.map(|_| ClientResponse::Reached),
    }
}

/// Serves [`ClientRequest::Forward`].
pub(super) async fn forward(
    core: &MemberState,
    client: PeerId,
    request: Bytes,
) -> Result<ClientResponse, GroupRequestError> {
    let limit = core.limit().max(SLOW_COMMIT).saturating_add(transmission_limit(request.len()));
    let tickets = core.discovery().tickets_to_relay(client);
    exchange(core, &ClientRequest::Forwarded { client, request, tickets }, limit).await
}

async fn exchange(
    core: &MemberState,
    request: &ClientRequest,
    limit: Duration,
) -> Result<ClientResponse, GroupRequestError> {
    let request = schema::encode(request).or(Err(RequestRefusal::Malformed))?;
    // The leader may have logged it, so none of these is a refusal.
    let response: Bytes =
        call_leader(core, CALLS, request, limit).await.map_err(|error| match error {
            RelayError::Unavailable => GroupRequestError::NO_LEADER,
            RelayError::Unanswerable => GroupRequestError::Unavailable("the leader cannot answer"),
        })?;
    decode_message(&response).or(Err(GroupRequestError::BAD_RESPONSE))
}

/// Completes this node's calls whose responses the apply task has withheld. It runs until it is cancelled.
pub(crate) async fn relay_responses(core: Arc<MemberState>) {
    let mut withheld = core.results().relay.withheld.subscribe();
    loop {
        let first = core.queue().lowest();
        let calls = *withheld.borrow_and_update();
        match calls {
            Some((session, last)) if core.queue().session() == Some(session) && first <= last => {
                Box::pin(complete(&core, session, first, last)).await;
                if core.queue().lowest() == first {
                    sleep(RETRY_PAUSE).await;
                }
            }
            // `core` holds the sender.
            _ => _ = withheld.changed().await,
        }
    }
}

async fn complete(core: &MemberState, session: SessionId, first: u64, last: u64) -> Option<()> {
    let node = core.node()?;
    let request = RecallRequest {
        incarnation: node.incarnation(),
        index: core.applied().index(),
        session,
        first,
        last,
    };

    let outcomes = if core.serves(Access::OwnResults) {
        match recall(core, core.local(), request).await {
            Ok(outcomes) => outcomes,
            Err(error) => {
                tracing::debug!(%error, "this node's responses cannot be recalled");
                return None;
            }
        }
    } else {
        match exchange(core, &ClientRequest::Recall(request), core.limit()).await {
            Ok(ClientResponse::Recalled(outcomes)) => outcomes,
            response => {
                tracing::debug!(?response, "the leader has not sent this node's responses");
                return None;
            }
        }
    };

    node.inspect(move |applier: &ReplicaApplier| applier.complete(outcomes)).await
}

/// Returns the kept outcomes of a peer's calls. Fails unless they are the acknowledged ones.
pub(super) async fn recall(
    core: &MemberState,
    owner: PeerId,
    request: RecallRequest,
) -> Result<Vec<ApplyOutcome>, GroupRequestError> {
    let RecallRequest { incarnation, index, session, first, last } = request;
    let node = core.node().filter(|node| node.incarnation() == incarnation);
    let node = node.ok_or(GroupRequestError::NOT_SERVING)?;

    let mut applied = node.applied_watch();
    let reached = applied.wait_for(|applied| applied.cursor.index() >= index);
    match tokio::time::timeout(core.limit(), reached).await {
        Ok(Ok(_)) => {}
        Ok(Err(_)) => return Err(GroupRequestError::STOPPED),
        Err(_) => return Err(GroupRequestError::NOT_CURRENT),
    }

    let mut outcomes = node
        .inspect(move |applier: &ReplicaApplier| applier.recall(session, owner))
        .await
        .ok_or(GroupRequestError::STOPPED)?
        .ok_or(GroupRequestError::Unavailable(
            "this member has no exact responses of that session",
        ))?;

    // Responses that are no longer kept share one outcome, which may lie beyond `last`.
    outcomes.retain(|outcome| {
        first <= outcome.sequence && (outcome.sequence <= last || outcome.index.is_zero())
    });
    Ok(outcomes)
}
