//! Serves the requests of other members: the leader appends their calls to its log.

use std::sync::Arc;

use bytes::Bytes;
use futures::FutureExt;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, watch};

use super::{
    WorkerTaskReport,
    applier::{ReplicaApplier, SessionOwners},
    messages::{AppendedResponse, MemberRequest, decode, encode},
    proposer::MAX_CALLS,
};
use crate::groups::{
    bonds::RequestHandler,
    config::{MAX_COMMAND_BYTES, MAX_COMMANDS},
    group::MemberState,
    member::{IncarnationId, MemberId},
    raft::RaftNode,
    replay::ReplayBatch,
    state::{CallKey, CallReader, Control, EncodedRun, LogPayload, trace_bytes},
    time::reset_as_leader,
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

    pub(crate) async fn reserve(&self, payload: &LogPayload) -> Option<OwnedSemaphorePermit> {
        let permits = u32::try_from(1 + payload.0.len() / PERMIT_BYTES).ok()?;
        self.0.clone().acquire_many_owned(permits).await.ok()
    }
}

struct MemberService {
    core: Arc<MemberState>,
    sessions: watch::Receiver<SessionOwners>,
    worker: mpsc::Sender<WorkerTaskReport>,
    uncommitted: UncommittedLimit,
    /// Has one permit, so that a batch which several members send is logged once.
    replaying: Arc<Semaphore>,
}

pub(super) fn handler(
    core: Arc<MemberState>,
    sessions: watch::Receiver<SessionOwners>,
    worker: mpsc::Sender<WorkerTaskReport>,
) -> RequestHandler {
    let uncommitted = UncommittedLimit::new();
    let replaying = Arc::new(Semaphore::new(1));
    let service = Arc::new(MemberService { core, sessions, worker, uncommitted, replaying });
    Box::new(move |from, request| service.clone().respond(from, request).boxed())
}

impl MemberService {
    /// Returns the response, or `None` for a refusal.
    async fn respond(self: Arc<Self>, from: MemberId, request: Bytes) -> Option<Bytes> {
        let (incarnation, request): (IncarnationId, MemberRequest) = decode(&request)?;
        let node = self.core.node().filter(|node| node.incarnation() == incarnation)?;
        let now_us = self.core.now_us();
        let mut has_refusal = false;
        let (session, payload) = match request {
            MemberRequest::Leave => {
                self.worker.send(WorkerTaskReport::Leaving(from)).await.ok()?;
                return Some(Bytes::new());
            }
            MemberRequest::OpenSession(session) => {
                let peer = self.core.peer_of(&from)?;
                (
                    Some(session),
                    LogPayload::control(now_us, &Control::OpenSession { session, peer }),
                )
            }
            MemberRequest::Forward(run) => {
                let run = EncodedRun::parse(run).filter(fits)?;
                if run.has_keys() && self.core.leader_status().borrow().is_serving {
                    self.core.formats().use_services().ok()?;
                }
                node.requested_by(from);
                let checked = super::accept_run(&self.core, now_us, &run);
                has_refusal = checked.has_refusal;
                (Some(run.view()?.session), checked.payload)
            }
            MemberRequest::History => {
                let summary = node.inspect(|applier: &ReplicaApplier| applier.replica().summary());
                return Some(encode(&Box::pin(summary).await?));
            }
            MemberRequest::Replay(batch) => {
                return Some(encode(&Box::pin(self.replay(&node, from, batch, 0)).await?));
            }
            MemberRequest::ReplayIn(batch, generation) => {
                return Some(encode(&Box::pin(self.replay(&node, from, batch, generation)).await?));
            }
            MemberRequest::ResetTime { backup } => {
                return Some(encode(&Box::pin(reset_as_leader(&self.core, &node, backup)).await?));
            }
            MemberRequest::Restore(part) => (None, LogPayload::backup(&part)?),
        };
        // An unknown session is refused when the entry is applied.
        let owner = session.and_then(|session| self.sessions.borrow().get(&session).copied());
        let is_foreign = owner.is_some_and(|owner| !from.is_of(&owner));
        if is_foreign || !self.core.leader_status().borrow().is_serving {
            return None;
        }
        let permits = self.uncommitted.reserve(&payload).await?;
        let mut proposal = node.propose_holding(payload, permits).await.ok()?;
        let last = proposal.appended().await.ok()?.index();
        Some(encode(&AppendedResponse { last, has_refusal }))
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
                .all(|(session, caller)| owners.get(session).is_none_or(|it| it == caller))
    }

    /// Returns once the state includes the batch: true if it had to be logged.
    async fn replay(
        &self,
        node: &RaftNode,
        from: MemberId,
        batch: ReplayBatch,
        generation: u8,
    ) -> Option<bool> {
        let permit = self.replaying.clone().acquire_owned().await.ok()?;
        if !self.is_admissible(from, &batch) || !self.core.leader_status().borrow().is_serving {
            return None;
        }
        let payload =
            LogPayload::replay(self.core.now_us(), &batch, node.last().index(), generation)?;
        let is_included = |batch: ReplayBatch| {
            node.inspect(move |applier: &ReplicaApplier| applier.replica().includes(&batch))
        };
        if is_included(batch.clone()).await? {
            return Some(false);
        }
        node.propose_holding(payload, permit).await.ok()?.committed().await.ok()?;
        // The incarnation may have yielded first.
        is_included(batch).await?.then_some(true)
    }
}

/// Returns true if the number and the sizes of the calls are within the limits, which a correct
/// sender never exceeds.
pub(crate) fn fits(run: &EncodedRun) -> bool {
    let Some(mut run) = run.view() else { return false };
    let is_call = |call: CallReader<'_>| {
        let bytes = call.bytes().saturating_add(run.traces.next().map_or(0, trace_bytes));
        let key = run.keys.next().filter(|key| !key.is_empty());
        call.count_left() as usize <= MAX_COMMANDS
            && bytes <= MAX_COMMAND_BYTES
            && key.is_none_or(|key| CallKey::decode(key).is_some())
    };
    run.calls.by_ref().take(MAX_CALLS as usize).all(is_call) && run.calls.next().is_none()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::groups::{
        Group,
        group::MemberState,
        state::{RunBuilder, SessionId},
        tests::{join, nodes, sum::Sum, within},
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
        bond.request(encode(&(node.incarnation(), request)), Duration::from_secs(5)).await.is_ok()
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
        assert!(fits(&run(MAX_CALLS)) && !fits(&run(MAX_CALLS + 1)));
    }
}
