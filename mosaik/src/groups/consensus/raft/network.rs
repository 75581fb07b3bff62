//! Sends openraft's requests through the wire.
//!
//! Openraft logs a warning for each failed request, and keeps retrying a member that has left. So
//! failures are reported to it in other forms. A vote request or heartbeat is refused with a vote
//! lower than any leader's, which has no effect. An append stream ends without a response, and is
//! reopened after a pause.

use std::{future::Future, sync::Arc, time::Duration};

use futures::{FutureExt, Stream, StreamExt, stream};
use openraft::{
    LogIdOptionExt, OptionalSend, RPCTypes, RaftNetworkFactory,
    base::{BoxFuture, BoxStream},
    errors::{NetworkError, ReplicationClosed, StreamingError, Timeout, Unreachable},
    network::{
        Backoff, NetBackoff, NetSnapshot, NetStreamAppend, NetTransferLeader, NetVote, RPCOption,
    },
    raft::{
        AppendError, SnapshotResponse, TransferLeaderError, TransferLeaderRequest,
        TransferLeaderResponse, VoteRequest, VoteResponse,
    },
};
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use super::{
    contact::{Contact, Heartbeat},
    follower::vote_alone,
    limits::{RaftLimits, SYNC_LIMIT, Timing},
    log::{RaftLog, content_len},
    messages::{Address, RaftRequest, RaftResponse, SnapshotHeader, decode, encode},
    replication::{AppendStream, Replication, ReplicationContext},
    responses::{ResponseValidator, malformed},
    snapshot::{RaftSnapshot, SnapshotBody},
    type_config::{AppendRequest, AppendResult, LeaderId, RpcError, Types, Vote},
    view::RaftView,
    votes::{VoteRequests, VoteStage},
    wire::{Wire, WireError},
};
use crate::{
    groups::types::ids::{IncarnationId, MemberId},
    util::{backoff, sync::Mutex},
};

/// Returns the delays between attempts to reach a member. They double from half a heartbeat
/// interval up to the longest election timeout.
fn backoff(timing: &Timing) -> Backoff {
    Backoff::new(backoff::Backoff::new(timing.heartbeat / 2, timing.election_max))
}

/// Sends a Raft node's requests to the other members.
pub(super) struct RaftSender {
    pub(super) me: MemberId,
    pub(super) incarnation: IncarnationId,
    pub(super) timing: Timing,
    pub(super) limits: RaftLimits,
    pub(super) wire: Arc<dyn Wire>,
    pub(super) log: RaftLog,
    pub(super) contact: Arc<Contact>,
    pub(super) view: watch::Receiver<RaftView>,
    pub(super) votes: VoteRequests,
    pub(super) stopped: CancellationToken,
}

impl RaftSender {
    fn client(self: &Arc<Self>, to: MemberId, heartbeats: bool) -> Client {
        Client {
            network: self.clone(),
            address: Address { incarnation: self.incarnation, to },
            heartbeats,
            has_probed: false,
            lane: Mutex::new(None),
        }
    }

    pub(super) async fn request(
        &self,
        to: MemberId,
        request: RaftRequest,
        limit: Duration,
    ) -> Result<RaftResponse, WireError> {
        let request = encode(&(Address { incarnation: self.incarnation, to }, request));
        decode(&self.wire.request(to, request, limit).await?).map_err(|_| malformed())
    }

    /// Asks a member to confirm this leader's vote.
    pub(super) async fn heartbeat(
        &self,
        to: MemberId,
        vote: Vote,
        limit: Duration,
    ) -> Result<AppendResult, WireError> {
        let sent = Instant::now();
        let has_quorum = self.contact.heartbeat(&self.view.borrow(), sent).has_quorum;
        let answer = self
            .request(to, RaftRequest::Heartbeat { vote: (&vote).into(), has_quorum }, limit)
            .await?;

        let result = ResponseValidator { me: self.me, member: to, vote }.heartbeat(answer)?;
        if result.is_ok() {
            self.contact.answered(
                to,
                Heartbeat { term: vote.leader_id.term, has_quorum },
                Some(sent),
            );
        }
        Ok(result)
    }
}

impl RaftNetworkFactory<Types> for Arc<RaftSender> {
    type Network = Client;

    async fn new_client(&mut self, target: MemberId, _node: &()) -> Client {
        self.client(target, false)
    }

    async fn new_heartbeat_client(&mut self, target: MemberId, _node: &()) -> Client {
        self.client(target, true)
    }
}

/// The size of a first append from which a leader asks what the member has already.
const PROBE_BYTES: usize = 16 * 1024;
/// The distances from the commit index at which it asks, in entries.
const PROBES: [u64; 3] = [0, 64, 1024];

/// Sends openraft's requests to one member.
pub(super) struct Client {
    network: Arc<RaftSender>,
    address: Address,
    /// Openraft uses this client only for heartbeats, which it sends on demand.
    heartbeats: bool,
    /// True once [`Client::find_match`] has asked the member.
    has_probed: bool,
    /// An idle stream of appends. The lock only makes the client `Sync`.
    lane: Mutex<Option<AppendStream>>,
}

impl Client {
    fn exchange(&self, vote: Vote) -> ResponseValidator {
        ResponseValidator { me: self.network.me, member: self.address.to, vote }
    }

    fn failed(&self, what: &str, error: &WireError) {
        tracing::debug!(to = %self.address.to, %error, "{what} has failed");
    }

    /// Returns a vote lower than any leader's.
    fn no_vote(&self) -> Vote {
        Vote { leader_id: LeaderId { term: 0, voted_for: self.network.me }, committed: false }
    }

    async fn heartbeat(&self, request: AppendRequest, limit: Duration) -> AppendResult {
        let to = self.address.to;
        let vote = request.vote;
        // The last shared heartbeat stands in for a request, so reads must not rely on this result.
        let answer = match self.network.contact.is_following(vote.leader_id.term, &to) {
            true => Ok(Ok(None)),
            false => self.network.heartbeat(to, vote, limit).await,
        };
        match answer {
            // Openraft no longer tracks a member that was removed meanwhile.
            Ok(Ok(_)) if !self.network.view.borrow().members.contains(&self.address.to) => {
                Err(AppendError::HigherVote(self.no_vote()))
            }
            Ok(result) => result,
            Err(error) => {
                self.failed("a heartbeat", &error);
                Err(AppendError::HigherVote(self.no_vote()))
            }
        }
    }

    fn refusal(&self) -> VoteResponse<Types> {
        VoteResponse::new(self.no_vote(), None, false)
    }

    async fn request_vote(&self, request: RaftRequest, vote: Vote) -> Option<VoteResponse<Types>> {
        let limit = SYNC_LIMIT.max(self.network.timing.election_min);
        let answer = self.network.request(self.address.to, request, limit).await;
        let answer = answer.and_then(|answer| self.exchange(vote).vote(answer));
        answer.inspect_err(|error| self.failed("a request for a vote", error)).ok()
    }

    async fn request_pre_vote(&self, request: VoteRequest<Types>) -> Option<VoteResponse<Types>> {
        let RaftSender { votes, wire, log, contact, .. } = &*self.network;
        let to = self.address.to;
        let before = log.vote();
        let started = Instant::now();
        if votes.granted_at(to, request.vote).is_some_and(|at| !contact.has_leader_since(at)) {
            return Some(VoteResponse::new(self.no_vote(), None, true));
        }
        let _queued = votes.begin(to, VoteStage::Queued)?;

        let is_needed = || log.vote() == before && !contact.has_leader_since(started);
        let send = async {
            if !is_needed() || log.has_just_voted() || votes.awaits(to, VoteStage::Vote) {
                return Err(());
            }
            let _sent = votes.begin(to, VoteStage::PreVote);
            self.request_vote(RaftRequest::PreVote((&request).into()), request.vote).await.ok_or(())
        };

        let Some(pacer) = wire.pacer(to) else {
            let response = send.await.ok()?;
            return is_needed().then_some(response);
        };
        let Ok(Ok(response)) = timeout(2 * SYNC_LIMIT, pacer.run(send)).await else { return None };
        if !is_needed() {
            return None;
        }

        if response.vote_granted {
            votes.record_grant(to, request.vote);
        }
        Some(response)
    }

    /// Returns the idle append stream of the last session, or opens a new one.
    async fn lane(&mut self, limit: Duration) -> Result<AppendStream, WireError> {
        let kept = self.lane.get_mut().take();
        if let Some(lane) = kept {
            return Ok(lane);
        }
        let (sink, source) = self.network.wire.open_append(self.address.to, limit).await?;
        Ok(AppendStream::new(sink, source, self.address))
    }

    fn session(&self, vote: Vote) -> ReplicationContext {
        // The member or its link may be slow, and each repetition adds to their load.
        let follower = self.network.contact.follower(vote.leader_id.term, &self.address.to);
        let extra = if follower.has_timed_out || self.network.log.is_on_disk() {
            SYNC_LIMIT
        } else {
            Duration::ZERO
        };
        ReplicationContext {
            exchange: self.exchange(vote),
            log: self.network.log.clone(),
            contact: self.network.contact.clone(),
            most_in_flight: self.network.limits.appends_in_flight.max(1),
            limit: self.network.timing.append_limit() + extra,
        }
    }

    /// Returns true for a mere commit index to a member whose snapshot is due. Openraft would neither send the
    /// snapshot nor purge the log until that slow member has responded.
    fn delays_snapshot(&self, request: &AppendRequest) -> bool {
        let follower = self.network.contact.follower(request.vote.leader_id.term, &self.address.to);
        let last = follower.matched.max(follower.snapshot);
        request.entries.is_empty()
            && last.is_some()
            && self.network.log.has_given_up(last)
            && !self.network.log.is_lost_after(request.prev_log_id.index())
    }

    /// Lets the member acknowledge an entry near the commit index, by appends without entries.
    ///
    /// If the member lacks a new leader's last entry, openraft goes back to the middle of the log, and would send
    /// its whole second half before it commits anything. [`Replication`] leaves out what is acknowledged.
    async fn find_match(&mut self, first: &AppendRequest) -> Option<()> {
        let network = self.network.clone();
        let vote = first.vote;
        let is_known =
            network.contact.follower(vote.leader_id.term, &self.address.to).matched.is_some();
        let is_small = || first.entries.iter().map(content_len).sum::<usize>() < PROBE_BYTES;
        if is_known || is_small() || std::mem::replace(&mut self.has_probed, true) {
            return None;
        }

        let committed = network.log.committed_id()?.index;
        for distance in PROBES {
            let previous = network.log.id_at(committed.checked_sub(distance)?)?;
            if Some(previous) <= first.prev_log_id {
                return None;
            }
            let probe = AppendRequest { prev_log_id: Some(previous), ..vote_alone(vote) };

            let session = self.session(vote);
            let lane = self.lane(session.limit).await.ok()?;
            let slot = self.lane.get_mut();
            let responses: Vec<_> =
                Replication::new(stream::iter([probe]), lane, slot, session).collect().await;
            if !matches!(responses[..], [Ok(Err(AppendError::Conflict { .. }))]) {
                break;
            }
        }
        Some(())
    }

    /// Returns an append with the commit index, after a pause, if the last stream broke and the member
    /// has the whole log. Openraft sends each commit index once, and it may have been lost.
    async fn lost_commit(&mut self) -> Option<AppendRequest> {
        let idle = self.lane.get_mut();
        if let Some(stream) = idle {
            stream.ended().await;
            *idle = None;
        }

        let network = &self.network;
        let log = &self.network.log;
        sleep(network.timing.heartbeat).await;
        let vote =
            log.vote().filter(|vote| vote.committed && vote.leader_id.voted_for == network.me)?;
        let matched = network.contact.follower(vote.leader_id.term, &self.address.to).matched?;
        if Some(matched) != log.last_entry() {
            return None;
        }
        let prev_log_id = Some(log.id_at(matched)?);

        Some(AppendRequest {
            vote,
            prev_log_id,
            entries: Vec::new(),
            leader_commit: log.committed_id(),
        })
    }
}

fn rpc_error(
    error: WireError,
    action: RPCTypes,
    id: MemberId,
    target: MemberId,
    timeout: Duration,
) -> RpcError {
    match error {
        WireError::Unreachable(why) => Unreachable::from_string(why).into(),
        WireError::Broken(why) => NetworkError::from_string(why).into(),
        WireError::Timeout => Timeout { action, id, target, timeout }.into(),
    }
}

impl NetBackoff<Types> for Client {
    fn backoff(&self) -> Option<Backoff> {
        Some(backoff(&self.network.timing))
    }
}

impl NetStreamAppend<Types> for Client {
    fn stream_append<'s, S>(
        &'s mut self,
        mut input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Result<AppendResult, RpcError>>, RpcError>>
    where
        S: Stream<Item = AppendRequest> + OptionalSend + Unpin + 'static,
    {
        Box::pin(async move {
            if self.heartbeats {
                let client = &*self;
                let limit = option.hard_ttl();
                // Openraft waits for the response stream to end, which it does with the requests.
                let answers = input.then(move |request| client.heartbeat(request, limit).map(Ok));
                let answers: BoxStream<'s, _> = Box::pin(answers);
                return Ok(answers);
            }

            let none = || -> BoxStream<'s, _> { Box::pin(stream::empty()) };
            let first = tokio::select! {
                biased;
                first = input.next() => first,
                Some(commit) = self.lost_commit() => Some(commit),
            };
            let Some(first) = first.filter(|request| !self.delays_snapshot(request)) else {
                return Ok(none());
            };

            let me = self.network.me;
            let to = self.address.to;
            let limit = self.network.timing.append_limit();
            let error =
                move |error: WireError| rpc_error(error, RPCTypes::AppendEntries, me, to, limit);

            // Openraft waits for a session that it has closed, which would keep a stopped member's log open.
            let stopped = self.network.stopped.clone();
            let opening = Box::pin(async {
                self.find_match(&first).await;
                self.lane(limit).await
            });
            let Some(opened) = stopped.run_until_cancelled(opening).await else {
                return Ok(none());
            };
            let lane = match opened {
                Ok(lane) => lane,
                Err(lost)
                    if !first.entries.is_empty()
                        && self.network.log.has_given_up(first.prev_log_id.index()) =>
                {
                    return Err(error(lost));
                }
                Err(lost) => {
                    self.failed("opening a stream of appends", &lost);
                    return Ok(none());
                }
            };

            let session = self.session(first.vote);
            let input = stream::iter([first]).chain(input);
            let slot = self.lane.get_mut();
            let answers =
                Replication::new(input, lane, slot, session).take_until(stopped.cancelled_owned());
            let answers: BoxStream<'s, _> =
                Box::pin(answers.map(move |answer| answer.map_err(error)));
            Ok(answers)
        })
    }
}

impl NetVote<Types> for Client {
    async fn vote(
        &mut self,
        rpc: VoteRequest<Types>,
        _: RPCOption,
    ) -> Result<VoteResponse<Types>, RpcError> {
        let _sent = self.network.votes.begin(self.address.to, VoteStage::Vote);
        let response = self.request_vote(RaftRequest::Vote((&rpc).into()), rpc.vote).await;
        Ok(response.unwrap_or_else(|| self.refusal()))
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<Types>,
        _: RPCOption,
    ) -> Result<VoteResponse<Types>, RpcError> {
        Ok(self.request_pre_vote(rpc).await.unwrap_or_else(|| self.refusal()))
    }
}

impl NetTransferLeader<Types> for Client {
    async fn transfer_leader(
        &mut self,
        req: TransferLeaderRequest<Types>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<Types>, RpcError> {
        match self
            .network
            .request(self.address.to, RaftRequest::Transfer((&req).into()), option.hard_ttl())
            .await
        {
            Ok(RaftResponse::Transfer(answer)) => return Ok(answer.into()),
            Ok(_) => self.failed("transferring leadership", &malformed()),
            Err(error) => self.failed("transferring leadership", &error),
        }
        let expected = req.last_log_id().copied();
        Ok(Err(TransferLeaderError::LogNotFlushed { expected, actual: None }))
    }
}

impl NetSnapshot<Types> for Client {
    type SnapshotData = SnapshotBody;

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: RaftSnapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let head = SnapshotHeader::new(self.address, &vote, &snapshot);
        let RaftSnapshot { meta, snapshot: body } = snapshot;
        let limit = option.hard_ttl();
        let exchange = self.exchange(vote);
        let last = meta.last_log_id;
        let contact = self.network.contact.clone();
        let term = vote.leader_id.term;
        let to = self.address.to;

        contact.update(term, to, |follower| follower.snapshot = last.map(|id| id.index));
        let on_sent =
            move |bytes| contact.update(term, to, |follower| follower.received += bytes as u64);
        let sent =
            self.network.wire.snapshot(to, encode(&head), body.bytes, limit, Box::new(on_sent));

        let answered = async {
            let response = decode(&sent.await?).map_err(|_| malformed())?;
            let answer = exchange.snapshot(response)?;
            if let Some(last) = last
                && answer.vote.leader_id == vote.leader_id
            {
                self.network.contact.stored(term, to, last.index, None);
            }
            Ok(answer)
        };

        tokio::select! {
            closed = cancel => Err(StreamingError::Closed(closed)),
            answer = answered => answer.map_err(|error: WireError| {
                rpc_error(error, RPCTypes::InstallSnapshot, self.network.me, self.address.to, limit).into()
            }),
        }
    }
}
