//! A reader's side: chooses the member that it tails, and sends requests to it.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures::future::select_ok;
use tokio::time::{Instant, sleep_until, timeout};

use super::protocol::{TAIL, TailEnvelope, TailRequest, TailResponse};
use crate::{
    functions::{Functions, PeerCaller},
    groups::{
        MemberState,
        compat::FeatureLevel,
        consensus::raft::LogMark,
        member::{founding::SeenFounding, served_readers::WAIT},
        services::clients::{ClientConnection, ClientError, ClientHealth, MemberContact, exchange},
    },
    id::PeerId,
    util::backoff::Backoff,
};

/// The least time between two requests for new entries, so that a busy log arrives in batches.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// The first pause after a failure, and the longest.
const RETRY_PAUSES: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(2));
/// The time for a member to respond to a greeting in the first round. It doubles with each round.
const GREETING_LIMIT: Duration = Duration::from_millis(250);

/// The most greetings that a reader sends at once, beside the first.
const MAX_GREETINGS: usize = 15;

/// The member that a reader tails. Members are greeted one at a time while they respond, since readers are many.
pub(super) struct TailSource {
    connection: ClientConnection,
    caller: PeerCaller<Bytes, Bytes, ()>,
    member: Option<PeerId>,
    /// Set while that member leads: the time of the next attempt to find another.
    move_at: Option<Instant>,
    /// The members that were greeted in this round.
    greeted: Vec<PeerId>,
    /// The number of greetings since the last response. Crashed observers stay in the catalog for minutes,
    /// so as many more are sent at once.
    unanswered: usize,
    greeting_limit: Backoff,
    backoff: Backoff,
    /// The earliest time of the next request.
    next_at: Instant,
    /// The time that a response may take beyond [`WAIT`]. It doubles whenever it does not suffice.
    patience: Backoff,
    /// The time at which the source of the last page was current.
    pub(super) current_at: Option<Instant>,
}

impl TailSource {
    pub(super) fn new(member: &MemberState, functions: &Functions) -> Self {
        let core = member.caller();
        let founding = member.service::<Arc<SeenFounding>>().clone();
        let health = ClientHealth::new(core.clone(), None);
        let connection = ClientConnection::new(
            core.clone(),
            functions,
            Some(core.config().key),
            founding,
            health,
        );
        Self {
            caller: connection.caller(TAIL),
            connection,
            member: None,
            move_at: None,
            greeted: Vec::new(),
            unanswered: 0,
            greeting_limit: Backoff::new(GREETING_LIMIT, WAIT),
            backoff: Backoff::new(RETRY_PAUSES.0, RETRY_PAUSES.1),
            next_at: Instant::now(),
            patience: Backoff::new(core.config().consensus().lease(), Duration::MAX),
            current_at: None,
        }
    }

    /// Makes one attempt.
    pub(super) async fn request(
        &mut self,
        request: &TailRequest,
        mark: Option<LogMark>,
    ) -> Result<TailResponse, ClientError> {
        if self.next_at > Instant::now() {
            sleep_until(self.next_at).await;
        }
        let member = self.member().await?;

        let request = &TailEnvelope {
            request: request.clone(),
            reads_hashed_keys: true,
            mark,
            level: Some(FeatureLevel::CURRENT),
        };

        let started = Instant::now();
        let limit = WAIT + self.patience.peek();
        let response = tokio::select! {
            response = exchange(&self.caller, member, request, limit) => response,
            () = self.connection.members.lost(member) => Err(ClientError::NoMembers),
        };
        if started.elapsed() >= limit {
            self.patience.pause();
        }

        // The member may have gone on to another founding since its greeting.
        if let Ok(TailResponse::Start(start)) = &response
            && self.connection.greet(member).await?.status.incarnation != start.next.incarnation
        {
            return Err(ClientError::Offline);
        }

        if let Ok(TailResponse::Entries { page, leader, timing, .. }) = &response {
            self.current_at = timing.and_then(|timing| timing.current_at(started));
            self.move_at = (*leader == member).then(|| self.move_at.unwrap_or(started));
            self.backoff.reset();
            if page.is_last {
                self.patience.reset();
                self.next_at = started + POLL_INTERVAL;
            }
        }
        response
    }

    /// Delays the next request, for longer each time.
    pub(super) fn pause(&mut self) {
        let pause = self.connection.core.random().jittered(self.backoff.pause(), 0.5);
        self.next_at = Instant::now() + pause;
    }

    /// Sends the next request to another member, after a pause.
    pub(super) fn replace(&mut self) {
        self.member = None;
        self.pause();
    }

    async fn member(&mut self) -> Result<PeerId, ClientError> {
        let member = match self.member {
            Some(member) => member,
            None => loop {
                match self.greet_next().await {
                    Err(ClientError::Unreachable(_)) => {}
                    greeted => break greeted?,
                }
            },
        };
        if self.move_at.is_none_or(|at| at > Instant::now()) {
            return Ok(member);
        }

        // The reader gets no entries while it waits for a member that may be dead.
        self.move_at = Some(Instant::now() + 5 * self.greeting_limit.peek());
        Ok(self.greet_next().await.unwrap_or(member))
    }

    /// Greets the next members of the round, and makes the first that responds the source if it can serve.
    async fn greet_next(&mut self) -> Result<PeerId, ClientError> {
        let first = self.greeted.len();
        while self.greeted.len() <= first + self.unanswered
            && let Some(peer) = self.connection.members.choose(&self.greeted)
        {
            self.greeted.push(peer);
        }
        if self.greeted.len() == first {
            self.greeted = Vec::from_iter(self.member);
            self.greeting_limit.pause();
            return Err(ClientError::NoMembers);
        }

        let peers = &self.greeted[first..];
        let greetings = select_ok(peers.iter().map(|peer| Box::pin(self.connection.greet(*peer))));
        let greeted = match timeout(self.greeting_limit.peek(), greetings).await {
            Ok(greeted) => greeted.map(|(contact, _)| contact),
            Err(elapsed) => Err(ClientError::Unreachable(elapsed.to_string())),
        };
        self.unanswered = match greeted {
            Err(ClientError::Unreachable(_)) => MAX_GREETINGS.min(self.unanswered + peers.len()),
            _ => 0,
        };

        let MemberContact { peer, status, .. } = greeted?;
        if !status.can_read {
            return Err(ClientError::Offline);
        }

        self.greeting_limit.reset();
        self.member = Some(peer);
        self.move_at = (status.leader == peer).then(Instant::now);
        Ok(peer)
    }
}
