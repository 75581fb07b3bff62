//! The handle to a node's membership in a group.

mod commands;
mod operate;
mod queries;
mod sync;

use std::{fmt, sync::Arc, time::Duration};

use tokio::sync::broadcast;
use tokio_util::sync::DropGuard;

use crate::{
    groups::{
        consensus::bonds::Bonds,
        handles::timeout::WithTimeout,
        health::event::GroupEvent,
        member::{staleness::staleness, state::MemberState, typed::TypedMember, when::When},
        replica::{config::GroupConfig, machine::StateMachine},
        types::index::{Cursor, Index},
    },
    id::{GroupId, PeerId},
    util::fmt::ShortFmtExt,
};

pub use self::operate::FencingToken;
pub(crate) use self::{commands::CommandSender, sync::SyncFuture};

/// A member of a consensus group: the handle by which a node takes part.
///
/// Cheap to clone; clones share the member. When the last one is dropped, a member in memory leaves
/// the group. One on disk stops, and keeps its log and its vote for the next join.
///
/// ```
/// use mosaik::groups::GroupKey;
///
/// #[mosaik::group_state("docs.counter", quorum = 3)]
/// #[derive(Clone, Default)]
/// struct Counter(u64);
///
/// #[mosaik::group_state]
/// impl Counter {
///     pub fn add(&mut self, by: u64) -> u64 {
///         self.0 += by;
///         self.0
///     }
/// }
///
/// # async fn example(network: mosaik::Network) -> anyhow::Result<()> {
/// // The handle that `join` returns dereferences to a `Group<Counter>`.
/// let counter = Counter::join(&network, GroupKey::from_secret("counters"));
/// counter.when().online().await;
///
/// let total = counter.add(5).await?;
/// let local = counter.read(|state| state.0);
/// println!("the leader is {:?}", counter.leader());
/// # Ok(())
/// # }
/// ```
#[derive(derive_more::Debug)]
#[debug("Group {{ id: \"{}\", leader: {:?}, committed: {}, .. }}", self.id().short(), self.leader(), self.committed())]
pub struct Group<M: StateMachine> {
    member: Arc<MemberHandle<M>>,
    /// `None` for the group's timeouts.
    timeout: Option<Duration>,
}

/// The members of a group, connected or not.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct GroupMembers {
    /// The members that vote.
    pub voters: Vec<PeerId>,
    /// The others, observers included.
    pub learners: Vec<PeerId>,
}

impl GroupMembers {
    pub(super) fn of(core: &MemberState) -> Self {
        let Some(node) = core.node() else { return Self::default() };
        let members = node.current_view().members.clone();
        let [voters, learners] = [members.voters, members.learners]
            .map(|members| members.iter().filter_map(|member| core.peer_of(member)).collect());
        Self { voters, learners }
    }
}

/// The value shared by all clones of a [`Group`]. Dropping it makes the member leave.
pub(crate) struct MemberHandle<M: StateMachine> {
    pub(crate) shared: Arc<TypedMember<M>>,
    /// The initial state, if the member began as a [`GroupReader`](crate::groups::GroupReader).
    pub(crate) reader_start: Option<Arc<M>>,
    /// Tells the worker to leave.
    pub(crate) _leave: DropGuard,
}

impl<M: StateMachine> Group<M> {
    pub(crate) fn new(handle: Arc<MemberHandle<M>>) -> Self {
        Self { member: handle, timeout: None }
    }

    pub(crate) fn shared(&self) -> &Arc<TypedMember<M>> {
        &self.member.shared
    }

    pub(crate) fn core(&self) -> &Arc<MemberState> {
        self.member.shared.core()
    }

    /// Returns the group id, which derives from the key and the state machine's signature.
    #[must_use]
    pub fn id(&self) -> &GroupId {
        self.core().config().group_id()
    }

    /// Returns the configuration that the group was joined with.
    #[must_use]
    pub fn config(&self) -> &GroupConfig {
        self.core().config()
    }

    /// Returns the leader known to this member, which may be stale if it has lost contact.
    ///
    /// Each group prefers another voter as its leader. When that voter returns or joins, the leader
    /// hands the group back, if its own node leads at least two groups more.
    #[must_use]
    pub fn leader(&self) -> Option<PeerId> {
        self.core().condition().leader
    }

    /// Returns true if this node is the leader, as far as it knows.
    #[must_use]
    pub fn is_leader(&self) -> bool {
        self.leader() == Some(self.core().local())
    }

    /// Returns the members by the last membership in this node's log; none before it has joined.
    ///
    /// ```no_run
    /// # async fn example<M: mosaik::groups::StateMachine>(group: mosaik::Group<M>) -> anyhow::Result<()> {
    /// let members = group.members();
    /// println!("{} voters and {} others", members.voters.len(), members.learners.len());
    /// # Ok(()) }
    /// ```
    #[must_use]
    pub fn members(&self) -> GroupMembers {
        GroupMembers::of(self.core())
    }

    /// The members that this node is connected with.
    #[must_use]
    pub fn bonds(&self) -> Bonds<M> {
        Bonds::new(
            self.core().bonds().subscribe(),
            self.core().discovery().clone(),
            self.core().tasks().token().clone(),
        )
    }

    /// Returns the conditions of the group that can be awaited.
    #[must_use]
    pub fn when(&self) -> &When {
        self.member.shared.when()
    }

    /// Returns the index of the last command that is committed and applied here; zero before the
    /// first. Commands that were skipped after a panic count too.
    #[must_use]
    pub fn committed(&self) -> Index {
        self.core().applied().index()
    }

    /// Returns the time since this node's state was last known to be current, or `Duration::MAX` if it
    /// has never been. That is the last heartbeat of a leader with a quorum whose commits this node has applied,
    /// while it was [online](When::online). So it stays near the heartbeat interval, and grows on a node that
    /// lags or is cut off.
    ///
    /// Members, readers and collections publish it as `mosaik.groups.staleness_seconds`.
    ///
    /// ```no_run
    /// # async fn example<M: mosaik::groups::StateMachine>(group: mosaik::Group<M>) -> anyhow::Result<()> {
    /// if group.staleness() > std::time::Duration::from_secs(5) {
    ///     println!("local reads may be outdated");
    /// }
    /// # Ok(()) }
    /// ```
    #[must_use]
    pub fn staleness(&self) -> Duration {
        staleness(self.core())
    }

    /// The position of the last command in this member's log, committed or not.
    #[must_use]
    pub fn log_position(&self) -> Cursor {
        self.core().log_position()
    }

    /// Returns the error with which the group has ended on this node, if it has. [`Group::read`] then
    /// shows the initial or an outdated state.
    ///
    /// ```no_run
    /// # async fn example<M: mosaik::groups::StateMachine>(group: mosaik::Group<M>) -> anyhow::Result<()> {
    /// group.when().offline().await;
    /// if let Some(failure) = group.failure() {
    ///     anyhow::bail!("the group has ended: {failure}");
    /// }
    /// # Ok(()) }
    /// ```
    #[must_use]
    pub fn failure(&self) -> Option<crate::groups::GroupFailure> {
        self.core().failure()
    }

    /// Returns the reason why this member cannot use its disk, if there is one: it is then offline,
    /// or the group has ended on this node.
    ///
    /// ```no_run
    /// # async fn example<M: mosaik::groups::StateMachine>(group: mosaik::Group<M>) -> anyhow::Result<()> {
    /// if let Some(error) = group.storage_error() {
    ///     eprintln!("this member cannot use its disk: {error}");
    /// }
    /// # Ok(()) }
    /// ```
    #[must_use]
    pub fn storage_error(&self) -> Option<crate::groups::StorageError> {
        self.core().storage_error()
    }

    /// Subscribes to the group's events from now on.
    ///
    /// A receiver that falls more than 64 events behind loses the oldest and gets a `Lagged` error
    /// with their number.
    ///
    /// ```no_run
    /// # async fn example<M: mosaik::groups::StateMachine>(group: mosaik::Group<M>) -> anyhow::Result<()> {
    /// let mut events = group.events();
    /// while let Ok(event) = events.recv().await {
    ///     println!("{event:?}");
    /// }
    /// # Ok(()) }
    /// ```
    #[must_use]
    pub fn events(&self) -> broadcast::Receiver<GroupEvent> {
        self.core().events()
    }
}

impl<M: StateMachine> Clone for Group<M> {
    fn clone(&self) -> Self {
        Self { member: self.member.clone(), timeout: self.timeout }
    }
}

impl<M: StateMachine> WithTimeout for Group<M> {
    fn with_timeout(&self, timeout: Duration) -> Self {
        Self { member: self.member.clone(), timeout: Some(timeout) }
    }
}

impl<M: StateMachine> fmt::Display for Group<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Group({})", self.id().short())
    }
}
