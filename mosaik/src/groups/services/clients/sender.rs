//! Moves a client's calls from its queue to the leader, and their outcomes back.
//!
//! The client opens its session at its first call, and the sender is silent while it has no call.

use std::{mem::DropGuard, ops::ControlFlow, sync::Arc, time::Duration};

use tokio::time::{Instant, sleep};

use super::{
    connection::{ClientConnection, ClientError, MemberContact, RETRY_PAUSE, malformed},
    format::ClientFormat,
    health::ClientHealth,
    protocol::{ClientRequest, ClientResponse, ReadFloor, session_id},
    route,
};
use crate::{
    functions::Functions,
    groups::{
        Access, CallOutcome, GroupCaller, GroupKey, RequestRefusal,
        commands::proposer::expire_calls,
        consensus::raft::transmission_limit,
        member::{
            calls::{Batch, BatchSender, SLOW_COMMIT, send_batches},
            condition::Presence,
        },
        replica::{
            format::{FormatId, ResponseTranslation},
            state::{ApplyOutcome, ApplyOutcomeKind, MAX_RESPONSES},
        },
        types::{ids::IncarnationId, index::Index},
    },
    schema,
    util::{backoff::pause_after, sync::Mutex},
};

/// After this time without a request, the client greets the leader before it sends a call. So a call
/// never goes to a group that has been founded anew meanwhile, which would leave its outcome in doubt.
const IDLE: Duration = Duration::from_secs(2);
/// The time for which a follower passes calls on. Then the client tries the leader again.
const DETOUR: Duration = Duration::from_secs(10);
/// The number of formats in which the client can still read a response.
const KEPT_FORMATS: usize = 3;

/// The value shared by a client's handles. Dropping it ends the client, unless it has calls to
/// [`flush`].
pub(crate) struct ClientHandle {
    pub(crate) connection: Arc<ClientConnection>,
}

impl Drop for ClientHandle {
    fn drop(&mut self) {
        let core = &self.connection.core;
        if !core.shutdown().has_started() || core.queue().is_empty() {
            core.tasks().cancel();
        }
    }
}

/// Waits for the outstanding calls, as long as one call would at most.
pub(crate) async fn flush(core: Arc<GroupCaller>) {
    let deadline = Instant::now() + core.limit();
    while let calls @ 1.. = core.queue().unrepeated() {
        let deadline = core.queue().extend_deadline(deadline, core.limit());
        if Instant::now() >= deadline.min(core.shutdown().leave_by()) {
            let config = core.config();
            tracing::warn!(group = %config.id.fmt_short(), calls, "{} has not responded to this node's last commands, which may be lost; \
                await writes before you drop their handle, and stop clients before members", config.title.name);
            return;
        }
        sleep(RETRY_PAUSE).await;
    }
}

/// Starts a client. Without a key, it relies on its tickets.
pub(crate) fn start(
    core: Arc<GroupCaller>,
    functions: &Functions,
    key: Option<GroupKey>,
    health: ClientHealth,
) -> ClientHandle {
    let connection =
        Arc::new(ClientConnection::new(core.clone(), functions, key, Arc::default(), health));
    // A new leader must still have the responses to all calls that are under way.
    core.queue().update(|calls, _| calls.set_window(MAX_RESPONSES));

    let sender = ClientSender {
        connection: connection.clone(),
        route: Route::Unknown,
        next_route: Arc::default(),
        searched_at: Instant::now(),
        session: Session::Closed,
        formats: Vec::new(),
    };

    let watched = connection.clone();
    core.tasks().spawn("groups.founding", async move { watched.watch_founding().await });

    // The task may be cancelled, or dropped with its runtime.
    let end = DropGuard::new(core.clone(), |core| {
        core.close();
        core.tasks().cancel();
    });
    core.tasks().spawn("groups.client", async move {
        tokio::join!(sender.run(), expire_calls(&end, Index::zero));
        drop(end);
    });
    ClientHandle { connection }
}

/// The way to the leader: the leader itself, or a follower that passes requests on to it.
enum Route {
    Unknown,
    /// The member must be greeted before the next request.
    Outdated(Arc<MemberContact>),
    /// The member has last responded at this time.
    Responded(Arc<MemberContact>, Instant),
}

impl Route {
    fn is_fresh(&self) -> bool {
        matches!(self, Self::Responded(_, at) if at.elapsed() < IDLE)
    }

    fn member(&self) -> Option<&Arc<MemberContact>> {
        match self {
            Self::Unknown => None,
            Self::Outdated(member) | Self::Responded(member, _) => Some(member),
        }
    }
}

#[derive(Clone, Copy)]
enum Session {
    /// No outstanding call can have been applied.
    Closed,
    /// Outstanding calls below the sequence number `in_doubt_below` may have been applied. Another session
    /// would apply them again, so they fail as lost if this one ends.
    Open { incarnation: IncarnationId, nonce: u64, in_doubt_below: u64 },
}

impl Session {
    const fn in_doubt_below(self) -> u64 {
        match self {
            Self::Closed => 0,
            Self::Open { in_doubt_below, .. } => in_doubt_below,
        }
    }

    fn set_in_doubt_below(&mut self, sequence: u64) {
        debug_assert!(matches!(self, Self::Open { .. }), "only an open session sends calls");
        if let Self::Open { in_doubt_below, .. } = self {
            *in_doubt_below = sequence;
        }
    }
}

struct ClientSender {
    connection: Arc<ClientConnection>,
    route: Route,
    /// The member that was found while the route was silent. The next search returns it.
    next_route: Arc<Mutex<Option<MemberContact>>>,
    searched_at: Instant,
    session: Session,
    /// The latest formats in which calls were sent.
    formats: Vec<Arc<ClientFormat>>,
}

impl ClientSender {
    async fn run(mut self) {
        let connection = self.connection.clone();
        let core = &connection.core;
        let queue = connection.core.queue();
        let consensus = core.config().consensus();
        let mut failing_since = None;

        loop {
            while queue.is_empty() && self.route.member().is_some() {
                tokio::select! {
                    biased;
                    () = queue.woken() => {}
                    // An unready node gets no calls by which it would learn that it is accepted.
                    () = sleep(consensus.heartbeat_interval * 2), if connection.health.is_refused() => break,
                }
            }

            let members_changed = connection.members.changed();
            let Err(error) = self.step().await else {
                core.set_client_presence(Presence::Online);
                failing_since = None;
                continue;
            };
            connection.health.on_failure(&error);
            core.set_client_presence(Presence::Offline);
            // Calls in doubt may still get their outcomes from the members that return.
            if connection.is_lasting_new_founding(&error) && !self.is_in_doubt() {
                let refusal = RequestRefusal::FoundedAnew;
                self.refuse_all(&CallOutcome::Refused { index: Index::zero(), refusal });
            }

            self.route = Route::Unknown;
            let is_idle = queue.is_empty();
            let pause = if is_idle {
                failing_since = None;
                consensus.lease()
            } else {
                let waited = failing_since.get_or_insert_with(Instant::now).elapsed();
                pause_after(waited, RETRY_PAUSE, consensus.heartbeat_interval / 2)
            };
            tokio::select! {
                () = sleep(core.random().jittered(pause, 0.5)) => {}
                () = members_changed, if error == ClientError::NoMembers => {}
                () = queue.woken(), if is_idle => {}
            }
        }
    }

    /// Finds the leader, and opens the session or sends calls.
    async fn step(&mut self) -> Result<(), ClientError> {
        let leader = self.find_leader().await?;
        let core = self.connection.core.clone();
        let queue = core.queue();
        let incarnation = leader.status.incarnation;
        if matches!(self.session, Session::Open { incarnation: its, .. } if its != incarnation) {
            self.end_session();
        }

        // Calls in doubt are sent again in their own format, which yields their outcomes or nothing.
        match &leader.format.refusal {
            _ if queue.is_empty() => {
                self.connection.health.on_success();
                return Ok(());
            }
            Some(refusal) if !self.is_in_doubt() => {
                self.refuse_all(refusal);
                self.connection.health.on_success();
                return Ok(());
            }
            Some(_) => queue.rewind(),
            None => self.use_format_of(&leader),
        }

        match self.session {
            Session::Open { nonce, .. } => {
                let mut sender = SessionSender { client: self, leader, nonce, sent_below: None };
                send_batches(queue, core.limit(), &mut sender).await
            }
            Session::Closed => self.open_session(&leader).await,
        }
    }

    /// Has the queue convert its calls to the format that the leader has named.
    fn use_format_of(&mut self, leader: &MemberContact) {
        let generation = leader.status.generation;
        let down = leader.format.down();
        self.connection.core.queue().update(|calls, _| {
            calls.set_format(generation, down);
            calls.protect_fields_of(leader.format.up());
        });

        if self.formats.last().is_none_or(|format| format.agreed != leader.format.agreed) {
            self.formats.push(leader.format.clone());
            self.formats.drain(..self.formats.len().saturating_sub(KEPT_FORMATS));
        }
    }

    async fn find_leader(&mut self) -> Result<Arc<MemberContact>, ClientError> {
        let may_detour = self.searched_at.elapsed() < DETOUR;
        let known = self.route.member().filter(|member| member.leads() || may_detour).cloned();
        let found = match known {
            Some(known) if self.route.is_fresh() && !known.format.may_refuse() => return Ok(known),
            Some(known) => {
                let is_unchanged = |contact: &MemberContact| {
                    contact.leads() || contact.status.leader == known.status.leader
                };
                let greeted = tokio::select! {
                    greeted = self.connection.greet(known.peer) => greeted,
                    error = self.abandon(known.clone()) => Err(error),
                };
                Arc::new(match greeted.ok().filter(is_unchanged) {
                    Some(contact) => contact,
                    None => self.search().await?,
                })
            }
            None => Arc::new(self.search().await?),
        };

        self.route = Route::Responded(found.clone(), Instant::now());
        Ok(found)
    }

    async fn search(&mut self) -> Result<MemberContact, ClientError> {
        self.searched_at = Instant::now();
        let found = self.next_route.lock().take();
        match found {
            Some(contact) => Ok(contact),
            None => route::find(&self.connection).await,
        }
    }

    /// Resolves once the next search has a better way than `current`.
    fn abandon(&self, current: Arc<MemberContact>) -> impl Future<Output = ClientError> + use<> {
        let connection = self.connection.clone();
        let next_route = self.next_route.clone();
        async move {
            sleep(connection.core.config().consensus().heartbeat_interval).await;
            let found = Box::pin(route::wait_for_better(&connection, &current)).await;
            *next_route.lock() = Some(found);
            ClientError::Offline
        }
    }

    async fn open_session(&mut self, leader: &Arc<MemberContact>) -> Result<(), ClientError> {
        let core = self.connection.core.clone();
        let incarnation = leader.status.incarnation;
        let nonce = u64::from_le_bytes(core.random().bytes());
        let open = ClientRequest::Open { incarnation, nonce };
        let response = tokio::select! {
            biased;
            response = request(&self.connection, leader, open, 0) => response,
            error = self.abandon(leader.clone()) => return Err(error),
        };

        if let Err(ClientError::Request(refusal)) = response {
            self.refuse_all(&CallOutcome::Refused { index: Index::zero(), refusal });
        }
        let ClientResponse::Opened = response? else { return Err(ClientError::Offline) };

        self.route = Route::Responded(leader.clone(), Instant::now());
        self.session = Session::Open { incarnation, nonce, in_doubt_below: 0 };
        core.queue().open(session_id(&core.local(), nonce));
        self.connection.health.on_success();
        Ok(())
    }

    /// `earlier_doubt` is the value of `in_doubt_below` if the batch was not applied.
    fn on_outcomes(
        &mut self,
        batch: &Batch,
        last: Index,
        outcomes: Vec<(ApplyOutcome, Option<FormatId>)>,
        earlier_doubt: u64,
    ) -> Result<ControlFlow<()>, ClientError> {
        let queue = self.connection.core.queue().clone();

        let calls = batch.first..batch.first + batch.calls;
        let final_outcome =
            outcomes.last().map(|(outcome, _)| (outcome.sequence, outcome.kind.clone()));

        queue.update(|calls, notifications| {
            for (mut outcome, format) in outcomes {
                let known = self.formats.iter().find(|known| Some(known.agreed) == format);
                calls.translate_outcome(&mut outcome, || match known {
                    Some(format) => ResponseTranslation::compatible(format.up()),
                    None => ResponseTranslation::Impossible,
                });
                calls.resolve(outcome, last, notifications);
            }
        });

        match final_outcome {
            Some((_, ApplyOutcomeKind::UnknownSession)) => {
                self.session.set_in_doubt_below(earlier_doubt);
                self.end_session();
            }
            // No repetition can fill this gap.
            Some((_, ApplyOutcomeKind::Gap { expected }))
                if batch.run.view().is_some_and(|run| expected < run.lowest_outstanding) =>
            {
                let config = self.connection.core.config();
                let group = config.id.fmt_short();
                tracing::warn!(%group, "{} has lost commands that it acknowledged to this client; \
                    check whether the members' data directories were rolled back, and submit the \
                    commands again", config.title.name);
                self.session.set_in_doubt_below(earlier_doubt);
                self.end_session();
            }
            // The request has overtaken another, which may still be applied. So the doubt stays, and all
            // calls are sent again in this session, whose sequence numbers make each apply once.
            Some((first, ApplyOutcomeKind::Gap { expected })) if expected < first => {}
            // The group has switched, so no call of the earlier format is applied from now on.
            Some((_, ApplyOutcomeKind::Gap { expected })) if expected <= calls.end => {
                self.session.set_in_doubt_below(expected);
                self.route = self.route.member().cloned().map_or(Route::Unknown, Route::Outdated);
            }
            _ if queue.lowest() >= calls.end => return Ok(ControlFlow::Continue(())),
            _ if queue.lowest() <= calls.start => return Err(ClientError::Offline),
            _ => {}
        }
        Ok(ControlFlow::Break(()))
    }

    fn is_in_doubt(&self) -> bool {
        self.connection.core.queue().lowest() < self.session.in_doubt_below()
    }

    /// Gives up a session that the group lacks. The next one sends the calls again, unless they may have
    /// been applied.
    fn end_session(&mut self) {
        let is_in_doubt = self.is_in_doubt();
        self.connection.core.queue().update(|calls, notifications| match is_in_doubt {
            true => drop(calls.lose(notifications)),
            false => calls.close(),
        });
        self.session = Session::Closed;
    }

    fn refuse_all(&mut self, outcome: &CallOutcome) {
        let queue = self.connection.core.queue();
        queue.update(|calls, notifications| calls.refuse_all(outcome, notifications));
        self.session = Session::Closed;
    }
}

/// Sends the batches of an open session.
struct SessionSender<'a> {
    client: &'a mut ClientSender,
    leader: Arc<MemberContact>,
    nonce: u64,
    /// The sequence number after the last batch.
    sent_below: Option<u64>,
}

impl<'a> BatchSender for SessionSender<'a> {
    /// With the value of `in_doubt_below` before the request.
    type Response = (Result<ClientResponse, ClientError>, u64);
    type Error = ClientError;

    /// After its first request, it ends whenever the client has to greet, to search, or to report that it is online.
    fn is_open(&self) -> bool {
        let ClientSender { connection, route, searched_at, .. } = &*self.client;
        let is_steady = || {
            self.leader.format.refusal.is_none()
                && !self.leader.format.may_refuse()
                && (self.leader.leads() || searched_at.elapsed() < DETOUR)
                && connection.core.serves(Access::Call)
                && !connection.health.is_refused()
        };
        match self.sent_below {
            None => !connection.core.queue().is_empty(),
            Some(_) => route.is_fresh() && is_steady(),
        }
    }

    fn send(&mut self, batch: &Batch) -> impl Future<Output = Self::Response> + Send + use<'a> {
        let earlier_doubt = self.client.session.in_doubt_below();
        let end = batch.first + batch.calls;
        self.sent_below = Some(end);
        self.client.session.set_in_doubt_below(earlier_doubt.max(end));

        let connection = self.client.connection.clone();
        let leader = self.leader.clone();
        let run = batch.run.bytes().clone();
        let bytes = run.len();
        let run =
            ClientRequest::Run { incarnation: leader.status.incarnation, nonce: self.nonce, run };
        async move { (request(&connection, &leader, run, bytes).await, earlier_doubt) }
    }

    fn on_response(
        &mut self,
        batch: &Batch,
        (response, earlier_doubt): Self::Response,
    ) -> Result<ControlFlow<()>, ClientError> {
        let client = &mut *self.client;
        if let Err(ClientError::Request(refusal)) = response {
            client
                .connection
                .core
                .queue()
                .update(|calls, notifications| calls.refuse(batch, refusal, notifications));
        }

        let response = response?;
        client.route = Route::Responded(self.leader.clone(), Instant::now());
        if let ClientResponse::Outcomes(index, _) = response {
            client
                .connection
                .reads
                .on_write(ReadFloor { incarnation: self.leader.status.incarnation, index });
        }

        // A later request may still be applied.
        let is_last = self.sent_below == Some(batch.first + batch.calls);
        let earlier_doubt = if is_last { earlier_doubt } else { client.session.in_doubt_below() };
        match response {
            ClientResponse::Outcomes(last, outcomes) => client
                .on_outcomes(batch, last, outcomes, earlier_doubt)
                .inspect(|_| client.connection.health.on_success()),
            ClientResponse::Stale => {
                client.session.set_in_doubt_below(earlier_doubt);
                Err(ClientError::Offline)
            }
            ClientResponse::Interrupted => Err(ClientError::Offline),
            _ => Err(malformed()),
        }
    }

    fn abandoned(&self) -> impl Future<Output = ClientError> + Send + use<'a> {
        self.client.abandon(self.leader.clone())
    }
}

/// Sends a request of about so many bytes to the leader, through a follower if need be.
async fn request(
    connection: &ClientConnection,
    leader: &MemberContact,
    request: ClientRequest,
    bytes: usize,
) -> Result<ClientResponse, ClientError> {
    let request = match leader.leads() {
        true => request,
        false => ClientRequest::Forward(schema::encode(&request).map_err(ClientError::Encoding)?),
    };
    // The response follows the commit, and a repetition would be no faster on a slow disk.
    let limit = connection.core.limit().max(SLOW_COMMIT).saturating_add(transmission_limit(bytes));
    connection.request(leader.peer, &request, limit).await
}
