//! Moves this node's calls from the queue into the leader's log.
//!
//! A call waits only for earlier ones: those that were queued while others were under way become one
//! log entry, or one request to the leader.

use std::{
    ops::ControlFlow,
    panic::{AssertUnwindSafe, resume_unwind},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use futures::{FutureExt, StreamExt, stream::FuturesUnordered};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::{
    acceptance::{LoggedRun, RunCaller, log_entry, log_run},
    request_error::GroupRequestError,
    requests::{AppendedResponse, MemberRequest, decode_response, encode, leader_response},
};
use crate::groups::{
    Access, FailureCause, GroupCaller, RequestRefusal, Storage,
    consensus::{
        bonds::BondHandle,
        raft::{RaftNode, Role, WireError, transmission_limit},
    },
    member::{
        calls::{Batch, BatchSender, CallTable, MAX_BATCH_CALLS, send_batches},
        state::MemberState,
    },
    replica::state::{Control, LogPayload},
    types::index::{Index, Term},
};

/// The most uncommitted log entries with the leader's own calls; further calls wait in the queue.
const MAX_UNCOMMITTED: usize = 4;
/// The pause after a refusal.
const RETRY_PAUSE: Duration = Duration::from_millis(5);
/// The time after which a client session is requested again; half a lease if that is longer.
const SESSION_RETRY: Duration = Duration::from_millis(500);

/// The route to the leader of one term.
struct LeaderRoute {
    node: Arc<RaftNode>,
    term: Term,
    /// `None` if this node leads.
    bond: Option<BondHandle>,
}

impl PartialEq for LeaderRoute {
    fn eq(&self, other: &Self) -> bool {
        let key =
            |route: &Self| (route.node.me(), route.term, route.bond.as_ref().map(BondHandle::id));
        key(self) == key(other)
    }
}

pub(crate) struct Proposer {
    pub(crate) core: Arc<MemberState>,
}

impl Proposer {
    /// Runs until it is cancelled.
    pub(crate) async fn run(self, relay: impl Future<Output = ()>) {
        // While the group is offline, no call counts as committed.
        let committed =
            || self.online_node().map_or(Index::zero(), |node| node.committed().index());
        let running = async {
            tokio::join!(self.follow_leaders(), expire_calls(&self.core, committed), relay)
        };

        if let Err(panic) = AssertUnwindSafe(running).catch_unwind().await {
            // Without this task no call would be sent, or time out.
            self.core.end(FailureCause::Panicked);
            resume_unwind(panic);
        }
    }

    /// Sends all outstanding calls again whenever the route changes. The client session makes each
    /// apply once.
    async fn follow_leaders(&self) {
        let mut seen = self.core.conditions().subscribe();
        let mut bonds = self.core.bonds().subscribe();

        loop {
            let route = self.route();
            let changed = async {
                while self.route() == route {
                    tokio::select! {
                        _ = seen.changed() => {}
                        _ = bonds.changed() => {}
                    }
                }
            };

            self.core.queue().rewind();
            tokio::select! {
                biased;
                () = changed => {}
                Some(()) = self.send(route.as_ref()) => {}
            }
        }
    }

    /// Returns the Raft node while the group is online.
    fn online_node(&self) -> Option<Arc<RaftNode>> {
        self.core.node().filter(|_| self.core.serves(Access::Call))
    }

    fn route(&self) -> Option<LeaderRoute> {
        let node = self.online_node()?;
        let (role, leader, term) = {
            let view = node.current_view();
            (view.role, view.leader?, view.term)
        };

        let bond = if role == Role::Leader { None } else { Some(self.core.bond_with(&leader)?) };
        Some(LeaderRoute { node, term, bond })
    }

    /// Sends calls until the leader refuses some or the session ends. `None` without a route.
    async fn send(&self, route: Option<&LeaderRoute>) -> Option<()> {
        let route = route?;
        while self.core.queue().session().is_none() {
            Box::pin(self.open_session(route)).await;
        }

        let sent = match &route.bond {
            None => Box::pin(self.propose(&route.node)).await,
            Some(leader) => {
                let mut sender = FollowerSender {
                    core: &self.core,
                    node: &route.node,
                    leader,
                    logged: Index::zero(),
                };
                Box::pin(send_batches(self.core.queue(), self.core.limit(), &mut sender)).await
            }
        };

        if let Err(error) = sent {
            tracing::debug!(%error, "the outstanding calls are sent again");
            if matches!(error, GroupRequestError::Refused(_))
                || !self.core.serves(Access::LogCommands)
            {
                sleep(route.node.timing().heartbeat).await;
            }
        }
        sleep(RETRY_PAUSE).await;
        Some(())
    }

    /// Requests a client session, and waits a while for the log to open it.
    async fn open_session(&self, LeaderRoute { node, bond, .. }: &LeaderRoute) {
        let queue = self.core.queue();
        let session = self.core.session();
        let limit = SESSION_RETRY.max(self.core.config().consensus().lease() / 2);

        let opened = async {
            let is_accepted = match bond {
                None => {
                    let open = Control::OpenSession { session, peer: self.core.local() };
                    let payload = LogPayload::control(self.core.now_us(), &open);
                    log_entry(&self.core, node, Access::LogEntry, payload, ()).await.is_ok()
                }
                Some(bond) => {
                    let request =
                        encode(&(node.incarnation(), MemberRequest::OpenSession(session)));
                    bond.request(request, limit).await.is_ok()
                }
            };
            if !is_accepted {
                return sleep(node.timing().heartbeat / 4).await;
            }

            while queue.session().is_none() && self.core.session() == session {
                queue.woken().await;
            }
        };

        let _ = timeout(limit, opened).await;
    }

    /// Appends calls to this leader's log, until the session ends.
    async fn propose(&self, node: &RaftNode) -> Result<(), GroupRequestError> {
        let queue = self.core.queue();
        let mut uncommitted = FuturesUnordered::new();
        loop {
            // A call that just misses an entry would wait for that entry's fsync, and then its own.
            if self.core.config().storage() == Storage::Disk {
                queue.gather().await;
            }
            if queue.session().is_none() {
                return Ok(());
            }

            while uncommitted.len() < MAX_UNCOMMITTED
                && let Some(batch) = queue.take(MAX_BATCH_CALLS, queue.max_batch_bytes())
            {
                let proposed_at = Instant::now();
                let caller = RunCaller::Member(self.core.local());
                let LoggedRun { mut proposal, has_refusal } =
                    log_run(&self.core, node, caller, &batch.run, ()).await?;
                uncommitted.push(async move {
                    let last = proposal.appended().await?.index();
                    if !has_refusal && !self.core.may_be_frozen() {
                        queue.appended(&batch, last - u64::from(batch.run.commands() - 1));
                    }
                    proposal.committed().await.inspect(|_| {
                        queue.on_round_trip(&batch, proposed_at.elapsed(), self.core.limit())
                    })
                });
            }

            tokio::select! {
                biased;
                Some(committed) = uncommitted.next() => { committed?; }
                () = queue.woken() => {}
            }
        }
    }
}

/// Forwards a follower's batches over its bond. Their outcomes come from its own log.
struct FollowerSender<'a> {
    core: &'a GroupCaller,
    node: &'a RaftNode,
    leader: &'a BondHandle,
    /// The last index of the previous batch.
    logged: Index,
}

impl<'a> BatchSender for FollowerSender<'a> {
    type Response = Result<Bytes, WireError>;
    type Error = GroupRequestError;

    fn is_open(&self) -> bool {
        true
    }

    fn send(&mut self, batch: &Batch) -> impl Future<Output = Self::Response> + Send + use<'a> {
        let request =
            encode(&(self.node.incarnation(), MemberRequest::Forward(batch.run.bytes().clone())));
        let limit = self.core.limit().saturating_add(transmission_limit(request.len()));
        self.leader.request(request, limit)
    }

    fn on_response(
        &mut self,
        batch: &Batch,
        response: Self::Response,
    ) -> Result<ControlFlow<()>, Self::Error> {
        let queue = self.core.queue();
        let AppendedResponse { last, has_refusal } = decode_response(&response?)
            .ok_or(GroupRequestError::BAD_RESPONSE)?
            .inspect_err(|refusal| {
                queue.update(|calls, notifications| calls.refuse(batch, *refusal, notifications))
            })?;

        // The request has overtaken the previous one.
        if std::mem::replace(&mut self.logged, last) >= last {
            return Ok(ControlFlow::Break(()));
        }
        if !has_refusal {
            queue.appended(batch, last - u64::from(batch.run.commands() - 1));
        }
        Ok(ControlFlow::Continue(()))
    }
}

/// Completes the calls that have timed out. It runs until it is cancelled.
/// `committed` returns the commit index that this node knows.
pub(crate) async fn expire_calls(core: &GroupCaller, committed: impl Fn() -> Index) {
    let queue = core.queue();
    loop {
        let expire = tokio::select! {
            biased;
            () = group_expiry(core) => CallTable::expire,
            () = queue.own_expiry() => CallTable::expire_own,
        };

        let committed = committed();
        queue
            .update(|calls, notifications| expire(calls, Instant::now(), committed, notifications));
    }
}

/// Waits until a call has had the group's timeout, without any call being completed in that time.
async fn group_expiry(core: &GroupCaller) {
    let queue = core.queue();
    loop {
        let deadline = queue.extend_deadline(queue.next_expiry().await, core.limit());
        sleep_until(deadline).await;
        if queue.extend_deadline(deadline, core.limit()) == deadline {
            return;
        }
    }
}

/// Has the leader append a part of a backup. Returns the application index at its entry.
pub(crate) async fn log_backup_part(
    core: &MemberState,
    node: &RaftNode,
    part: Bytes,
) -> Result<Index, GroupRequestError> {
    let leader = node.current_view().leader.ok_or(GroupRequestError::NO_LEADER)?;
    if leader == node.me() {
        let payload = LogPayload::backup(&part).ok_or(RequestRefusal::Malformed)?;
        let proposal = log_entry(core, node, Access::LogEntry, payload, ()).await?;
        return Ok(proposal.committed().await?.index());
    }

    let request = encode(&(node.incarnation(), MemberRequest::Restore(part)));
    let limit = core.limit().saturating_add(transmission_limit(request.len()));
    let bond = core.bond_with(&leader).ok_or(GroupRequestError::NO_LEADER)?;
    let response = bond.request(request, limit).await?;
    Ok(leader_response::<AppendedResponse>(&response)?.last)
}
