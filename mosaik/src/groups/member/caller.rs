//! The state that any caller of a group needs, whether it is a member or a client.

use std::{
    collections::BTreeMap,
    sync::{Arc, OnceLock},
    time::Duration,
};

use bytes::Bytes;
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};

use super::{
    calls::{CallOutcome, EncodedCall, Kind, OnceKey, Queue, SubmittedCall},
    condition::{Access, LeaderStatus, MemberCondition, MemberRefusal, OfflineCause, Presence},
    reader::ReaderControl,
};
use crate::{
    discovery::Discovery,
    groups::{
        FailureCause, GroupConfig, GroupFailure, LeadershipPreference,
        replica::format::MemberFormats,
        types::{
            config::{MAX_COMMAND_BYTES, MAX_COMMANDS},
            error::OnceError,
        },
    },
    id::PeerId,
    lifecycle::{Shutdown, Wait},
    schema::EncodeError,
    system::{memory::MemoryReport, random::Random, tasks::Tasks},
    trace::TraceContext,
    util::{sync::Mutex, watching::WatchReader},
};

/// The pause before a read of a handle with a timeout of its own is repeated, in case it fails at once.
const READ_PAUSE: Duration = Duration::from_millis(20);

/// A valid call that is queued or waits for capacity in the queue.
pub(crate) enum StartedCall {
    Queued(SubmittedCall),
    Waiting(EncodedCall),
}

/// The reason why a call was refused before it was queued.
pub(crate) enum InvalidCall {
    Empty,
    TooMany,
    TooLarge(usize),
    Encoding(EncodeError),
    Once(OnceError),
}

/// The reason why a call ended without an outcome.
pub(crate) enum CallAbort {
    /// The queue stayed full until the timeout, so the call was not sent.
    QueueFull,
    /// The group has ended on this node.
    Ended,
}

/// The number of a node's groups that each peer leads.
#[derive(Debug, Default)]
pub(crate) struct LeaderCounts(Mutex<BTreeMap<PeerId, usize>>);

impl LeaderCounts {
    pub(crate) fn of(&self, peer: &PeerId) -> usize {
        self.0.lock().get(peer).copied().unwrap_or(0)
    }

    fn on_change(&self, before: Option<PeerId>, now: Option<PeerId>) {
        let mut counts = self.0.lock();
        counts.retain(|peer, count| {
            *count -= usize::from(before == Some(*peer));
            *count > 0
        });
        if let Some(leader) = now {
            *counts.entry(leader).or_default() += 1;
        }
    }
}

/// The arguments of [`GroupCaller::new`].
pub(crate) struct GroupCallerParts {
    pub(crate) config: GroupConfig,
    pub(crate) leaders: Arc<LeaderCounts>,
    pub(crate) local: PeerId,
    pub(crate) discovery: Discovery,
    pub(crate) shutdown: Shutdown,
    pub(crate) random: Random,
    /// They end with the member or client.
    pub(crate) tasks: Tasks,
}

/// A node's calls to one group, and its knowledge of the leader.
#[derive(derive_more::Debug)]
#[debug("GroupCaller({:?}, {:?})", config.group_id(), *condition.borrow())]
pub(crate) struct GroupCaller {
    config: GroupConfig,
    formats: Arc<MemberFormats>,
    local: PeerId,
    discovery: Discovery,
    queue: Arc<Queue>,
    /// Each part has one writer. A client's has only a status and a diagnosis.
    pub(super) condition: watch::Sender<MemberCondition>,
    pub(crate) leaders: Arc<LeaderCounts>,
    pub(crate) reader: ReaderControl,
    failure: OnceLock<GroupFailure>,
    shutdown: Shutdown,
    random: Random,
    tasks: Tasks,
}

impl GroupCaller {
    pub(crate) fn new(parts: GroupCallerParts) -> Arc<Self> {
        let GroupCallerParts { config, leaders, local, discovery, shutdown, random, tasks } = parts;
        Arc::new(Self {
            formats: Arc::new(MemberFormats::new(config.formats.clone(), config.upgrade)),
            reader: ReaderControl::new(config.preference == LeadershipPreference::Observer),
            config,
            leaders,
            local,
            discovery,
            queue: Arc::new(Queue::new()),
            condition: watch::Sender::default(),
            failure: OnceLock::new(),
            shutdown,
            random,
            tasks,
        })
    }

    pub(crate) fn config(&self) -> &GroupConfig {
        &self.config
    }

    /// Returns true if the group has gone on without its majority, which may later replay its commands.
    pub(crate) fn may_be_split(&self) -> bool {
        self.config().replays() && self.formats.claim().awaited_voters > 0
    }

    pub(crate) fn formats(&self) -> &Arc<MemberFormats> {
        &self.formats
    }

    pub(crate) fn local(&self) -> PeerId {
        self.local
    }

    pub(crate) fn discovery(&self) -> &Discovery {
        &self.discovery
    }

    /// A simulated node has no memory of its own.
    pub(crate) fn memory(&self) -> Option<MemoryReport> {
        if self.discovery.is_simulated() { None } else { MemoryReport::of_process() }
    }

    pub(crate) fn queue(&self) -> &Arc<Queue> {
        &self.queue
    }

    pub(crate) fn tasks(&self) -> &Tasks {
        &self.tasks
    }

    pub(crate) fn random(&self) -> &Random {
        &self.random
    }

    /// Returns the node's shutdown.
    pub(crate) fn shutdown(&self) -> &Shutdown {
        &self.shutdown
    }

    /// Returns the reason why a member that has ended did so.
    pub(crate) fn end_reason(&self) -> GroupFailure {
        self.failure().unwrap_or_else(|| GroupFailure::new(&self.config, FailureCause::Stopped))
    }

    /// Returns the future of a condition of this member.
    pub(crate) fn wait<T>(
        self: &Arc<Self>,
        condition: impl Future<Output = T> + Send + Sync + 'static,
    ) -> Wait<T, GroupFailure> {
        let core = self.clone();
        Wait::new(condition, self.tasks.token().clone(), move || core.end_reason())
    }

    /// Returns the future of something that the member's condition shows.
    pub(crate) fn wait_for_status<T: Send + 'static>(
        self: &Arc<Self>,
        find: impl Fn(&MemberCondition) -> Option<T> + Send + Sync + 'static,
    ) -> Wait<T, GroupFailure> {
        let mut seen = self.conditions().subscribe();
        self.wait(async move {
            loop {
                if let Some(found) = find(&seen.borrow_and_update()) {
                    return found;
                }
                if seen.changed().await.is_err() {
                    std::future::pending::<()>().await;
                }
            }
        })
    }

    pub(crate) fn online(self: &Arc<Self>) -> Wait<(), GroupFailure> {
        self.wait_for_status(|seen| seen.serves(Access::Call).then_some(()))
    }

    pub(crate) fn offline(self: &Arc<Self>) -> Wait<(), GroupFailure> {
        self.wait_for_status(|seen| (!seen.serves(Access::Call)).then_some(()))
    }

    /// Waits until an access is served, for ever if the member ends first.
    pub(crate) async fn until_served(&self, access: Access) {
        // `self` holds the sender.
        let _ = self.conditions().subscribe().wait_for(|seen| seen.serves(access)).await;
    }

    pub(crate) fn conditions(&self) -> WatchReader<'_, MemberCondition> {
        WatchReader::new(&self.condition)
    }

    pub(crate) fn condition(&self) -> MemberCondition {
        self.condition.borrow().clone()
    }

    pub(crate) fn serves(&self, access: Access) -> bool {
        self.condition.borrow().serves(access)
    }

    /// Returns the reason why an access is refused now, as a sentence with the group's name.
    pub(crate) fn refusal(&self, access: Access) -> Option<String> {
        (!self.serves(access)).then(|| self.cause(access).to_string())
    }

    /// Returns the reason why an access was not served in time, for an error `Offline`.
    pub(crate) fn cause(&self, access: Access) -> OfflineCause {
        if self.queue.is_closed() {
            return OfflineCause::new(Some(MemberRefusal::Offline), self.end_reason().to_string());
        }
        self.condition.borrow().cause(access, &self.config.title.name)
    }

    /// Wakes the watchers even if nothing has changed: some wait for the Raft node, which has no channel.
    pub(super) fn replace_status(&self, status: LeaderStatus) {
        self.condition.send_modify(|known| {
            if known.leader != status.leader {
                self.leaders.on_change(known.leader, status.leader);
            }
            known.status = status;
        });
    }

    pub(crate) fn set_diagnosis(&self, diagnosis: Option<OfflineCause>) {
        self.condition.send_if_modified(|known| {
            known.diagnosis = diagnosis;
            false
        });
    }

    pub(crate) fn set_client_presence(&self, presence: Presence) {
        self.condition.send_if_modified(|known| {
            std::mem::replace(&mut known.status.presence, presence) != presence
        });
    }

    /// Returns the error with which the member has ended, if it has.
    pub(crate) fn failure(&self) -> Option<GroupFailure> {
        self.failure.get().cloned()
    }

    pub(super) fn set_failure(&self, failure: &GroupFailure) {
        self.failure.get_or_init(|| failure.clone());
    }

    /// Fails all calls from now on.
    pub(crate) fn close(&self) {
        self.queue.end();
        self.replace_status(LeaderStatus::default());
    }

    /// Checks a call against the limits and, if there is capacity, queues it at once, in call
    /// order. The call takes the current trace context along.
    pub(crate) fn submit(&self, call: EncodedCall, kind: Kind) -> Result<StartedCall, InvalidCall> {
        if call.count() == 0 {
            return Err(InvalidCall::Empty);
        }
        if call.count() > MAX_COMMANDS as u64 {
            return Err(InvalidCall::TooMany);
        }
        if call.bytes() > MAX_COMMAND_BYTES {
            return Err(InvalidCall::TooLarge(call.bytes()));
        }

        self.reader.require_raft();
        let call = match TraceContext::current().and_then(|trace| trace.encode()) {
            Some(trace) => call.with_trace(trace),
            None => call,
        };

        Ok(match self.queue().submit(call, kind, self.limit()) {
            Ok(submitted) => StartedCall::Queued(submitted),
            Err(call) => StartedCall::Waiting(call),
        })
    }

    /// Like [`Self::submit`], for a call that may have a key.
    pub(crate) fn submit_once(
        &self,
        call: EncodedCall,
        key: Option<&OnceKey>,
        kind: Kind,
    ) -> Result<StartedCall, InvalidCall> {
        let Some(key) = key else { return self.submit(call, kind) };
        let key = key.logged().map_err(InvalidCall::Encoding)?;
        if !self.config().quorum.is_strict() {
            return Err(InvalidCall::Once(OnceError::Elastic));
        }

        self.submit(EncodedCall::Keyed(Box::new((call, key))), kind)
    }

    /// Executes one of the runtime's own commands, which may be repeated. See [`Self::outcome_within`].
    pub(crate) async fn execute_encoded(
        &self,
        command: Bytes,
        limit: Duration,
    ) -> Option<CallOutcome> {
        let started = self.submit(EncodedCall::One(command), Kind::Response).ok()?;
        self.outcome_within(started, Kind::Response, limit).await.ok()
    }

    /// Waits for an outcome beyond the group's own timeout, for a caller that cannot repeat its call.
    /// After `limit` it is discarded.
    pub(crate) async fn outcome_within(
        &self,
        started: StartedCall,
        kind: Kind,
        limit: Duration,
    ) -> Result<CallOutcome, CallAbort> {
        let since = Instant::now();
        let (id, mut outcome) = self.outcome_of(started, kind).await?;

        while outcome == CallOutcome::Timeout && since.elapsed() < limit {
            let Some(resumed) = self.queue().resume(id, kind, self.limit()) else { break };
            (_, outcome) = resumed.outcome().await.ok_or(CallAbort::Ended)?;
        }

        self.queue().forget(id);
        Ok(outcome)
    }

    /// Waits for the outcome of a call. Also returns the call's id, for resuming after a timeout.
    pub(crate) async fn outcome_of(
        &self,
        started: StartedCall,
        kind: Kind,
    ) -> Result<(u64, CallOutcome), CallAbort> {
        let submitted = match started {
            StartedCall::Queued(submitted) => Some(submitted),
            StartedCall::Waiting(call) => {
                let submitted = self.queue().submit_later(call, kind, self.limit());
                self.tasks().until_cancelled(submitted).await.ok_or(CallAbort::Ended)?
            }
        };

        submitted.ok_or(CallAbort::QueueFull)?.outcome().await.ok_or(CallAbort::Ended)
    }

    /// Repeats a read until it has a result. Returns `None` after `limit`, or if the group ends.
    ///
    /// Each attempt keeps the group's `query_timeout`, by which a silent member is told from a slow one.
    pub(crate) async fn repeat_read<T, Fut: Future<Output = Option<T>>>(
        &self,
        limit: Duration,
        read: impl Fn() -> Fut,
    ) -> Option<T> {
        let attempts = async {
            loop {
                match read().await {
                    Some(result) => return result,
                    None => sleep(READ_PAUSE).await,
                }
            }
        };
        // The timer is created at the first poll, which is in the node's runtime.
        self.tasks().until_cancelled(async { timeout(limit, attempts).await.ok() }).await?
    }

    /// Returns the timeout of a call.
    pub(crate) fn limit(&self) -> Duration {
        self.config().consensus().forward_timeout
    }
}
