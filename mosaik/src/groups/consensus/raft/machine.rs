//! Openraft's state machine: applies committed entries to the replicated state, in order.

use std::{
    collections::VecDeque,
    future::poll_fn,
    io,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{Arc, Weak},
    task::Poll,
    time::Duration,
};

use futures::{Stream, TryStreamExt};
use openraft::{
    EntryPayload, OptionalSend,
    storage::{ApplyResponder, EntryResponder, RaftStateMachine},
};
use tokio::{
    runtime::{Handle, RuntimeFlavor},
    sync::{OwnedRwLockWriteGuard, RwLock, mpsc, watch},
    time::{Instant, sleep},
};

use super::{
    limits::RaftLimits,
    log::{ENTRY_COST, RaftLog, content_len},
    log_filter::unfiltered,
    replicated::{ReplicatedState, StateError},
    runtime::Runtime,
    snapshot::{
        Builder, Draft, LatestSnapshot, RaftSnapshot, SnapshotBody, SnapshotCause, SnapshotPurpose,
    },
    stall::ApplyCounter,
    type_config::{
        Entry, EntryId, SnapshotMeta, StoredMembership, Types, evicted_content, into_item, term_of,
    },
    view::AppliedPosition,
};
use crate::{
    groups::{
        replica::{
            machine::MachinePanic,
            state::{LogPayload, Step},
        },
        storage::is_damaged,
        types::{error::storage::StorageError, index::Cursor},
    },
    system::tasks::Tasks,
    util::sync::Mutex,
};

/// After this many commands, the applying task publishes its results and yields.
const COMMANDS_AT_ONCE: u64 = 4096;
/// The task also publishes and yields after this many bytes, or after `TIME_AT_ONCE`.
const BYTES_AT_ONCE: usize = 1024 * 1024;
const TIME_AT_ONCE: Duration = Duration::from_millis(10);

/// The longest time for which the gate stays locked after a wait for slow queries.
const MAX_GATE_HOLD: Duration = Duration::from_millis(100);

/// A snapshot is due when panics have taken this long since the last.
const MAX_REWIND_TIME: Duration = Duration::from_secs(5);

/// A restored snapshot of this many bytes is encoded again, if it then shares its memory with the state.
const SHARED_SNAPSHOT_BYTES: usize = 1024 * 1024;

/// About the memory that a log entry takes beside its content. On disk an entry counts as [`ENTRY_COST`], so
/// that the entries which stay in memory are a small part of it.
const ENTRY_BYTES: usize = 128;

pub(super) struct Machine {
    /// `None` while a blocking thread replaces the state, and after a failed rebuild.
    replicated: Option<Box<dyn ReplicatedState>>,
    gate: Arc<RwLock<()>>,
    held_gate: Weak<OwnedRwLockWriteGuard<()>>,
    /// Held from an entry until it is published, which takes the state's own lock again.
    gate_until_published: Option<Arc<OwnedRwLockWriteGuard<()>>>,
    last: Option<EntryId>,
    membership: StoredMembership,
    log: RaftLog,
    current: LatestSnapshot,
    /// The last entry of the newest snapshot that openraft knows.
    announced: Option<EntryId>,
    /// A snapshot that replaces the state once its last entry is applied.
    replacement: Option<Box<RaftSnapshot>>,
    since: SinceSnapshot,
    limits: RaftLimits,
    tasks: Tasks,
    outlets: ApplyChannels,
}

/// The channels on which the state machine reports progress, due snapshots and failure.
#[derive(Clone)]
pub(super) struct ApplyChannels {
    pub(super) applied: watch::Sender<AppliedPosition>,
    /// Has capacity 1: one snapshot is made at a time.
    pub(super) snapshots: mpsc::Sender<SnapshotCause>,
    pub(super) failed: watch::Sender<Option<String>>,
    pub(super) calls: ApplyCounter,
}

#[derive(Clone, Copy, Default)]
struct LogAmount {
    commands: u64,
    /// Includes entries without commands, since a log may hold nothing else.
    entries: u64,
    bytes: usize,
}

/// The events since the last snapshot began.
#[derive(Default)]
struct SinceSnapshot {
    /// Counted from when that snapshot was queued. All members queue one at the same entry, and then wait for
    /// their turns: counting from the end of that wait would make their turns drift into each other.
    log: LogAmount,
    /// The value of `log` when the next snapshot was queued, until the maintenance task takes its draft.
    queued: Option<LogAmount>,
    is_replaced: bool,
    /// The time spent on panics and on the clones after them, which a restart would spend again.
    rewind_time: Duration,
    is_rewound: bool,
}

impl SinceSnapshot {
    fn add(&mut self, entry: &Entry) {
        if let EntryPayload::Normal(logged) = &entry.payload {
            self.log.commands += u64::from(logged.item.commands());
        }
        self.log.entries += 1;
        self.log.bytes = self.log.bytes.saturating_add(content_len(entry));
    }

    /// Begins the count for the next snapshot, with the log that has followed `counted`.
    fn restart(&mut self, counted: LogAmount) {
        let log = LogAmount {
            commands: self.log.commands - counted.commands,
            entries: self.log.entries - counted.entries,
            bytes: self.log.bytes - counted.bytes,
        };
        *self = Self { log, ..Self::default() };
    }

    /// Returns the reason for a snapshot, if one is due. `state_bytes` estimates its size.
    fn due(
        &self,
        limits: &RaftLimits,
        entry_bytes: usize,
        state_bytes: impl FnOnce() -> usize,
    ) -> Option<SnapshotCause> {
        if self.is_replaced || self.rewind_time >= MAX_REWIND_TIME {
            return Some(SnapshotCause::Request);
        }

        let LogAmount { commands, entries, bytes } = self.log;
        let is_long =
            commands.max(entries) >= limits.snapshot_every || bytes >= limits.snapshot_bytes;
        let memory = bytes.saturating_add(entries as usize * entry_bytes);
        let is_due = is_long && !(limits.spaces_snapshots && memory < state_bytes() / 2);
        is_due.then_some(SnapshotCause::LongLog)
    }
}

impl Machine {
    pub(super) fn new(
        replicated: Box<dyn ReplicatedState>,
        log: RaftLog,
        current: LatestSnapshot,
        limits: RaftLimits,
        tasks: Tasks,
        outlets: ApplyChannels,
    ) -> Self {
        Self {
            gate: replicated.gate(),
            held_gate: Weak::new(),
            gate_until_published: None,
            replicated: Some(replicated),
            last: None,
            membership: StoredMembership::default(),
            log,
            current,
            announced: None,
            replacement: None,
            since: SinceSnapshot::default(),
            limits,
            tasks,
            outlets,
        }
    }

    fn set_membership(&mut self, membership: StoredMembership) -> io::Result<()> {
        self.replicated()?.set_members(&(&membership).into());
        self.membership = membership;
        Ok(())
    }

    pub(super) fn replicated(&mut self) -> io::Result<&mut dyn ReplicatedState> {
        Ok(&mut **self.replicated.as_mut().ok_or_else(state_is_gone)?)
    }

    async fn apply_item(&mut self, id: EntryId, item: &LogPayload) -> io::Result<()> {
        let term = term_of(&id);
        let replicated = self.replicated.as_mut().ok_or_else(state_is_gone)?;
        let apply = AssertUnwindSafe(|| unfiltered(|| replicated.apply(term, item)));
        match self.outlets.calls.count(|| catch_unwind(apply)) {
            Ok(Step::Done) => {
                // No snapshot purges the entry before the backup is complete.
                if item.is_backup()
                    && let Some(stored) = self.log.evictable_content(id.index)
                {
                    replicated.evict_backup_part(item, stored);
                }
                Ok(())
            }
            Ok(Step::Rebuild(panicked)) => self.rebuild(panicked, id).await,
            Ok(Step::Begin) => self.replace_blocking("raft-begin", |state| state.begin()).await,
            Ok(Step::Replace) => {
                self.since.is_replaced = true;
                self.replace_blocking("raft-replace", |state| state.begin()).await
            }
            Err(_) => Err(self.fail("the replicated state panicked")),
        }
    }

    /// Makes a savepoint. The first one after a rewind counts as part of its cost.
    async fn save_state(&mut self) -> io::Result<()> {
        let started = Instant::now();
        self.replace_blocking("raft-save", |state| {
            state.save();
            Ok(())
        })
        .await?;
        run_woken_task().await;

        if std::mem::take(&mut self.since.is_rewound) {
            self.since.rewind_time += started.elapsed();
        }
        Ok(())
    }

    /// Rebuilds the state from its savepoint, or from the last snapshot and the log after it.
    async fn rebuild(&mut self, panicked: MachinePanic, last: EntryId) -> io::Result<()> {
        let first = panicked.clone();
        let started = Instant::now();
        if self.replace_blocking("raft-rewind", move |state| state.rewind(&first)).await? {
            self.since.rewind_time += started.elapsed();
            self.since.is_rewound = true;
            return Ok(());
        }

        // The log first: it is purged only after a newer snapshot is in place.
        let entries = self.log.read(0, last.index + 1, usize::MAX);
        let snapshot = self.current.get();
        let covered = snapshot.as_ref().and_then(|kept| kept.meta.last_log_id);
        let uncovered = entries.into_iter().filter(|entry| Some(entry.log_id) > covered);
        let uncovered = self.load(uncovered.collect()).await?;
        let items: Vec<_> = uncovered.into_iter().filter_map(into_item).collect();
        let bytes = snapshot.map(|kept| kept.snapshot.bytes);

        self.replace_blocking("raft-rebuild", move |state| {
            state.rebuild(panicked, bytes.as_ref().map(Into::into), &items)
        })
        .await?;
        self.since.rewind_time += started.elapsed();
        Ok(())
    }

    /// See [`RaftLog::load`]. An error is fatal.
    async fn load(&self, entries: Vec<Entry>) -> io::Result<Vec<Entry>> {
        let loaded = self.tasks.token().run_until_cancelled(self.log.load(entries)).await;
        loaded.ok_or(io::ErrorKind::Interrupted)?.map_err(|error| self.fail_by_disk(error))
    }

    /// Takes a page of entries that begins with `first`, and loads their contents.
    async fn load_page(
        &self,
        first: EntryResponder<Types>,
        later: &mut (impl Stream<Item = io::Result<EntryResponder<Types>>> + Unpin),
    ) -> io::Result<VecDeque<EntryResponder<Types>>> {
        let mut bytes = content_len(&first.0);
        let mut page = vec![first];
        while bytes < self.limits.page_bytes
            && let Some(next) = later.try_next().await?
        {
            bytes += content_len(&next.0);
            page.push(next);
        }

        let (entries, responders): (Vec<_>, Vec<_>) = page.into_iter().unzip();
        Ok(self.load(entries).await?.into_iter().zip(responders).collect())
    }

    /// Has a snapshot made that replaces damaged files, if there are any. Returns true if that waits for
    /// another entry, since the store takes only a later snapshot.
    pub(super) fn replace_damaged_files(&mut self) -> bool {
        let snapshot = self.current.get();
        let is_lost = snapshot.as_ref().is_some_and(|kept| is_damaged(&kept.snapshot.bytes));
        if !is_lost && !self.log.has_damage() {
            return false;
        }

        self.since.is_replaced = true;
        let needs_entry = snapshot.is_some_and(|kept| kept.meta.last_log_id >= self.last);
        if !needs_entry {
            self.snapshot_if_due();
        }
        needs_entry
    }

    pub(super) fn fail_by_disk(&self, error: StorageError) -> io::Error {
        let text = error.to_string();
        if let Some(disk) = self.log.disk() {
            disk.set_failure(error);
        }
        self.fail(&text)
    }

    /// Reports a fatal failure, and returns the error that stops openraft.
    fn fail(&self, why: &str) -> io::Error {
        self.outlets.failed.send_replace(Some(why.to_owned()));
        io::Error::other(why.to_owned())
    }

    fn publish(&self) {
        let (Some(last), Some(replicated)) = (self.last, &self.replicated) else { return };
        let cursor = Cursor(term_of(&last), replicated.index());
        self.outlets.applied.send_replace(AppliedPosition { entry: Some(last.index), cursor });
    }

    fn snapshot_if_due(&mut self) {
        if self.since.queued.is_some() {
            return;
        }

        let spacing = self.replicated.as_ref().map_or(0, |state| state.snapshot_spacing());
        let limits = self.log.limits(self.limits, self.current.len());
        let limits = RaftLimits {
            snapshot_every: limits.snapshot_every.max(spacing),
            snapshot_bytes: limits.snapshot_bytes.max(spacing as usize * 1024),
            ..limits
        };

        let entry_bytes = if self.log.is_on_disk() { ENTRY_COST } else { ENTRY_BYTES };
        if let Some(cause) = self.since.due(&limits, entry_bytes, || self.state_bytes()) {
            self.begin_snapshot(cause);
        }
    }

    /// Estimates the size of the encoded state.
    fn state_bytes(&self) -> usize {
        let size = self.replicated.as_ref().and_then(|state| state.size());
        size.unwrap_or_else(|| self.current.len())
    }

    /// Returns the bytes that a backup may take on disk and in memory, if the process lacks room for the latter.
    /// All of the log since the last snapshot may have added to the state. Without a file, that of a state
    /// machine is also joined into one piece, and decoded as a check.
    pub(super) fn backup_beyond_memory(&self) -> Option<(usize, usize)> {
        let replicated = self.replicated.as_ref()?;
        let on_disk = self.state_bytes().saturating_add(self.since.log.bytes);
        let in_memory = on_disk.saturating_mul(if replicated.shares_snapshots() { 1 } else { 3 });
        (!replicated.memory()?.has_room_for(in_memory as u64)).then_some((on_disk, in_memory))
    }

    fn may_snapshot(&self) -> bool {
        self.last.is_some()
            && !self.replicated.as_ref().is_some_and(|state| state.defers_snapshot())
    }

    /// Asks the maintenance task for a snapshot, unless one is already queued. The state is frozen only when the
    /// task is ready, since a frozen state keeps the values that later commands replace.
    pub(super) fn begin_snapshot(&mut self, cause: SnapshotCause) {
        if self.may_snapshot() && self.outlets.snapshots.try_send(cause).is_ok() {
            self.since.queued = Some(self.since.log);
        }
    }

    /// Freezes the state for a queued snapshot. If only the log was long, another one may have come between.
    pub(super) fn take_draft(&mut self, is_for_long_log: bool) -> Option<Draft> {
        let queued = self.since.queued.take();
        if (is_for_long_log && queued.is_none()) || !self.may_snapshot() {
            return None;
        }

        let draft = self.draft()?;
        self.since.restart(queued.unwrap_or(self.since.log));
        Some(draft)
    }

    pub(super) fn draft(&self) -> Option<Draft> {
        let replicated = self.replicated.as_ref()?;
        let meta =
            SnapshotMeta { last_log_id: self.last, last_membership: self.membership.clone() };
        let is_replaced = self.since.is_replaced;
        Some(Draft {
            meta,
            index: replicated.index(),
            is_replaced,
            provenance: replicated.provenance(),
            state: Mutex::new(replicated.freeze()),
        })
    }

    /// Keeps a snapshot until its last entry is applied, unless that has happened.
    pub(super) fn replace_later(&mut self, snapshot: RaftSnapshot) {
        if self.last < snapshot.meta.last_log_id {
            self.replacement = Some(Box::new(snapshot));
        }
    }

    async fn restore(&mut self, mut snapshot: RaftSnapshot) -> io::Result<()> {
        // While a thread waits for the state's own lock, its readers block the runtime.
        let gate = match self.own_gate() {
            Some(gate) => gate,
            None => self.wait_for_gate().await,
        };
        let bytes = snapshot.snapshot.bytes.clone();
        self.replace_blocking("raft-restore", move |state| state.restore((&bytes).into())).await?;
        self.last = snapshot.meta.last_log_id;
        self.set_membership(snapshot.meta.last_membership.clone())?;
        drop(gate);

        let provenance = self.replicated()?.provenance();
        let saved = self.log.save_snapshot(&mut snapshot, provenance).await;
        saved.map_err(|error| self.fail_by_disk(error))?;
        self.current.offer(snapshot);
        self.publish();

        let takes_memory = !self.log.is_on_disk() && self.current.len() >= SHARED_SNAPSHOT_BYTES;
        if takes_memory && self.replicated()?.shares_snapshots() {
            self.share_snapshot();
        }
        Ok(())
    }

    /// Frees the bytes that the state was restored from, by encoding the same snapshot from the state.
    fn share_snapshot(&self) {
        let Some(draft) = self.draft() else { return };
        let current = self.current.clone();
        let log = self.log.clone();
        let tasks = self.tasks.clone();

        self.tasks.spawn("raft-share", async move {
            // After an error the restored bytes stay, and the next snapshot reports it.
            if let Ok(copy) = draft.encode(SnapshotPurpose::Transfer, &log, &tasks).await {
                tasks.drop_elsewhere(current.replace_bytes(copy.snapshot));
            }
        });
    }

    /// Runs `replace` on the state, on a blocking thread.
    async fn replace_blocking<T: Send + 'static>(
        &mut self,
        name: &'static str,
        replace: impl FnOnce(&mut dyn ReplicatedState) -> Result<T, StateError> + Send + 'static,
    ) -> io::Result<T> {
        let mut replicated = self.replicated.take().ok_or_else(state_is_gone)?;
        let work = move || {
            let replaced = catch_unwind(AssertUnwindSafe(|| replace(&mut *replicated)))
                .unwrap_or_else(|_| Err(StateError("the replicated state panicked".into())));
            // After an error the state is dropped here: its readers may block the runtime until then.
            replaced.map(|output| (replicated, output))
        };

        match self.tasks.blocking(name, work).await {
            Some(replaced) => {
                let (replicated, output) = replaced.map_err(|error| self.fail(&error.0))?;
                self.replicated = Some(replicated);
                Ok(output)
            }
            None => Err(self.fail("the state was not read")),
        }
    }
}

/// Gives way to the task that this one has woken last. Tokio keeps it for this thread, where no other may steal
/// it, so an `apply` that blocks would stop it too. `yield_now` would also wait for the I/O driver.
async fn run_woken_task() {
    let mut is_done = !has_threads();
    poll_fn(|cx| {
        if std::mem::replace(&mut is_done, true) {
            return Poll::Ready(());
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

fn has_threads() -> bool {
    Handle::current().runtime_flavor() != RuntimeFlavor::CurrentThread
}

fn state_is_gone() -> io::Error {
    io::Error::other("the state is gone")
}

impl RaftStateMachine<Types> for Machine {
    type SnapshotData = SnapshotBody;
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> Result<(Option<EntryId>, StoredMembership), io::Error> {
        Ok((self.last, self.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> Result<(), io::Error>
    where
        S: Stream<Item = Result<EntryResponder<Types>, io::Error>> + Unpin + OptionalSend,
    {
        let mut commands = 0;
        let mut bytes = 0;
        let mut begun = Instant::now();
        // The proposals that wait for these entries.
        let mut responders = Vec::new();
        // True after an entry without commands, which may have woken a task.
        let mut may_have_woken = false;

        if !Runtime::take_was_idle() {
            run_woken_task().await;
        }
        // The next entries, with the contents that were read for them.
        let mut loaded = VecDeque::new();
        while let Some((entry, responder)) = match loaded.pop_front() {
            None => entries.try_next().await?,
            next => next,
        } {
            if evicted_content(&entry).is_some() {
                self.answer(&mut responders)?;
                loaded = Box::pin(self.load_page((entry, responder), &mut entries)).await?;
                continue;
            }

            self.since.add(&entry);
            bytes += content_len(&entry);
            let commands_before = commands;
            match entry.payload {
                EntryPayload::Blank => {}
                EntryPayload::Normal(logged) => {
                    commands += u64::from(logged.item.commands());
                    if commands > commands_before
                        && std::mem::take(&mut may_have_woken)
                        && has_threads()
                    {
                        // Readers block their threads until the state is published.
                        self.answer(&mut responders)?;
                        run_woken_task().await;
                    }

                    if let Some(wait) = self.replicated()?.wait_for_memory() {
                        self.answer(&mut responders)?;
                        let wait =
                            self.outlets.calls.count_memory_wait(self.limits.query_wait, wait);
                        Box::pin(self.tasks.token().run_until_cancelled(wait)).await;
                    }

                    let gate = self.lock_gate(&mut responders).await?;
                    if self.replicated()?.prepare(&logged.item) {
                        self.answer(&mut responders)?;
                        self.save_state().await?;
                    }

                    let applied = self.apply_item(entry.log_id, &logged.item).await;
                    self.gate_until_published = Some(gate);
                    if let Err(error) = applied {
                        self.answer(&mut responders)?;
                        return Err(error);
                    }
                }
                EntryPayload::Membership(membership) => {
                    // A member that is added replaces the state which its handles read.
                    self.gate_until_published = Some(self.lock_gate(&mut responders).await?);
                    self.set_membership(StoredMembership::new(Some(entry.log_id), membership))?;
                }
            }

            self.last = Some(entry.log_id);
            may_have_woken |= commands == commands_before;
            responders.extend(responder);

            if let Some(snapshot) =
                self.replacement.take_if(|kept| kept.meta.last_log_id == self.last)
            {
                // The results so far must be published as those of the replaced state.
                self.answer(&mut responders)?;
                Box::pin(self.restore(*snapshot)).await?;
                may_have_woken = true;
            }

            let is_much = commands >= COMMANDS_AT_ONCE || bytes >= BYTES_AT_ONCE;
            if is_much || begun.elapsed() >= TIME_AT_ONCE {
                self.answer(&mut responders)?;
                tokio::task::yield_now().await;
                commands = 0;
                bytes = 0;
                begun = Instant::now();
            }
        }

        self.answer(&mut responders)?;
        self.snapshot_if_due();
        Ok(())
    }

    /// Hands openraft the snapshot that the maintenance task has made. Openraft forces a new one only
    /// when it opens a storage that has lost its snapshot.
    async fn try_create_snapshot_builder(&mut self, force: bool) -> Option<Builder> {
        if force {
            return Some(self.get_snapshot_builder().await);
        }
        let snapshot = self.current.get()?;
        if snapshot.meta.last_log_id <= self.announced {
            return None;
        }
        self.announced = snapshot.meta.last_log_id;
        Some(Builder::Ready(Box::new(snapshot)))
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        let current = self.current.clone();
        let tasks = self.tasks.clone();
        Builder::Draft { draft: self.draft().map(Box::new), current, log: self.log.clone(), tasks }
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: SnapshotBody,
    ) -> Result<(), io::Error> {
        self.since = SinceSnapshot::default();
        self.announced = self.announced.max(meta.last_log_id);
        self.replacement = None;
        self.restore(RaftSnapshot { meta: meta.clone(), snapshot }).await
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<RaftSnapshot>, io::Error> {
        Ok(self.current.get())
    }
}

impl Machine {
    fn own_gate(&mut self) -> Option<Arc<OwnedRwLockWriteGuard<()>>> {
        self.gate_until_published.take().or_else(|| self.held_gate.upgrade())
    }

    async fn wait_for_gate(&mut self) -> Arc<OwnedRwLockWriteGuard<()>> {
        let locked = self.gate.clone().write_owned();
        Arc::new(self.outlets.calls.count_wait(self.limits.query_wait, locked).await)
    }

    /// Waits for the slow queries. The entries before them get their responses first.
    async fn lock_gate(
        &mut self,
        responders: &mut Vec<ApplyResponder<Types>>,
    ) -> io::Result<Arc<OwnedRwLockWriteGuard<()>>> {
        if let Some(gate) = self.own_gate() {
            return Ok(gate);
        }
        if let Ok(gate) = self.gate.clone().try_write_owned() {
            return Ok(Arc::new(gate));
        }

        self.answer(responders)?;
        let started = Instant::now();
        let gate = self.wait_for_gate().await;

        // The lock is fair, so a steady load of slow queries would admit only one entry between two of them.
        let hold = MAX_GATE_HOLD.min(started.elapsed() / 4);
        let held = gate.clone();
        self.held_gate = Arc::downgrade(&gate);
        self.tasks.spawn("raft-gate", async move {
            sleep(hold).await;
            drop(held);
        });
        Ok(gate)
    }

    /// Publishes the applied entries, and only then completes their proposals.
    fn answer(&mut self, responders: &mut Vec<ApplyResponder<Types>>) -> io::Result<()> {
        let gate = self.gate_until_published.take();
        let replicated = self.replicated()?;
        if catch_unwind(AssertUnwindSafe(|| replicated.publish())).is_err() {
            return Err(self.fail("the replicated state panicked"));
        }
        drop(gate);

        self.publish();
        for responder in responders.drain(..) {
            responder.send(());
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn woken_task_runs_before_its_thread_blocks() {
        let applier = tokio::spawn(async {
            let woken = tokio::spawn(async {});
            run_woken_task().await;
            woken.is_finished()
        });
        assert!(applier.await.unwrap());
    }
}
