//! A client's side: finds a member that has proved the key, and repeats reads until one answers.

use std::{
    collections::BTreeSet,
    fmt::Debug,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use bytes::Bytes;
use futures::{StreamExt, stream::FuturesUnordered};
use serde::{Serialize, de::DeserializeOwned};
use tokio::time::{Instant, sleep, timeout};

use super::{
    format::ClientFormat,
    gather::ReadGatherer,
    health::ClientHealth,
    protocol::{
        CALLS, CLIENT_PROOF, ClientGreeting, ClientRequest, ClientResponse, GREETING, MEMBER_PROOF,
        MemberGreeting, ServingStatus, function_id,
    },
    shared_attempt::SharedAttempt,
};
use crate::{
    functions::{CallError, Functions, HandlerPool, PeerCaller},
    groups::{
        CallOutcome, GroupCaller, GroupKey, MemberRefusal, RequestRefusal,
        compat::FeatureLevel,
        member::founding::{FOUNDED_ANEW, SeenFounding},
        replica::format::Format,
        types::key::KeyProof,
    },
    id::PeerId,
    schema::{self, EncodeError, Sent},
    transport::{AccessKey, CloseReason, decode_message},
    util::{backoff::Backoff, sync::Mutex},
};

/// The first pause after a failure. It doubles up to a heartbeat interval.
pub(super) const RETRY_PAUSE: Duration = Duration::from_millis(5);
/// The time for a member to respond to a greeting.
const GREETING_TIMEOUT: Duration = Duration::from_secs(5);

/// The reason why an attempt has failed. The text follows the group's name in the log.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ClientError {
    #[error(
        "has no member that this client can find; start them, or check the key, the zone and the members' tickets"
    )]
    NoMembers,
    #[error("has no leader")]
    Offline,
    #[error("{0}")]
    NoState(MemberRefusal),
    #[error(
        "refuses this client; check its key and its tickets, and its rotated keys if the members have some"
    )]
    Refused,
    #[error("has a member that stops, starts, or lacks what this client calls")]
    NotServed,
    #[error("is announced by a peer that lacks its key")]
    Unproved,
    #[error(
        "requires no ticket of its members, so any peer could pose as one to this client; give the client the members' `require_ticket`"
    )]
    UncheckedMembers,
    #[error("has no strict quorum, and this client expects one; declare it as its members do")]
    NotStrict,
    #[error("{FOUNDED_ANEW}")]
    FoundedAnew,
    #[error("has not migrated to this client's version yet")]
    NotYet,
    #[error("does not respond: {0}")]
    Unreachable(String),
    /// The member has the request, and could not answer it with any amount of time.
    #[error("cannot answer: {0}")]
    Unanswerable(String),
    #[error("refuses a request: {0}")]
    Request(RequestRefusal),
    #[error("cannot get the request: {0}")]
    Encoding(EncodeError),
}

impl ClientError {
    /// Returns true if only a change of the client's key, tickets or declaration helps, or other members.
    pub(super) fn is_refusal(&self) -> bool {
        matches!(self, Self::Refused | Self::NotStrict | Self::FoundedAnew | Self::UncheckedMembers)
    }

    pub(super) fn refusal(&self) -> MemberRefusal {
        match self {
            Self::NoState(refusal) => *refusal,
            Self::NotYet => MemberRefusal::AwaitsMigration,
            _ => MemberRefusal::Offline,
        }
    }

    pub(super) fn label(&self) -> &'static str {
        match self {
            Self::NoMembers | Self::Unproved => "no_members",
            Self::Offline | Self::NoState(_) => "no_leader",
            // A member that stops lacks the function too.
            Self::Unreachable(_) | Self::NotServed => "unreachable",
            Self::Refused | Self::NotStrict | Self::FoundedAnew | Self::UncheckedMembers => {
                "refused"
            }
            Self::NotYet => "version",
            Self::Unanswerable(_) | Self::Encoding(_) | Self::Request(_) => "request",
        }
    }
}

impl<E: Debug> From<CallError<E>> for ClientError {
    fn from(error: CallError<E>) -> Self {
        match &error {
            CallError::Application(_) => Self::Offline,
            CallError::Unavailable => Self::Unreachable("the member cannot be reached".into()),
            CallError::Encode(error) => Self::Encoding(error.clone()),
            CallError::Rejected(close) => match close.clone().into() {
                CloseReason::CallNotAllowed | CloseReason::TicketsPending => Self::Refused,
                CloseReason::FunctionNotFound => Self::NotServed,
                CloseReason::ProtocolViolation => Self::Unanswerable(
                    "the request is too large, or the member's types cannot read it".into(),
                ),
                CloseReason::SchemaMismatch => Self::Unanswerable(error.to_string()),
                _ => Self::Unreachable(error.to_string()),
            },
            CallError::HandlerFailed => Self::Unanswerable(
                "the request has panicked or failed at the member; see its log".into(),
            ),
            CallError::TooLarge { .. } | CallError::Decode(_) | CallError::Unsupported(_) => {
                Self::Unanswerable(error.to_string())
            }
            _ => Self::Unreachable(error.to_string()),
        }
    }
}

/// The reason why a read is not tried again.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ReadError {
    #[error("{0}")]
    Encoding(EncodeError),
    #[error("{0}")]
    Unanswerable(String),
    #[error("the group {FOUNDED_ANEW}")]
    FoundedAnew,
}

/// A member that is online, as it was at its greeting.
#[derive(Clone, Debug)]
pub(crate) struct MemberContact {
    pub(crate) peer: PeerId,
    pub(crate) status: ServingStatus,
    pub(super) format: Arc<ClientFormat>,
    pub(super) greeted_at: Instant,
}

impl MemberContact {
    /// Types that convert may still mean something else on the other side of a migration.
    pub(super) fn check_version(&self) -> Result<(), ClientError> {
        match &self.format.refusal {
            None => Ok(()),
            Some(CallOutcome::Outdated(why)) => Err(ClientError::Unanswerable(why.to_string())),
            Some(_) => Err(ClientError::NotYet),
        }
    }

    pub(super) fn leads(&self) -> bool {
        self.status.leader == self.peer
    }
}

/// The members of a group, as one client knows them.
pub(crate) struct ClientConnection {
    pub(crate) core: Arc<GroupCaller>,
    pub(crate) members: HandlerPool,
    /// `None` for a client that has only tickets.
    key: Option<GroupKey>,
    founding: Arc<SeenFounding>,
    greetings: PeerCaller<Bytes, Bytes, ()>,
    calls: PeerCaller<Bytes, Bytes, ()>,
    state: Mutex<ClientConnectionState>,
    pub(crate) health: ClientHealth,
    pub(super) reads: ReadGatherer,
    /// The searches for a member that answers reads. One that succeeds sets the source.
    searches: SharedAttempt<Result<(), ClientError>>,
    /// The greetings of a member whose reads take long, and whether it could still answer.
    probes: SharedAttempt<(PeerId, bool)>,
}

#[derive(Default)]
struct ClientConnectionState {
    /// The format of the latest greeting.
    format: Option<Arc<ClientFormat>>,
    /// The member that answers reads.
    source: Option<Arc<MemberContact>>,
}

impl ClientConnection {
    pub(crate) fn new(
        core: Arc<GroupCaller>,
        functions: &Functions,
        key: Option<GroupKey>,
        founding: Arc<SeenFounding>,
        health: ClientHealth,
    ) -> Self {
        let config = core.config();
        let name = config.title.name.clone();
        let deltas = core.discovery().group_members(config.id);
        let members = functions.handler_pool(name, deltas, config.validators.clone(), config.zone);
        let greetings = members.caller(function_id(&config.id, GREETING));
        let calls = members.session_caller(function_id(&config.id, CALLS));

        Self {
            core,
            members,
            key,
            founding,
            greetings,
            calls,
            state: Mutex::default(),
            health,
            reads: ReadGatherer::new(),
            searches: SharedAttempt::new(),
            probes: SharedAttempt::new(),
        }
    }

    /// Returns the caller of a function that the members serve with [`ClientAccess::serve`](super::ClientAccess::serve).
    pub(crate) fn caller<Req: Sent, Res: Sent>(&self, name: &str) -> PeerCaller<Req, Res, ()> {
        self.members.caller(function_id(&self.core.config().id, name))
    }

    pub(super) fn format(&self) -> Option<Arc<ClientFormat>> {
        self.state.lock().format.clone()
    }

    pub(super) async fn request(
        &self,
        member: PeerId,
        request: &ClientRequest,
        limit: Duration,
    ) -> Result<ClientResponse, ClientError> {
        match exchange(&self.calls, member, request, limit).await? {
            ClientResponse::Refused(refusal) => Err(ClientError::Request(refusal)),
            response => Ok(response),
        }
    }

    /// Returns true for a client by ticket that requires none of the members. That of a collection has a key,
    /// but one that follows from the collection's name.
    fn trusts_any_peer(&self) -> bool {
        let config = self.core.config();
        let is_by_ticket = self.key.is_none() || !config.client_tickets.admission.is_empty();
        is_by_ticket && config.validators.is_empty()
    }

    pub(crate) async fn greet(&self, peer: PeerId) -> Result<MemberContact, ClientError> {
        if self.trusts_any_peer() {
            return Err(ClientError::UncheckedMembers);
        }

        let proof_of = |context, key: AccessKey| {
            Some(KeyProof::new(context, &key.or(self.key?), &self.core.local(), &peer))
        };

        let keyring = &self.core.config().keyring;
        let (proof, newer_proof) = keyring.prove(|key| proof_of(CLIENT_PROOF, key));
        let known = self.format();
        let greeting = ClientGreeting {
            proof,
            newer_proof: newer_proof.flatten(),
            level: Some(FeatureLevel::CURRENT),
            format: known.as_ref().map(|format| format.agreed),
        };

        let MemberGreeting::Admitted(proof, status) =
            exchange(&self.greetings, peer, &greeting, GREETING_TIMEOUT).await?
        else {
            return Err(ClientError::Refused);
        };

        let is_proved = |key| {
            proof
                .zip(proof_of(MEMBER_PROOF, key))
                .is_some_and(|(theirs, ours)| theirs.equals(&ours))
        };
        if self.key.is_some() && keyring.verify(peer, is_proved).is_none() {
            return Err(ClientError::Unproved);
        }

        let mut status = status.ok_or(ClientError::Offline)?;
        let config = self.core.config();
        if config.quorum.is_strict() && !status.is_strict {
            return Err(ClientError::NotStrict);
        }

        // A group that awaits its restore has no state to check yet.
        if let Some(founding) = status.founding.as_ref().filter(|_| status.refusal.is_none())
            && !self.founding.admit(founding)
        {
            self.state.lock().source.take_if(|source| source.peer == peer);
            return Err(ClientError::FoundedAnew);
        }

        let format = match status.format.take() {
            Some(bytes) => {
                let agreed = Format::decode(&bytes).ok_or_else(malformed)?;
                Arc::new(ClientFormat::new(config, &agreed))
            }
            None => known.ok_or_else(malformed)?,
        };
        self.state.lock().format = Some(format.clone());
        self.health.on_accepted(format.misfit.as_deref());
        if let Some(refusal) = status.refusal {
            return Err(ClientError::NoState(refusal));
        }
        Ok(MemberContact { peer, status, format, greeted_at: Instant::now() })
    }

    /// Greets the members, the best first, until one fits. It does not wait for a slow one before it
    /// greets the next.
    pub(super) async fn search(
        &self,
        mut skipped: Vec<PeerId>,
        mut fits: impl FnMut(&MemberContact) -> bool,
    ) -> Result<MemberContact, ClientError> {
        let consensus = self.core.config().consensus();
        let mut greetings = FuturesUnordered::new();
        let mut error = None;
        let mut named = None;

        loop {
            let next = named.take().filter(|leader| !skipped.contains(leader));
            let patience = match next.or_else(|| self.members.choose(&skipped)) {
                Some(peer) => {
                    skipped.push(peer);
                    greetings.push(self.greet(peer));
                    Some(consensus.heartbeat_interval / 4)
                }
                None => None,
            };

            // Once a member has responded, the silent ones may be dead, and the next search knows more.
            let last =
                if error.is_some() { consensus.heartbeat_interval * 2 } else { GREETING_TIMEOUT };
            match timeout(patience.unwrap_or(last), greetings.next()).await {
                Ok(Some(Ok(contact))) if fits(&contact) => return Ok(contact),
                Ok(Some(Ok(contact))) => {
                    named = Some(contact.status.leader);
                    if error != Some(ClientError::Refused) {
                        error = Some(ClientError::Offline);
                    }
                }
                Ok(Some(Err(ClientError::Unreachable(_)))) if error.is_some() => {}
                Ok(Some(Err(_))) if error == Some(ClientError::FoundedAnew) => {}
                Ok(Some(Err(failure))) => error = Some(failure),
                Err(_) if patience.is_some() => {}
                Ok(None) | Err(_) => return Err(error.unwrap_or(ClientError::NoMembers)),
            }
        }
    }

    /// Searches for a member that can answer reads.
    async fn search_readable(&self, skipped: Vec<PeerId>) -> Result<MemberContact, ClientError> {
        self.search(skipped, |member| member.status.can_read).await
    }

    /// Searches for a source together with all other reads. `seen` counts the searches that are no news.
    async fn search_source(
        self: &Arc<Self>,
        seen: &mut u64,
    ) -> Result<Arc<MemberContact>, ClientError> {
        loop {
            let connection = self.clone();
            let search = async move {
                let source = connection.search_readable(Vec::new()).await?;
                connection.state.lock().source = Some(Arc::new(source));
                Ok(())
            };
            self.searches.next(seen, self.core.tasks(), search).await?;

            // Another read may have seen it fail already.
            if let Some(source) = &self.state.lock().source {
                return Ok(source.clone());
            }
        }
    }

    /// Calls a function that the members serve, at any that can answer. See [`Self::read`].
    pub(crate) async fn call<Req: Sent + Clone, Res: Sent>(
        self: &Arc<Self>,
        caller: &PeerCaller<Req, Res, ()>,
        request: &Req,
        limit: Duration,
    ) -> Result<Res, ReadError> {
        let attempt = |member: Arc<MemberContact>, limit| async move {
            member.check_version()?;
            Ok(caller.call(member.peer, request.clone(), limit).await?)
        };
        self.read(limit, attempt).await
    }

    /// Like [`Self::read`], for a read that may take all of `limit`, to which the caller bounds it. It
    /// goes to a second member only if the first seems to have failed, whose response still counts.
    pub(crate) async fn read_within<T, Fut>(
        self: &Arc<Self>,
        limit: Duration,
        attempt: impl Fn(Arc<MemberContact>, Duration) -> Fut,
    ) -> Result<T, ReadError>
    where
        Fut: Future<Output = Result<T, ClientError>>,
    {
        self.health.counts().reads.fetch_add(1, Relaxed);
        let source = Mutex::new(None);
        let first = self.read(limit, |member, limit| {
            *source.lock() = Some(member.peer);
            attempt(member, limit)
        });
        let second = async {
            sleep(limit / 4).await;
            Box::pin(self.wait_for_failure(&source, limit / 4)).await;
            Box::pin(self.read(limit, &attempt)).await
        };

        tokio::select! {
            biased;
            result = first => result,
            result = second => result,
        }
    }

    /// Greets a member together with all other reads. Returns false if it is offline, or silent for `patience`.
    pub(super) async fn can_read(self: &Arc<Self>, member: PeerId, patience: Duration) -> bool {
        let mut seen = self.probes.finished();
        loop {
            let connection = self.clone();
            let probe = async move {
                let greeted = timeout(patience, connection.greet(member)).await;
                (member, matches!(greeted, Ok(Ok(contact)) if contact.status.can_read))
            };
            let (probed, can_read) = self.probes.next(&mut seen, self.core.tasks(), probe).await;
            if probed == member {
                return can_read;
            }
        }
    }

    /// Greets the member of a read until it is offline, or silent for `patience`. Then it is no longer the source.
    async fn wait_for_failure(
        self: &Arc<Self>,
        source: &Mutex<Option<PeerId>>,
        patience: Duration,
    ) {
        loop {
            let member = *source.lock();
            if let Some(member) = member
                && !self.can_read(member, patience).await
            {
                self.state.lock().source.take_if(|known| known.peer == member);
                return;
            }
            sleep(patience / 2).await;
        }
    }

    /// Runs `attempt` at one member after the other, until one answers. Its first run has the time
    /// `limit`, which doubles whenever it does not suffice. The caller bounds the whole.
    async fn read<T, Fut>(
        self: &Arc<Self>,
        limit: Duration,
        attempt: impl Fn(Arc<MemberContact>, Duration) -> Fut,
    ) -> Result<T, ReadError>
    where
        Fut: Future<Output = Result<T, ClientError>>,
    {
        let mut backoff =
            Backoff::new(RETRY_PAUSE, self.core.config().consensus().heartbeat_interval);
        let mut limits = Backoff::new(limit, Duration::MAX);

        // The members that cannot answer, and the reason of the last.
        let mut unable = Vec::new();
        let mut reason = None;
        // The members that have lacked the function once, as one that stops or starts does.
        let mut suspects = BTreeSet::new();
        let mut searches = self.searches.finished();

        loop {
            let known =
                self.state.lock().source.clone().filter(|source| !unable.contains(&source.peer));
            let is_fresh = known.is_none();
            let source = match known {
                Some(source) => Ok(source),
                None if unable.is_empty() => Box::pin(self.search_source(&mut searches)).await,
                None => Box::pin(self.search_readable(unable.clone())).await.map(Arc::new),
            };

            let error = match source {
                Ok(source) => {
                    self.state.lock().source = Some(source.clone());
                    let started = Instant::now();
                    let result = tokio::select! {
                        result = attempt(source.clone(), limits.peek()) => result,
                        () = self.members.lost(source.peer) => Err(ClientError::NoMembers),
                    };

                    searches = self.searches.finished();
                    if started.elapsed() >= limits.peek() {
                        limits.pause();
                    }

                    match result {
                        Ok(answer) => {
                            self.health.on_success();
                            return Ok(answer);
                        }
                        Err(ClientError::Encoding(error)) => {
                            return Err(ReadError::Encoding(error));
                        }
                        Err(ClientError::NotServed)
                            if !is_fresh || suspects.insert(source.peer) =>
                        {
                            self.state.lock().source = None;
                            continue;
                        }
                        Err(error @ ClientError::Request(_)) => {
                            return Err(ReadError::Unanswerable(error.to_string()));
                        }
                        // It has greeted in between, so it is its program that lacks the function.
                        Err(error @ (ClientError::Unanswerable(_) | ClientError::NotServed)) => {
                            reason = Some(match error {
                                ClientError::Unanswerable(text) => text,
                                _ => "the members' version lacks it".to_owned(),
                            });
                            unable.push(source.peer);
                            continue;
                        }
                        Err(error) => {
                            self.state.lock().source.take_if(|known| Arc::ptr_eq(known, &source));
                            error
                        }
                    }
                }
                Err(ClientError::NoMembers | ClientError::Unreachable(_)) if reason.is_some() => {
                    return Err(ReadError::Unanswerable(reason.unwrap_or_default()));
                }
                Err(error) => error,
            };

            self.health.on_failure(&error);
            if self.is_lasting_new_founding(&error) {
                return Err(ReadError::FoundedAnew);
            }
            unable.clear();
            suspects.clear();
            sleep(self.core.random().jittered(backoff.pause(), 0.5)).await;
        }
    }

    /// Returns true if calls are to fail with this error. Before the refusal counts, the members that this
    /// client knows may only be in an election or a merge.
    pub(super) fn is_lasting_new_founding(&self, error: &ClientError) -> bool {
        *error == ClientError::FoundedAnew && self.health.is_refused()
    }

    /// Checks the founding of a stored group whenever a node joins it, so that an idle client's node does not
    /// stay ready beside an empty copy. It runs until it is cancelled.
    pub(super) async fn watch_founding(&self) {
        let mut runs = BTreeSet::new();
        loop {
            self.members.newcomer(&mut runs).await;
            if self.founding.is_on_disk() {
                Box::pin(self.check_founding()).await;
            }
        }
    }

    /// Searches until a member serves, none is left, or the refusal counts, whose end the sender awaits.
    async fn check_founding(&self) {
        while !self.health.is_refused() && !self.members.peers().is_empty() {
            // The pause also gathers the nodes that start together.
            sleep(self.core.random().jittered(self.core.config().consensus().lease(), 0.5)).await;
            match self.search(Vec::new(), |_| true).await {
                Ok(_) => return self.health.on_success(),
                Err(error @ ClientError::FoundedAnew) => self.health.on_failure(&error),
                // An outage counts only once a call meets it.
                Err(_) => {}
            }
        }
    }

    /// Greets the source again, since its rollout may have ended. A failure shows at the next read.
    pub(super) async fn refresh_source(&self, known: &MemberContact) {
        let now = Instant::now();
        if self.replace_source(MemberContact { greeted_at: now, ..known.clone() }, known.greeted_at)
            && let Ok(contact) = self.greet(known.peer).await
        {
            self.replace_source(contact, now);
        }
    }

    /// Replaces the source if it is the same member, as of the greeting at `since`. Returns true if it was.
    fn replace_source(&self, contact: MemberContact, since: Instant) -> bool {
        let mut state = self.state.lock();
        match &mut state.source {
            Some(source) if source.peer == contact.peer && source.greeted_at == since => {
                *source = Arc::new(contact);
                true
            }
            _ => false,
        }
    }
}

pub(crate) async fn exchange<T: DeserializeOwned>(
    caller: &PeerCaller<Bytes, Bytes, ()>,
    member: PeerId,
    request: &impl Serialize,
    limit: Duration,
) -> Result<T, ClientError> {
    let request = schema::encode(request).map_err(ClientError::Encoding)?;
    decode_message(&caller.call(member, request, limit).await?).map_err(|_| malformed())
}

pub(crate) fn malformed() -> ClientError {
    ClientError::Unanswerable("a message is malformed".into())
}
