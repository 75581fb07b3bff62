//! The handle of a reader of a state machine.

use std::time::Duration;

use futures::{StreamExt, stream};

use super::{
    error::QueryError,
    group::Group,
    link::{GroupRoute, QueryLink},
    timeout::WithTimeout,
};
use crate::{
    functions::ErrorText,
    groups::{
        Consistency, GroupEvent, GroupFailure, Index, QueryResultAt, StateMachine, When,
        member::{results::ResultsState, staleness::was_current, typed::TypedMember},
    },
    id::{GroupId, PeerId},
    util::watching::{Watching, changes},
};

/// Keeps a copy of a group's state as an observer: it never votes or leads, and has no commands. See
/// the [guide](crate::guide::groups#readers).
///
/// Cheap to clone. When the last handle is dropped, the reader leaves the group.
///
/// ```
/// use mosaik::groups::{GroupKey, Observe};
///
/// # #[mosaik::group_state("docs.counter", quorum = 3)]
/// # #[derive(Clone, Default)]
/// # struct Counter(u64);
/// # #[mosaik::group_state]
/// # impl Counter {
/// #     pub fn add(&mut self, by: u64) {
/// #         self.0 += by;
/// #     }
/// # }
/// # async fn example(network: mosaik::Network) -> anyhow::Result<()> {
/// // `Counter` is a `#[group_state]`. Its handle wraps a `GroupReader<Counter>`.
/// let counter = Counter::reader(&network, GroupKey::from_secret("counters"));
/// counter.when().online().await;
/// let total = counter.read(|state| state.0)?;
/// # Ok(())
/// # }
/// ```
///
/// # With another build
/// A reader applies the commands with its own code. While its [build](crate::guide::upgrading) is not
/// the leader's:
///
/// - The leader runs its queries, so they stay right. Its `read` may differ.
/// - The group compares states every 10 s, if there were commands. After a difference, `read` and
///   `watch` return [`ReaderError::Differs`], until the builds agree and the reader has loaded the
///   state.
/// - It stays ready, so that a rollout which begins with the readers can go on.
#[derive(Clone, derive_more::Debug)]
#[debug("GroupReader({})", _0.id().fmt_short())]
pub struct GroupReader<M: StateMachine>(Group<M>);

/// The reason why a [`GroupReader`] does not show its state.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ReaderError {
    /// The reader has not caught up with its group since it was opened.
    #[error("this reader has not loaded the group's state yet; wait for `when().online()`")]
    NotLoaded,
    /// The reader has computed another state than the members. That ends when it runs their build, and
    /// has loaded their state. Queries still work, since the leader runs them.
    #[error(
        "this reader's state differs from the group's; it loads that once it runs the members' build"
    )]
    Differs,
    /// The group has failed on this node, or could not be joined.
    #[error(transparent)]
    Failed(Box<GroupFailure>),
}

impl From<ReaderError> for ErrorText {
    fn from(error: ReaderError) -> Self {
        Self::of(&error)
    }
}

impl<M: StateMachine> GroupReader<M> {
    pub(super) fn new(observer: Group<M>) -> Self {
        Self(observer)
    }

    /// Reads this node's state, under the rules of [`Group::read`]. It is an
    /// [old one](Self::staleness) while the reader is cut off.
    ///
    /// # Errors
    /// See [`ReaderError`].
    pub fn read<R>(&self, read: impl FnOnce(&M) -> R) -> Result<R, ReaderError> {
        read_checked(self.0.shared(), read)
    }

    /// Like [`Group::watch`], with the errors of [`read`](Self::read). The stream waits until the
    /// state is loaded, and goes on after [`ReaderError::Differs`].
    ///
    /// ```no_run
    /// use mosaik::futures::TryStreamExt;
    ///
    /// # #[mosaik::group_state("docs.counter", quorum = 3)]
    /// # #[derive(Clone, Default)]
    /// # struct Counter(u64);
    /// # #[mosaik::group_state]
    /// # impl Counter {
    /// #     pub fn add(&mut self, by: u64) { self.0 += by }
    /// # }
    /// # async fn example(counter: mosaik::groups::GroupReaderOf<Counter>) -> anyhow::Result<()> {
    /// let mut totals = counter.watch(|state| state.0);
    /// while let Some(total) = totals.try_next().await? {
    ///     println!("the total is {total}");
    /// }
    /// # Ok(()) }
    /// ```
    pub fn watch<T: Clone + PartialEq + Send + 'static>(
        &self,
        view: impl Fn(&M) -> T + Send + 'static,
    ) -> Watching<Result<T, ReaderError>> {
        let core = self.0.core();
        let ended = core.tasks().token().clone();

        // A last value follows the end of the group, so that a failure reaches the stream.
        let changes = stream::select(self.0.state_changes(), changes(core.results().subscribe()));
        let changes = changes.take_until(ended.cancelled_owned()).chain(stream::iter([()]));

        let member = self.0.shared().clone();
        Watching::new(move || read_checked(&member, &view), changes, Default::default())
            .without_first(|value| matches!(value, Err(ReaderError::NotLoaded)))
    }

    /// Like [`Group::query`] with [`Consistency::Strong`], for a hand-written state machine.
    ///
    /// # Errors
    /// See [`QueryError`].
    pub fn query(
        &self,
        query: M::Query,
    ) -> impl Future<Output = Result<QueryResultAt<M>, QueryError<M>>> + Send + Sync + 'static + use<M>
    {
        self.0.query(query, Consistency::Strong)
    }

    /// See [`Group::staleness`].
    #[must_use]
    pub fn staleness(&self) -> Duration {
        self.0.staleness()
    }

    /// Makes the node unready while the [staleness](Self::staleness) exceeds `limit`, as checked at each
    /// heartbeat. Without it, a reader that is cut off stays ready. Choose at least 5 s: a healthy reader's
    /// staleness reaches a few heartbeats, or 2 s if it tails a member, and grows during an election.
    ///
    /// ```no_run
    /// # async fn example<M: mosaik::groups::StateMachine>(reader: mosaik::groups::GroupReader<M>) -> anyhow::Result<()> {
    /// reader.set_max_staleness(std::time::Duration::from_secs(30));
    /// # Ok(()) }
    /// ```
    pub fn set_max_staleness(&self, limit: Duration) {
        self.0.core().limit_staleness(limit);
    }

    /// Returns the group id.
    #[must_use]
    pub fn id(&self) -> &GroupId {
        self.0.id()
    }

    /// See [`Group::leader`].
    #[must_use]
    pub fn leader(&self) -> Option<PeerId> {
        self.0.leader()
    }

    /// Returns the conditions of the group that can be awaited.
    #[must_use]
    pub fn when(&self) -> &When {
        self.0.when()
    }

    /// See [`Group::committed`].
    #[must_use]
    pub fn committed(&self) -> Index {
        self.0.committed()
    }

    /// See [`Group::failure`].
    #[must_use]
    pub fn failure(&self) -> Option<GroupFailure> {
        self.0.failure()
    }

    /// See [`Group::events`].
    #[must_use]
    pub fn events(&self) -> tokio::sync::broadcast::Receiver<GroupEvent> {
        self.0.events()
    }
}

fn read_checked<M: StateMachine, R>(
    member: &TypedMember<M>,
    read: impl FnOnce(&M) -> R,
) -> Result<R, ReaderError> {
    let core = member.core();
    if let Some(failure) = core.failure() {
        return Err(ReaderError::Failed(failure.into()));
    }
    if !was_current(core) {
        return Err(ReaderError::NotLoaded);
    }
    if core.results().read(ResultsState::shows_difference) {
        return Err(ReaderError::Differs);
    }

    Ok(member.read(|state, _| read(state)))
}

impl<M: StateMachine> QueryLink for GroupReader<M> {
    type State = M;

    fn __query_route(&self) -> GroupRoute<M> {
        GroupRoute::Member(self.0.clone())
    }
}

impl<M: StateMachine> WithTimeout for GroupReader<M> {
    fn with_timeout(&self, timeout: Duration) -> Self {
        Self(self.0.with_timeout(timeout))
    }
}
