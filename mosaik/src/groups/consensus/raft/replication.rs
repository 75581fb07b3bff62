//! The leader's end of an append stream. One future, in openraft's replication task, pipelines the
//! requests and reads the responses in the same order.

use std::{
    collections::VecDeque,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::Bytes;
use futures::{Future, Stream, StreamExt};
use openraft::LogIdOptionExt;
use tokio::time::{Instant, Sleep};

use super::{
    append::encode_append,
    commit_delay::CommitDelay,
    contact::Contact,
    limits::transmission_limit,
    log::RaftLog,
    messages::{Address, decode, encode},
    responses::{InFlightAppend, ResponseValidator, malformed},
    type_config::{AppendRequest, AppendResult},
    wire::{MessageSink, MessageSource, WireError},
};

/// An open stream of appends.
pub(super) struct AppendStream {
    sink: MessageSink,
    source: MessageSource,
    /// The encoded address of the recipient, sent before the first append.
    greeting: Option<Bytes>,
}

impl AppendStream {
    pub(super) fn new(sink: MessageSink, source: MessageSource, address: Address) -> Self {
        Self { sink, source, greeting: Some(encode(&address)) }
    }

    /// Waits until an idle stream is no longer usable. Cancel safe.
    pub(super) async fn ended(&mut self) {
        self.source.next().await;
    }
}

/// The context and the limits of one replication session.
pub(super) struct ReplicationContext {
    pub(super) exchange: ResponseValidator,
    pub(super) log: RaftLog,
    pub(super) contact: Arc<Contact>,
    pub(super) most_in_flight: usize,
    /// The timeout of the oldest request, without its transmission time.
    pub(super) limit: Duration,
}

/// One replication session of openraft. It ends without a response when its append stream breaks.
pub(super) struct Replication<'s, S> {
    /// `None` after the last request.
    input: Option<S>,
    /// `None` once the session has ended.
    lane: Option<AppendStream>,
    /// Keeps the stream for the next session once all requests are answered.
    slot: &'s mut Option<AppendStream>,
    session: ReplicationContext,
    /// The appends that await responses, oldest first.
    in_flight: VecDeque<InFlightAppend>,
    unflushed: bool,
    delay: CommitDelay,
    /// An append without entries that `delay` holds back.
    held: Option<AppendRequest>,
    /// The time of the last response, or of the first request since the stream was idle.
    progress: Instant,
    /// The log is not kept for this member any more: it needs the snapshot.
    is_given_up: bool,
    timer: Option<Pin<Box<Sleep>>>,
    #[cfg(any(test, feature = "faults"))]
    early: super::early_ack::EarlyAcknowledger,
}

impl<'s, S> Replication<'s, S>
where
    S: Stream<Item = AppendRequest> + Unpin,
{
    pub(super) fn new(
        input: S,
        lane: AppendStream,
        slot: &'s mut Option<AppendStream>,
        session: ReplicationContext,
    ) -> Self {
        Self {
            input: Some(input),
            lane: Some(lane),
            slot,
            session,
            in_flight: VecDeque::new(),
            unflushed: false,
            delay: CommitDelay::default(),
            held: None,
            progress: Instant::now(),
            is_given_up: false,
            timer: None,
            #[cfg(any(test, feature = "faults"))]
            early: super::early_ack::EarlyAcknowledger::default(),
        }
    }

    /// Writes requests while the stream takes them.
    fn poll_send(&mut self, cx: &mut Context<'_>) -> Result<(), WireError> {
        while self.in_flight.len() < self.session.most_in_flight {
            let Some(lane) = self.lane.as_mut() else { break };
            if lane.sink.as_mut().poll_ready(cx)?.is_pending() {
                break;
            }
            if let Some(greeting) = lane.greeting.take() {
                lane.sink.as_mut().start_send(greeting)?;
                continue;
            }
            let Some(request) = self.next_request(cx) else { break };
            self.send(request)?;
        }

        if self.unflushed
            && let Some(lane) = self.lane.as_mut()
        {
            self.unflushed = lane.sink.as_mut().poll_flush(cx)?.is_pending();
        }
        Ok(())
    }

    /// Returns the next request that is due. A held one is dropped when another follows: that has
    /// the commit index too, and openraft takes its response for both.
    fn next_request(&mut self, cx: &mut Context<'_>) -> Option<AppendRequest> {
        let ReplicationContext { contact, exchange, .. } = &self.session;
        let requested =
            || contact.follower(exchange.vote.leader_id.term, &exchange.member).requested;

        while let Poll::Ready(request) = self.input.as_mut()?.poll_next_unpin(cx) {
            let Some(request) = request else {
                self.input = None;
                return self.held.take();
            };
            let holds = self.delay.holds(request.entries.is_empty(), Instant::now(), requested);
            self.held = Some(request);
            if !holds {
                return self.held.take();
            }
        }

        self.held.take_if(|_| self.delay.poll_due(cx).is_ready())
    }

    fn send(&mut self, mut request: AppendRequest) -> Result<(), WireError> {
        let Some(lane) = self.lane.as_mut() else { return Ok(()) };
        if self.session.log.is_lost_after(request.prev_log_id.map(|id| id.index)) {
            self.is_given_up = true;
            return Err(WireError::Broken("an entry that the member needs is damaged".into()));
        }

        // Entries that the member has acknowledged are not sent again; the response is the same.
        let ReplicationContext { contact, exchange, .. } = &self.session;
        let matched = contact.follower(exchange.vote.leader_id.term, &exchange.member).matched;
        let known = request.entries.partition_point(|entry| Some(entry.log_id.index) <= matched);
        if let Some(last) = request.entries.drain(..known).next_back() {
            request.prev_log_id = Some(last.log_id);
        }

        let request = &request;
        // Before the member can act on it: a read here must not get an earlier index.
        self.session.log.commit(request.leader_commit);
        let encoded = encode_append(request);
        let sent = InFlightAppend::new(request, encoded.len());
        #[cfg(any(test, feature = "faults"))]
        self.early.sent(request);

        if self.in_flight.is_empty() {
            self.progress = sent.at;
        }
        self.in_flight.push_back(sent);
        self.unflushed = true;
        lane.sink.as_mut().start_send(encoded)
    }

    fn poll_answer(&mut self, cx: &mut Context<'_>) -> Poll<Result<AppendResult, WireError>> {
        let Some(lane) = self.lane.as_mut() else { return Poll::Pending };
        let message = ready!(lane.source.as_mut().poll_next(cx));
        Poll::Ready(match message {
            Some(Ok(message)) => self.take_answer(&message),
            Some(Err(error)) => Err(error),
            None => Err(WireError::Broken("the stream of appends has ended".into())),
        })
    }

    fn take_answer(&mut self, message: &[u8]) -> Result<AppendResult, WireError> {
        let answer = decode(message).map_err(|_| malformed())?;
        let sent = self.in_flight.pop_front().ok_or_else(malformed)?;
        self.progress = Instant::now();

        let ReplicationContext { exchange, contact, log, .. } = &self.session;
        let result = exchange.append(&sent, answer, contact)?;
        self.is_given_up = sent.is_given_up(log)
            && result.as_ref().is_ok_and(|last| log.has_given_up(last.index()));
        Ok(result)
    }

    /// Is ready when the oldest request has timed out. The timer is reset only when it expires.
    fn poll_late(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let Some(oldest) = self.in_flight.front() else { return Poll::Pending };
        let limit = self.session.limit + transmission_limit(oldest.bytes);
        loop {
            let deadline = self.progress + limit;
            let timer = match &mut self.timer {
                Some(timer) => timer,
                none => none.insert(Box::pin(tokio::time::sleep_until(deadline))),
            };
            ready!(timer.as_mut().poll(cx));
            if Instant::now() >= deadline {
                return Poll::Ready(());
            }
            timer.as_mut().reset(deadline);
        }
    }

    /// Ends the session. Returns the error only if the member needs the snapshot, since an error
    /// makes openraft reconsider what to send. Otherwise openraft resumes where it was.
    fn fail(&mut self, error: WireError) -> Poll<Option<Result<AppendResult, WireError>>> {
        self.lane = None;
        self.input = None;
        if self.is_given_up || self.in_flight.iter().any(|sent| sent.is_given_up(&self.session.log))
        {
            return Poll::Ready(Some(Err(error)));
        }
        tracing::debug!(to = %self.session.exchange.member, %error, "a stream of appends has ended");
        Poll::Ready(None)
    }
}

impl<S> Stream for Replication<'_, S>
where
    S: Stream<Item = AppendRequest> + Unpin,
{
    type Item = Result<AppendResult, WireError>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = self.get_mut();
        if this.lane.is_none() {
            return Poll::Ready(None);
        }
        if this.is_given_up {
            return this.fail(WireError::Broken("the member is too slow for the log".into()));
        }

        if let Err(error) = this.poll_send(cx) {
            return this.fail(error);
        }
        #[cfg(any(test, feature = "faults"))]
        if let Some(answer) = this.early.answer() {
            return Poll::Ready(Some(Ok(answer)));
        }

        if this.input.is_none() && this.in_flight.is_empty() {
            *this.slot = this.lane.take();
            return Poll::Ready(None);
        }

        match this.poll_answer(cx) {
            #[cfg(any(test, feature = "faults"))]
            Poll::Ready(Ok(answer)) if this.early.is_late(&answer) => {
                cx.waker().wake_by_ref();
                return Poll::Pending;
            }
            Poll::Ready(Ok(answer)) => {
                if answer.is_err() {
                    // The follower ends the stream after a refusal.
                    this.lane = None;
                    this.input = None;
                }
                return Poll::Ready(Some(Ok(answer)));
            }
            Poll::Ready(Err(error)) => return this.fail(error),
            Poll::Pending => {}
        }

        match this.poll_late(cx) {
            Poll::Ready(()) => {
                let ReplicationContext { contact, exchange, .. } = &this.session;
                contact.update(exchange.vote.leader_id.term, exchange.member, |follower| {
                    follower.has_timed_out = true
                });
                this.fail(WireError::Timeout)
            }
            Poll::Pending => Poll::Pending,
        }
    }
}
