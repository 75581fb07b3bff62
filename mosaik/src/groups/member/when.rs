//! Futures that wait for conditions of a group.

use std::{
    panic::{RefUnwindSafe, UnwindSafe},
    sync::Arc,
};

use tokio::sync::watch;

use super::{committed::CommittedMany, state::MemberState};
use crate::{
    groups::{
        Access,
        health::status::GroupFailure,
        types::{
            index::{Cursor, Index, IndexRange},
            log_end::LogEndTracker,
        },
    },
    id::PeerId,
    lifecycle::Wait,
};

/// The conditions of a group that can be awaited. All futures are cancel safe.
///
/// Once the group has ended on this node there is no leader, and it is offline: `offline` and
/// `is_follower` resolve then, and [`Wait::or_ended`] of the others fails with the reason.
#[derive(Clone, derive_more::Debug)]
#[debug("When({:?})", _0.condition())]
pub struct When(Arc<MemberState>);

impl When {
    pub(crate) fn new(core: Arc<MemberState>) -> Self {
        Self(core)
    }

    /// Resolves with the leader when there is one; at once if there already is.
    pub fn leader_elected(&self) -> Wait<PeerId, GroupFailure> {
        self.0.wait_for_status(|seen| seen.leader)
    }

    /// Resolves with the new leader when it differs from the leader at the time of this call.
    /// Periods without a leader are ignored.
    pub fn leader_changed(&self) -> Wait<PeerId, GroupFailure> {
        let before = self.0.condition().leader;
        self.0.wait_for_status(move |seen| seen.leader.filter(|leader| Some(*leader) != before))
    }

    /// Resolves when this peer leads; at once if it does.
    pub fn leader_is(&self, peer: PeerId) -> Wait<(), GroupFailure> {
        self.0.wait_for_status(move |seen| (seen.leader == Some(peer)).then_some(()))
    }

    /// Resolves when this node leads; at once if it does.
    pub fn is_leader(&self) -> Wait<(), GroupFailure> {
        self.leader_is(self.0.local())
    }

    /// Resolves when this node is not the leader, even if there is none; at once if that is already
    /// so.
    pub fn is_follower(&self) -> Wait<(), GroupFailure> {
        let local = self.0.local();
        self.0.wait_for_status(move |seen| (seen.leader != Some(local)).then_some(()))
    }

    /// Resolves when the group accepts commands from this member, which is then part of it, has
    /// caught up and knows the leader; at once if that is already so.
    ///
    /// A member has caught up when it is within 1,000 commands of the leader.
    ///
    /// ```no_run
    /// # async fn example<M: mosaik::groups::StateMachine>(group: mosaik::Group<M>) -> anyhow::Result<()> {
    /// // Without `or_ended`, this would wait for ever on a group that has ended.
    /// group.when().online().or_ended().await?;
    /// # Ok(()) }
    /// ```
    pub fn online(&self) -> Wait<(), GroupFailure> {
        self.0.online()
    }

    /// Resolves when this member is online, and the group has [switched](crate::guide::upgrading) to
    /// its types; at once if that is already so.
    ///
    /// ```no_run
    /// # async fn example<M: mosaik::groups::StateMachine>(group: mosaik::Group<M>, new_command: M::Command) -> anyhow::Result<()> {
    /// group.when().upgraded().await;
    /// group.execute(new_command).await?;
    /// # Ok(()) }
    /// ```
    pub fn upgraded(&self) -> Wait<(), GroupFailure> {
        self.0.wait_for_status(|seen| seen.is_upgraded.then_some(()))
    }

    /// Resolves when the group accepts no commands from this member; at once if that is already so.
    pub fn offline(&self) -> Wait<(), GroupFailure> {
        self.0.offline()
    }

    /// Returns the reason why a command of this node would not take effect now, in the words of
    /// `mosaik status`.
    #[must_use]
    pub fn refusal(&self) -> Option<String> {
        self.0.refusal(Access::Write)
    }

    /// Watches the end of this member's log.
    pub fn log(&self) -> CursorWatcher<Cursor> {
        CursorWatcher {
            core: self.0.clone(),
            watched: self.0.logged_watch().subscribe(),
            project: |cursor| cursor,
        }
    }

    /// Watches the index of the last command that is committed and applied here.
    pub fn committed(&self) -> CursorWatcher<Index> {
        CursorWatcher {
            core: self.0.clone(),
            watched: self.0.applied_watch().subscribe(),
            project: |cursor| cursor.index(),
        }
    }
}

/// Watches a log position. Its futures are cancel safe.
#[derive(Clone, derive_more::Debug)]
#[debug("CursorWatcher({:?})", watched.borrow().end())]
pub struct CursorWatcher<T> {
    core: Arc<MemberState>,
    watched: watch::Receiver<LogEndTracker>,
    project: fn(Cursor) -> T,
}

// It only reads published values.
impl<T> UnwindSafe for CursorWatcher<T> {}
impl<T> RefUnwindSafe for CursorWatcher<T> {}

impl<T: Send + 'static> CursorWatcher<T> {
    /// Resolves at the next change after this call, with the new position.
    pub fn changed(&self) -> Wait<T, GroupFailure> {
        self.next(|before, now| now.end() != before.end)
    }

    /// Resolves with the new position when the index is higher than at the time of this call.
    pub fn advanced(&self) -> Wait<T, GroupFailure> {
        self.next(|before, now| now.end().index() > before.end.index())
    }

    /// Resolves with the current position when commands that were present at the time of this call
    /// have been removed: a new leader has overwritten uncommitted entries, or the member has
    /// joined another incarnation. The log may by then be longer than before.
    pub fn reverted(&self) -> Wait<T, GroupFailure> {
        self.next(|before, now| now.was_before(before.end.index(), before.cuts))
    }

    /// Resolves with the current position when it is at or beyond this index, or the end of this
    /// range; at once if it already is.
    pub fn reaches<I: Into<Position>>(&self, index: I) -> Wait<T, GroupFailure> {
        let Position(index) = index.into();
        let watched = self.watched.clone();
        let project = self.project;
        self.core.wait(async move {
            project(wait(watched, move |now| now.end().index() >= index).await)
        })
    }

    fn next(&self, is_met: fn(&LogBaseline, &LogEndTracker) -> bool) -> Wait<T, GroupFailure> {
        let watched = self.watched.clone();
        let project = self.project;
        let before = {
            let watched = watched.borrow();
            LogBaseline { end: watched.end(), cuts: watched.cuts() }
        };

        self.core.wait(async move { project(wait(watched, move |now| is_met(&before, now)).await) })
    }
}

/// The log's end and truncation count at the start of a wait.
struct LogBaseline {
    end: Cursor,
    cuts: u64,
}

async fn wait(
    mut watched: watch::Receiver<LogEndTracker>,
    is_met: impl Fn(&LogEndTracker) -> bool,
) -> Cursor {
    loop {
        {
            let now = watched.borrow_and_update();
            if is_met(&now) {
                return now.end();
            }
        }

        if watched.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}

/// A log position that can be awaited: an index, or the end of a range of indices.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Position(Index);

impl<I: Into<Index>> From<I> for Position {
    fn from(index: I) -> Self {
        Self(index.into())
    }
}

impl From<IndexRange> for Position {
    fn from(range: IndexRange) -> Self {
        Self(*range.end())
    }
}

impl<R> From<CommittedMany<R>> for Position {
    fn from(committed: CommittedMany<R>) -> Self {
        Self(committed.last())
    }
}

impl<R> From<&CommittedMany<R>> for Position {
    fn from(committed: &CommittedMany<R>) -> Self {
        Self(committed.last())
    }
}
