//! The cure: an unconfirmed member requests a checkpoint, and loads the leader's state unless it matches.

use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
    time::Duration,
};

use tokio::{
    sync::Semaphore,
    time::{Instant, sleep, timeout},
};

use super::{ResultsInputs, checkpoints::Checkpoints, hashing::digest_of};
use crate::{
    groups::{
        Access, BackupError, Consistency, GroupEvent, MemberState,
        commands::{
            applier::ReplicaApplier,
            backup::encode_backup,
            notices::{WorkerNotice, notify_leader},
            requests::encode,
        },
        consensus::raft::{CommitHold, FreshSnapshot, RaftNode, SnapshotError, SnapshotPurpose},
        member::results::{CheckpointId, ResultsEntry},
        storage::DiskStore,
        types::{ids::MemberId, index::Term},
        worker::{context::WorkerContext, incarnation::ActiveIncarnation, ticks::TICK},
    },
    util::{backoff::Backoff, fmt::shown},
};

/// The time beyond that of a hash for which a member waits for the checkpoint that it has requested.
/// Then it loads without one.
const COMPARISON: Duration = Duration::from_secs(2);
/// The interval at which a member repeats its request for a snapshot.
const REPEAT: Duration = Duration::from_secs(2);
/// The time for a load, during which the member applies nothing. It doubles after each that fails.
const LOAD_TIMEOUTS: Backoff = Backoff::new(Duration::from_secs(60), Duration::from_secs(3600));
/// A load gets a second more for each this many bytes of the member's last snapshot. The leader encodes as many,
/// and the member receives, verifies and decodes them.
const LOADED_PER_SECOND: u64 = 10_000_000;
/// The most snapshots that a leader holds for loads. Further members wait.
const MAX_SENT: usize = 2;

/// The member's side.
#[derive(Debug)]
pub(super) struct StateLoader {
    /// The term in which a checkpoint was requested, and the end of the wait for it.
    comparison: Option<(Term, Instant)>,
    /// Alive while a load is under way.
    running: Weak<()>,
    timeouts: Backoff,
    /// True once a snapshot has been made to remember the current difference.
    is_stored: bool,
}

impl Default for StateLoader {
    fn default() -> Self {
        Self { comparison: None, running: Weak::new(), timeouts: LOAD_TIMEOUTS, is_stored: false }
    }
}

impl StateLoader {
    /// Returns the time until the next step, if one is needed.
    pub(super) fn step(
        &mut self,
        inputs: ResultsInputs<'_>,
        checkpoints: &Checkpoints,
    ) -> Option<Duration> {
        let ResultsInputs { cx, active, store, .. } = inputs;
        if self.running.strong_count() > 0 {
            return Some(TICK);
        }

        let node = active.node();
        let now = Instant::now();
        let results = cx.core.results();
        let state = results.read(|shared| shared.confirmation.clone());
        let leader = results
            .read(|shared| shared.peers.leader)
            .filter(|claim| claim.exact_until.is_none() && claim.leading == state.leading());

        let is_successor = leader.is_some_and(|claim| claim.leader.successor == Some(node.me()));
        let is_due = is_successor
            || leader.is_some() && state.runs_leading_build() && cx.core.serves(Access::LogEntry);
        let range = match state.unconfirmed() {
            Some(range) if is_due => range,
            _ => {
                *self = Self::default();
                return None;
            }
        };

        let term = active.view().term;
        let may_match =
            range.differs_at.is_none() && !range.responses_differ && !state.has_unsuitable_digest;
        if may_match && self.awaits_comparison(inputs, checkpoints, term, now) {
            return Some(TICK);
        }

        if let Some(at) = results.read(|shared| shared.findings.next_load())
            && now < at
            && !is_successor
        {
            if store.is_some() && !std::mem::replace(&mut self.is_stored, true) {
                let node = node.clone();
                cx.core.tasks().spawn("groups.load", async move { _ = node.snapshot().await });
            }
            return Some(at - now);
        }

        let checks_digest = !range.is_of_other_build && !is_successor && !checkpoints.is_mixed;
        let load = StateLoad {
            core: cx.core.clone(),
            node: node.clone(),
            term,
            // Writes wait for a successor, and nothing was answered from the state of another build.
            store: if is_successor && range.is_of_other_build { None } else { store.cloned() },
            nonce: checks_digest.then(|| u64::from_le_bytes(cx.random.bytes())),
        };
        self.spawn_load(node, load);
        Some(TICK)
    }

    /// Requests a checkpoint, once in each term. Returns true until the wait for it has ended.
    fn awaits_comparison(
        &mut self,
        ResultsInputs { cx, active, .. }: ResultsInputs<'_>,
        checkpoints: &Checkpoints,
        term: Term,
        now: Instant,
    ) -> bool {
        self.comparison.take_if(|(requested_in, _)| *requested_in != term);

        let end = now + COMPARISON + checkpoints.hash_time();
        let (_, until) = self.comparison.get_or_insert_with(|| {
            notify_leader(&cx.core, &WorkerNotice::Compare { incarnation: active.id() });
            (term, end)
        });
        if cx.core.results().read(|state| state.hashing > 0) {
            *until = end;
        }

        now < *until
    }

    fn spawn_load(&mut self, node: &RaftNode, load: StateLoad) {
        let running = Arc::new(());
        self.running = Arc::downgrade(&running);
        let bytes = node.export_snapshot().bytes.len() as u64;
        let limit = self.timeouts.pause() + Duration::from_secs(bytes / LOADED_PER_SECOND);

        node.tasks().spawn("groups.load", async move {
            if let Err(error) = load.run(limit).await {
                let config = load.core.config();
                tracing::warn!(group = %config.id.fmt_short(), %error, "{} cannot load the leader's state, and tries again; \
                    fix the cause, such as a full disk or a failing `snapshot`", config.title.name);
                sleep(limit / 30).await;
            }
            drop(running);
        });
    }
}

struct StateLoad {
    core: Arc<MemberState>,
    node: RaftNode,
    term: Term,
    /// Takes a backup of the member's own state first.
    store: Option<DiskStore>,
    nonce: Option<u64>,
}

impl StateLoad {
    /// Ends without an error if the leader changes.
    async fn run(&self, limit: Duration) -> Result<(), String> {
        let Self { core, node, term, store, nonce } = self;

        let mut kept = String::new();
        if let Some(store) = store {
            match encode_backup(core, Consistency::Weak).await {
                Ok((_, backup)) => {
                    let path = store
                        .keep_backup(node.me(), backup)
                        .await
                        .map_err(|error| error.to_string())?;
                    kept = format!("; its own is kept in {}", path.display());
                }
                Err(BackupError::Io(error)) => return Err(error.to_string()),
                // A state that cannot be encoded must still be cured.
                Err(_) => {}
            }
        }

        let before = core.results().update(|state| {
            state.load_nonce = *nonce;
            state.confirmation.replacements()
        });
        let request = async {
            let hold = CommitHold::new(node);
            loop {
                hold.begin(*term);
                notify_leader(
                    core,
                    &WorkerNotice::Load { incarnation: node.incarnation(), nonce: *nonce },
                );
                sleep(REPEAT).await;
            }
        };

        let mut states = core.results().subscribe();
        let mut view = node.view();
        let loaded = tokio::select! {
            biased;
            Ok(state) = states.wait_for(|state| state.confirmation.replacements() != before) => Ok(Some(state.confirmation.matched())),
            _ = view.wait_for(|view| view.term != *term) => Ok(None),
            _ = timeout(limit, request) => Err(format!("no snapshot has arrived within {limit:?}")),
        };
        core.results().update(|state| state.load_nonce = None);

        if let Some(index) = loaded? {
            core.results().update(|state| state.findings.on_loaded(Instant::now()));
            tracing::info!(group = %core.config().id.fmt_short(), %index, "{} has loaded the leader's state{kept}", core.config().title.name);
            core.emit(GroupEvent::Cured { index });
        }
        Ok(())
    }
}

/// The leader's side.
#[derive(Debug)]
pub(crate) struct StateSenders {
    /// Each is alive while its member's snapshot is under way.
    running: BTreeMap<MemberId, Weak<()>>,
    permits: Arc<Semaphore>,
}

impl Default for StateSenders {
    fn default() -> Self {
        Self { running: BTreeMap::new(), permits: Arc::new(Semaphore::new(MAX_SENT)) }
    }
}

impl StateSenders {
    pub(in crate::groups::worker) fn start(
        &mut self,
        cx: &WorkerContext,
        active: &ActiveIncarnation,
        to: MemberId,
        nonce: Option<u64>,
    ) {
        self.running.retain(|_, running| running.strong_count() > 0);
        if !active.leads() || self.running.contains_key(&to) {
            return;
        }

        let running = Arc::new(());
        self.running.insert(to, Arc::downgrade(&running));

        let core = cx.core.clone();
        let node = active.node().clone();
        let permit = self.permits.clone().acquire_owned();
        active.node().tasks().spawn("groups.load", async move {
            let _guards = (running, permit.await);
            send_state(&core, &node, to, nonce).await;
        });
    }
}

/// After a failure the member repeats its request.
async fn send_state(
    core: &MemberState,
    node: &RaftNode,
    to: MemberId,
    nonce: Option<u64>,
) -> Option<()> {
    commit_blank(node).await?;

    let freeze =
        move |applier: &ReplicaApplier| nonce.map(|nonce| (nonce, applier.replica().freeze()));
    let (snapshot, frozen) = FreshSnapshot::freeze(node, freeze).await?;
    if !core.serves(Access::OwnResults) {
        return None;
    }

    let sent = match snapshot.encode(SnapshotPurpose::Transfer, core.tasks()).await {
        Ok(snapshot) => snapshot.send(to).await.map_err(|error| error.to_string()),
        Err(SnapshotError::Storage(error)) => {
            let config = core.config();
            tracing::warn!(group = %config.id.fmt_short(), %to, %error, "{} cannot send its state to a member whose own differs; \
                free space on this node, or repair its disk", config.title.name);
            Err(error.to_string())
        }
        Err(error) => Err(error.to_string()),
    };
    commit_blank(node).await;
    if let Err(error) = sent {
        tracing::debug!(%to, %error, "a member has not loaded the state");
        return None;
    }

    let (nonce, frozen) = frozen?;
    let mark = CheckpointId::of_load(frozen.applied().index(), nonce);
    let digest = match core.tasks().blocking("groups.digest", move || digest_of(&frozen)).await? {
        Ok(digest) => digest,
        Err(error) => {
            tracing::debug!(%to, error = %shown(error.to_string()), "the state that a member has loaded has no digest");
            return None;
        }
    };

    let notice = WorkerNotice::Digest { incarnation: node.incarnation(), mark, digest };
    core.bond_with(&to)?.send(encode(&notice)).ok()
}

/// Moves the commit index. Returns `None` if the entry is not committed.
async fn commit_blank(node: &RaftNode) -> Option<()> {
    let proposal = node.propose(ResultsEntry::Blank.payload()).await.ok()?;
    proposal.committed().await.ok().map(drop)
}
