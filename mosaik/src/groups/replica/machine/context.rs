//! The context in which a state machine applies a command.

use std::sync::{Arc, LazyLock};

use bytes::Bytes;
use iroh::SecretKey;
use jiff::Timestamp;
use serde::{Serialize, de::DeserializeOwned};

use super::rng::{CommandRng, DrawCounter};
use crate::{
    groups::types::index::{Cursor, Index, Term},
    id::{GroupId, NetworkId, PeerId, UniqueId},
    schema::{
        self,
        sealed::{self, ZoneLabel},
    },
    system::clock,
};

/// The metadata passed to a state machine with each command. It is the same on every member,
/// whenever the command is applied.
///
/// Unit tests of a machine make one by [`ApplyContext::for_tests`]:
///
/// ```
/// use mosaik::groups::{ApplyContext, Index};
///
/// let ctx = ApplyContext::for_tests().with_index(Index(7));
/// assert_eq!(ctx.index(), 7);
/// assert_eq!(ctx.committed().index(), 6);
/// ```
#[derive(Clone, Debug)]
pub struct ApplyContext {
    pub(super) index: Index,
    /// The position before this command.
    pub(super) before: Cursor,
    /// The position of the last command that came with this one.
    pub(super) log: Cursor,
    pub(super) time: Timestamp,
    /// The microseconds by which the time in the log is ahead of `time`.
    ahead_us: u64,
    pub(super) caller: PeerId,
    group: GroupId,
    network: NetworkId,
    first: Option<Arc<FirstExecution>>,
    /// The replayed writes that have overwritten a value, until the replica takes them.
    pub(crate) overwrites: Vec<Overwrite>,
    version: u32,
    is_upgraded: bool,
    is_timer: bool,
    draws: DrawCounter,
}

/// The first execution of a call that is being replayed.
#[derive(derive_more::Debug)]
pub(crate) struct FirstExecution {
    /// The index of the call's first command in this replay.
    pub(crate) start: Index,
    /// The index that this command had then.
    pub(crate) index: Index,
    pub(crate) time_us: u64,
    /// The value that each command returned.
    #[debug(skip)]
    pub(crate) responses: Vec<Bytes>,
    /// The note that the machine made.
    #[debug(skip)]
    pub(crate) note: Bytes,
    /// The flag of its batch.
    pub(crate) has_distinct_jobs: bool,
    pub(crate) zone: Option<&'static ZoneLabel>,
}

/// A replayed write of a collection that has replaced or removed a value, or has put a removed one back.
#[derive(Clone, derive_more::Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Overwrite {
    /// The node that submitted the write.
    #[debug("{}", caller.fmt_short())]
    pub caller: PeerId,
    /// The version that the caller got.
    pub index: Index,
    /// The name of the method, such as `users.insert`.
    pub method: String,
}

impl ApplyContext {
    pub(crate) fn new(group: GroupId, network: NetworkId) -> Self {
        Self {
            index: Index::one(),
            before: Cursor::zero(),
            log: Cursor::zero(),
            time: Timestamp::UNIX_EPOCH,
            ahead_us: 0,
            caller: unknown_caller(),
            group,
            network,
            first: None,
            overwrites: Vec::new(),
            version: 0,
            is_upgraded: true,
            is_timer: false,
            draws: DrawCounter::default(),
        }
    }

    /// Starts a log entry whose `commands` commands follow `before`. `time_us` is the leader's
    /// timestamp.
    pub(crate) fn begin(&mut self, before: Cursor, term: Term, commands: u32, time_us: u64) {
        self.before = before;
        self.first = None;
        self.is_timer = false;
        self.index = before.index().next();
        self.log = Cursor(term, before.index() + commands);
        self.time = clock::from_micros(time_us);
        self.ahead_us = 0;
        self.draws = DrawCounter::default();
    }

    /// Sets the date of this log entry back from its time.
    pub(crate) fn set_ahead(&mut self, ahead_us: u64) {
        if ahead_us > 0 {
            self.time = clock::from_micros(self.time_us().saturating_sub(ahead_us));
            self.ahead_us = ahead_us;
        }
    }

    /// Sets the agreed version, and whether the agreed format is the machine's own.
    pub(crate) fn set_format(&mut self, version: u32, is_upgraded: bool) {
        self.version = version;
        self.is_upgraded = is_upgraded;
    }

    /// Sets the caller of the following commands.
    pub(crate) fn set_caller(&mut self, caller: PeerId) {
        self.caller = caller;
    }

    /// Marks the command of this log entry as a timer's.
    pub(crate) fn set_timer(&mut self) {
        self.caller = unknown_caller();
        self.is_timer = true;
    }

    pub(crate) const fn is_timer(&self) -> bool {
        self.is_timer
    }

    /// Returns the time in the log, in microseconds. Unlike [`Self::timestamp`], it is never set back.
    pub(crate) fn time_us(&self) -> u64 {
        clock::micros(self.time).saturating_add(self.ahead_us)
    }

    pub(crate) fn set_first_execution(&mut self, first: Option<FirstExecution>) {
        self.first = first.map(Arc::new);
    }

    pub(crate) fn first_execution(&self) -> Option<&FirstExecution> {
        self.first.as_deref()
    }

    /// Returns the encoded value of [`Self::replayed`].
    pub(crate) fn first_response(&self) -> Option<&[u8]> {
        let first = self.first_execution()?;
        let at = usize::try_from(self.index.0.checked_sub(first.start.0)?).ok()?;
        first.responses.get(at).map(|response| &response[..])
    }

    /// Advances the context by this many commands.
    pub(crate) fn skip(&mut self, commands: u32) {
        if commands > 0 {
            let before = self.index + (commands - 1);
            self.before = Cursor(self.log.term(), before);
            self.index = before.next();
            self.draws = DrawCounter::default();
            super::progress::on_command_finished();
        }
    }

    /// Advances the context to the next command of the same caller.
    ///
    /// For machines with an [`apply_batch`](super::StateMachine::apply_batch) of their own.
    pub fn advance(&mut self) {
        self.skip(1);
    }

    /// This command's index: 1 for the first that the group has applied.
    pub const fn index(&self) -> Index {
        self.index
    }

    /// The position of the committed command *before* this one. It advances with each command, also
    /// within an [`execute_many`](crate::groups::Group::execute_many).
    pub const fn committed(&self) -> Cursor {
        self.before
    }

    /// The position of the last of the commands that were logged together with this one.
    pub const fn log_position(&self) -> Cursor {
        self.log
    }

    /// The term in which the command was logged.
    pub const fn current_term(&self) -> Term {
        self.log.term()
    }

    /// The [group's time](crate::guide::groups#the-groups-time) when the command was logged, in whole
    /// microseconds. It goes back only by [`Group::reset_time`](crate::Group::reset_time).
    ///
    /// # With wrong clocks
    /// A minority of wrong clocks shifts the group's time by at most 0.1 s plus a round trip. A leader
    /// whose clock differs from the majority's by more than `max_time_drift` (50 s) steps down.
    ///
    /// | most clocks are | the group's time |
    /// |---|---|
    /// | ahead by up to a minute | runs 2% faster until it has caught up. The leases of locks and jobs still last their full length. |
    /// | further ahead | jumps forward after 5 s. A lease or entry whose deadline has passed expires within a minute, possibly at once. |
    /// | behind by up to a minute | runs 2% slower until it is only 5 s ahead, and then stands still until the clocks catch up. |
    /// | further behind | stays ahead, and the leader warns. Leases keep their lengths, but a deadline from a system clock is reached early. |
    ///
    /// Three cases differ:
    ///
    /// - In a group of one, the time jumps forward as soon as the member's clock does. It does not if
    ///   the member has [reformed](crate::guide::quorums#elastic-groups) the group alone, and not restarted
    ///   since.
    /// - A group that starts with two members whose clocks disagree follows the one that is behind.
    ///   When more members arrive, the time may jump forward, so keys of `once`, outbox items and
    ///   leases can expire early. The leader warns of a jump of over a minute.
    /// - If the leader's node has just started, the time jumps to the members' clocks, because the
    ///   leader cannot know how long the group was down. In case the time was only lagging, a member
    ///   that begins to lead within a minute extends the leases of locks and jobs by the jump, up to a
    ///   minute. Meanwhile no other entry of that collection or struct expires, because they expire in
    ///   the order of their deadlines.
    ///
    /// ```no_run
    /// use mosaik::groups::ApplyContext;
    ///
    /// # #[mosaik::group_state("docs.monitor", quorum = 3)]
    /// # #[derive(Clone, Default)]
    /// # struct Monitor { last_seen_ms: i64 }
    /// #[mosaik::group_state]
    /// impl Monitor {
    ///     pub fn ping(&mut self, ctx: &ApplyContext) {
    ///         self.last_seen_ms = ctx.timestamp().as_millisecond();
    ///     }
    /// }
    /// ```
    pub const fn timestamp(&self) -> Timestamp {
        self.time
    }

    /// The peer that submitted the command: a member or a client. For a timer it is a placeholder.
    pub const fn caller(&self) -> PeerId {
        self.caller
    }

    /// Returns a random number generator that gives the same values on all members and in all
    /// releases. Each call returns another one; a clone of the context repeats them.
    ///
    /// The values are not secret, and a caller can influence them: they follow from the group, and the
    /// command's index, timestamp and caller. A [replayed](crate::guide::quorums#replay) command gets
    /// those of its first execution.
    ///
    /// ```no_run
    /// use mosaik::groups::ApplyContext;
    ///
    /// # #[mosaik::group_state("docs.game", quorum = 3)]
    /// # #[derive(Clone, Default)]
    /// # struct Game { score: u64 }
    /// #[mosaik::group_state]
    /// impl Game {
    ///     pub fn roll(&mut self, ctx: &ApplyContext) {
    ///         self.score += ctx.rng().range(1..=6);
    ///     }
    /// }
    /// ```
    #[must_use]
    pub fn rng(&self) -> CommandRng {
        let (index, time_us) = match self.first_execution() {
            Some(first) => {
                let position = self.index.0.wrapping_sub(first.start.0);
                (first.index.0.wrapping_add(position), first.time_us)
            }
            None => (self.index.0, self.time_us()),
        };
        CommandRng::new(&self.group, &self.caller, index, time_us, self.draws.next())
    }

    /// Returns a new id at each call: the first 32 bytes of an [`rng`](Self::rng). It is not secret.
    ///
    /// Ids differ between commands and groups. Another incarnation repeats one only for the same caller,
    /// at the same index, in the same microsecond.
    ///
    /// ```no_run
    /// use mosaik::{UniqueId, groups::ApplyContext};
    ///
    /// # #[mosaik::group_state("docs.shop", quorum = 3)]
    /// # #[derive(Clone, Default)]
    /// # struct Shop { orders: Vec<(UniqueId, String)> }
    /// #[mosaik::group_state]
    /// impl Shop {
    ///     pub fn order(&mut self, article: String, ctx: &ApplyContext) -> UniqueId {
    ///         let id = ctx.unique_id();
    ///         self.orders.push((id, article));
    ///         id
    ///     }
    /// }
    /// ```
    #[must_use]
    pub fn unique_id(&self) -> UniqueId {
        UniqueId::from_bytes(self.rng().bytes())
    }

    /// Returns the command's first response if it is being [replayed](crate::guide::quorums#replay).
    ///
    /// `R` is the return type of the method for a `#[group_state]`, and
    /// [`Response`](super::StateMachine::Response) for any other state machine. The result is `None`
    /// if the command runs for the first time, or if the response does not decode as an `R`.
    #[must_use]
    pub fn replayed<R: DeserializeOwned>(&self) -> Option<R> {
        let zone = self.first_execution()?.zone;
        let response = self.first_response()?;
        sealed::within(zone, || schema::decode(response)).ok()
    }

    /// The version in which the group works. Until the group [switches](crate::guide::upgrading), it is
    /// an earlier one that the machine is `compatible_with`, and commands must have that version's effects.
    ///
    /// ```no_run
    /// use mosaik::groups::ApplyContext;
    ///
    /// # #[mosaik::group_state("docs.account", quorum = 3)]
    /// # #[derive(Clone, Default)]
    /// # struct Account { balance: u64 }
    /// #[mosaik::group_state]
    /// impl Account {
    ///     pub fn deposit(&mut self, amount: u64, ctx: &ApplyContext) {
    ///         // Version 2 has introduced the fee.
    ///         let fee = if ctx.version() >= 2 { amount / 100 } else { 0 };
    ///         self.balance += amount - fee;
    ///     }
    /// }
    /// ```
    pub const fn version(&self) -> u32 {
        self.version
    }

    /// Returns true once the group has [switched](crate::guide::upgrading) to this program's types. Until
    /// then, new fields of the state must keep their defaults.
    ///
    /// It is false again during the next change of types. So remove the condition in that release.
    ///
    /// ```no_run
    /// use mosaik::groups::ApplyContext;
    ///
    /// # #[mosaik::group_state("docs.account", quorum = 3)]
    /// # #[derive(Clone, Default)]
    /// # struct Account { balance: u64, deposits: u64 }
    /// #[mosaik::group_state]
    /// impl Account {
    ///     pub fn deposit(&mut self, amount: u64, ctx: &ApplyContext) {
    ///         self.balance += amount;
    ///         // The field `deposits` is new in this release.
    ///         if ctx.upgraded() {
    ///             self.deposits += 1;
    ///         }
    ///     }
    /// }
    /// ```
    pub const fn upgraded(&self) -> bool {
        self.is_upgraded
    }

    /// The group.
    pub const fn group_id(&self) -> &GroupId {
        &self.group
    }

    /// The network that the group is on.
    pub const fn network_id(&self) -> &NetworkId {
        &self.network
    }

    /// A context for unit tests of a machine: of the first command in the first term, called by
    /// some peer at the beginning of 1970, in a group and a network whose ids are zero.
    #[must_use]
    pub fn for_tests() -> Self {
        let mut context = Self::new(GroupId::zero(), NetworkId::zero());
        context.begin(Cursor::zero(), Term::one(), 1, 0);
        context
    }

    /// The context of the command at this index, alone in its log entry.
    #[must_use]
    pub fn with_index(mut self, index: Index) -> Self {
        let term = self.log.term();
        let before = index.prev();
        self.before = if before.is_zero() { Cursor::zero() } else { Cursor(term, before) };
        self.index = index;
        self.draws = DrawCounter::default();
        self.log = Cursor(term, index);
        self
    }

    /// The context of a command that was logged in this term.
    #[must_use]
    pub fn with_term(mut self, term: Term) -> Self {
        self.log = Cursor(term, self.log.index());
        self
    }

    /// The context of a command that was logged at this time.
    #[must_use]
    pub fn with_timestamp(mut self, timestamp: Timestamp) -> Self {
        self.time = timestamp;
        self
    }

    /// The context of a command that is replayed, and had this response. Call it after
    /// [`with_index`](Self::with_index).
    #[must_use]
    pub fn with_replayed<R: Serialize>(mut self, response: &R) -> Self {
        let responses = schema::encode(response).into_iter().collect();
        let first = FirstExecution {
            has_distinct_jobs: false,
            start: self.index,
            index: self.index,
            time_us: self.time_us(),
            responses,
            note: Bytes::new(),
            zone: None,
        };
        self.set_first_execution(Some(first));
        self
    }

    /// The context of a command in a group that works in this version, and has or has not switched
    /// to the program's types. The default is version 0, after the switch.
    #[must_use]
    pub fn with_version(mut self, version: u32, upgraded: bool) -> Self {
        self.set_format(version, upgraded);
        self
    }

    /// The context of this peer's command.
    #[must_use]
    pub fn with_caller(mut self, caller: PeerId) -> Self {
        self.caller = caller;
        self
    }
}

/// Returns the placeholder for an unknown caller.
pub(crate) fn unknown_caller() -> PeerId {
    static NOBODY: LazyLock<PeerId> = LazyLock::new(|| SecretKey::from_bytes(&[1; 32]).public());
    *NOBODY
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_command_has_the_position_before_it() {
        let mut ctx = ApplyContext::for_tests();
        ctx.begin(Cursor(Term(1), Index(4)), Term(3), 3, 1_000_000);
        assert_eq!((ctx.index(), ctx.committed()), (Index(5), Cursor(Term(1), Index(4))));
        assert_eq!((ctx.log_position(), ctx.current_term()), (Cursor(Term(3), Index(7)), Term(3)));
        ctx.advance();
        assert_eq!((ctx.index(), ctx.committed()), (Index(6), Cursor(Term(3), Index(5))));
        ctx.skip(0);
        ctx.skip(1);
        assert_eq!((ctx.index(), ctx.committed()), (Index(7), Cursor(Term(3), Index(6))));
        assert_eq!(ctx.timestamp(), Timestamp::from_second(1).unwrap());
    }

    #[test]
    fn dates_beyond_the_calendar_do_not_panic() {
        let mut ctx = ApplyContext::for_tests();
        ctx.begin(Cursor(Term(1), Index(u64::MAX)), Term(3), u32::MAX, u64::MAX);
        assert_eq!(ctx.timestamp(), Timestamp::MAX);
        ctx.skip(u32::MAX);
    }
}
