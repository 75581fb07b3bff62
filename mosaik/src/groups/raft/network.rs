//! The sending side: openraft's requests through the wire.
//!
//! Openraft warns of every request that has failed, which with a member that has left is five times a
//! second. What a failure means to it is said in other ways instead: a vote and a heartbeat are refused
//! by a vote that is lower than any leader's, which has no effect; a stream of appends ends without an
//! answer, and is opened again after a pause.

use std::{
    collections::BTreeSet,
    future::Future,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use futures::{FutureExt, Stream, StreamExt, stream};
use openraft::{
    OptionalSend, RPCTypes, RaftNetworkFactory,
    base::{BoxFuture, BoxStream},
    errors::{NetworkError, ReplicationClosed, StreamingError, Timeout, Unreachable},
    network::{
        Backoff, NetBackoff, NetSnapshot, NetStreamAppend, NetTransferLeader, NetVote, RPCOption,
    },
    raft::{
        SnapshotResponse, StreamAppendError, TransferLeaderError, TransferLeaderRequest,
        TransferLeaderResponse, VoteRequest, VoteResponse,
    },
};

use tokio::{sync::watch, time::Instant};

use super::{
    answers::{Exchange, malformed},
    contact::{Contact, Heartbeat},
    limits::{Limits, Timing},
    log::MemoryLog,
    messages::{Address, Answer, Request, SnapshotHead, WireMembership, decode, encode},
    replication::{Lane, Replication, Session},
    snapshot::{Body, Snapshot},
    type_config::{AppendRequest, AppendResult, LeaderId, RpcError, Types, Vote},
    view::RaftView,
    wire::{Wire, WireError},
};
use crate::groups::member::{IncarnationId, MemberId};

/// How long to wait before each further attempt with a member that is unreachable: from half a
/// heartbeat up to the longest election time.
fn backoff(timing: &Timing) -> Backoff {
    let most = timing.election_max;
    let first = timing.heartbeat / 2;
    Backoff::new(std::iter::successors(Some(first), move |last| Some((*last * 2).min(most))))
}

/// Openraft warns when it has waited for so long: whoever answers to it is a little earlier.
fn answered_within(option: &RPCOption) -> Duration {
    option.hard_ttl() * 15 / 16
}

/// Sends a Raft node's requests to the other members.
pub(super) struct Network {
    pub(super) me: MemberId,
    pub(super) incarnation: IncarnationId,
    pub(super) timing: Timing,
    pub(super) limits: Limits,
    pub(super) wire: Arc<dyn Wire>,
    pub(super) log: MemoryLog,
    pub(super) contact: Arc<Contact>,
    pub(super) view: watch::Receiver<RaftView>,
    /// The members whose responses to a pre-vote are outstanding.
    pub(super) pre_votes: Mutex<BTreeSet<MemberId>>,
}

impl Network {
    fn client(self: &Arc<Self>, to: MemberId, heartbeats: bool) -> Client {
        Client {
            network: self.clone(),
            address: Address { incarnation: self.incarnation, to },
            heartbeats,
            lane: Mutex::new(None),
        }
    }

    pub(super) async fn request(
        &self,
        to: MemberId,
        request: Request,
        limit: Duration,
    ) -> Result<Answer, WireError> {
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
            .request(to, Request::Heartbeat { vote: (&vote).into(), has_quorum }, limit)
            .await?;
        let result = Exchange { me: self.me, member: to, vote }.heartbeat(answer)?;
        if result.is_ok() {
            self.contact.answered(
                to,
                Heartbeat { term: vote.leader_id.term, has_quorum },
                Some(sent),
            );
        }
        Ok(result)
    }

    fn pre_votes(&self) -> MutexGuard<'_, BTreeSet<MemberId>> {
        self.pre_votes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn awaits_pre_vote(&self, member: &MemberId) -> bool {
        self.pre_votes().contains(member)
    }
}

impl RaftNetworkFactory<Types> for Arc<Network> {
    type Network = Client;

    async fn new_client(&mut self, target: MemberId, _node: &()) -> Client {
        self.client(target, false)
    }

    async fn new_heartbeat_client(&mut self, target: MemberId, _node: &()) -> Client {
        self.client(target, true)
    }
}

/// Sends openraft's requests to one member.
pub(super) struct Client {
    network: Arc<Network>,
    address: Address,
    /// Its appends are heartbeats.
    heartbeats: bool,
    /// An idle stream of appends. The lock only makes the client `Sync`.
    lane: Mutex<Option<Lane>>,
}

impl Client {
    fn exchange(&self, vote: Vote) -> Exchange {
        Exchange { me: self.network.me, member: self.address.to, vote }
    }

    fn failed(&self, what: &str, error: &WireError) {
        tracing::debug!(to = %self.address.to, %error, "{what} has failed");
    }

    /// Lower than that of any leader.
    fn no_vote(&self) -> Vote {
        Vote { leader_id: LeaderId { term: 0, voted_for: self.network.me }, committed: false }
    }

    async fn heartbeat(&self, request: AppendRequest, limit: Duration) -> AppendResult {
        let (to, vote) = (self.address.to, request.vote);
        // The shared heartbeat has asked already. Reads must therefore not rely on this answer.
        let answer = match self.network.contact.is_following(vote.leader_id.term, &to) {
            true => Ok(Ok(None)),
            false => self.network.heartbeat(to, vote, limit).await,
        };
        match answer {
            // Openraft knows nothing any more of a member that was taken out meanwhile.
            Ok(Ok(_)) if !self.network.view.borrow().members.contains(&self.address.to) => {
                Err(StreamAppendError::HigherVote(self.no_vote()))
            }
            Ok(result) => result,
            Err(error) => {
                self.failed("a heartbeat", &error);
                Err(StreamAppendError::HigherVote(self.no_vote()))
            }
        }
    }

    async fn ask_for_vote(
        &self,
        request: Request,
        vote: Vote,
        option: &RPCOption,
    ) -> VoteResponse<Types> {
        let answer = self.network.request(self.address.to, request, answered_within(option)).await;
        let answer = answer.and_then(|answer| self.exchange(vote).vote(answer));
        answer.unwrap_or_else(|error| {
            self.failed("a request for a vote", &error);
            VoteResponse::new(self.no_vote(), None, false)
        })
    }

    /// The stream that the last session left, or a new one.
    async fn lane(&mut self, limit: Duration) -> Result<Lane, WireError> {
        let kept = self.lane.get_mut().unwrap_or_else(PoisonError::into_inner).take();
        if let Some(lane) = kept {
            return Ok(lane);
        }
        let (sink, source) = self.network.wire.open_append(self.address.to, limit).await?;
        Ok(Lane::new(sink, source, self.address))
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
                let limit = answered_within(&option);
                // Openraft waits for the end of the answers: they end with the requests.
                let answers = input.then(move |request| client.heartbeat(request, limit).map(Ok));
                let answers: BoxStream<'s, _> = Box::pin(answers);
                return Ok(answers);
            }
            let none = || -> BoxStream<'s, _> { Box::pin(stream::empty()) };
            // Openraft waits within the requests before it tries somebody again who could not be
            // reached: without the first there is nothing to open a lane for.
            let Some(first) = input.next().await else { return Ok(none()) };
            let (me, to, limit) =
                (self.network.me, self.address.to, self.network.timing.append_limit());
            let error =
                move |error: WireError| rpc_error(error, RPCTypes::AppendEntries, me, to, limit);
            let lane = match self.lane(limit).await {
                Ok(lane) => lane,
                Err(lost) if self.network.log.has_given_up(first.prev_log_id) => {
                    return Err(error(lost));
                }
                Err(lost) => {
                    self.failed("opening a stream of appends", &lost);
                    return Ok(none());
                }
            };
            let session = Session {
                exchange: self.exchange(first.vote),
                log: self.network.log.clone(),
                contact: self.network.contact.clone(),
                most_in_flight: self.network.limits.appends_in_flight.max(1),
                limit,
            };
            let input = stream::iter([first]).chain(input);
            let slot = self.lane.get_mut().unwrap_or_else(PoisonError::into_inner);
            let answers = Replication::new(input, lane, slot, session);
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
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RpcError> {
        Ok(self.ask_for_vote(Request::Vote((&rpc).into()), rpc.vote, &option).await)
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RpcError> {
        self.network.pre_votes().insert(self.address.to);
        let response = self.ask_for_vote(Request::PreVote((&rpc).into()), rpc.vote, &option).await;
        self.network.pre_votes().remove(&self.address.to);
        Ok(response)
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
            .request(self.address.to, Request::Transfer((&req).into()), answered_within(&option))
            .await
        {
            Ok(Answer::Transfer(answer)) => return Ok(answer.into()),
            Ok(_) => self.failed("handing over", &malformed()),
            Err(error) => self.failed("handing over", &error),
        }
        let expected = req.last_log_id().copied();
        Ok(Err(TransferLeaderError::LogNotFlushed { expected, actual: None }))
    }
}

impl NetSnapshot<Types> for Client {
    type SnapshotData = Body;

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let Snapshot { meta, snapshot: body } = snapshot;
        let head = SnapshotHead {
            address: self.address,
            vote: (&vote).into(),
            last: meta.last_log_id.map(Into::into),
            membership_at: meta.last_membership.log_id().map(Into::into),
            membership: WireMembership::from(meta.last_membership.membership()),
            index: body.index,
            hash: body.hash,
            len: body.bytes.len() as u64,
        };
        let limit = option.hard_ttl();
        let (exchange, last) = (self.exchange(vote), meta.last_log_id);
        let sent = self.network.wire.snapshot(self.address.to, encode(&head), body.bytes, limit);
        let answered = async {
            let told = decode(&sent.await?).map_err(|_| malformed())?;
            let answer = exchange.snapshot(told)?;
            if let Some(last) = last.filter(|_| answer.vote.leader_id == vote.leader_id) {
                self.network.contact.stored(vote.leader_id.term, self.address.to, last.index, None);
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
