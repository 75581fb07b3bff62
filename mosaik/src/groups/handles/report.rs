//! A member's report to operators, and their access to the member.

use std::{collections::BTreeMap, fmt, sync::Arc};

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::{
    groups::{
        Access, GroupMembers, MemberRefusal, Quorum, ResultsReport, StateReport, Storage,
        TimeReport, UpgradeStatus,
        member::{
            content::{CollectionContent, FieldReport},
            full::{BlockingCursor, FullCause},
            meter::state_report,
            state::{MemberState, Operation},
            upkeep::ScrubProgress,
        },
        services::{
            outbox::{OutboxReport, Outboxes},
            timers::TimerDeadlines,
        },
        worker::agreement,
    },
    id::PeerId,
    schema::declaration::{Declaration, Declarations},
    system::clock,
};

/// The declaration and the state of a member of a group or collection.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct MemberReport {
    /// The group. The types of a state machine have the roles `command`, `response` and, for a
    /// `#[group_state]`, `state`.
    pub declaration: Declaration,
    /// `group`, `struct` for a replicated struct, or the kind of a collection, such as `map`.
    pub kind: String,
    /// The fields of a replicated struct, or the one of a collection. A group has none.
    pub fields: Vec<FieldReport>,
    /// True if this member only reads.
    pub is_observer: bool,
    /// True if the group accepts this member's commands.
    pub is_online: bool,
    /// The leader that this member knows.
    pub leader: Option<PeerId>,
    /// The term of that leader.
    pub term: u64,
    /// The index of the last command that is applied here.
    pub committed: u64,
    /// The members that vote.
    pub voters: Vec<PeerId>,
    /// The other members.
    pub learners: Vec<PeerId>,
    /// On the leader: the number of log entries that each other member lacks.
    pub lags: Vec<(PeerId, u64)>,
    /// True if this member cannot use its disk. Its log says why.
    pub has_storage_failed: bool,
    /// Its health. A report that an [`Inspector`](crate::inspect::Inspector) returns always has it.
    #[serde(default, with = "crate::schema::declaration::text_only")]
    pub health: Option<MemberHealthReport>,
    /// The version in which its group works; `None` while it is in no group.
    #[serde(default, with = "crate::schema::declaration::text_only")]
    pub upgrade: Option<UpgradeStatus>,
    /// Its services; `None` if none is in use.
    #[serde(default, with = "crate::schema::declaration::text_only")]
    pub services: Option<ServicesReport>,
    /// Its build, and how its state compares with the group's; `None` if the group has failed on it.
    #[serde(default, with = "crate::schema::declaration::text_only")]
    pub results: Option<ResultsReport>,
    /// On the leader: the clocks that are wrong, if any are.
    #[serde(default, with = "crate::schema::declaration::text_only")]
    pub time: Option<TimeReport>,
    /// The size of its state; `None` if the group has failed on it.
    #[serde(default, with = "crate::schema::declaration::text_only")]
    pub state: Option<StateReport>,
    /// Its settings and its condition as values. The declaration has them as text.
    #[serde(default, with = "crate::schema::declaration::text_only")]
    pub operation: OperationReport,
}

/// The settings and the condition of a member, from which tools decide.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct OperationReport {
    /// Its quorum.
    pub quorum: Quorum,
    /// Its storage.
    pub storage: Storage,
    /// True if one of its validators is a [dry run](crate::tickets::DryRun).
    pub has_dry_run: bool,
    /// The reason why its commands take no effect now.
    pub refusal: Option<MemberRefusal>,
    /// The reason why it cannot complete a scrub.
    pub scrub_error: Option<String>,
}

/// The counts of one node's clients of a group or collection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ClientReport {
    /// The number of their commands and reads.
    pub calls: u64,
    /// The number of items that they have received from outboxes and topics.
    pub items: u64,
}

/// The state of the [services](crate::guide::services) of a group, at one member.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ServicesReport {
    /// The number of clients' requests that the member has served.
    pub client_requests: u64,
    /// The number of keys that the group keeps for `once`.
    pub keys: u64,
    /// On the leader: each timer with its next deadline, if it has one.
    #[serde(with = "crate::schema::date::named")]
    pub timers: Vec<(String, Option<Timestamp>)>,
    /// The outboxes or topics.
    pub outboxes: Vec<OutboxReport>,
    /// The timers, and the last subscriber of each outbox, that are a minute or more behind; `None` if none is.
    #[serde(default, with = "crate::schema::declaration::text_only")]
    pub delays: Option<Vec<ServiceDelay>>,
    /// One cursor for each topic that refuses pushes.
    #[serde(default, with = "crate::schema::declaration::text_only")]
    pub blocking_cursors: Vec<BlockingCursor>,
}

/// A timer or a named subscriber whose work is overdue.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ServiceDelay {
    /// True for a timer.
    pub is_timer: bool,
    /// Its name.
    pub name: String,
    /// The age of its deadline, or of the oldest item that it has not done.
    pub seconds: u64,
}

/// The health of a member, and of its group as the member sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct MemberHealthReport {
    /// The cause, if the group has failed on this node.
    pub failure: Option<String>,
    /// The reason why this member is not ready, if it is not.
    pub unready: Option<String>,
    /// True if that is because the members refuse it.
    pub is_refused: bool,
    /// The number of further voters that may fail before the group loses its quorum.
    pub tolerated_failures: Option<usize>,
    /// The voters that were evicted, and count as voters until other nodes replace them.
    pub evicted: Vec<PeerId>,
}

impl MemberReport {
    /// The options in which members that differ may refuse each other. See [`Self::requires_equal`].
    pub const AGREED_OPTIONS: [&str; 5] = ["quorum", "storage", "tickets", "version", "schema"];

    /// Returns true if any difference in this option keeps the member from the others. Version and
    /// schema differ during an upgrade, so for them its [health](Self::health) has the verdict.
    #[must_use]
    pub fn requires_equal(&self, option: &str) -> bool {
        let may_evolve = self.health.is_some() && matches!(option, "version" | "schema");
        Self::AGREED_OPTIONS.contains(&option) && !may_evolve
    }

    /// Returns the cause if the group has failed on this node.
    #[must_use]
    pub fn failure(&self) -> Option<&str> {
        self.health.as_ref()?.failure.as_deref()
    }
}

/// An operator's request that changes a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum GroupChange {
    StepDown,
    Evict(PeerId),
}

impl From<GroupChange> for Operation {
    fn from(change: GroupChange) -> Self {
        match change {
            GroupChange::StepDown => Self::StepDown,
            GroupChange::Evict(peer) => Self::Evict(peer),
        }
    }
}

impl fmt::Display for GroupChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::StepDown => f.write_str("that the leader steps down"),
            Self::Evict(peer) => write!(f, "the eviction of {}", peer.fmt_short()),
        }
    }
}

fn declare(
    core: &MemberState,
    operation: &OperationReport,
    declarations: &mut Declarations,
) -> Declaration {
    let config = core.config();
    let agreed = agreement(config);
    let is_frozen = operation.refusal == Some(MemberRefusal::Frozen);
    let (dry_runs, required) = config.dry_runs_and_required();

    declarations
        .declare(
            (config.id, config.title.intent.as_deref()),
            config.zone,
            (config.profile.schemas)(),
        )
        .options(
            Declaration::UNREADABLE,
            config.schemas().find_map(|(_, schema)| Some(schema.unreadable()?.text.clone())),
        )
        .options(Declaration::UNRESTORABLE, core.health().snapshot_error())
        .option("quorum", config.quorum_text())
        .option("storage", agreed.storage)
        .options("tickets", required.iter().map(|validator| validator.name()))
        .options("dry_run", dry_runs.iter().map(|validator| validator.name()))
        .options(Declaration::OPERATORS, config.profile.operators.as_ref().map(|_| "by ticket"))
        .option("version", agreed.machine_version)
        .option("schema", agreed.schema.fmt_short())
        .options("frozen", is_frozen.then_some("by a final backup"))
        .options("unscrubbed", &operation.scrub_error)
        .option("max_voters", config.max_voters)
        .option("snapshot_every", config.snapshot_every())
}

pub(super) fn report(core: &MemberState, declarations: &mut Declarations) -> MemberReport {
    let config = core.config();
    let seen = core.condition();
    let operation = OperationReport {
        quorum: config.quorum,
        storage: config.storage,
        has_dry_run: !config.dry_runs_and_required().0.is_empty(),
        refusal: seen.check(Access::Write).err(),
        scrub_error: ScrubProgress::of(core).error,
    };
    let declaration = declare(core, &operation, declarations);

    let node = core.node();
    let GroupMembers { voters, learners } = GroupMembers::of(core);
    let voting = node.as_ref().map(|node| node.current_view().members.voters.clone());
    let blocked = core.membership().blocked_voters.load();
    let evicted = voting.iter().flat_map(|voting| voting.intersection(&blocked));
    let evicted = evicted.filter_map(|member| core.peer_of(member)).collect();
    let progress = node.iter().flat_map(|node| node.progress());
    let fields = |content: &Arc<dyn CollectionContent>| content.fields(config.id, declarations);

    MemberReport {
        declaration,
        kind: config.profile.kind.to_string(),
        fields: core.collection().map(fields).unwrap_or_default(),
        is_observer: core.is_observer(),
        is_online: seen.serves(Access::Call),
        leader: seen.leader,
        term: seen.term.0,
        committed: core.applied().index().0,
        voters,
        learners,
        lags: progress
            .filter_map(|follower| Some((core.peer_of(&follower.member)?, follower.behind)))
            .collect(),
        has_storage_failed: core.storage_error().is_some(),
        health: Some(MemberHealthReport {
            failure: core.failure().map(|failure| failure.cause().to_string()),
            unready: core.health().unready().or_else(|| core.refusal(Access::WeakRead)),
            is_refused: core.health().is_refused(),
            tolerated_failures: core.tolerated_failures(),
            evicted,
        }),
        upgrade: core.formats().status(),
        services: Some(services(core, seen.leader == Some(core.local())))
            .filter(|services| *services != ServicesReport::default()),
        results: core.failure().is_none().then(|| core.results().report()),
        time: core.clock().report(core),
        state: core.failure().is_none().then(|| state_report(core)),
        operation,
    }
}

fn services(core: &MemberState, leads: bool) -> ServicesReport {
    let deadlines = match leads {
        true => core.service::<TimerDeadlines>().0.lock().clone(),
        false => BTreeMap::new(),
    };
    let delays = delays(core, &deadlines);

    let ahead_us = core.clock().ahead_us();
    let date = |due_us: u64| clock::from_micros(due_us.saturating_sub(ahead_us));
    ServicesReport {
        blocking_cursors: FullCause::of(core).cursors,
        delays: (!delays.is_empty()).then_some(delays),
        client_requests: core.counts().client_requests(),
        keys: core.monitors().keys.usage().count as u64,
        timers: deadlines
            .into_iter()
            .map(|(name, due_us)| (name.into(), due_us.map(date)))
            .collect(),
        outboxes: core.service::<Outboxes>().all().iter().map(|outbox| outbox.report()).collect(),
    }
}

/// Returns the timers, and the last subscriber of each outbox, that are at least a minute behind.
fn delays(
    core: &MemberState,
    deadlines: &BTreeMap<&'static str, Option<u64>>,
) -> Vec<ServiceDelay> {
    let delay = |is_timer: bool, name: String, due_us: u64| ServiceDelay {
        is_timer,
        name,
        seconds: core.now_us().saturating_sub(due_us) / 1_000_000,
    };

    let timers =
        deadlines.iter().filter_map(|(&name, &due_us)| Some(delay(true, name.into(), due_us?)));
    let outboxes = core.service::<Outboxes>().all();
    let subscribers = outboxes
        .iter()
        .filter_map(|outbox| outbox.last_subscriber())
        .map(|(name, due_us)| delay(false, name, due_us));
    timers.chain(subscribers).filter(|delay| delay.seconds >= 60).collect()
}
