//! Moves a client's calls from its queue to the leader, and their outcomes back.
//!
//! One request is under way at a time. The client opens its session at its first call, and sends
//! nothing while it has no call.

use std::{sync::Arc, time::Duration};

use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::{
    connection::{ClientConnection, ClientError, MemberContact, RETRY_PAUSE, malformed},
    format::ClientFormat,
    health::ClientHealth,
    protocol::{ClientRequest, ClientResponse, session_id},
};
use crate::{
    functions::Functions,
    groups::{
        CallOutcome, GroupKey, MemberState,
        format::{FormatId, SERVICES},
        index::Index,
        member::IncarnationId,
        raft::transmission_limit,
        state::{ApplyOutcome, ApplyOutcomeKind},
        worker::{MAX_CALLS, MAX_ENTRY_BYTES, expire_calls},
    },
    schema,
    util::backoff::Backoff,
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

/// Once the node leaves: waits for the outstanding calls, as long as one call would at most.
pub(crate) async fn flush(core: Arc<MemberState>, leaving: CancellationToken) {
    leaving.cancelled().await;
    let started = Instant::now();
    while let (_, calls @ 1..) = core.queue().counts() {
        if started.elapsed() >= core.limit() || Instant::now() >= core.shutdown().leave_by() {
            let config = core.config();
            tracing::warn!(group = %config.id.fmt_short(), calls, "{} has not responded to this client's last commands, which may be lost", config.title.name);
            return;
        }
        sleep(RETRY_PAUSE).await;
    }
}

/// Starts a client. Without a key, it relies on its tickets.
pub(crate) fn start(
    core: Arc<MemberState>,
    functions: &Functions,
    key: Option<GroupKey>,
    health: ClientHealth,
) -> ClientHandle {
    let connection = Arc::new(ClientConnection::new(core.clone(), functions, key, health));
    let sender = ClientSender {
        connection: connection.clone(),
        leader: None,
        contacted_at: None,
        searched_at: Instant::now(),
        session: None,
        formats: Vec::new(),
        in_doubt_below: 0,
    };
    let (member, end) = (core.clone(), core.end_on_drop());
    core.tasks().spawn("groups.client", async move {
        let _end = end;
        tokio::join!(sender.run(), expire_calls(&member));
    });
    ClientHandle { connection }
}

struct ClientSender {
    connection: Arc<ClientConnection>,
    /// The leader, or a follower that passes requests on to it.
    leader: Option<Arc<MemberContact>>,
    searched_at: Instant,
    /// The time of the leader's last response; `None` if it must be greeted again.
    contacted_at: Option<Instant>,
    /// The incarnation in which the session is open, and its number.
    session: Option<(IncarnationId, u64)>,
    /// The latest formats in which calls were sent.
    formats: Vec<Arc<ClientFormat>>,
    /// Outstanding calls below this sequence number may have been applied.
    in_doubt_below: u64,
}

impl ClientSender {
    async fn run(mut self) {
        let connection = self.connection.clone();
        let (core, queue) = (&connection.core, connection.core.queue());
        let consensus = core.config().consensus();
        let mut backoff = Backoff::new(RETRY_PAUSE, consensus.heartbeat_interval / 2);
        loop {
            while queue.is_empty() && self.leader.is_some() {
                tokio::select! {
                    biased;
                    () = queue.woken() => {}
                    // An unready node gets no calls by which it would learn that it is accepted.
                    () = sleep(consensus.heartbeat_interval * 2), if connection.health.is_refused() => break,
                }
            }
            queue.gather_if_busy().await;
            let members_changed = connection.members.changed();
            let error = self.step().await.err();
            match &error {
                Some(error) => connection.health.on_failure(error),
                None => connection.health.on_success(),
            }
            let is_online = error.is_none();
            core.leader_status()
                .send_if_modified(|it| std::mem::replace(&mut it.online, is_online) != is_online);
            if is_online {
                backoff.reset();
                continue;
            }
            self.leader = None;
            let is_idle = queue.is_empty();
            let pause = if is_idle { consensus.lease() } else { backoff.pause() };
            tokio::select! {
                () = sleep(core.random().jittered(pause, 0.5)) => {}
                () = members_changed, if error == Some(ClientError::NoMembers) => {}
                () = queue.woken(), if is_idle => {}
            }
        }
    }

    /// Makes one request for the outstanding calls, after those that it needs first.
    async fn step(&mut self) -> Result<(), ClientError> {
        let (leader, core) = (self.find_leader().await?, self.connection.core.clone());
        let (queue, incarnation) = (core.queue(), leader.status.incarnation);
        if self.session.is_some_and(|(opened_in, _)| opened_in != incarnation) {
            self.end_session();
        }
        // Calls in doubt are sent again in their own format, which yields their outcomes or nothing.
        match &leader.format.refusal {
            _ if queue.is_empty() => return Ok(()),
            Some(refusal) if !self.is_in_doubt() => {
                self.refuse_all(refusal);
                return Ok(());
            }
            Some(_) => queue.rewind(),
            None => {
                let (generation, down) = (leader.status.generation, leader.format.down());
                queue.update(|calls, _| {
                    calls.set_format(generation, down);
                    calls.protect_fields_of(leader.format.up());
                });
                if self.formats.last().is_none_or(|it| it.agreed != leader.format.agreed) {
                    self.formats.push(leader.format.clone());
                    self.formats.drain(..self.formats.len().saturating_sub(KEPT_FORMATS));
                }
            }
        }
        match self.session {
            Some((_, nonce)) => self.send_calls(&leader, nonce).await,
            None => self.open_session(&leader).await,
        }
    }

    async fn find_leader(&mut self) -> Result<Arc<MemberContact>, ClientError> {
        let is_fresh = self.contacted_at.is_some_and(|at| at.elapsed() < IDLE);
        let may_detour = self.searched_at.elapsed() < DETOUR;
        let found = match self.leader.take().filter(|it| it.leads() || may_detour) {
            Some(leader) if is_fresh && !leader.format.may_refuse() => leader,
            Some(known) => {
                let is_unchanged =
                    |it: &MemberContact| it.leads() || it.status.leader == known.status.leader;
                let greeted = tokio::select! {
                    greeted = self.connection.greet(known.peer) => greeted,
                    found = self.search_later() => found,
                };
                Arc::new(match greeted.ok().filter(is_unchanged) {
                    Some(contact) => contact,
                    None => self.search().await?,
                })
            }
            None => Arc::new(self.search().await?),
        };
        self.contacted_at = self.contacted_at.filter(|_| is_fresh).or(Some(Instant::now()));
        Ok(self.leader.insert(found).clone())
    }

    /// Finds the leader, or else a follower that reaches it.
    async fn search(&mut self) -> Result<MemberContact, ClientError> {
        self.searched_at = Instant::now();
        let mut follower = None;
        let leads = |contact: &MemberContact| follower.insert(contact.clone()).leads();
        let found = self.connection.search(Vec::new(), leads).await;
        let Some(follower) = follower.filter(|_| matches!(found, Err(ClientError::Offline))) else {
            return found;
        };
        // Without this, calls would be in doubt although the leader is dead.
        let probe = ClientRequest::Probe { term: follower.status.term };
        match self.connection.request(follower.peer, &probe, self.connection.core.limit()).await {
            Ok(ClientResponse::Reached) => Ok(follower),
            _ => found,
        }
    }

    /// Searches once the known leader has had the time to respond.
    async fn search_later(&self) -> Result<MemberContact, ClientError> {
        sleep(self.connection.core.config().consensus().heartbeat_interval).await;
        self.connection.search(Vec::new(), MemberContact::leads).await
    }

    /// Sends a request to the leader, and gives up as soon as another member leads.
    async fn request(
        &mut self,
        leader: &MemberContact,
        request: &ClientRequest,
        bytes: usize,
    ) -> Result<ClientResponse, ClientError> {
        let connection = &self.connection;
        let request = match leader.leads() {
            true => request,
            false => {
                &ClientRequest::Forward(schema::encode(request).map_err(ClientError::Encoding)?)
            }
        };
        let limit = connection.core.limit().saturating_add(transmission_limit(bytes));
        let succeeds = |it: &MemberContact| {
            let is_later = it.status.term > leader.status.term
                || it.status.incarnation != leader.status.incarnation;
            it.leads() && is_later
        };
        let successor = async {
            let pause = connection.core.config().consensus().heartbeat_interval;
            loop {
                sleep(pause).await;
                if connection.search(vec![leader.peer], succeeds).await.is_ok() {
                    return;
                }
            }
        };
        let response = tokio::select! {
            biased;
            response = connection.request(leader.peer, request, limit) => response?,
            () = successor => return Err(ClientError::Offline),
        };
        self.contacted_at = Some(Instant::now());
        Ok(response)
    }

    async fn open_session(&mut self, leader: &MemberContact) -> Result<(), ClientError> {
        let core = self.connection.core.clone();
        let (incarnation, nonce) =
            (leader.status.incarnation, u64::from_le_bytes(core.random().bytes()));
        match self.request(leader, &ClientRequest::Open { incarnation, nonce }, 0).await? {
            ClientResponse::Opened => {
                self.session = Some((incarnation, nonce));
                core.queue().open(session_id(&core.local(), nonce));
            }
            ClientResponse::NotYet(holds) => {
                core.formats().set_holds(holds);
                self.refuse_all(&CallOutcome::NotYet(SERVICES.into()));
            }
            _ => return Err(ClientError::Offline),
        }
        Ok(())
    }

    async fn send_calls(&mut self, leader: &MemberContact, nonce: u64) -> Result<(), ClientError> {
        let Some(batch) = self.connection.core.queue().take(MAX_CALLS, MAX_ENTRY_BYTES) else {
            return Ok(());
        };
        let (run, end) = (batch.run.bytes().clone(), batch.first + batch.calls);
        let (earlier_doubt, bytes) = (self.in_doubt_below, run.len());
        self.in_doubt_below = earlier_doubt.max(end);
        let request = ClientRequest::Run { incarnation: leader.status.incarnation, nonce, run };
        match self.request(leader, &request, bytes).await? {
            ClientResponse::Outcomes(last, outcomes) => {
                self.on_outcomes(last, outcomes, earlier_doubt, end)
            }
            ClientResponse::Stale | ClientResponse::NotYet(_) => {
                self.in_doubt_below = earlier_doubt;
                Err(ClientError::Offline)
            }
            ClientResponse::Interrupted => Err(ClientError::Offline),
            _ => Err(malformed()),
        }
    }

    /// `earlier_doubt` is the value of `in_doubt_below` before the request, whose calls end before `end`.
    fn on_outcomes(
        &mut self,
        last: Index,
        outcomes: Vec<(ApplyOutcome, Option<FormatId>)>,
        earlier_doubt: u64,
        end: u64,
    ) -> Result<(), ClientError> {
        let queue = self.connection.core.queue().clone();
        let lowest = queue.lowest();
        let final_kind = outcomes.last().map(|(outcome, _)| outcome.kind.clone());
        queue.update(|calls, notifications| {
            for (mut outcome, format) in outcomes {
                let known = self.formats.iter().find(|it| Some(it.agreed) == format);
                calls.translate_outcome(&mut outcome, || known.map(|it| it.up()));
                calls.resolve(outcome, last, notifications);
            }
        });
        match final_kind {
            Some(ApplyOutcomeKind::UnknownSession) => {
                self.in_doubt_below = earlier_doubt;
                self.end_session();
            }
            // The group has switched, so no call of the earlier format is applied from now on.
            Some(ApplyOutcomeKind::Gap { expected }) if expected <= end => {
                (self.in_doubt_below, self.contacted_at) = (expected, None);
            }
            _ if queue.lowest() == lowest => return Err(ClientError::Offline),
            _ => {}
        }
        Ok(())
    }

    fn is_in_doubt(&self) -> bool {
        self.connection.core.queue().lowest() < self.in_doubt_below
    }

    /// Gives up a session that the group lacks. The next one sends the calls again, unless they may have
    /// been applied.
    fn end_session(&mut self) {
        let is_in_doubt = self.is_in_doubt();
        self.connection.core.queue().update(|calls, notifications| match is_in_doubt {
            true => drop(calls.lose(notifications)),
            false => calls.close(),
        });
        (self.session, self.in_doubt_below) = (None, 0);
    }

    fn refuse_all(&mut self, outcome: &CallOutcome) {
        let queue = self.connection.core.queue();
        queue.update(|calls, notifications| calls.refuse_all(outcome, notifications));
        (self.session, self.in_doubt_below) = (None, 0);
    }
}
