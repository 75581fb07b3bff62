//! Serves the requests of other members: the leader appends their calls to its log.

use std::sync::Arc;

use bytes::Bytes;
use futures::{FutureExt, future::BoxFuture};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};

use super::{
    acceptance::{LoggedRun, RunCaller, log_entry, log_run},
    applier::{ReplicaApplier, SessionOwners},
    request_error::GroupRequestError,
    requests::{AppendedResponse, MemberRequest, decode, encode, encode_refusal},
    staging::RebuildStage,
    time_reset::reset_as_leader,
};
use crate::groups::{
    Access,
    consensus::{
        bonds::RequestHandler,
        raft::{ProposalHandle, RaftNode, transmission_limit},
    },
    member::{
        calls::{MAX_BATCH_CALLS, RequestRefusal},
        state::MemberState,
        upkeep::ScrubProgress,
    },
    replica::{
        encoding::{
            annotations::trace_bytes,
            key::CallKey,
            run::{CallReader, EncodedRun},
            session_id::SessionId,
        },
        replay::ReplayBatch,
        state::{Control, LogPayload},
    },
    types::{
        config::{MAX_COMMAND_BYTES, MAX_COMMANDS},
        ids::{IncarnationId, MemberId},
    },
};

/// The most uncommitted log entries with calls of other members, and the same for clients; further
/// requests wait.
const MAX_UNCOMMITTED: usize = 128;
/// An entry counts once more towards `MAX_UNCOMMITTED` for each multiple of this size, which bounds
/// the uncommitted bytes at 64 MiB.
const PERMIT_BYTES: usize = 512 * 1024;

/// Limits the log entries that a leader holds for other nodes.
#[derive(Debug)]
pub(crate) struct UncommittedLimit(Arc<Semaphore>);

impl UncommittedLimit {
    pub(crate) fn new() -> Self {
        Self(Arc::new(Semaphore::new(MAX_UNCOMMITTED)))
    }

    pub(crate) async fn reserve(
        &self,
        bytes: usize,
    ) -> Result<OwnedSemaphorePermit, GroupRequestError> {
        let permits = (1 + bytes / PERMIT_BYTES).min(MAX_UNCOMMITTED) as u32;
        self.0.clone().acquire_many_owned(permits).await.or(Err(GroupRequestError::STOPPED))
    }
}

/// Notifies the worker of a member that leaves. Returns `None` if the worker has ended.
type LeaveHandler = Box<dyn Fn(MemberId) -> BoxFuture<'static, Option<()>> + Send + Sync>;

struct MemberService {
    core: Arc<MemberState>,
    sessions: watch::Receiver<SessionOwners>,
    on_leave: LeaveHandler,
    uncommitted: UncommittedLimit,
    /// Has one permit, so that a batch which several members send is logged once.
    replaying: Arc<Semaphore>,
    stage: RebuildStage,
}

pub(crate) fn handler(
    core: Arc<MemberState>,
    sessions: watch::Receiver<SessionOwners>,
    on_leave: LeaveHandler,
) -> RequestHandler {
    let uncommitted = UncommittedLimit::new();
    let replaying = Arc::new(Semaphore::new(1));
    let service = Arc::new(MemberService {
        core,
        sessions,
        on_leave,
        uncommitted,
        replaying,
        stage: RebuildStage::default(),
    });
    Box::new(move |from, request| service.clone().respond(from, request).boxed())
}

impl MemberService {
    /// Returns the response or the refusal, or `None` if the request is to be repeated.
    async fn respond(self: Arc<Self>, from: MemberId, request: Bytes) -> Option<Bytes> {
        let request: Option<(IncarnationId, MemberRequest)> = decode(&request);
        // The senders of these take any response for a success.
        let takes_refusal =
            !matches!(request, Some((_, MemberRequest::OpenSession(_) | MemberRequest::Leave)));
        let served = match request {
            Some((incarnation, request)) => self.serve(from, incarnation, request).await,
            None => Err(RequestRefusal::Malformed.into()),
        };

        match served {
            Ok(response) => Some(response),
            Err(error) => {
                let refusal = error.report(&self.core, from.peer())?;
                takes_refusal.then(|| encode_refusal(refusal))
            }
        }
    }

    async fn serve(
        self: &Arc<Self>,
        from: MemberId,
        incarnation: IncarnationId,
        request: MemberRequest,
    ) -> Result<Bytes, GroupRequestError> {
        let node = self
            .core
            .node()
            .filter(|node| node.incarnation() == incarnation)
            .ok_or(GroupRequestError::NOT_SERVING)?;

        match request {
            MemberRequest::Leave => {
                (self.on_leave)(from).await.ok_or(GroupRequestError::STOPPED)?;
                Ok(Bytes::new())
            }
            MemberRequest::OpenSession(session) => {
                self.check_owner(from, session)?;
                let peer = self
                    .core
                    .peer_of(&from)
                    .ok_or(GroupRequestError::Unavailable("the bond has ended"))?;
                let payload = LogPayload::control(
                    self.core.now_us(),
                    &Control::OpenSession { session, peer },
                );
                self.append(&node, payload).await
            }
            MemberRequest::Forward(run) => self.forward(&node, from, run).await,
            MemberRequest::Upkeep(request) => {
                let response =
                    Box::pin(super::upkeep::log_as_leader(&self.core, &node, request)).await;
                Ok(encode(&response?))
            }
            MemberRequest::ScrubProgress => Ok(encode(&ScrubProgress::of(&self.core))),
            MemberRequest::Retired | MemberRequest::RetiredReaderLevel => {
                Err(RequestRefusal::Malformed.into())
            }
            MemberRequest::HistoryFor(theirs) => {
                let summary = node.inspect(move |applier: &ReplicaApplier| {
                    applier.replica().summary_for(&theirs)
                });
                Ok(encode(&Box::pin(summary).await.ok_or(GroupRequestError::STOPPED)?))
            }
            MemberRequest::Replay(batch) => {
                Ok(encode(&Box::pin(self.replay(&node, from, batch, 0)).await?))
            }
            MemberRequest::ReplayIn(batch, generation) => {
                Ok(encode(&Box::pin(self.replay(&node, from, batch, generation)).await?))
            }
            MemberRequest::Stage { batch, position, generation } => {
                if !self.is_admissible(from, &batch) {
                    return Err(RequestRefusal::ForeignCaller.into());
                }
                if position == 0 {
                    self.begin_rebuild(node, from, generation);
                }
                Ok(encode(&self.stage.push(from, position, batch)?))
            }
            MemberRequest::ResetTime { backup } => {
                let response = Box::pin(reset_as_leader(&self.core, &node, backup)).await;
                Ok(encode(&response?))
            }
            MemberRequest::Restore(part) => {
                let payload = LogPayload::backup(&part).ok_or(RequestRefusal::Malformed)?;
                // The payload has its own copy.
                drop(part);
                self.append(&node, payload).await
            }
        }
    }

    /// Validates and logs a member's run.
    async fn forward(
        &self,
        node: &RaftNode,
        from: MemberId,
        run: Bytes,
    ) -> Result<Bytes, GroupRequestError> {
        let (session, run) = parse_run(run)?;
        self.check_owner(from, session)?;
        let caller = self.core.peer_of(&from).ok_or(RequestRefusal::ForeignCaller)?;

        node.requested_by(from);
        let permits = self.uncommitted.reserve(run.bytes().len()).await?;
        let LoggedRun { proposal, has_refusal } =
            log_run(&self.core, node, RunCaller::Member(caller), &run, permits).await?;
        // The entry has its own copy.
        drop(run);
        self.appended(proposal, has_refusal).await
    }

    /// Logs an entry without commands.
    async fn append(
        &self,
        node: &RaftNode,
        payload: LogPayload,
    ) -> Result<Bytes, GroupRequestError> {
        let permits = self.uncommitted.reserve(payload.0.len()).await?;
        let proposal = log_entry(&self.core, node, Access::LogEntry, payload, permits).await?;
        self.appended(proposal, false).await
    }

    /// Returns the encoded [`AppendedResponse`], once the entry is in the log.
    async fn appended(
        &self,
        mut proposal: ProposalHandle,
        has_refusal: bool,
    ) -> Result<Bytes, GroupRequestError> {
        let last = proposal.appended().await?.index();
        let has_refusal = has_refusal || self.core.may_be_frozen();
        Ok(encode(&AppendedResponse { last, has_refusal }))
    }

    /// An unknown session is refused when its entry is applied.
    fn check_owner(&self, from: MemberId, session: SessionId) -> Result<(), RequestRefusal> {
        let is_own = self.sessions.borrow().get(&session).is_none_or(|owner| from.is_of(owner));
        is_own.then_some(()).ok_or(RequestRefusal::ForeignCaller)
    }

    /// A member vouches for the callers of its half, but cannot take over a session of this one.
    fn is_admissible(&self, from: MemberId, batch: &ReplayBatch) -> bool {
        let owners = self.sessions.borrow();
        let is_own = |session| batch.callers.get(&session).is_some_and(|owner| from.is_of(owner));
        let is_bare = batch.gaps.is_empty() && batch.calls().next().is_none();

        (is_bare || self.core.config().replays())
            && batch.resumed.is_none_or(is_own)
            && batch
                .callers
                .iter()
                .all(|(session, caller)| owners.get(session).is_none_or(|owner| owner == caller))
    }

    /// Starts the task that commits a member's rebuild, unless one is running.
    fn begin_rebuild(self: &Arc<Self>, node: Arc<RaftNode>, from: MemberId, generation: u8) {
        let capacity = self.core.config().consensus().transfer_limit();
        let Some(mut staged) = self.stage.begin(from, capacity) else { return };
        let max_pause = self.core.limit() + transmission_limit(MAX_COMMAND_BYTES);

        let service = self.clone();
        self.core.tasks().spawn("groups.rebuild", async move {
            let mut bonds = service.core.bonds().subscribe();
            let unbonded = bonds.wait_for(|bonds| bonds.iter().all(|entry| entry.bond.member() != from));
            let batches = tokio::select! {
                biased;
                batches = staged.collect(max_pause) => batches.unwrap_or_default(),
                () = unbonded.map(drop) => return,
            };

            for batch in batches {
                if let Err(error) = service.replay(&node, from, batch, generation).await {
                    let config = service.core.config();
                    tracing::warn!(group = %config.id.fmt_short(), %error, "{} has not finished merging a large state; if it splits before it does, check for duplicates", config.title.name);
                    return;
                }
            }
        });
    }

    /// Returns once the state includes the batch: true if it had to be logged.
    async fn replay(
        &self,
        node: &RaftNode,
        from: MemberId,
        mut batch: ReplayBatch,
        generation: u8,
    ) -> Result<bool, GroupRequestError> {
        let permit =
            self.replaying.clone().acquire_owned().await.or(Err(GroupRequestError::STOPPED))?;
        if !self.is_admissible(from, &batch) {
            return Err(RequestRefusal::ForeignCaller.into());
        }

        batch.set_distinct_jobs();
        let payload =
            LogPayload::replay(self.core.now_us(), &batch, node.last().index(), generation)
                .ok_or(RequestRefusal::Malformed)?;

        let is_included = |batch: ReplayBatch| {
            node.inspect(move |applier: &ReplicaApplier| applier.replica().includes(&batch))
        };
        self.core.condition().check(Access::LogEntry)?;
        if is_included(batch.clone()).await.ok_or(GroupRequestError::STOPPED)? {
            return Ok(false);
        }

        log_entry(&self.core, node, Access::LogEntry, payload, permit).await?.committed().await?;
        // The incarnation may have yielded first.
        match is_included(batch).await {
            Some(true) => Ok(true),
            _ => Err(GroupRequestError::NOT_SERVING),
        }
    }
}

/// Validates a peer's run. The caller must check that the session belongs to that peer.
pub(crate) fn parse_run(bytes: Bytes) -> Result<(SessionId, EncodedRun), RequestRefusal> {
    let run = EncodedRun::parse(bytes).ok_or(RequestRefusal::Malformed)?;
    let mut view = run.view().ok_or(RequestRefusal::Malformed)?;
    if view.keys.any(|key| !key.is_empty() && CallKey::decode(key).is_none()) {
        return Err(RequestRefusal::Malformed);
    }

    let session = view.session;
    fits(&run).then_some((session, run)).ok_or(RequestRefusal::TooLarge)
}

/// Returns true if the number and the sizes of the calls are within the limits, which a correct
/// sender never exceeds.
fn fits(run: &EncodedRun) -> bool {
    let Some(mut run) = run.view() else { return false };
    let is_call = |call: CallReader<'_>| {
        let bytes = call.bytes().saturating_add(run.traces.next().map_or(0, trace_bytes));
        call.count_left() as usize <= MAX_COMMANDS && bytes <= MAX_COMMAND_BYTES
    };
    run.calls.by_ref().take(MAX_BATCH_CALLS as usize).all(is_call) && run.calls.next().is_none()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::groups::{
        CallOutcome, EncodedCall, Group, GroupKey, Kind,
        member::state::MemberState,
        replica::encoding::run::RunBuilder,
        tests::{join, logged::LogLines, nodes, sum::Sum, within},
    };

    /// The encoded size of a call's command count and of one command's length.
    const LENGTHS: usize = 1 + 4;

    /// Starts a group of three. Returns its nodes, its handles (leader first) and the followers'
    /// internals.
    async fn group() -> (Vec<crate::Network>, [Group<Sum>; 3], [Arc<MemberState>; 2]) {
        let nodes = nodes(3).await;
        let mut groups: Vec<_> = nodes.iter().map(join).collect();
        for group in &groups {
            within(20, group.when().online()).await;
            within(5, group.execute(1)).await.unwrap();
        }
        groups.sort_by_key(|group| !group.is_leader());
        let groups: [_; 3] = groups.try_into().unwrap();
        let cores = [1, 2].map(|position: usize| groups[position].shared().core().clone());
        (nodes, groups, cores)
    }

    /// Returns true if the leader accepts this request of a member.
    async fn is_accepted(core: &MemberState, request: MemberRequest) -> bool {
        let node = core.node().unwrap();
        let bond = core.bond_with(&node.current_view().leader.unwrap()).unwrap();
        let response =
            bond.request(encode(&(node.incarnation(), request)), Duration::from_secs(5)).await;
        response.is_ok_and(|response| decode::<AppendedResponse>(&response).is_some())
    }

    #[tokio::test(start_paused = true)]
    async fn member_cannot_open_the_session_of_another() {
        let (_nodes, groups, [owner, other]) = group().await;
        let theirs = other.session();
        for _ in 0..5 {
            let calls: Vec<_> = (0..20).map(|_| groups[1].execute(1)).collect();
            assert!(!is_accepted(&other, MemberRequest::OpenSession(owner.session())).await);
            for call in calls {
                within(5, call).await.unwrap();
            }
        }
        assert_eq!(owner.queue().session(), Some(owner.session()));
        assert_eq!((other.session(), other.queue().session()), (theirs, Some(theirs)));
    }

    #[tokio::test(start_paused = true)]
    async fn oversized_forwarded_call_is_not_logged() {
        let (_nodes, groups, [member, _]) = group().await;
        let before = groups[0].log_position();
        let append = |bytes: usize| {
            let mut run = RunBuilder::new(member.session(), 2, 2);
            run.push(&vec![0; bytes]);
            MemberRequest::Forward(run.finish().bytes().clone())
        };
        assert!(!is_accepted(&member, append(MAX_COMMAND_BYTES - LENGTHS + 1)).await);
        assert_eq!(groups[0].log_position(), before);
        assert!(is_accepted(&member, append(MAX_COMMAND_BYTES - LENGTHS)).await);
    }

    #[tokio::test(start_paused = true)]
    async fn refusal_reaches_the_caller_and_is_logged_once() {
        let (nodes, groups, [follower, _]) = group().await;
        let builder = nodes[0].groups().with_key(GroupKey::from_secret("key"));
        let client = builder.with_state_machine(Sum::default()).client();
        let (lines, _guard) = LogLines::keep();
        for (core, kind) in
            [(&follower.caller(), Kind::Feed), (&client.connection().core, Kind::Execute)]
        {
            // A handle would refuse it before it is queued.
            let oversized = EncodedCall::One(vec![1; MAX_COMMAND_BYTES].into());
            let call = core.queue().submit(oversized, kind, Duration::from_secs(9));
            let (_, outcome) = call.unwrap().outcome().await.unwrap();
            std::assert_matches!(
                outcome,
                CallOutcome::Refused { refusal: RequestRefusal::TooLarge, .. }
            );
        }
        assert_eq!(lines.count("refuses a request of a peer: it has too many"), 1);
        assert_eq!(*groups[1].execute(1).await.unwrap(), 4);
        assert_eq!(*client.execute(1).await.unwrap(), 5);
    }

    #[test]
    fn forwarded_call_has_the_senders_limits() {
        let run = |commands: &[usize]| {
            let mut run = RunBuilder::new(SessionId(1), 1, 1);
            run.push(&[1]);
            run.push_many(&commands.iter().map(|bytes| vec![7; *bytes]).collect::<Vec<_>>());
            run.finish()
        };
        let half = MAX_COMMAND_BYTES / 2;
        assert!(fits(&run(&[half, half - 2 * LENGTHS])) && fits(&run(&[0; MAX_COMMANDS])));
        assert!(!fits(&run(&[half, half])) && !fits(&run(&[MAX_COMMAND_BYTES + 1])));
        // Empty commands count too: each takes memory and needs a reply.
        assert!(!fits(&run(&[0; MAX_COMMANDS + 1])));
    }

    #[test]
    fn a_trace_context_counts_towards_the_size_of_its_own_call() {
        let run = |is_large_traced| {
            let mut run = RunBuilder::new(SessionId(1), 1, 1);
            run.push(&[1]);
            run.trace_last(&[7; 26]);
            run.push(&vec![0; MAX_COMMAND_BYTES - LENGTHS]);
            if is_large_traced {
                run.trace_last(&[7; 26]);
            }
            run.finish()
        };
        assert!(fits(&run(false)) && !fits(&run(true)));
    }

    #[test]
    fn forwarded_run_has_at_most_max_calls() {
        let run = |calls| {
            let mut run = RunBuilder::new(SessionId(1), 1, 1);
            (0..calls).for_each(|_| run.push(&[1]));
            run.finish()
        };
        assert!(fits(&run(MAX_BATCH_CALLS)) && !fits(&run(MAX_BATCH_CALLS + 1)));
    }
}
