//! Operator requests to a group, and work that runs only on the leader.

use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite};

use super::Group;
use crate::{
    groups::{
        BackupError, Consistency, MemberState,
        commands::{
            backup,
            scrub::{self, KeptResponses, ScrubReport},
            time_reset,
        },
        member::{
            condition::{LeaderStatus, MemberCondition},
            results::ResultsReport,
            state::Operation,
            time::estimate::MAX_SLEWED,
        },
        replica::{format::UpgradeStatus, machine::StateMachine},
        types::{
            error::OperateError,
            index::{Index, Term},
        },
    },
    id::PeerId,
};

/// The bits of a fencing token that hold the term: enough for an election each second for 48 days,
/// after which the value saturates. The other bits hold milliseconds since 1970 until after 2100.
const TERM_BITS: u32 = 22;
/// The time that `while_leader` takes on a group that has ended, so that a loop of it does not spin.
const ENDED_PAUSE: Duration = Duration::from_millis(250);

impl<M: StateMachine> Group<M> {
    /// Transfers leadership to any suitable voter, and returns when another member leads. A newly
    /// elected leader first waits for responses from the others, at most for the leader timeout
    /// (`election_timeout` plus its jitter).
    ///
    /// Dropping the future does not cancel the request.
    ///
    /// ```no_run
    /// # async fn example<M: mosaik::groups::StateMachine>(group: mosaik::Group<M>) -> anyhow::Result<()> {
    /// if group.is_leader() {
    ///     group.step_down().await?;
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// [`OperateError::NotLeader`] if this node does not lead, [`OperateError::Unsuitable`] if no
    /// other voter has responded recently, [`OperateError::Timeout`] if no voter took over or a
    /// membership change is in progress, [`OperateError::GroupTerminated`] if the group has ended
    /// on this node.
    pub async fn step_down(&self) -> Result<(), OperateError> {
        self.core().operate(Operation::StepDown).await
    }

    /// Transfers leadership to this voter, and returns when it leads. A newly elected leader first
    /// waits for a response from the voter, at most for the leader timeout.
    ///
    /// Dropping the future does not cancel the request.
    ///
    /// ```no_run
    /// # async fn example<M: mosaik::groups::StateMachine>(group: mosaik::Group<M>, successor: mosaik::PeerId) -> anyhow::Result<()> {
    /// if group.is_leader() && group.members().voters.contains(&successor) {
    ///     group.transfer_to(successor).await?;
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// [`OperateError::NotLeader`] if this node does not lead, [`OperateError::Unsuitable`] if the
    /// peer is not a voter or has not responded recently, [`OperateError::Timeout`] if it did not
    /// take over or a membership change is in progress, [`OperateError::GroupTerminated`] if the
    /// group has ended on this node.
    pub async fn transfer_to(&self, peer: PeerId) -> Result<(), OperateError> {
        self.core().operate(Operation::TransferTo(peer)).await
    }

    /// Removes a member from the group, and returns when the change is committed. A node that is
    /// still running rejoins as a new member, unless it no longer has a required ticket.
    ///
    /// A `Strict(n)` group never has fewer than `n` voters. If the eviction would leave fewer, the
    /// member is *barred* and the call still succeeds: the others close their bonds with it and do
    /// not wait for its vote, and the next member that catches up replaces it
    /// ([`GroupEvent::VoterBarred`](crate::groups::GroupEvent::VoterBarred)). Until then the barred
    /// member is offline and the group tolerates one failure fewer. If the others lose their
    /// leader, they ask for its vote again.
    ///
    /// Evicting a former member makes the group forget it, so that a [scrub](Self::scrub) passes over it.
    ///
    /// A new leader continues the eviction. Dropping the future does not cancel the request, and it
    /// may still complete after [`OperateError::Timeout`].
    ///
    /// # Errors
    /// [`OperateError::NotLeader`] if this node does not lead. [`OperateError::Unsuitable`] if the
    /// peer is not a member, or if the remaining voters do not form a quorum within
    /// `forward_timeout`; the peer is then removed as soon as they do. [`OperateError::Timeout`] if
    /// the change is not committed within `forward_timeout`. [`OperateError::GroupTerminated`] if
    /// the group has ended on this node.
    pub async fn evict(&self, peer: PeerId) -> Result<(), OperateError> {
        self.core().operate(Operation::Evict(peer)).await
    }

    /// Lets a group that [upgrades by hand](crate::groups::Upgrade::ByHand) switch to this program's
    /// types, and returns when it has; at once if it has already. Call it on any member.
    ///
    /// ```no_run
    /// # async fn example<M: mosaik::groups::StateMachine>(group: mosaik::Group<M>) -> anyhow::Result<()> {
    /// // Once every member runs the new program:
    /// group.upgrade().await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// [`OperateError::Unsuitable`] names a member that has other types or is not connected.
    /// [`OperateError::Timeout`] if the group has not switched within `forward_timeout`; the request
    /// ends then. [`OperateError::GroupTerminated`] if the group has ended on this node.
    pub async fn upgrade(&self) -> Result<(), OperateError> {
        tracing::info!("{}: this program requests the switch", self.core().config().title.name);
        self.core().operate(Operation::Upgrade).await
    }

    /// Returns the version in which the group works, and the members that hold its switch back. It is
    /// `None` while this node is in no group.
    #[must_use]
    pub fn upgrade_status(&self) -> Option<UpgradeStatus> {
        self.core().formats().status()
    }

    /// Makes a group that has lost its quorum go on with the reachable members, from the longest log
    /// among them. Returns when this node is online again. Call it on one member.
    ///
    /// **Acknowledged commands can be lost**: those that only the missing members hold. If those members
    /// still run and form a quorum, both sides accept commands, and a strict group keeps only the longer
    /// log when they meet. So make sure first that they are gone. A `Strict(n)` group then serves with
    /// fewer than `n` voters until more have joined.
    ///
    /// An [elastic](crate::groups::Quorum::Elastic) group does this by itself after
    /// [`reform_after`](crate::groups::ConsensusConfig::reform_after). Dropping the future does not cancel
    /// the request.
    ///
    /// ```no_run
    /// # async fn example<M: mosaik::groups::StateMachine>(group: mosaik::Group<M>) -> anyhow::Result<()> {
    /// // On one survivor, once the other members are gone for good:
    /// group.recover().await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// [`OperateError::Unsuitable`] if the group has a quorum, or this node has no log.
    /// [`OperateError::Timeout`] if it is not online within 30 s, after which the request lapses. A late
    /// message of the lost leader ends the request sooner, with the same error; repeat it then.
    /// [`OperateError::GroupTerminated`] if the group has ended on this node, and
    /// [`OperateError::StorageFailed`] if the member waits for its disk.
    pub async fn recover(&self) -> Result<(), OperateError> {
        self.core().operate(Operation::Recover).await
    }

    /// Opens a group that is closed because this build computes another state from its log than the
    /// one that was acknowledged. **The new results replace the acknowledged ones**; to keep those,
    /// [run the previous program once](crate::guide::upgrading) instead. Call it on the leader.
    ///
    /// # Errors
    /// [`OperateError::NotLeader`] if this node does not lead, [`OperateError::Unsuitable`] if the
    /// group is not closed, [`OperateError::Timeout`] if it has not opened within `forward_timeout`,
    /// [`OperateError::GroupTerminated`] if the group has ended on this node.
    pub async fn accept_results(&self) -> Result<(), OperateError> {
        self.core().operate(Operation::AcceptResults).await
    }

    /// Sets [the group's time](crate::guide::groups#the-groups-time) back to its members' clocks, after those
    /// were ahead. Returns the difference, or zero if that is at most a minute: the group makes that up by
    /// itself. Leases and keys keep their remaining time. Call it on any member, once the clocks are right.
    ///
    /// ```no_run
    /// # async fn example<M: mosaik::groups::StateMachine>(group: mosaik::Group<M>) -> anyhow::Result<()> {
    /// let difference = group.reset_time().await?;
    /// println!("the group's time has gone back by {difference:?}");
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// [`OperateError::Timeout`] if no leader has confirmed it within `forward_timeout`; repeating it is safe.
    /// [`OperateError::GroupTerminated`] if the group has ended on this node.
    ///
    /// # Tokens, offsets and backups
    /// Outbox offsets contain a time and must never decrease, so this does not correct
    /// `Offset::timestamp`. A backup with keys of `once`, periodic timers, deadlines or an outbox
    /// records the group's time, with this correction. A group that restores it jumps to that time, if
    /// its own is over a minute behind.
    ///
    /// A backup from before the time went ahead lacks the lock tokens and offsets given out since, of
    /// which `mosaik restore` reminds you. [Raise them](crate::guide::groups#setting-the-time-back)
    /// before the restore, with `mosaik groups raise-tokens`, which has the requirements of
    /// `mosaik groups reset-time`. The group's time stays right, but leases, keys and items age as they
    /// did when it went ahead.
    ///
    /// If you raise them later, restart the holders of locks, which keep their tokens. Until then, a
    /// process that has held a token from over a minute later logs an error. Named subscribers start
    /// again from their cursors, or from the oldest item if a late `done` has overwritten the restored
    /// cursor. Other subscribers miss the new items, and the members log that.
    ///
    /// The tokens of [`while_leader`](Self::while_leader) contain the founder's clock at the founding.
    /// If that was ahead, it warns once you have reset the time. After a restore, reset the systems
    /// that compare those tokens.
    pub async fn reset_time(&self) -> Result<Duration, OperateError> {
        time_reset::reset(self.core(), None).await
    }

    /// [Erases the past](crate::guide::operating#erasing-personal-data) from the members' files: older log
    /// entries, snapshots and the replay journal. Returns when each member that can be reached has done
    /// so. Call it on any member that is no observer. Dropping the future may not cancel it.
    ///
    /// ```no_run
    /// use mosaik::groups::KeptResponses;
    ///
    /// # async fn example<M: mosaik::groups::StateMachine>(group: mosaik::Group<M>) -> anyhow::Result<()> {
    /// let report = group.scrub(KeptResponses::Forget).await?;
    /// for (peer, reason) in &report.pending {
    ///     println!("{peer} still has old files: {reason}");
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// [`OperateError::Split`] names a lost member. [`OperateError::Timeout`] if the
    /// group has no leader; repeating it is safe. [`OperateError::GroupTerminated`] if the group has ended
    /// on this node.
    pub async fn scrub(&self, responses: KeptResponses) -> Result<ScrubReport, OperateError> {
        scrub::scrub(self.core(), responses).await
    }

    /// Returns this member's build, and how its state compares with the group's.
    #[must_use]
    pub fn results_report(&self) -> ResultsReport {
        self.core().results().report()
    }

    /// Leaves the group: transfers leadership, and notifies the leader that this member will not
    /// return. This terminates all handles of the member. Joining again creates a new member.
    /// A member on disk deletes its copy of the state, even if that is the last one.
    ///
    /// Dropping the future cancels the request only if it is not queued yet: before the first poll,
    /// or while 16 other operations are waiting.
    ///
    /// ```no_run
    /// # async fn example<M: mosaik::groups::StateMachine>(group: mosaik::Group<M>) -> anyhow::Result<()> {
    /// // Before this machine is retired:
    /// group.leave().await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// [`OperateError::Timeout`] if there are other members and none acknowledged in time. The node
    /// has still left, and they detect that by timeout; a member on disk has only stopped, and must
    /// join and leave again. [`OperateError::GroupTerminated`] if the group had already ended on
    /// this node. [`OperateError::StorageFailed`] if the member waits for its disk, and
    /// [`OperateError::Unsuitable`] if it votes on disk and the connected voters are no quorum
    /// without it; it has then not left.
    pub async fn leave(&self) -> Result<(), OperateError> {
        self.core().operate(Operation::Leave).await
    }

    /// Runs `work` while this node leads, on one node of the group at a time.
    ///
    /// Waits until this node leads, then calls `work` with a fencing token and returns the output
    /// of its future. If leadership is lost first, drops that future and calls `work` again when
    /// this node next leads. Returns `None` if the group has ended on this node, and
    /// [`Group::failure`] then has the error; if it had ended before the call, after 250 ms.
    ///
    /// A leader that is cut off notices only after the leader timeout (`election_timeout` plus its
    /// jitter), and its messages may arrive later still. Pass the token to the external systems that
    /// the work touches, and have them refuse a token smaller than the largest they have seen.
    ///
    /// An elastic group has a leader on each side of a split that outlasts
    /// [`reform_after`](crate::groups::ConsensusConfig::reform_after).
    ///
    /// Dropping the future drops that of `work`.
    ///
    /// ```no_run
    /// # async fn example<M: mosaik::groups::StateMachine>(group: mosaik::Group<M>) -> anyhow::Result<()> {
    /// # async fn charge(_token: u64) {}
    /// // The outside system refuses a token that is smaller than one that it has seen.
    /// let charged = group.while_leader(|token| charge(token.get())).await;
    /// # Ok(()) }
    /// ```
    pub async fn while_leader<F, Fut>(&self, mut work: F) -> Option<Fut::Output>
    where
        F: FnMut(FencingToken) -> Fut,
        Fut: Future,
    {
        let mut seen = self.core().conditions().subscribe();
        let local = self.core().local();
        let ended = self.core().tasks().token().clone();
        if ended.is_cancelled() {
            self.core().tasks().pause(ENDED_PAUSE).await;
            return None;
        }

        let leads = |seen: &MemberCondition| seen.leads(local);
        loop {
            let token = tokio::select! {
                found = seen.wait_for(leads) => FencingToken::of(&*found.ok()?),
                () = ended.cancelled() => return None,
            };
            token.warn_if_ahead(self.core());

            let lost = seen.wait_for(|seen| !leads(seen) || FencingToken::of(seen) != token);
            tokio::select! {
                done = work(token) => return Some(done),
                lost = lost => drop(lost.ok()?),
                () = ended.cancelled() => return None,
            }
        }
    }
}

/// Identifies a period of leadership. A later leader has a larger token.
///
/// This also holds when a group is founded anew after losing all its members, because the token
/// starts with the founding time by the founder's clock. It does not hold when two incarnations of
/// an elastic group discover each other and the older one wins. If external systems depend on the
/// token, use [`Quorum::Strict`](crate::groups::Quorum::Strict).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct FencingToken(u64);

impl FencingToken {
    const fn of(seen: &LeaderStatus) -> Self {
        Self::new(seen.founded_ms, seen.term)
    }

    const fn new(founded_ms: u64, term: Term) -> Self {
        let most = (1 << TERM_BITS) - 1;
        let term = if term.0 < most { term.0 } else { most };
        Self((founded_ms << TERM_BITS) | term)
    }

    /// A group that is founded later, as for a restore, cannot know of such a token.
    fn warn_if_ahead(self, core: &MemberState) {
        let date_ms = core.now_us().saturating_sub(core.clock().ahead_us()) / 1000;
        let ahead = Duration::from_millis((self.0 >> TERM_BITS).saturating_sub(date_ms));
        if ahead > MAX_SLEWED {
            let config = core.config();
            tracing::warn!(group = %config.id.fmt_short(), seconds = ahead.as_secs(), "{} was founded under a clock that was ahead; a restore would lower its leaders' fencing tokens. \
                If you restore it before that date, reset the systems that compare them", config.title.name);
        }
    }

    /// The token as a number: the date of the founding and the leader's term.
    #[must_use]
    pub const fn get(self) -> u64 {
        self.0
    }
}

impl<M: StateMachine> Group<M> {
    /// Writes a backup of the state, and returns the index of its last command.
    ///
    /// It works on any member and with any storage, while commands continue. The backup holds every
    /// command that was acknowledged before this call. The writer is flushed, but a file is not
    /// synced. Dropping the future leaves a partial backup, which [`restore`](Self::restore) refuses.
    ///
    /// ```no_run
    /// # async fn example<M: mosaik::groups::StateMachine>(group: mosaik::Group<M>) -> anyhow::Result<()> {
    /// let mut backup = Vec::new();
    /// let index = group.backup(&mut backup).await?;
    /// std::fs::write(format!("ledger-{index}.backup"), backup)?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// See [`BackupError`].
    pub async fn backup(&self, writer: impl AsyncWrite + Unpin) -> Result<Index, BackupError> {
        backup::write(self.core(), writer, Consistency::Strong).await
    }

    /// Writes a [backup](Self::backup) of the state that this member has applied, which may lack the
    /// last acknowledged commands. It needs no other member, and so rescues a group that has lost its
    /// quorum for good.
    ///
    /// # Errors
    /// [`BackupError::Offline`] if this member has no state within `query_timeout`; for the rest see
    /// [`BackupError`].
    pub async fn backup_local(
        &self,
        writer: impl AsyncWrite + Unpin,
    ) -> Result<Index, BackupError> {
        backup::write(self.core(), writer, Consistency::Weak).await
    }

    /// Replaces the state of a new group with a [backup](Self::backup), on all members.
    ///
    /// Call it on any member, once the group is online and before its first command. A backup with
    /// earlier types is converted or migrated first. Indices continue above that of the backup. If the future
    /// is dropped, the backup takes effect as a whole or not at all.
    ///
    /// ```no_run
    /// # async fn example<M: mosaik::groups::StateMachine>(group: mosaik::Group<M>) -> anyhow::Result<()> {
    /// let backup = std::fs::read("ledger.backup")?;
    /// group.when().online().or_ended().await?;
    /// group.restore(backup.as_slice()).await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// [`BackupError::NotNew`] if the group has a state already; for the rest see [`BackupError`].
    pub async fn restore(&self, reader: impl AsyncRead + Unpin) -> Result<(), BackupError> {
        backup::restore(self.core(), reader, &|_, _| {}).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fencing_token_grows_across_terms_and_incarnations() {
        let token = FencingToken::new;
        let now = 1_800_000_000_000;
        let tokens = [
            token(now, Term(1)),
            token(now, Term(2)),
            token(now, Term((1 << TERM_BITS) - 2)),
            token(now + 1, Term(1)),
            // In the year 2105.
            token(4_260_000_000_000, Term(1)),
        ];
        assert!(tokens.windows(2).all(|two| two[0] < two[1]), "{tokens:?}");
        assert!(token(now, Term(u64::MAX)) < token(now + 1, Term(0)));
    }
}
