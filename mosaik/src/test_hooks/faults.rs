//! Deliberately injected bugs, which show that the test campaigns detect them.
//!
//! They exist only in tests and with the feature `faults`. A simulation runs on one thread, and
//! enables a fault for that thread alone, so concurrent simulations are unaffected.

use std::{cell::Cell, fmt, io, path::Path, str::FromStr, sync::OnceLock};

thread_local! {
    static PRESENT: Cell<Option<Fault>> = const { Cell::new(None) };
}

static IN_PROCESS: OnceLock<Fault> = OnceLock::new();

/// A bug that can be injected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// A leader counts what it has sent to a follower as stored there.
    AcknowledgesEarly,
    /// A leader serves strong reads without confirming its leadership with a quorum.
    ReadsUnchecked,
    /// Snapshots omit the table of client sessions.
    ForgetsSessions,
    /// A founder that loses contact with its leader forgets the log that it acknowledged, and
    /// founds the group again.
    ForgetsGrants,
    /// A member on disk restarts without its term and its vote.
    ForgetsVotes,
    /// A replay counts the calls of another half as included, without applying them.
    SkipsReplay,
    /// `Replayed` lists no changed command.
    HidesChanges,
    /// The write-ahead log does not sync its batches.
    SkipsFsync,
    /// The write-ahead log does not sync the directory entry of a new segment.
    SkipsDirSync,
    /// Log entries count as stored before they are written.
    AcksBeforeSync,
    /// A damaged last batch is dropped like a torn one.
    DropsDamagedBatch,
    /// A leader switches to a newer format although not all members have it.
    SwitchesEarly,
    /// A write loses the fields that the agreed format lacks, instead of being refused.
    DropsNewFields,
    /// The key of a call is not kept.
    ForgetsKeys,
    /// A subscriber that is behind does not get the first of its items.
    SkipsItems,
    /// A new leader runs a periodic timer again in the same period.
    RepeatsPeriods,
    /// A lock's token is the time in seconds, whatever the last one was.
    ReusesTokens,
    /// An orderly stop writes no snapshot.
    SkipsStopSnapshot,
    /// An unconfirmed member answers from its own state.
    AnswersUnconfirmed,
    /// A leader changes builds without comparing the states.
    SkipsComparison,
    /// A leader's digest stands against that of a majority.
    OverrulesMajority,
    /// A pipeline's command times out while the group is offline, and is sent again.
    ResendsAfterOffline,
    /// A pipeline's result does not wait for the earlier items of its key.
    SkipsKeyOrder,
    /// A host that is to join a shard may found it.
    FoundsAgain,
    /// A shard's leader evicts a holder before the planned ones have caught up.
    EvictsEarly,
    /// A backup of shards does not notice that a hold has lapsed.
    MissesLapse,
    /// A shard sends its next batch of mail before the last one is confirmed.
    OvertakesBatches,
}

impl Fault {
    /// The faults that affect strict groups in memory.
    pub const ALL: [Self; 4] =
        [Self::AcknowledgesEarly, Self::ReadsUnchecked, Self::ForgetsSessions, Self::ForgetsGrants];

    /// The faults that show only when a simulated disk loses power.
    pub const OF_DISKS: [Self; 3] = [Self::SkipsFsync, Self::SkipsDirSync, Self::AcksBeforeSync];

    /// The faults that show only while types change.
    pub const OF_UPGRADES: [Self; 2] = [Self::SwitchesEarly, Self::DropsNewFields];

    /// The faults that show only while members compute different results.
    pub const OF_RESULTS: [Self; 4] = [
        Self::SkipsStopSnapshot,
        Self::AnswersUnconfirmed,
        Self::SkipsComparison,
        Self::OverrulesMajority,
    ];

    /// The faults of pipelines.
    pub const OF_PIPELINES: [Self; 2] = [Self::ResendsAfterOffline, Self::SkipsKeyOrder];

    /// The faults of shards.
    pub const OF_SHARDS: [Self; 4] =
        [Self::FoundsAgain, Self::EvictsEarly, Self::MissesLapse, Self::OvertakesBatches];

    /// Its name on command lines.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::AcknowledgesEarly => "acknowledges-early",
            Self::ReadsUnchecked => "reads-unchecked",
            Self::ForgetsSessions => "forgets-sessions",
            Self::ForgetsGrants => "forgets-grants",
            Self::ForgetsVotes => "forgets-votes",
            Self::SkipsReplay => "skips-replay",
            Self::HidesChanges => "hides-changes",
            Self::SkipsFsync => "skips-fsync",
            Self::SkipsDirSync => "skips-dir-sync",
            Self::AcksBeforeSync => "acks-before-sync",
            Self::DropsDamagedBatch => "drops-damaged-batch",
            Self::SwitchesEarly => "switches-early",
            Self::DropsNewFields => "drops-new-fields",
            Self::ForgetsKeys => "forgets-keys",
            Self::SkipsItems => "skips-items",
            Self::RepeatsPeriods => "repeats-periods",
            Self::ReusesTokens => "reuses-tokens",
            Self::SkipsStopSnapshot => "skips-stop-snapshot",
            Self::AnswersUnconfirmed => "answers-unconfirmed",
            Self::SkipsComparison => "skips-comparison",
            Self::OverrulesMajority => "overrules-majority",
            Self::ResendsAfterOffline => "resends-after-offline",
            Self::SkipsKeyOrder => "skips-key-order",
            Self::FoundsAgain => "founds-again",
            Self::EvictsEarly => "evicts-early",
            Self::MissesLapse => "misses-lapse",
            Self::OvertakesBatches => "overtakes-batches",
        }
    }

    /// Enables the fault on all threads, for good. Only the first call has an effect.
    pub fn begin_in_process(self) {
        IN_PROCESS.get_or_init(|| self);
    }

    /// Enables the fault on this thread until the returned guard is dropped.
    #[must_use = "it ends when this is dropped"]
    pub fn begin(self) -> InjectedFaultGuard {
        InjectedFaultGuard(PRESENT.replace(Some(self)))
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// There is no fault of this name.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("no fault is called `{0}`")]
pub struct UnknownFault(String);

impl FromStr for Fault {
    type Err = UnknownFault;

    fn from_str(name: &str) -> Result<Self, UnknownFault> {
        let mut all = Self::ALL
            .into_iter()
            .chain(Self::OF_DISKS)
            .chain(Self::OF_UPGRADES)
            .chain(Self::OF_RESULTS)
            .chain(Self::OF_PIPELINES)
            .chain(Self::OF_SHARDS);
        let found = all.find(|fault| fault.name() == name);
        found.ok_or_else(|| UnknownFault(name.to_owned()))
    }
}

/// Ends a fault when it is dropped.
#[derive(Debug)]
pub struct InjectedFaultGuard(Option<Fault>);

impl Drop for InjectedFaultGuard {
    fn drop(&mut self) {
        PRESENT.set(self.0);
    }
}

/// Returns true if the fault is enabled on this thread.
pub(crate) fn is_present(fault: Fault) -> bool {
    PRESENT.get() == Some(fault) || IN_PROCESS.get() == Some(&fault)
}

/// The points in disk storage at which the hook of [`set_disk_hook`] runs.
pub const DISK_STEPS: [&str; 8] = [
    "before-append",
    "within-append",
    "before-fsync",
    "after-fsync",
    "before-rename",
    "after-rename",
    "before-purge",
    "after-purge",
];

type DiskHook = dyn Fn(&str, &Path) -> io::Result<()> + Send + Sync;

static DISK_HOOK: OnceLock<Box<DiskHook>> = OnceLock::new();

/// Runs `hook` at each of [`DISK_STEPS`], with the step and the store's folder. It may end the
/// process, or return an error for the disk. Only the first call has an effect.
pub fn set_disk_hook(hook: impl Fn(&str, &Path) -> io::Result<()> + Send + Sync + 'static) {
    DISK_HOOK.get_or_init(|| Box::new(hook));
}

pub(crate) fn disk_step(step: &'static str, folder: &Path) -> io::Result<()> {
    debug_assert!(DISK_STEPS.contains(&step));
    DISK_HOOK.get().map_or(Ok(()), |hook| hook(step, folder))
}
