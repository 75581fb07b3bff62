//! Serves the Raft requests of other members.

use bytes::Bytes;
use futures::{SinkExt, StreamExt};
use openraft::raft::{AppendError, TransferLeaderRequest, VoteResponse};
use tokio::time::Instant;

use super::{
    contact::Heartbeat,
    errors::RaftServeError,
    follower::{AppendOrigin, AppendReceiver, vote_alone},
    fresh::CommitHold,
    log::LogMatch,
    messages::{
        Address, RaftRequest, RaftResponse, SnapshotHeader, WireAppendResponse, WireVote,
        WireVoteRequest, decode, encode,
    },
    node::RaftNode,
    snapshot::{RaftSnapshot, SnapshotBody},
    type_config::{AppendRequest, EntryId, Types, Vote},
    view::RaftView,
    votes::VoteStage,
    wire::{MessageSink, MessageSource, WireError},
};
use crate::{
    groups::{
        storage::{Spool, SpoolPurpose},
        types::{error::storage::StorageError, ids::MemberId, index::Term},
    },
    util::blob::Blob,
};

/// A snapshot up to this size is hashed in the receiving task, a larger one on a blocking thread.
const VERIFIED_INLINE: usize = 64 << 10;

impl From<WireError> for RaftServeError {
    fn from(_: WireError) -> Self {
        Self::Broken
    }
}

impl RaftNode {
    /// Responds to a request sent by [`Wire::request`](super::Wire::request).
    pub(crate) async fn answer(
        &self,
        from: MemberId,
        request: Bytes,
    ) -> Result<Bytes, RaftServeError> {
        let (address, request): (Address, RaftRequest) = decode(&request)?;
        self.check(&address)?;
        request.check(&from, self.view().borrow().term)?;

        let answer = match request {
            RaftRequest::Heartbeat { vote, has_quorum } => {
                RaftResponse::Heartbeat(self.heartbeat(vote, has_quorum).await?)
            }
            RaftRequest::ReadIndex { vote, reader } => {
                self.requested_by(reader);
                RaftResponse::ReadIndex(self.confirmed_index(vote.into(), reader).await)
            }
            RaftRequest::Vote(request) => {
                RaftResponse::Vote((&self.vote(request, true).await?).into())
            }
            RaftRequest::PreVote(request) => {
                RaftResponse::Vote((&self.vote(request, false).await?).into())
            }
            RaftRequest::Transfer(transfer) => {
                let transfer = TransferLeaderRequest::<Types>::from(transfer);
                let answer =
                    self.call_infallible(self.raft().handle_transfer_leader(transfer)).await?;
                RaftResponse::Transfer(answer.into())
            }
        };
        Ok(encode(&answer))
    }

    async fn heartbeat(
        &self,
        vote: WireVote,
        has_quorum: bool,
    ) -> Result<WireAppendResponse, RaftServeError> {
        let heartbeat = Heartbeat { term: vote.term(), has_quorum };
        if !self.accept_heartbeat(vote.leader(), heartbeat, Instant::now()) {
            let response =
                self.call_infallible(self.raft().append_entries(vote_alone(vote.into())));
            if let Err(AppendError::HigherVote(higher)) = response.await? {
                return Ok(WireAppendResponse::HigherVote((&higher).into()));
            }
            if has_quorum {
                self.contact().record_leader_contact(vote.leader());
            }
        }
        Ok(WireAppendResponse::Matching(None))
    }

    /// Responds to a vote request if `is_binding`, and otherwise to a pre-vote request.
    async fn vote(
        &self,
        request: WireVoteRequest,
        is_binding: bool,
    ) -> Result<VoteResponse<Types>, RaftServeError> {
        let request = request.into_request(self.log().vote());
        let candidate = request.vote.leader_id.voted_for;
        let last = self.log().last_entry().and_then(|index| self.log().id_at(index));

        // Two members that ask each other at once would split the vote: the smaller id goes on.
        let is_outranked = !is_binding
            && self.me() < candidate
            && request.last_log_id <= last
            && self.network().votes.awaits(candidate, VoteStage::PreVote);
        let is_admitted = request.leadership_transfer_from.is_some()
            || !is_outranked
                && self.contact().admits_vote(&self.current_view(), candidate, is_binding);

        Ok(match self.log().vote() {
            Some(vote) if !is_admitted => VoteResponse::new(vote, last, false),
            _ if is_binding => self.call_infallible(self.raft().vote(request)).await?,
            _ => {
                let mut response = self.call_infallible(self.raft().pre_vote(request)).await?;
                // Afterwards, since the request may have waited for that sync.
                response.vote_granted &= !self.log().has_just_voted();
                response
            }
        })
    }

    /// Serves a stream of appends, as [`Wire::open_append`](super::Wire::open_append) opens one,
    /// until the leader ends it or has lost its leadership. Dropping the future ends it as well.
    pub(crate) async fn serve_append(
        &self,
        from: MemberId,
        source: MessageSource,
        sink: MessageSink,
    ) -> Result<(), RaftServeError> {
        let served = self.tasks().token().run_until_cancelled(self.follow(from, source, sink));
        served.await.unwrap_or(Err(RaftServeError::Gone))
    }

    async fn follow(
        &self,
        from: MemberId,
        mut source: MessageSource,
        mut sink: MessageSink,
    ) -> Result<(), RaftServeError> {
        let greeting = source.next().await.ok_or(RaftServeError::Broken)??;
        self.check(&decode(&greeting)?)?;
        let sender = AppendOrigin { member: from, view: self.view() };
        AppendReceiver::new(self.clone(), source, sender).serve(&mut sink).await?;
        sink.close().await?;
        Ok(())
    }

    /// Checks a snapshot's header; call it before reading the body. The snapshot must be for this
    /// node, and from the leader of a term that is not known to be over.
    pub(crate) fn admits(
        &self,
        from: MemberId,
        head: &[u8],
        length: u64,
    ) -> Result<(), RaftServeError> {
        let head: SnapshotHeader = decode(head)?;
        self.check(&head.address)?;
        let last = head.meta()?.last_log_id;
        head.vote.check(&from, self.view().borrow().term)?;
        if head.len != length || head.vote.leader() != from {
            return Err(RaftServeError::Malformed);
        }

        let RaftView { term: Term(term), leader, .. } = *self.current_view();
        let is_over = head.vote.term() < term
            || head.vote.term() == term && leader.is_some_and(|leader| leader != from);
        if is_over {
            return Err(RaftServeError::Gone);
        }

        let limit = self.network().limits.sent_snapshot;
        if length > limit {
            tracing::warn!(
                bytes = length,
                limit,
                "the leader's snapshot is too large for this member, which cannot catch up; raise `state_limit` here"
            );
            return Err(RaftServeError::Malformed);
        }

        self.check_snapshot_position(last)
    }

    /// Checks that a snapshot that ends at `last` does not contradict committed entries.
    fn check_snapshot_position(&self, last: Option<EntryId>) -> Result<(), RaftServeError> {
        match self.log().compare(last, &[]) {
            LogMatch::Impossible => Err(RaftServeError::Malformed),
            LogMatch::Fits | LogMatch::Replaces | LogMatch::Apart => Ok(()),
        }
    }

    /// Returns the destination for the body of a snapshot that this node admits.
    pub(crate) fn snapshot_spool(&self, head: &[u8]) -> Result<Spool, RaftServeError> {
        let head: SnapshotHeader = decode(head)?;
        Ok(self.log().spool(SpoolPurpose::Snapshot(Some(head.hash))))
    }

    /// Stops the node, whose disk has refused a snapshot that it needs. Its member then reports the error.
    pub(crate) async fn fail_by_disk(&self, error: StorageError) -> RaftServeError {
        let failed = self.raft().with_state_machine(|machine| {
            machine.fail_by_disk(error);
            Box::pin(std::future::ready(()))
        });
        // It may have stopped already.
        let _ = self.call(failed).await;
        RaftServeError::Gone
    }

    /// Verifies and installs a snapshot sent by [`Wire::snapshot`](super::Wire::snapshot).
    pub(crate) async fn install(&self, head: Bytes, body: Spool) -> Result<Bytes, RaftServeError> {
        let head: SnapshotHeader = decode(&head)?;
        self.check(&head.address)?;
        let meta = head.meta()?;
        let body = match body.finish().await {
            Ok(body) => body,
            Err(error) => return Err(self.fail_by_disk(error).await),
        };
        if head.len != body.len() as u64 || self.hash(body.clone()).await != Some(head.hash) {
            return Err(RaftServeError::Malformed);
        }

        // Once this vote is accepted, no earlier leader can commit entries on this member.
        let vote = head.vote.into();
        let answer = self.call_infallible(self.raft().append_entries(vote_alone(vote))).await?;
        if let Err(AppendError::HigherVote(higher)) = answer {
            return Ok(encode(&WireVote::from(&higher)));
        }
        self.check_snapshot_position(meta.last_log_id)?;

        let body = SnapshotBody { bytes: body, hash: head.hash, index: head.index };
        let snapshot = RaftSnapshot { meta, snapshot: body };
        if let Some(last) = snapshot.meta.last_log_id {
            if self.log().id_at(last.index) == Some(last) {
                let vote = Box::pin(self.install_within_log(vote, last, snapshot)).await?;
                return Ok(encode(&WireVote::from(&vote)));
            }
            // The log is purged up to an entry that it does not hold, so it needs the command index.
            self.log().record_snapshot_end(last.index, head.index);
        }

        let answer =
            self.call_infallible(self.raft().install_full_snapshot(vote, snapshot)).await?;
        Ok(encode(&WireVote::from(&answer.vote)))
    }

    /// Commits the log up to a snapshot's `last` entry, and replaces the state there. Openraft ignores
    /// a snapshot that ends at or before its commit index. Returns this member's vote.
    async fn install_within_log(
        &self,
        vote: Vote,
        last: EntryId,
        snapshot: RaftSnapshot,
    ) -> Result<Vote, RaftServeError> {
        let kept = self.raft().with_state_machine(|machine| {
            machine.replace_later(snapshot);
            Box::pin(async {})
        });
        self.call_infallible(kept).await?;
        CommitHold::release(self);

        let commit = AppendRequest {
            prev_log_id: Some(last),
            leader_commit: Some(last),
            ..vote_alone(vote)
        };
        match self.call_infallible(self.raft().append_entries(commit)).await? {
            Err(AppendError::HigherVote(higher)) => Ok(higher),
            Ok(_) => {
                self.wait_applied(last.index).await?;
                Ok(vote)
            }
            _ => Err(RaftServeError::Malformed),
        }
    }

    async fn hash(&self, body: Blob) -> Option<[u8; 32]> {
        if body.len() <= VERIFIED_INLINE {
            return Some(body.hash());
        }
        self.tasks().blocking("raft-verify", move || body.hash()).await
    }

    fn check(&self, address: &Address) -> Result<(), RaftServeError> {
        if *address == self.address() { Ok(()) } else { Err(RaftServeError::Gone) }
    }
}
