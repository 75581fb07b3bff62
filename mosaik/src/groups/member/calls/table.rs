//! Tracks the send order, deadlines and outcomes of this node's calls, without I/O.
//!
//! A call waits in `unsent` until a batch takes it, which gives it a sequence number. It then stays in
//! `sent` until the group has applied it, and is sent again to each new leader. If its caller times out
//! meanwhile, the call stays too, and its outcome is kept until the caller resumes or forgets it.

use std::{
    borrow::Cow,
    collections::{BTreeSet, HashMap, VecDeque},
    time::Duration,
};

use bytes::Bytes;
use tokio::time::Instant;

use super::{
    RequestRefusal,
    call::{Batch, CallOutcome, EncodedCall, Kind},
    format::CallFormat,
};
use crate::{
    groups::{
        replica::{
            encoding::{response::MachineResponse, run::RunBuilder, session_id::SessionId},
            format::{ResponseTranslation, Translation},
            state::{ApplyOutcome, ApplyOutcomeKind, MAX_RESPONSES},
        },
        types::{error::OnceError, index::Index},
    },
    schema::evolution::ConvertError,
    util::fmt::shown,
};

/// The reason why a response has no form in this node's own format.
#[derive(Debug, thiserror::Error)]
enum TranslateError {
    #[error(transparent)]
    Convert(ConvertError),
    #[error("its call is no longer outstanding")]
    UnknownCall,
    #[error("there is no translation from its format")]
    Impossible,
}

#[derive(Debug)]
struct OutstandingCall<W> {
    id: u64,
    call: EncodedCall,
    /// The waiting caller; `None` once it has received an outcome or a timeout.
    caller: Option<WaitingCaller<W>>,
    /// True if the outcome must be kept for [`CallTable::resume`].
    keeps_outcome: bool,
    /// True if the caller has stopped waiting and will not resume.
    is_forgotten: bool,
    /// True if the call was sent at least once, in this session or an earlier one.
    was_sent: bool,
    /// True if the caller has received `Appended`, and so expects the call to be applied.
    was_fed: bool,
    /// The index of its first command, if the current leader has appended it.
    appended: Option<Index>,
    /// The reason why the leader has refused it. It is then sent as undecodable, to use its sequence number up.
    refusal: Option<RequestRefusal>,
    /// The number of requests that have carried it.
    requests: u8,
}

#[derive(Debug)]
struct WaitingCaller<W> {
    waiter: W,
    kind: Kind,
    until: Instant,
}

/// Outcomes to deliver, each with its waiter.
pub(crate) type CallNotifications<W> = Vec<(W, CallOutcome)>;

/// The outstanding calls of one node. `W` is the waiter to which an outcome is delivered.
#[derive(Debug)]
pub(crate) struct CallTable<W> {
    next_id: u64,
    /// The calls that have no sequence number in this session yet.
    unsent: VecDeque<OutstandingCall<W>>,
    /// The calls that were sent, with contiguous sequence numbers.
    sent: VecDeque<OutstandingCall<W>>,
    /// The sequence number of the first call in `sent`, or of the next call if `sent` is empty.
    lowest: u64,
    /// The number of calls in `sent` that were sent to the current leader.
    sent_to_leader: usize,
    /// The most calls in `sent`.
    window: usize,
    session: Option<SessionId>,
    /// The total size of the calls in `unsent` and `sent`.
    bytes: usize,
    /// Deadlines with their call ids, in insertion order. May include answered calls.
    deadlines: VecDeque<(Instant, u64)>,
    /// The same for calls with a timeout of their own, whose deadlines come in any order.
    own_deadlines: BTreeSet<(Instant, u64)>,
    /// The outcomes of timed-out calls, kept for [`CallTable::resume`].
    kept_outcomes: HashMap<u64, CallOutcome>,
    format: CallFormat,
    /// The calls that [`CallTable::take`] has refused.
    refused: CallNotifications<W>,
}

impl<W> Default for CallTable<W> {
    fn default() -> Self {
        Self {
            next_id: 0,
            unsent: VecDeque::new(),
            sent: VecDeque::new(),
            lowest: 1,
            sent_to_leader: 0,
            window: usize::MAX,
            session: None,
            bytes: 0,
            deadlines: VecDeque::new(),
            own_deadlines: BTreeSet::new(),
            kept_outcomes: HashMap::new(),
            format: CallFormat::default(),
            refused: Vec::new(),
        }
    }
}

impl<W> OutstandingCall<W> {
    fn is_unbounded(&self) -> bool {
        self.caller.as_ref().is_some_and(|caller| caller.kind.is_unbounded())
    }

    /// Returns the index of the call's last command, if it is at or below the commit index `limit`.
    fn committed(&self, limit: Index) -> Option<Index> {
        let last = self.appended? + (self.call.count() - 1);
        (last <= limit).then_some(last)
    }

    /// Takes the caller if its deadline has passed. One that has resumed has a later deadline.
    fn take_overdue_caller(&mut self, now: Instant) -> Option<WaitingCaller<W>> {
        self.caller.take_if(|caller| caller.until <= now)
    }

    /// Adds the outcome to `notifications` if a caller waits, or to `kept` if one may resume.
    fn complete(
        self,
        outcome: CallOutcome,
        notifications: &mut CallNotifications<W>,
        kept: &mut HashMap<u64, CallOutcome>,
    ) {
        let Some(WaitingCaller { waiter, kind, .. }) = self.caller else {
            if self.keeps_outcome {
                kept.insert(self.id, outcome);
            }
            return;
        };

        let outcome = match (kind, outcome) {
            (
                Kind::Feed,
                CallOutcome::Applied { index, .. }
                | CallOutcome::Undecodable { index }
                | CallOutcome::Lagging { index },
            ) => CallOutcome::Appended { index },
            (_, outcome) => outcome,
        };
        notifications.push((waiter, outcome));
    }
}

impl<W> CallTable<W> {
    /// Adds a call and returns its id.
    pub(crate) fn push(&mut self, call: EncodedCall, kind: Kind, waiter: W, until: Instant) -> u64 {
        let id = self.next_id;
        self.next_id += 1;

        self.bytes += call.bytes();
        if kind.has_deadline() {
            self.add_deadline(id, until, call.timeout().is_some());
        }
        self.unsent.push_back(OutstandingCall {
            id,
            call,
            caller: Some(WaitingCaller { waiter, kind, until }),
            keeps_outcome: false,
            is_forgotten: false,
            was_sent: false,
            was_fed: false,
            refusal: None,
            requests: 0,
            appended: None,
        });

        id
    }

    fn add_deadline(&mut self, id: u64, until: Instant, is_own: bool) {
        if is_own {
            self.own_deadlines.insert((until, id));
        } else {
            self.deadlines.push_back((until, id));
        }
    }

    /// Returns the number of calls that were ever added.
    pub(crate) fn pushed(&self) -> u64 {
        self.next_id
    }

    /// Returns the number of outstanding calls.
    pub(crate) fn len(&self) -> usize {
        self.unsent.len() + self.sent.len()
    }

    /// Returns the number of outstanding calls that nobody would send again.
    pub(crate) fn unrepeated(&self) -> usize {
        let callers = self.unsent.iter().chain(&self.sent).filter_map(|call| call.caller.as_ref());
        self.len() - callers.filter(|caller| caller.kind == Kind::Repeated).count()
    }

    /// Returns the total size of the outstanding calls.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn session(&self) -> Option<SessionId> {
        self.session
    }

    /// Switches to a session that the group has registered. Unanswered calls of the previous
    /// session are sent again, because the state that held that session is gone.
    pub(crate) fn open(&mut self, session: SessionId) {
        self.close();
        self.session = Some(session);
    }

    /// Ends the session because its replicated state is gone. Unanswered calls become unsent again.
    pub(crate) fn close(&mut self) {
        self.end_session();
        for outstanding in std::mem::take(&mut self.sent).into_iter().rev() {
            self.unsent.push_front(OutstandingCall { appended: None, ..outstanding });
        }
    }

    /// Forgets the session. The sequence numbers of the next one begin anew.
    fn end_session(&mut self) {
        self.session = None;
        self.lowest = 1;
        self.sent_to_leader = 0;
    }

    /// Completes all sent calls as `Lost`, because the group has forgotten the session but kept its
    /// state. They may have been applied, so resending could apply them twice. Returns the number
    /// of lost calls whose callers have already received `Appended`.
    pub(crate) fn lose(&mut self, notifications: &mut CallNotifications<W>) -> usize {
        self.end_session();

        let mut fed = 0;
        for outstanding in std::mem::take(&mut self.sent) {
            self.bytes -= outstanding.call.bytes();
            fed += usize::from(outstanding.was_fed);
            outstanding.complete(CallOutcome::Lost, notifications, &mut self.kept_outcomes);
        }

        fed
    }

    /// Like [`CallTable::lose`], but includes calls that were sent in earlier sessions. Used when
    /// this node returns to an incarnation that may have applied them in a session that is now
    /// unknown.
    pub(crate) fn lose_all_sent(&mut self, notifications: &mut CallNotifications<W>) -> usize {
        self.close();

        let all = std::mem::take(&mut self.unsent);
        (self.sent, self.unsent) = all.into_iter().partition(|outstanding| outstanding.was_sent);

        self.lose(notifications)
    }

    /// Ends the session, and completes all calls with `outcome`. None of them may have been applied.
    pub(crate) fn refuse_all(
        &mut self,
        outcome: &CallOutcome,
        notifications: &mut CallNotifications<W>,
    ) {
        self.close();

        self.bytes = 0;
        for outstanding in std::mem::take(&mut self.unsent) {
            outstanding.complete(outcome.clone(), notifications, &mut self.kept_outcomes);
        }
    }

    /// Returns true if a call that was sent in this session is outstanding.
    pub(crate) fn is_under_way(&self) -> bool {
        !self.sent.is_empty()
    }

    /// Returns the lowest sequence number that is outstanding.
    pub(crate) fn lowest(&self) -> u64 {
        self.lowest
    }

    /// Returns true if there is a call to send.
    pub(crate) fn has_work(&self) -> bool {
        self.session.is_some() && (self.sent_to_leader < self.sent.len() || !self.unsent.is_empty())
    }

    /// Sets the format in which calls are sent, and sends the outstanding ones again.
    pub(crate) fn set_format(&mut self, generation: u8, down: Option<Translation>) {
        self.format.generation = generation;
        self.format.down = down;
        self.rewind();
    }

    /// Refuses the calls that may erase a field which this node's types lack.
    pub(crate) fn protect_fields_of(&mut self, up: Option<Translation>) {
        self.format.up = up;
    }

    pub(crate) fn set_window(&mut self, calls: usize) {
        self.window = calls;
    }

    /// Returns the commands of an outstanding call, in this node's own format.
    fn commands(&self, number: u64) -> Option<&[Bytes]> {
        Some(self.sent[self.position(number)?].call.commands())
    }

    /// Returns the outcomes of the calls that [`CallTable::take`] has refused.
    pub(crate) fn take_refused(&mut self) -> CallNotifications<W> {
        std::mem::take(&mut self.refused)
    }

    /// Returns the next batch for the leader: up to `max_calls` calls that fit into `max_bytes`.
    /// The first call is included whatever its size.
    pub(crate) fn take(&mut self, max_calls: u64, max_bytes: usize) -> Option<Batch> {
        let first = self.lowest + self.sent_to_leader as u64;
        let session = self.session?;
        let mut run =
            RunBuilder::new(session, first, self.lowest).in_generation(self.format.generation);

        let mut calls = 0;
        let mut bytes = 0;
        while calls < max_calls && self.prepare_next() {
            let outstanding = &self.sent[self.sent_to_leader];
            let call = match outstanding.refusal {
                Some(_) => Cow::Owned(outstanding.call.undecodable()),
                None => self.format.translate(&outstanding.call),
            };

            bytes += call.bytes();
            if bytes > max_bytes && calls > 0 {
                break;
            }

            call.add_to(&mut run);
            self.sent[self.sent_to_leader].requests = outstanding.requests.saturating_add(1);
            calls += 1;
            self.sent_to_leader += 1;
        }

        (calls > 0).then(|| Batch { session, first, calls, run: run.finish() })
    }

    /// Returns true if `sent` has a call that the current leader lacks. If it has none and the window
    /// allows, an unsent call moves there.
    fn prepare_next(&mut self) -> bool {
        if self.sent_to_leader != self.sent.len() {
            return true;
        }

        // The caller of an unbounded call needs its response even after a snapshot.
        let window = match self.unsent.front() {
            Some(next) if next.is_unbounded() => self.window.min(MAX_RESPONSES),
            _ => self.window,
        };
        self.sent_to_leader < window && self.number_next_unsent()
    }

    /// Gives the next unsent call that fits the agreed format a sequence number, and refuses those
    /// before it. Returns false if there is none.
    fn number_next_unsent(&mut self) -> bool {
        while let Some(outstanding) = self.unsent.pop_front() {
            let Some(refusal) = self.format.refusal(&outstanding.call) else {
                self.sent.push_back(OutstandingCall { was_sent: true, ..outstanding });
                return true;
            };

            self.bytes -= outstanding.call.bytes();
            // An earlier session may have applied it.
            let outcome = if outstanding.was_sent { CallOutcome::Lost } else { refusal };
            outstanding.complete(outcome, &mut self.refused, &mut self.kept_outcomes);
        }
        false
    }

    /// Marks all outstanding calls for resending to the current leader.
    pub(crate) fn rewind(&mut self) {
        self.sent_to_leader = 0;

        // Entries that an earlier leader appended may be lost.
        for outstanding in &mut self.sent {
            outstanding.appended = None;
        }
    }

    /// Resends from `expected`, the first sequence number that the group has not applied.
    pub(crate) fn rewind_to(&mut self, expected: u64) {
        let sent_to_leader =
            usize::try_from(expected.saturating_sub(self.lowest)).unwrap_or(usize::MAX);
        self.sent_to_leader = self.sent_to_leader.min(sent_to_leader);
    }

    /// Records that the leader has appended the batch, with its first command at `index`.
    pub(crate) fn appended(
        &mut self,
        batch: &Batch,
        mut index: Index,
        notifications: &mut CallNotifications<W>,
    ) {
        if self.session != Some(batch.session) {
            return;
        }

        for number in batch.first..batch.first.saturating_add(batch.calls) {
            let Some(position) = self.position(number) else { continue };

            let outstanding = &mut self.sent[position];
            outstanding.appended = Some(index);

            if outstanding.refusal.is_none()
                && let Some(caller) = outstanding.caller.take_if(|caller| caller.kind == Kind::Feed)
            {
                outstanding.was_fed = true;
                notifications.push((caller.waiter, CallOutcome::Appended { index }));
            }

            index = index + outstanding.call.count();
        }
    }

    /// Records that the leader has refused the batch. Its calls fail with that reason, unless an earlier
    /// request has applied them.
    pub(crate) fn refuse(
        &mut self,
        batch: &Batch,
        refusal: RequestRefusal,
        notifications: &mut CallNotifications<W>,
    ) {
        if self.session != Some(batch.session) {
            return;
        }

        for number in batch.first..batch.first + batch.calls {
            let Some(position) = self.position(number) else { continue };
            let outstanding = &mut self.sent[position];
            outstanding.refusal = Some(refusal);

            // The caller of a call that an earlier request has carried waits for the log to decide.
            if outstanding.requests == 1
                && let Some(caller) = outstanding.caller.take()
            {
                let outcome = CallOutcome::Refused { index: Index::zero(), refusal };
                notifications.push((caller.waiter, outcome));
            }
        }
    }

    /// Acts on an outcome of this session. `last` is the index of the last applied command.
    pub(crate) fn resolve(
        &mut self,
        ApplyOutcome { sequence, index, kind, .. }: ApplyOutcome,
        last: Index,
        notifications: &mut CallNotifications<W>,
    ) {
        use ApplyOutcomeKind::*;

        let resolved = match kind {
            Executed(response) | Repeated(response) => self.outcome_of(sequence, index, response),
            Gap { expected } => return self.rewind_to(expected),
            Forgotten => CallOutcome::Lagging { index: last },
            // After `Closed` the incarnation has ended, and the calls are sent again in the next.
            Closed | Opened | UnknownSession => return,
        };

        self.complete(sequence, resolved, notifications);
    }

    /// Returns the outcome of the call with this sequence number, which the group has applied at `index`.
    fn outcome_of(&self, number: u64, index: Index, response: MachineResponse) -> CallOutcome {
        match response {
            MachineResponse::Applied(reply) => CallOutcome::Applied { index, reply },
            MachineResponse::Unencodable => CallOutcome::Undecodable { index },
            MachineResponse::Undecodable => self.undecodable_outcome(number, index),
            MachineResponse::Skipped(cause) => CallOutcome::skipped(index, cause),
            MachineResponse::KeyReused => {
                CallOutcome::KeyRefused { index, error: OnceError::KeyReused }
            }
            MachineResponse::KeysFull => CallOutcome::KeyRefused { index, error: OnceError::Full },
        }
    }

    /// Returns the outcome of a call that the machine could not decode. This node may have sent it so on
    /// purpose, to use its sequence number up.
    fn undecodable_outcome(&self, number: u64, index: Index) -> CallOutcome {
        let rejected = CallOutcome::Rejected { index };
        let Some(position) = self.position(number) else { return rejected };

        let outstanding = &self.sent[position];
        match outstanding.refusal {
            Some(refusal) => CallOutcome::Refused { index, refusal },
            None => self.format.outdated(&outstanding.call).unwrap_or(rejected),
        }
    }

    /// Converts a response to this node's own format.
    pub(crate) fn translate_outcome(
        &self,
        outcome: &mut ApplyOutcome,
        up: impl FnOnce() -> ResponseTranslation,
    ) {
        let (ApplyOutcomeKind::Executed(response) | ApplyOutcomeKind::Repeated(response)) =
            &mut outcome.kind
        else {
            return;
        };
        let MachineResponse::Applied(reply) = response else { return };

        let translated = match up() {
            ResponseTranslation::Unneeded => return,
            ResponseTranslation::By(up) => match self.commands(outcome.sequence) {
                Some(commands) => {
                    up.reply(commands, reply.as_bytes()).map_err(TranslateError::Convert)
                }
                None => Err(TranslateError::UnknownCall),
            },
            ResponseTranslation::Impossible => Err(TranslateError::Impossible),
        };

        *response = match translated {
            Ok(reply) => MachineResponse::Applied(reply),
            Err(error) => {
                let sequence = outcome.sequence;
                tracing::debug!(sequence, error = %shown(error.to_string()), "a response cannot be translated");
                MachineResponse::Unencodable
            }
        };
    }

    /// Completes the call with this sequence number. Calls are applied in order, so earlier calls
    /// that are still outstanding complete as `Lagging` at this call's index.
    pub(crate) fn complete(
        &mut self,
        number: u64,
        outcome: CallOutcome,
        notifications: &mut CallNotifications<W>,
    ) {
        let Some(position) = self.position(number) else { return };

        let index = index_of(&outcome).unwrap_or(Index::zero());
        for _ in 0..position {
            if let Some(earlier) = self.pop_sent() {
                earlier.complete(
                    CallOutcome::Lagging { index },
                    notifications,
                    &mut self.kept_outcomes,
                );
            }
        }

        let Some(outstanding) = self.pop_sent() else { return };

        // Answered calls need no deadline.
        while self.deadlines.front().is_some_and(|(_, id)| *id <= outstanding.id) {
            self.deadlines.pop_front();
        }

        outstanding.complete(outcome, notifications, &mut self.kept_outcomes);
    }

    /// Removes the call with the lowest sequence number.
    fn pop_sent(&mut self) -> Option<OutstandingCall<W>> {
        let outstanding = self.sent.pop_front()?;
        self.lowest += 1;
        self.sent_to_leader = self.sent_to_leader.saturating_sub(1);
        self.bytes -= outstanding.call.bytes();
        if let Some(caller) = &outstanding.caller {
            self.own_deadlines.remove(&(caller.until, outstanding.id));
        }
        Some(outstanding)
    }

    /// Returns the position in `sent` of the call with this sequence number.
    fn position(&self, number: u64) -> Option<usize> {
        let position = usize::try_from(number.checked_sub(self.lowest)?).ok()?;
        (position < self.sent.len()).then_some(position)
    }

    /// Times out the calls whose deadline has passed. Those that were never sent are removed; the
    /// others may still be applied. `committed` is the commit index known to this node.
    pub(crate) fn expire(
        &mut self,
        now: Instant,
        committed: Index,
        notifications: &mut CallNotifications<W>,
    ) {
        while let Some(&(until, id)) = self.deadlines.front()
            && until <= now
        {
            self.deadlines.pop_front();

            #[cfg(any(test, feature = "faults"))]
            if self.find(id).is_some_and(|outstanding| outstanding.is_unbounded()) {
                self.requeue(id, now);
                continue;
            }

            notifications.extend(self.expire_call(id, now, committed));
        }
    }

    /// Like [`Self::expire`], for the calls with a timeout of their own.
    pub(crate) fn expire_own(
        &mut self,
        now: Instant,
        committed: Index,
        notifications: &mut CallNotifications<W>,
    ) {
        while let Some(&(until, id)) = self.own_deadlines.first()
            && until <= now
        {
            self.own_deadlines.pop_first();
            notifications.extend(self.expire_call(id, now, committed));
        }
    }

    fn expire_call(&mut self, id: u64, now: Instant, committed: Index) -> Option<(W, CallOutcome)> {
        match position_of_id(&self.sent, id) {
            Some(position) => self.expire_sent(position, now, committed),
            None => self.expire_unsent(position_of_id(&self.unsent, id)?, now),
        }
    }

    /// The injected bug `ResendsAfterOffline`: an unsent call moves to the end of the queue.
    #[cfg(any(test, feature = "faults"))]
    fn requeue(&mut self, id: u64, now: Instant) {
        if let Some(position) = position_of_id(&self.unsent, id)
            && let Some(OutstandingCall { call, caller: Some(caller), .. }) =
                self.unsent.remove(position)
        {
            self.bytes -= call.bytes();
            self.push(call, caller.kind, caller.waiter, now + Duration::from_secs(2));
        }
    }

    /// Returns the outcome for the caller of a call in `sent`, if its deadline has passed.
    fn expire_sent(
        &mut self,
        position: usize,
        now: Instant,
        committed: Index,
    ) -> Option<(W, CallOutcome)> {
        let outstanding = &mut self.sent[position];
        let caller = outstanding.take_overdue_caller(now)?;

        if caller.kind != Kind::Response
            && let Some(index) = outstanding.committed(committed)
        {
            outstanding.keeps_outcome = false;
            return Some((caller.waiter, CallOutcome::Lagging { index }));
        }

        outstanding.keeps_outcome = !outstanding.is_forgotten;
        Some((caller.waiter, CallOutcome::Timeout))
    }

    /// Like [`Self::expire_sent`], for a call in `unsent`. It is removed unless an earlier session has sent it.
    fn expire_unsent(&mut self, position: usize, now: Instant) -> Option<(W, CallOutcome)> {
        let outstanding = &mut self.unsent[position];
        let caller = outstanding.take_overdue_caller(now)?;

        if outstanding.was_sent {
            outstanding.keeps_outcome = !outstanding.is_forgotten;
            return Some((caller.waiter, CallOutcome::Timeout));
        }

        self.bytes -= outstanding.call.bytes();
        self.unsent.remove(position);
        Some((caller.waiter, CallOutcome::Offline))
    }

    /// Returns the next deadline, if there is one.
    pub(crate) fn next_expiry(&self) -> Option<Instant> {
        self.deadlines.front().map(|(until, _)| *until)
    }

    /// Like [`Self::next_expiry`], for [`Self::expire_own`].
    pub(crate) fn next_own_expiry(&self) -> Option<Instant> {
        self.own_deadlines.first().map(|(until, _)| *until)
    }

    /// Returns the timeout of an outstanding call, if it has one of its own.
    pub(crate) fn timeout_of(&mut self, id: u64) -> Option<Duration> {
        self.find(id)?.call.timeout()
    }

    /// Attaches `waiter` to a call that timed out. Returns the waiter in the error if the call
    /// already has an outcome or is unknown.
    pub(crate) fn resume(
        &mut self,
        id: u64,
        kind: Kind,
        waiter: W,
        until: Instant,
    ) -> Result<(), ResumeError<W>> {
        if let Some(outcome) = self.kept_outcomes.remove(&id) {
            return Err(ResumeError::Completed(waiter, outcome));
        }

        let Some(outstanding) = self.find(id) else { return Err(ResumeError::Unknown(waiter)) };
        outstanding.caller = Some(WaitingCaller { waiter, kind, until });
        outstanding.keeps_outcome = false;
        outstanding.is_forgotten = false;
        let is_own = outstanding.call.timeout().is_some();
        self.add_deadline(id, until, is_own);

        Ok(())
    }

    /// Discards the outcome of a call, without cancelling it. An unsent call may still be sent
    /// before its deadline.
    pub(crate) fn forget(&mut self, id: u64) {
        self.kept_outcomes.remove(&id);
        if let Some(outstanding) = self.find(id) {
            outstanding.is_forgotten = true;
            outstanding.keeps_outcome = false;
        }
    }

    fn find(&mut self, id: u64) -> Option<&mut OutstandingCall<W>> {
        if let Some(position) = position_of_id(&self.sent, id) {
            return self.sent.get_mut(position);
        }

        let position = position_of_id(&self.unsent, id)?;
        self.unsent.get_mut(position)
    }

    /// Removes all calls and returns their waiters, when the group ends on this node.
    pub(crate) fn drain(&mut self) -> Vec<W> {
        let ended = std::mem::take(self);
        self.next_id = ended.next_id;

        let all =
            ended.sent.into_iter().chain(ended.unsent).filter_map(|outstanding| outstanding.caller);
        all.map(|caller| caller.waiter).collect()
    }
}

/// Finds a call in `sent` or in `unsent`, both of which are ordered by id.
fn position_of_id<W>(calls: &VecDeque<OutstandingCall<W>>, id: u64) -> Option<usize> {
    calls.binary_search_by_key(&id, |outstanding| outstanding.id).ok()
}

/// Returns the log index that an outcome names.
fn index_of(outcome: &CallOutcome) -> Option<Index> {
    match outcome {
        CallOutcome::Applied { index, .. }
        | CallOutcome::Undecodable { index }
        | CallOutcome::Rejected { index }
        | CallOutcome::Appended { index }
        | CallOutcome::Panicked { index, .. }
        | CallOutcome::Full { index }
        | CallOutcome::KeyRefused { index, .. }
        | CallOutcome::Refused { index, .. }
        | CallOutcome::Lagging { index } => Some(*index),
        CallOutcome::NotYet(_)
        | CallOutcome::Outdated(_)
        | CallOutcome::Offline
        | CallOutcome::Timeout
        | CallOutcome::Lost => None,
    }
}

/// The reason for which [`CallTable::resume`] did not attach the waiter.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum ResumeError<W> {
    /// The call already has this outcome.
    Completed(W, CallOutcome),
    /// No call has this id.
    Unknown(W),
}
