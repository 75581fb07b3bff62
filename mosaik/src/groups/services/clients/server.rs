//! A member's side: admits clients, logs their calls and answers their reads.

use std::sync::{Arc, Weak};

use bytes::Bytes;

use super::{
    evaluate::ReadEvaluator,
    greeted::GreetedClients,
    protocol::{
        CALLS, CLIENT_PROOF, ClientGreeting, ClientRequest, ClientResponse, GREETING, MEMBER_PROOF,
        MEMBER_QUERIES, MemberGreeting, QUERIES, ReadBatch, ReadTypes, ServingStatus, function_id,
        session_id,
    },
    query::strong,
    relay::{forward, probe, recall},
};
use crate::{
    discovery::{Discovery, PeerInfo},
    eligibility::{Require, Requirements},
    functions::{CallContext, Functions, UnlistedOptions},
    groups::{
        Access, GroupConfig, MAX_COMMAND_BYTES, MemberRefusal, MemberState, StateMachine,
        commands::{
            acceptance::{RunCaller, log_entry, log_run},
            cursor_tickets::may_change_cursors,
            request_error::GroupRequestError,
            service::{UncommittedLimit, parse_run},
        },
        consensus::raft::RaftNode,
        member::{
            calls::{MAX_BATCH_CALLS, MAX_ENTRY_BYTES, RequestRefusal, select_outcomes},
            founding::SeenFounding,
            typed::TypedMember,
        },
        replica::{
            encoding::{
                run::{EncodedRun, RunBuilder},
                session_id::SessionId,
            },
            format::{Format, FormatId},
            state::{ApplyOutcomeKind, Control, LogPayload},
        },
        types::{ids::IncarnationId, key::KeyProof},
    },
    id::PeerId,
    schema::{
        self, Sent,
        evolution::{ConvertError, Fidelity},
    },
    tickets::TicketValidator,
    transport::{AccessKey, decode_message},
    util::sync::Mutex,
};

/// The largest greeting, in bytes.
const GREETING_BYTES: usize = 1024;
/// The largest other request, in bytes: the largest call, and as much again as a log entry holds.
/// A larger query fails with `QueryError::Unanswerable`, or with `Offline` if the attempts outlast
/// `query_timeout`. Its result has the limit of a function's response.
const REQUEST_BYTES: usize = MAX_COMMAND_BYTES + MAX_ENTRY_BYTES;
/// The size of the replies from which a response is cut short. The client sends the other calls again.
const REPLY_BYTES: usize = 32 * 1024 * 1024;

/// Decides who may be a client of one member.
pub(crate) struct ClientAccess {
    core: Weak<MemberState>,
    functions: Functions,
    greeted: Mutex<GreetedClients>,
    evaluator: Arc<ReadEvaluator>,
    uncommitted: UncommittedLimit,
}

impl ClientAccess {
    /// A client has the key and the tickets of a member, or else the tickets that the group asks of clients.
    fn passes(&self, peer: &PeerInfo, has_proved: bool) -> bool {
        let Some(core) = self.core.upgrade() else { return false };
        let GroupConfig { validators, client_tickets, .. } = core.config();
        let admission = &client_tickets.admission;
        let takes_tickets = admission.first().is_some_and(|validator| !validator.__is_dry_run());

        has_proved && has_tickets(core.discovery(), peer, validators)
            || takes_tickets && has_tickets(core.discovery(), peer, admission)
    }

    /// Returns true if a client has the key and the tickets of a member.
    pub(crate) fn admits_as_member(&self, peer: &PeerId) -> bool {
        let has_proved = self.greeted.lock().has_key(peer) == Some(true);
        if !has_proved {
            return false;
        }

        let Some(core) = self.core.upgrade() else { return false };
        let peer = core.discovery().peer_info(peer);
        peer.is_some_and(|peer| has_tickets(core.discovery(), &peer, &core.config().validators))
    }

    /// Returns true if a peer may keep a subscriber's name from others; `None` while that is not known.
    pub(crate) fn may_lease(&self, peer: PeerId) -> Option<bool> {
        let core = self.core.upgrade()?;
        if is_bonded(&core, peer) || self.admits_as_member(&peer) {
            return Some(true);
        }
        may_change_cursors(&core, peer).ok()
    }

    fn admits(&self, peer: &PeerInfo) -> bool {
        let has_proved = self.greeted.lock().has_key(peer.id());
        if has_proved.is_some_and(|has_proved| self.passes(peer, has_proved)) {
            return true;
        }

        // A member has proved the key and its tickets for its bond.
        self.core.upgrade().is_some_and(|core| is_bonded(&core, *peer.id()))
    }

    /// Serves a function to clients until the member ends. `serve` returns `None` while the member
    /// cannot answer.
    pub(crate) fn serve<Req, Res, F, Fut>(self: &Arc<Self>, name: &str, serve: F)
    where
        Req: Sent + Send,
        Res: Sent + Send,
        F: Fn(Req, PeerId) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Option<Res>> + Send + 'static,
    {
        let core = self.core.clone();
        self.serve_uncounted(name, move |request, client| {
            if let Some(core) = core.upgrade() {
                core.counts().count_client_request();
            }
            serve(request, client)
        });
    }

    /// Like [`Self::serve`], for requests that do not count as those of clients.
    pub(crate) fn serve_uncounted<Req, Res, F, Fut>(self: &Arc<Self>, name: &str, serve: F)
    where
        Req: Sent + Send,
        Res: Sent + Send,
        F: Fn(Req, PeerId) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Option<Res>> + Send + 'static,
    {
        let access = self.clone();
        let require: Require = Arc::new(move |peer| access.admits(peer));

        let access = self.clone();
        self.add(name, Some(require), REQUEST_BYTES, move |request, context: CallContext| {
            let access = access.clone();
            let client = *context.caller().id();

            // A reader that has just begun to tail would have to join again to answer.
            let can_answer = access
                .core
                .upgrade()
                .is_some_and(|core| !core.is_observer() || core.node().is_some());
            let response = can_answer.then(|| serve(request, client));

            async move {
                let Some(response) = response else { return Err(()) };
                match response.await {
                    // A ticket may have been revoked while the request waited.
                    Some(response) if access.admits_id(&client) => Ok(response),
                    _ => Err(()),
                }
            }
        });
    }

    fn admits_id(&self, peer: &PeerId) -> bool {
        let peer = self.core.upgrade().and_then(|core| core.discovery().peer_info(peer));
        peer.is_some_and(|peer| self.admits(&peer))
    }

    fn add<Req, Res, F, Fut>(&self, name: &str, require: Option<Require>, bytes: usize, serve: F)
    where
        Req: Sent + Send,
        Res: Sent + Send,
        F: Fn(Req, CallContext) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<Res, ()>> + Send + 'static,
    {
        let Some(core) = self.core.upgrade() else { return };

        let config = core.config();
        let options = UnlistedOptions {
            id: function_id(&config.id, name),
            name: config.title.name.clone(),
            zone: config.zone,
            require,
            max_request_bytes: bytes,
        };
        core.add_handler(self.functions.serve_unlisted(options, serve));
    }

    fn greet(&self, client: PeerId, greeting: &[u8]) -> Option<MemberGreeting> {
        let core = self.core.upgrade()?;
        let Ok(ClientGreeting { proof, format: known, newer_proof, level }) =
            decode_message(greeting)
        else {
            GroupRequestError::from(RequestRefusal::Malformed).report(&core, Some(client));
            return Some(MemberGreeting::Refused);
        };

        let proof_of = |context, key: AccessKey| {
            KeyProof::new(context, &key.or(core.config().key), &client, &core.local())
        };
        let is_proved = |key| {
            proof
                .iter()
                .chain(&newer_proof)
                .any(|theirs| theirs.equals(&proof_of(CLIENT_PROOF, key)))
        };
        let key =
            if proof.is_some() { core.config().keyring.verify(client, is_proved) } else { None };
        let has_key = key.is_some();
        if !core.discovery().peer_info(&client).is_some_and(|peer| self.passes(&peer, has_key)) {
            return Some(MemberGreeting::Refused);
        }

        // A client that has no status has checked neither the format nor the founding.
        let status = status(&core, &self.evaluator, known);
        if status.is_some() {
            let catalog = core.discovery().catalog();
            self.greeted.lock().add(client, has_key, |known| catalog.get(known).is_some());
        }

        tracing::debug!(client = %client.fmt_short(), ?level, "a client is admitted");
        Some(MemberGreeting::Admitted(key.map(|key| proof_of(MEMBER_PROOF, key)), status))
    }
}

pub(crate) fn is_bonded(core: &MemberState, peer: PeerId) -> bool {
    core.bonds().borrow().iter().any(|member| member.bond.peer() == peer)
}

fn has_tickets(
    discovery: &Discovery,
    peer: &PeerInfo,
    required: &[Arc<dyn TicketValidator>],
) -> bool {
    Requirements::tickets(required).authorize(peer, None, discovery).is_ok()
}

fn status(
    core: &MemberState,
    evaluator: &ReadEvaluator,
    known: Option<FormatId>,
) -> Option<ServingStatus> {
    let seen = core.condition();
    seen.check(Access::LogEntry).ok()?;
    // An unconfirmed member passes queries to the leader, but not the reads of a collection.
    let read = if core.collection().is_some() { Access::Replica } else { Access::StrongRead };

    let log = core.formats().log()?;
    let agreed = &log.binding.agreed;
    Some(ServingStatus {
        leader: seen.leader?,
        term: seen.term,
        incarnation: core.node()?.incarnation(),
        is_strict: core.config().quorum.is_strict(),
        can_read: seen.serves(read) && !log.binding.is_partial,
        generation: log.generation,
        format: (known != Some(log.binding.agreed_id)).then(|| agreed.encode()),
        read_types: evaluator.read_types(core),
        refusal: seen.check(Access::WeakRead).err(),
        founding: core.service::<Arc<SeenFounding>>().own(),
    })
}

/// Serves the greetings and the calls of a member's clients.
pub(crate) fn serve(core: &Arc<MemberState>, functions: &Functions) -> Arc<ClientAccess> {
    let access = Arc::new(ClientAccess {
        core: Arc::downgrade(core),
        functions: functions.clone(),
        greeted: Mutex::default(),
        evaluator: Arc::new(ReadEvaluator::new()),
        uncommitted: UncommittedLimit::new(),
    });

    let greeter = access.clone();
    access.add(GREETING, None, GREETING_BYTES, move |greeting: Bytes, context: CallContext| {
        let response = greeter.greet(*context.caller().id(), &greeting);
        std::future::ready(response.and_then(|greeting| schema::encode(&greeting).ok()).ok_or(()))
    });

    let responder = access.clone();
    access.serve(CALLS, move |request: Bytes, client| {
        let core = responder.core.upgrade();
        let access = responder.clone();
        async move {
            let core = core?;
            let response = match respond(&core, &access, client, &request).await {
                Ok(response) => response,
                Err(error) => ClientResponse::Refused(error.report(&core, Some(client))?),
            };
            schema::encode(&response).ok()
        }
    });
    access
}

pub(crate) fn serve_queries<M: StateMachine>(
    access: &Arc<ClientAccess>,
    member: &Arc<TypedMember<M>>,
) {
    access.evaluator.serve_queries(member);

    let member = Arc::downgrade(member);
    let relayed = member.clone();
    access.serve_uncounted(MEMBER_QUERIES, move |query: M::Query, _| {
        let member = relayed.upgrade();
        async move {
            let result = strong(member?, query).await?;
            Some((result.result, result.at_position))
        }
    });

    access.serve(QUERIES, move |query: M::Query, _| {
        let member = member.upgrade();
        async move { Some(strong(member?, query).await?.result) }
    });
}

async fn respond(
    core: &Arc<MemberState>,
    ClientAccess { uncommitted, evaluator, .. }: &ClientAccess,
    client: PeerId,
    request: &[u8],
) -> Result<ClientResponse, GroupRequestError> {
    let (client, request) = match decode_message(request).or(Err(RequestRefusal::Malformed))? {
        ClientRequest::Forwarded { client: origin, request, tickets } => {
            let request = forwarded(core, client, &request)?;
            core.discovery().add_relayed_tickets(&origin, tickets);
            (origin, request)
        }
        request => (client, request),
    };

    match request {
        ClientRequest::Open { incarnation, nonce } => {
            log_request(core, uncommitted, client, incarnation, nonce, None).await
        }
        ClientRequest::Run { incarnation, nonce, run } => {
            log_request(core, uncommitted, client, incarnation, nonce, Some(run)).await
        }
        ClientRequest::Probe { term } => {
            Box::pin(probe(core, term)).await.ok_or(GroupRequestError::NO_LEADER)
        }
        ClientRequest::Forward(request) => Box::pin(forward(core, client, request)).await,
        ClientRequest::Forwarded { .. } => Err(RequestRefusal::Malformed.into()),
        ClientRequest::Read { format, command } => {
            Box::pin(read_alone(core, evaluator, format, command)).await
        }
        ClientRequest::Reads(batch) => {
            (1..batch.reads.len()).for_each(|_| core.counts().count_client_request());
            Box::pin(evaluator.evaluate(core, batch)).await
        }
        ClientRequest::Recall(request) => {
            Box::pin(recall(core, client, request)).await.map(ClientResponse::Recalled)
        }
    }
}

/// Serves [`ClientRequest::Read`].
async fn read_alone(
    core: &Arc<MemberState>,
    evaluator: &Arc<ReadEvaluator>,
    format: FormatId,
    command: Bytes,
) -> Result<ClientResponse, GroupRequestError> {
    let batch =
        ReadBatch { types: ReadTypes::Collection(format), floor: None, reads: vec![command] };
    match evaluator.evaluate(core, batch).await? {
        ClientResponse::Reads(_, mut results) => {
            let (_, response) = results.pop().flatten().ok_or(RequestRefusal::Unreadable)?;
            Ok(ClientResponse::Read(Some(response)))
        }
        stale => Ok(stale),
    }
}

/// At the leader: logs a client's run, or without one opens its session.
async fn log_request(
    core: &MemberState,
    uncommitted: &UncommittedLimit,
    client: PeerId,
    incarnation: IncarnationId,
    nonce: u64,
    run: Option<Bytes>,
) -> Result<ClientResponse, GroupRequestError> {
    let Some(node) = leading_node(core, incarnation) else { return Ok(ClientResponse::Stale) };

    let session = session_id(&client, nonce);
    let logged = match run.map(parse_run).transpose()? {
        None => open_session(core, &node, uncommitted, session, client).await,
        Some((named, _)) if named != session => Err(RequestRefusal::ForeignCaller.into()),
        Some((_, run)) => commit_run(core, &node, uncommitted, (session, client), run).await,
    };

    match logged {
        Ok(_) | Err(GroupRequestError::Refused(_)) => logged,
        Err(error) => {
            error.report(core, Some(client));
            Ok(ClientResponse::Interrupted)
        }
    }
}

async fn open_session(
    core: &MemberState,
    node: &RaftNode,
    uncommitted: &UncommittedLimit,
    session: SessionId,
    client: PeerId,
) -> Result<ClientResponse, GroupRequestError> {
    let permit = uncommitted.reserve(0).await?;
    let open = Control::OpenClientSession { session, peer: client };
    let payload = LogPayload::control(core.now_us(), &open);
    log_entry(core, node, Access::LogEntry, payload, permit).await?.committed().await?;
    Ok(ClientResponse::Opened)
}

/// At the leader: commits as many of these commands as fit one log entry, with `caller` as their client.
pub(crate) async fn execute_as(
    core: &MemberState,
    caller: PeerId,
    commands: &[Bytes],
) -> Result<(), GroupRequestError> {
    match core.condition().check(Access::Write) {
        Err(MemberRefusal::Frozen) => return Err(RequestRefusal::Frozen.into()),
        checked => checked?,
    }
    let (node, log) =
        core.node().zip(core.formats().log()).ok_or(GroupRequestError::NOT_SERVING)?;

    let not_yet =
        |error: ConvertError| GroupRequestError::NotYet(core.formats().not_yet(error.needs()));
    let session = session_id(&caller, u64::from_le_bytes(core.random().bytes()));
    let mut run = RunBuilder::new(session, 1, 1).in_generation(log.generation);
    let mut bytes = 0;
    for command in commands.iter().take(MAX_BATCH_CALLS as usize) {
        match &log.binding.down {
            Some(down) => {
                run.push_many(&down.commands([command], Fidelity::Lossless).map_err(not_yet)?)
            }
            None => run.push(command),
        }
        bytes += command.len();
        if bytes >= MAX_ENTRY_BYTES {
            break;
        }
    }

    let open = Control::OpenClientSession { session, peer: caller };
    node.propose(LogPayload::control(core.now_us(), &open)).await?;
    let logged = log_run(core, &node, RunCaller::Member(caller), &run.finish(), ()).await?;
    logged.proposal.committed().await?;
    Ok(())
}

/// Decodes a client's request that `from` passes on. Only a member may name another caller.
fn forwarded(
    core: &MemberState,
    from: PeerId,
    request: &[u8],
) -> Result<ClientRequest, GroupRequestError> {
    if !core
        .bonds()
        .borrow()
        .iter()
        .any(|member| member.bond.peer() == from && !member.bond.is_observer())
    {
        // Its bond may just have ended.
        return Err(GroupRequestError::Unavailable("the sender is no connected member"));
    }
    match decode_message(request) {
        Ok(request @ (ClientRequest::Open { .. } | ClientRequest::Run { .. })) => Ok(request),
        _ => Err(RequestRefusal::Malformed.into()),
    }
}

fn leading_node(core: &MemberState, incarnation: IncarnationId) -> Option<Arc<RaftNode>> {
    let seen = core.condition();
    let leads = seen.serves(Access::LogEntry) && seen.leader == Some(core.local());
    core.node().filter(|node| leads && node.incarnation() == incarnation)
}

/// Commits a client's run, and returns the outcomes of its calls.
async fn commit_run(
    core: &MemberState,
    node: &RaftNode,
    uncommitted: &UncommittedLimit,
    (session, client): (SessionId, PeerId),
    run: EncodedRun,
) -> Result<ClientResponse, GroupRequestError> {
    let calls = run.view().map_or(0..0, |view| view.first..view.first + view.calls.count() as u64);
    let permits = uncommitted.reserve(run.bytes().len()).await?;
    let collector = core.monitors().client_outcomes.collect(session);
    let logged = log_run(core, node, RunCaller::Client(client), &run, permits).await?;
    let last = logged.proposal.committed().await?.index();

    let mut outcomes = Vec::new();
    let mut bytes = 0;
    let mut known: Option<(Arc<Format>, FormatId)> =
        core.formats().log().map(|log| (log.binding.agreed.clone(), log.binding.agreed_id));
    for (mut outcome, format) in select_outcomes(collector.finish(), &calls) {
        if let ApplyOutcomeKind::Executed(reply) | ApplyOutcomeKind::Repeated(reply) = &outcome.kind
        {
            bytes += reply.len();
        }
        match bytes > REPLY_BYTES {
            true if !outcomes.is_empty() => break,
            true => outcome.kind = ApplyOutcomeKind::Forgotten,
            false => {}
        }

        let id = format.map(|format| {
            known.take_if(|(known, _)| !Arc::ptr_eq(known, &format));
            known.get_or_insert_with(|| (format.clone(), format.id())).1
        });
        outcomes.push((outcome, id));
    }

    core.condition().check(Access::OwnResults)?;
    Ok(ClientResponse::Outcomes(last, outcomes))
}
