//! Requests between members: each is one exchange on a stream of its own.

use std::{pin::pin, sync::Weak, time::Duration};

use bytes::Bytes;
use futures::{FutureExt, StreamExt};
use tokio::time::Instant;

use super::{
    bond::{BondHandle, BondState},
    group::BondGroup,
    protocol::{RequestHeader, RequestKind, encode},
    registry::BondRegistryState,
};
use crate::{
    groups::{
        MAX_TRANSFER_BYTES,
        consensus::raft::{RaftServeError, SYNC_LIMIT, WireError, transmission_limit},
        types::config::MAX_COMMAND_BYTES,
    },
    system::tasks::timeout,
    transport::{
        CloseReason, Exchange, Link, MessageError, ReceiveLimits, RecvStream, RequestError,
        SendStream, StreamKind, decode_message,
    },
    util::blob::Blob,
};

/// The permits for the requests of one member; a request that finds too few is refused.
pub(super) const PERMITS: usize = 64;
/// The permits that a request for the handler takes, since it may be large. Others take one.
const MEMBER_PERMITS: u32 = 10;
/// The longest pause of a sender, and the longest time to produce a response. Beyond it the request
/// is refused.
const STALL: Duration = Duration::from_secs(10);
/// The time that the sender waits for a delivered snapshot to be installed; then it times out.
const INSTALL_TIMEOUT: Duration = Duration::from_secs(60);
/// The size of the parts of a snapshot; each must be sent in time.
const PART_BYTES: usize = 64 * 1024;
const HEADER: ReceiveLimits = ReceiveLimits { bytes: 64, time: STALL };
const SHORT: ReceiveLimits = ReceiveLimits { bytes: 64 * 1024, time: STALL };
/// The largest request for the handler: one call and its envelope. A larger one is refused.
const MEMBER_BYTES: usize = MAX_COMMAND_BYTES + 1024 * 1024;

impl From<RequestError> for WireError {
    fn from(error: RequestError) -> Self {
        match error {
            RequestError::TimedOut => Self::Timeout,
            RequestError::Message(_) | RequestError::NoResponse => Self::Broken(error.to_string()),
            _ => Self::Unreachable(error.to_string()),
        }
    }
}

/// Runs one step of an exchange, which ends with the bond or after `limit`.
async fn step<T>(
    state: &BondState,
    limit: Duration,
    step: impl Future<Output = Result<T, RequestError>>,
) -> Result<T, WireError> {
    match timeout(limit, pin!(state.ended.run_until_cancelled(step))).await {
        Ok(Some(result)) => Ok(result?),
        Ok(None) => Err(WireError::Broken("the bond has ended".into())),
        Err(_) => Err(WireError::Timeout),
    }
}

/// Sends a request, and returns the response.
pub(super) async fn send(
    state: &BondState,
    kind: RequestKind,
    request: Bytes,
    limit: Duration,
) -> Result<Bytes, WireError> {
    let header = encode(&RequestHeader { bond: state.their_number, kind });
    state.traffic.sent.add(request.len());
    let exchange = pin!(state.link.short_request(StreamKind::Group, Some(&header), request));
    let response = step(state, limit, exchange).await?;
    state.traffic.received.add(response.len());
    Ok(response)
}

/// Sends a snapshot, and returns the response. `progress` limits each step, not the whole.
pub(super) async fn send_snapshot(
    state: &BondState,
    head: Bytes,
    body: Blob,
    progress: Duration,
    on_sent: impl Fn(usize),
) -> Result<Bytes, WireError> {
    let kind = RequestKind::Snapshot { length: body.len() as u64 };
    let header = encode(&RequestHeader { bond: state.their_number, kind });
    let request = state.link.send_request(StreamKind::Group, Some(&header), head);
    let mut exchange = step(state, progress, request).await?;
    let mut parts = step(state, progress, exchange.send_stream()).await?;
    exchange.release_quota();

    state.traffic.sent.add(body.len());
    let mut chunks = body.stream(0).in_chunks(PART_BYTES);
    while let Some(part) = step(state, progress, chunks.next().map(Ok)).await? {
        let part = part.map_err(|error| WireError::Broken(error.to_string()))?;
        let length = part.len();
        step(state, progress, parts.push(part)).await?;
        on_sent(length);
    }
    step(state, progress, parts.flush()).await?;
    parts.finish();

    let response =
        step(state, progress.max(INSTALL_TIMEOUT), exchange.receive(SHORT.bytes)).await?;
    exchange.conclude();
    Ok(response.ok_or(RequestError::NoResponse)?)
}

/// The reason why a member's request gets no response.
#[derive(Debug, thiserror::Error)]
enum BondServeError {
    #[error(transparent)]
    Request(#[from] RequestError),
    #[error(transparent)]
    Snapshot(#[from] WireError),
    #[error(transparent)]
    Raft(#[from] RaftServeError),
    #[error("the member has too many requests under way")]
    Busy,
    #[error("it has not been served in time")]
    Timeout,
    #[error("this member does not take it now")]
    Declined,
}

/// Serves one request of a peer. All refusals look the same from outside.
pub(super) async fn serve(
    shared: Weak<BondRegistryState>,
    link: Link,
    send: SendStream,
    recv: RecvStream,
) {
    let peer = link.peer();
    let mut exchange = Exchange::new(StreamKind::Group, link, (send, recv));
    let response = async {
        let Ok(Some(header)) = exchange.receive_within(HEADER).await else { return None };
        let RequestHeader { bond, kind } = decode_message(&header).ok()?;
        let group = shared.upgrade()?.numbered(bond, &peer)?;
        let bond = group.bond(&peer)?;

        let response = pin!(respond(&group, &bond, kind, &mut exchange));
        let response = bond.state().ended.run_until_cancelled(response).await?;
        let response = response.inspect_err(|error| log_failure(&group, &bond, error)).ok()?;
        group.traffic.sent.add(response.len());
        Some(response)
    };

    let response = response.await.ok_or(CloseReason::GroupRefused);
    // If the response is lost, the peer's request times out.
    let _ = exchange.respond(response, Instant::now() + STALL).await;
}

fn log_failure(group: &BondGroup, bond: &BondHandle, error: &BondServeError) {
    let group = group.id.fmt_short();
    let peer = bond.peer();
    if matches!(
        error,
        BondServeError::Request(RequestError::Message(
            MessageError::TooLarge { .. } | MessageError::Malformed
        ))
    ) {
        bond.state().violation.call_once(|| {
            tracing::warn!(
                %group,
                peer = %peer.fmt_short(),
                %error,
                "a member has sent a malformed or oversized request; run the same release of \
                 mosaik and the same types on both nodes"
            );
        });
    } else {
        tracing::debug!(%group, peer = %peer.fmt_short(), %error, "a member's request gets no response");
    }
}

async fn respond(
    group: &BondGroup,
    bond: &BondHandle,
    kind: RequestKind,
    exchange: &mut Exchange,
) -> Result<Bytes, BondServeError> {
    use BondServeError::{Busy, Declined, Timeout};
    let (permits, limits) = match kind {
        RequestKind::Member => (
            MEMBER_PERMITS,
            ReceiveLimits { bytes: MEMBER_BYTES, time: transmission_limit(MEMBER_BYTES) },
        ),
        RequestKind::Raft | RequestKind::Snapshot { .. } => (1, SHORT),
    };
    let _permits = bond.state().permits.try_acquire_many(permits).or(Err(Busy))?;

    let request = exchange
        .receive_within(limits)
        .await?
        .ok_or(RequestError::Message(MessageError::Truncated))?;
    group.traffic.received.add(request.len());
    let _lasting = exchange.accept_lasting().ok_or(Busy)?;

    match kind {
        RequestKind::Raft => {
            let node = group.served().ok_or(Declined)?;
            let mut response = Box::pin(node.answer(bond.member(), request));
            Ok(timeout(SYNC_LIMIT, response.as_mut()).await.or(Err(Timeout))??)
        }
        RequestKind::Member => {
            let response = pin!((group.handler)(bond.member(), request));
            timeout(STALL, response).await.or(Err(Timeout))?.ok_or(Declined)
        }
        RequestKind::Snapshot { length } => {
            Box::pin(receive_snapshot(group, bond, request, length, exchange)).await
        }
    }
}

/// Reads a snapshot only from the leader, and one at a time: a new one cancels the one before.
async fn receive_snapshot(
    group: &BondGroup,
    bond: &BondHandle,
    head: Bytes,
    length: u64,
    exchange: &mut Exchange,
) -> Result<Bytes, BondServeError> {
    let state = bond.state();
    let served = group.served().ok_or(BondServeError::Declined)?;
    if length > MAX_TRANSFER_BYTES {
        return Err(BondServeError::Declined);
    }
    served.admits(bond.member(), &head, length)?;

    let replaced = state.ended.child_token();
    if let Some(earlier) = state.snapshot.lock().replace(replaced.clone()) {
        earlier.cancel();
    }

    let receive = async {
        let mut parts = step(state, STALL, exchange.receive_stream(PART_BYTES)).await?;
        let mut body = served.snapshot_spool(&head)?;
        let mut received = 0;
        while let Some(part) = step(state, STALL, parts.next_bytes()).await? {
            received += part.len();
            if part.is_empty() || received as u64 > length {
                return Err(RequestError::Message(MessageError::Malformed).into());
            }
            if let Err(error) = body.write(&part).await {
                return Err(served.fail_by_disk(error).await.into());
            }
        }
        group.traffic.received.add(received);
        Ok(served.install(head, body).await?)
    };
    replaced.run_until_cancelled(receive).await.ok_or(BondServeError::Declined)?
}
