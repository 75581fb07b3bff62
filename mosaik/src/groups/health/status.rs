//! A member's health: why it cannot serve yet, or why it has ended. The node's readiness follows it.

use std::{
    collections::BTreeMap,
    sync::{Arc, OnceLock},
    time::Duration,
};

use arc_swap::ArcSwapOption;
use tokio::time::Instant;

use crate::{
    functions::ErrorText,
    groups::{StorageError, replica::config::GroupConfig},
    id::GroupId,
    lifecycle::{Readiness, ReadinessGuard},
    schema::UnreadablePart,
    telemetry::{self, Metered, Meters, Sample},
    util::sync::Mutex,
};

/// The shortest time between two log lines about one kind of rejection.
const REJECTION_INTERVAL: Duration = Duration::from_secs(10);

/// The reason why a group or collection has ended on this node.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{name} has ended on this node: {cause}")]
pub struct GroupFailure {
    id: GroupId,
    name: Arc<str>,
    intent: Option<Arc<str>>,
    cause: FailureCause,
}

/// The cause of a [`GroupFailure`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum FailureCause {
    /// The stored state cannot be opened, or the group cannot be kept on disk.
    #[error(transparent)]
    Storage(StorageError),
    /// The options or types of the declaration are invalid, as the text says.
    #[error("{0}")]
    Declaration(String),
    /// The member's worker has panicked.
    #[error("its worker has panicked; the log has the message")]
    Panicked,
    /// The member has left, or its network has shut down. That is no failure of the node: only
    /// [`Wait::or_ended`](crate::Wait::or_ended) reports it.
    #[error("it has left, or the network has shut down")]
    Stopped,
}

impl GroupFailure {
    pub(crate) fn new(config: &GroupConfig, cause: FailureCause) -> Self {
        let name = config.title.name.clone();
        let intent = config.title.intent.clone();
        Self { id: config.id, name, intent, cause }
    }

    /// Returns the cause.
    #[must_use]
    pub fn cause(&self) -> &FailureCause {
        &self.cause
    }
}

impl Metered for GroupFailure {
    fn intent(&self) -> Option<&Arc<str>> {
        self.intent.as_ref()
    }

    fn sample(&self, sample: &mut Sample) {
        let reason = match &self.cause {
            FailureCause::Storage(StorageError::MachineSchema { .. }) => "stored_types",
            FailureCause::Storage(StorageError::MachineVersion { .. }) => "stored_version",
            FailureCause::Storage(StorageError::Damaged { .. }) => "damaged",
            FailureCause::Storage(_) => "storage",
            FailureCause::Declaration(_) => "declaration",
            FailureCause::Panicked => "panicked",
            FailureCause::Stopped => return,
        };
        sample.of_reason(Some(self.id), &telemetry::GROUP_FAILED, reason, 1);
    }
}

/// The reason why a running member cannot serve: a sentence that names the group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Unready {
    /// Holds back only a node that has never been ready.
    Waiting(String),
    /// The member does not fit its group, which makes any node unready.
    Refused(String),
    /// The other members have left for a later key, which also makes any node unready.
    OutdatedKey(String),
    /// It is too far behind a leader that serves.
    Lagging(String),
}

/// The health of one member.
#[derive(Debug)]
pub(crate) struct MemberHealth {
    /// False if the declaration has opted out of the node's readiness.
    counts: bool,
    guard: ReadinessGuard,
    opened_at: Instant,
    unready: ArcSwapOption<Unready>,
    failure: OnceLock<Arc<GroupFailure>>,
    meters: Meters,
    /// Held for a command that no call can ever succeed with.
    _unusable_command: Option<ReadinessGuard>,
    /// The reason why the latest snapshot has failed.
    snapshot_error: ArcSwapOption<String>,
    rejection_logged_at: Mutex<BTreeMap<&'static str, Instant>>,
}

impl MemberHealth {
    pub(crate) fn new(config: &GroupConfig, readiness: &Readiness, meters: Meters) -> Self {
        let health = Self {
            counts: config.holds_readiness,
            guard: readiness.guard_of(&config.title.name, config.id),
            opened_at: Instant::now(),
            unready: ArcSwapOption::empty(),
            failure: OnceLock::new(),
            _unusable_command: report_unreadable(config).map(|reason| readiness.hold(reason)),
            snapshot_error: ArcSwapOption::empty(),
            rejection_logged_at: Mutex::default(),
            meters,
        };

        health.set(Some(Unready::Waiting(format!("{} is being opened", config.title.name))));
        health
    }

    pub(crate) fn set_snapshot_error(&self, error: Option<String>) {
        self.snapshot_error.store(error.map(Arc::new));
    }

    pub(crate) fn snapshot_error(&self) -> Option<Arc<String>> {
        self.snapshot_error.load_full()
    }

    pub(crate) fn should_log_rejection(&self, kind: &'static str) -> bool {
        let mut logged_at = self.rejection_logged_at.lock();
        logged_at.retain(|_, at| at.elapsed() < REJECTION_INTERVAL);

        let is_due = !logged_at.contains_key(kind);
        logged_at.entry(kind).or_insert_with(Instant::now);
        is_due
    }

    pub(crate) fn readiness(&self) -> &Readiness {
        self.guard.readiness()
    }

    pub(crate) fn age(&self) -> Duration {
        self.opened_at.elapsed()
    }

    /// Returns true if the node's first readiness still depends on this member.
    pub(crate) fn is_awaited(&self) -> bool {
        self.counts && !self.guard.readiness().was_ready()
    }

    pub(crate) fn set(&self, unready: Option<Unready>) {
        if self.unready.load().as_deref() == unready.as_ref() || self.failure.get().is_some() {
            return;
        }

        let is_own_fault = !matches!(unready, None | Some(Unready::Waiting(_)));
        self.unready.store(unready.map(Arc::new));

        let reason = if self.counts { self.unready() } else { None };
        if is_own_fault { self.guard.set(reason) } else { self.guard.set_until_ready(reason) }
    }

    /// Returns the reason why the running member cannot serve, as a sentence with the group's name.
    pub(crate) fn unready(&self) -> Option<String> {
        let unready = self.unready.load_full()?;
        let (Unready::Waiting(reason)
        | Unready::Refused(reason)
        | Unready::OutdatedKey(reason)
        | Unready::Lagging(reason)) = &*unready;
        Some(reason.clone())
    }

    pub(crate) fn is_refused(&self) -> bool {
        matches!(self.unready.load().as_deref(), Some(Unready::Refused(_)))
    }

    /// Records that the member has ended. After an error the node is unready until `self` is dropped.
    pub(crate) fn end(&self, failure: GroupFailure) {
        if self.failure.get().is_some() {
            return;
        }

        self.unready.store(None);
        if failure.cause == FailureCause::Stopped {
            return self.guard.set(None);
        }

        let failure = self.failure.get_or_init(|| Arc::new(failure));
        self.meters.add(failure.clone());
        if self.counts {
            self.guard.set_final(failure.to_string());
        }
    }
}

/// Logs each type with a part that cannot be read back. Returns the reason why the node is not ready,
/// if all calls of some command have that part.
pub(crate) fn report_unreadable(config: &GroupConfig) -> Option<String> {
    let group = config.id.fmt_short();
    let name = &config.title.name;

    let mut reason = None;
    for (role, schema) in config.schemas() {
        let Some(UnreadablePart { text, variants }) = schema.unreadable() else { continue };
        tracing::warn!(%group, "{name} has a type with unreadable values: {text}");

        // The outermost variant is the method.
        if *variants == 1 && role != "state" && config.formats.own.is_of_machine() {
            reason = Some(format!("{name} has a command that cannot be called: {text}"));
        }
    }

    if config.holds_readiness { reason } else { None }
}

impl From<GroupFailure> for ErrorText {
    fn from(error: GroupFailure) -> Self {
        Self::of(&error)
    }
}
