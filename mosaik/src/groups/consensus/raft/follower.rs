//! The follower's end of an append stream. One future passes requests to openraft as they arrive,
//! and sends the responses in the same order.

use std::{
    collections::VecDeque,
    future::poll_fn,
    sync::atomic::Ordering,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use futures::{FutureExt, SinkExt, future::BoxFuture};
use tokio::sync::watch;

use super::{
    admission::{AppendAdmission, AppendValidator},
    append::decode_append,
    errors::RaftServeError,
    log::content_len,
    messages::{WireAppendResponse, WireVote, encode},
    node::RaftNode,
    type_config::{AppendRequest, AppendResult, Vote},
    view::RaftView,
    wire::{MessageSink, MessageSource},
};
use crate::groups::types::ids::MemberId;

/// The most requests of one stream that wait for openraft, and the most bytes of their entries. At either limit,
/// the stream is not read. A write to the disk holds a second copy of those bytes.
const MAX_PENDING: usize = 64;
const MAX_PENDING_BYTES: usize = 8 << 20;

/// An append that was submitted to openraft.
struct SubmittedAppend {
    leader: MemberId,
    bytes: usize,
    /// The append contradicts committed entries, so only its vote was submitted.
    is_impossible: bool,
    response: BoxFuture<'static, Result<AppendResult, RaftServeError>>,
}

impl SubmittedAppend {
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Result<AppendResult, RaftServeError>> {
        let response = ready!(self.response.as_mut().poll(cx))?;
        if response.is_ok() && self.is_impossible {
            return Poll::Ready(Err(RaftServeError::Malformed));
        }
        Poll::Ready(Ok(response))
    }
}

/// The member that sends the appends, and the view that its votes are checked against.
pub(super) struct AppendOrigin {
    pub(super) member: MemberId,
    pub(super) view: watch::Receiver<RaftView>,
}

impl AppendOrigin {
    fn decode(&self, message: Bytes) -> Result<AppendRequest, RaftServeError> {
        let request = decode_append(message)?;
        WireVote::from(&request.vote).check_leader(&self.member, self.view.borrow().term)?;
        Ok(request)
    }
}

/// Serves one append stream.
pub(super) struct AppendReceiver {
    node: RaftNode,
    source: MessageSource,
    sender: AppendOrigin,
    validator: AppendValidator,
    /// A request that must wait until all earlier ones are answered.
    waiting: Option<AppendRequest>,
    /// Set once no more requests are read; holds the error that ended the stream, if any.
    ended: Option<Result<(), RaftServeError>>,
    pending: VecDeque<SubmittedAppend>,
}

impl AppendReceiver {
    pub(super) fn new(node: RaftNode, source: MessageSource, sender: AppendOrigin) -> Self {
        let validator = AppendValidator::new(node.log().clone());
        let pending = VecDeque::new();
        Self { node, source, sender, validator, waiting: None, ended: None, pending }
    }

    /// Answers until the requests end, or one is refused.
    pub(super) async fn serve(mut self, sink: &mut MessageSink) -> Result<(), RaftServeError> {
        while let Some(answer) = self.next().await {
            let mut refused = feed(sink, answer?).await?;
            // Other responses that are ready share the flush.
            while !refused && let Some(Some(answer)) = self.next().now_or_never() {
                refused = feed(sink, answer?).await?;
            }

            sink.flush().await?;
            if refused {
                return Ok(());
            }
        }
        self.ended.unwrap_or(Ok(()))
    }

    async fn next(&mut self) -> Option<Result<AppendResult, RaftServeError>> {
        poll_fn(|cx| self.poll_next(cx)).await
    }

    fn poll_next(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<AppendResult, RaftServeError>>> {
        self.take_requests(cx);
        match self.pending.front_mut() {
            None if self.ended.is_some() => Poll::Ready(None),
            None => Poll::Pending,
            Some(first) => {
                let leader = first.leader;
                let answer = ready!(first.poll(cx));
                self.pending.pop_front();
                if matches!(answer, Ok(Ok(_))) {
                    self.node.contact().record_leader_contact(leader);
                }
                Poll::Ready(Some(answer))
            }
        }
    }

    fn has_room(&self) -> bool {
        self.pending.len() < MAX_PENDING
            && self.pending.iter().map(|append| append.bytes).sum::<usize>() < MAX_PENDING_BYTES
    }

    fn take_requests(&mut self, cx: &mut Context<'_>) {
        while self.ended.is_none() && self.has_room() {
            if let Some(request) = self.waiting.take() {
                self.admit(request, cx);
                if self.waiting.is_some() {
                    return;
                }
                continue;
            }

            match self.source.as_mut().poll_next(cx) {
                Poll::Pending => return,
                Poll::Ready(None) => self.ended = Some(Ok(())),
                Poll::Ready(Some(Err(error))) => self.ended = Some(Err(error.into())),
                Poll::Ready(Some(Ok(message))) => match self.sender.decode(message) {
                    Ok(request) => self.waiting = Some(request),
                    Err(error) => self.ended = Some(Err(error)),
                },
            }
        }
    }

    /// Submits a request, or lets it wait.
    fn admit(&mut self, mut request: AppendRequest, cx: &mut Context<'_>) {
        if self.node.holds().commit_term.load(Ordering::SeqCst) == request.vote.leader_id.term {
            request.leader_commit = None;
        }
        match self.validator.admit(&mut request, self.pending.is_empty()) {
            AppendAdmission::Admitted => self.submit(request, false, cx),
            AppendAdmission::Later => self.waiting = Some(request),
            AppendAdmission::Impossible => self.submit(vote_alone(request.vote), true, cx),
        }
    }

    /// Submits a request. The first poll enqueues it in openraft, which keeps the stream's order.
    fn submit(&mut self, request: AppendRequest, is_impossible: bool, cx: &mut Context<'_>) {
        let leader = request.vote.leader_id.voted_for;
        let bytes = request.entries.iter().map(content_len).sum();
        let node = self.node.clone();
        let response =
            async move { Ok(node.call_infallible(node.raft().append_entries(request)).await?) };
        let mut response: BoxFuture<'static, _> = response.boxed();
        let response = match response.as_mut().poll(cx) {
            Poll::Ready(response) => std::future::ready(response).boxed(),
            Poll::Pending => response,
        };
        self.pending.push_back(SubmittedAppend { leader, bytes, is_impossible, response });
    }
}

/// Returns an append that carries only the leader's vote.
pub(super) fn vote_alone(vote: Vote) -> AppendRequest {
    AppendRequest { vote, prev_log_id: None, entries: Vec::new(), leader_commit: None }
}

/// Buffers a response. Returns true for a refusal, which is the last response of a stream.
async fn feed(sink: &mut MessageSink, answer: AppendResult) -> Result<bool, RaftServeError> {
    let refused = answer.is_err();
    sink.feed(encode(&WireAppendResponse::from(answer))).await?;
    Ok(refused)
}
