//! Encodes and queues commands, and turns their outcomes into responses or errors.

use std::{marker::PhantomData, sync::Arc, time::Duration};

use super::Group;
use crate::{
    groups::{
        Access, GroupCaller,
        handles::{error::CommandError, link::CommandMode, pending::Pending},
        member::{
            caller::{CallAbort, InvalidCall, StartedCall},
            calls::{CallOutcome, EncodedCall, Kind, OnceKey},
            committed::{Committed, CommittedMany},
        },
        replica::{
            encoding::reply::Reply,
            machine::{Response, StateMachine},
        },
        types::{
            config::{MAX_COMMAND_BYTES, MAX_COMMANDS},
            index::{Index, IndexRange},
        },
    },
    schema::{self, sealed},
};

impl<M: StateMachine> Group<M> {
    /// Executes a command and waits until this member has applied it, so later local reads see its
    /// effect. Take [`response`](Committed::response) from the result, which itself compares and
    /// prints as the command's index.
    ///
    /// The command is queued when this method is called, and the commands of one node are applied
    /// in call order. If 65,536 calls or 256 MiB already await responses, it is queued only when
    /// there is capacity and the future is polled. Each command is applied once, even if leaders or
    /// connections fail. Dropping the future discards the response but does not cancel a queued
    /// command.
    ///
    /// On a follower it takes two round trips, or more if that follower sends over about 160 KiB at
    /// once. It does not time out while earlier commands of its node keep completing, so that a burst
    /// is not cut off midway. Add your own timeout where a command must not wait behind one.
    ///
    /// ```no_run
    /// # async fn example<M: mosaik::groups::StateMachine>(group: mosaik::Group<M>, command: M::Command) -> anyhow::Result<()> {
    /// let committed = group.execute(command).await?;
    /// println!("applied at {}", committed.index());
    /// let response = committed.response;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// See [`CommandError`], which says for each case whether the command was applied.
    pub fn execute(
        &self,
        command: M::Command,
    ) -> impl Future<Output = Result<Committed<M::Response>, CommandError<M>>>
    + Send
    + Sync
    + 'static
    + use<M> {
        self.sender().execute(command, CommandMode::Plain)
    }

    /// Like [`Group::execute`], but the group applies the command once for this [key](OnceKey), and
    /// returns its first response to every repetition.
    ///
    /// ```no_run
    /// # async fn example<M: mosaik::groups::StateMachine>(group: mosaik::Group<M>, command: M::Command) -> anyhow::Result<()> {
    /// let first = group.execute_once("request 17", command.clone()).await?;
    /// // This gets the same response, and changes nothing.
    /// let repeated = group.execute_once("request 17", command).await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// [`CommandError::Once`] if the key is refused; for the rest see [`CommandError`].
    pub fn execute_once<K: Into<OnceKey>>(
        &self,
        key: K,
        command: M::Command,
    ) -> impl Future<Output = Result<Committed<M::Response>, CommandError<M>>>
    + Send
    + Sync
    + 'static
    + use<M, K> {
        self.sender().execute(command, CommandMode::Once(&key.into()))
    }

    /// Executes a batch of commands atomically: all in order with nothing in between, or none. A
    /// batch holds at most 65,536 commands and 8 MiB encoded. Otherwise like [`Group::execute`].
    ///
    /// ```no_run
    /// # async fn example<M: mosaik::groups::StateMachine>(group: mosaik::Group<M>, withdrawal: M::Command, deposit: M::Command) -> anyhow::Result<()> {
    /// let committed = group.execute_many([withdrawal, deposit]).await?;
    /// assert_eq!(committed.responses.len(), 2);
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// [`CommandError::NoCommands`] if the batch is empty, [`CommandError::TooMany`] or
    /// [`CommandError::TooLarge`] if it exceeds a limit; for the rest see [`CommandError`].
    pub fn execute_many<I>(
        &self,
        commands: I,
    ) -> impl Future<Output = Result<CommittedMany<M::Response>, CommandError<M>>>
    + Send
    + Sync
    + 'static
    + use<M, I>
    where
        I: IntoIterator<Item = M::Command>,
    {
        self.sender().execute_many(commands.into_iter().collect())
    }

    /// Submits a command and waits only until the leader has appended it to its log. If that leader
    /// is lost before the commit, the command is sent again and may get another index. If it refuses the
    /// command, since the method keeps panicking, the result is
    /// [`CommandError::Panicked`].
    ///
    /// Queueing and cancellation work as in [`Group::execute`].
    ///
    /// # Errors
    /// See [`CommandError`].
    pub fn feed(
        &self,
        command: M::Command,
    ) -> impl Future<Output = Result<Index, CommandError<M>>> + Send + Sync + 'static + use<M> {
        let sender = self.sender();
        let started = sender.submit_one(&command, None, Kind::Feed);
        async move { sender.wait_appended(started, 1, || vec![command]).await }
    }

    /// Like [`Group::feed`], for an atomic batch with the limits of [`Group::execute_many`].
    ///
    /// # Errors
    /// [`CommandError::NoCommands`] if there are none, [`CommandError::TooMany`] or
    /// [`CommandError::TooLarge`] if there are too many; for the rest see [`CommandError`].
    pub fn feed_many<I>(
        &self,
        commands: I,
    ) -> impl Future<Output = Result<IndexRange, CommandError<M>>> + Send + Sync + 'static + use<M, I>
    where
        I: IntoIterator<Item = M::Command>,
    {
        let commands: Vec<M::Command> = commands.into_iter().collect();
        let sender = self.sender();
        let started = sender.submit_many(&commands, Kind::Feed);
        async move {
            let count = commands.len();
            let first = sender.wait_appended(started, count, || commands).await?;
            Ok(first..=first + (count as u64).saturating_sub(1))
        }
    }

    pub(crate) fn sender(&self) -> CommandSender<M> {
        CommandSender::new(self.core().caller(), self.timeout)
    }
}

/// Submits the commands of a member or a client.
pub(crate) struct CommandSender<M> {
    core: Arc<GroupCaller>,
    /// `None` for the group's.
    timeout: Option<Duration>,
    machine: PhantomData<fn() -> M>,
}

impl<M> Clone for CommandSender<M> {
    fn clone(&self) -> Self {
        Self { core: self.core.clone(), ..*self }
    }
}

impl<M: StateMachine> CommandSender<M> {
    pub(crate) fn new(core: Arc<GroupCaller>, timeout: Option<Duration>) -> Self {
        Self { core, timeout, machine: PhantomData }
    }

    pub(crate) fn core(&self) -> &GroupCaller {
        &self.core
    }

    pub(crate) fn execute(
        self,
        command: M::Command,
        mode: CommandMode<'_>,
    ) -> impl Future<Output = Result<Committed<M::Response>, CommandError<M>>> + Send + Sync + use<M>
    {
        let (key, kind) = match mode {
            CommandMode::Plain => (None, Kind::Execute),
            CommandMode::Once(key) => (Some(key), Kind::Execute),
            CommandMode::Unbounded => (None, Kind::Unbounded),
            CommandMode::Repeated => (None, Kind::Repeated),
        };

        let started = self.submit_one(&command, key, kind);
        async move {
            let (index, reply) = self.wait_applied(started, 1, || vec![command]).await?;
            let response = self.within_zone(|| reply.decode().ok().filter(round_trips));
            let response = response.ok_or(CommandError::Undecodable { index })?;
            Ok(Committed::new(index, response))
        }
    }

    pub(crate) fn execute_many(
        self,
        commands: Vec<M::Command>,
    ) -> impl Future<Output = Result<CommittedMany<M::Response>, CommandError<M>>> + Send + Sync + use<M>
    {
        let started = self.submit_many(&commands, Kind::Execute);
        async move {
            let count = commands.len();
            let (index, reply) = self.wait_applied(started, count, || commands).await?;
            self.decode_many(index, &reply, count)
        }
    }

    /// Runs an encoding or decoding step in the group's trust zone.
    fn within_zone<R>(&self, run: impl FnOnce() -> R) -> R {
        sealed::within(self.core().config().zone, run)
    }

    fn decode_many(
        &self,
        index: Index,
        reply: &Reply,
        count: usize,
    ) -> Result<CommittedMany<M::Response>, CommandError<M>> {
        let responses = self.within_zone(|| {
            reply.decode_many(count).ok().filter(|responses| responses.iter().all(round_trips))
        });
        let responses = responses.ok_or(CommandError::Undecodable { index })?;
        Ok(CommittedMany::new(index, responses))
    }

    fn submit_one(
        &self,
        command: &M::Command,
        key: Option<&OnceKey>,
        kind: Kind,
    ) -> Result<StartedCall, InvalidCall> {
        let command = self.within_zone(|| schema::encode_sent(command));
        let command = command.map_err(InvalidCall::Encoding)?;
        self.core().submit_once(EncodedCall::One(command).with_timeout(self.timeout), key, kind)
    }

    fn submit_many(&self, commands: &[M::Command], kind: Kind) -> Result<StartedCall, InvalidCall> {
        let encode = || commands.iter().map(schema::encode_sent).collect();
        let commands: Result<Vec<_>, _> = self.within_zone(encode);
        let call = EncodedCall::Many(commands.map_err(InvalidCall::Encoding)?);
        self.core().submit(call.with_timeout(self.timeout), kind)
    }

    /// Waits for the outcome of a call. `commands` returns its commands, for the errors that carry
    /// them.
    async fn wait_outcome<C: FnOnce() -> Vec<M::Command>>(
        &self,
        started: Result<StartedCall, InvalidCall>,
        kind: Kind,
        commands: C,
    ) -> Result<(u64, CallOutcome, C), CommandError<M>> {
        let started = match started {
            Ok(started) => started,
            Err(InvalidCall::Empty) => return Err(CommandError::NoCommands),
            Err(InvalidCall::Encoding(error)) => {
                return Err(CommandError::Encoding(commands(), error));
            }
            Err(InvalidCall::Once(error)) => return Err(CommandError::Once(commands(), error)),
            Err(InvalidCall::TooMany) => {
                return Err(CommandError::TooMany { commands: commands(), limit: MAX_COMMANDS });
            }
            Err(InvalidCall::TooLarge(size)) => {
                let commands = commands();
                let limit = MAX_COMMAND_BYTES;
                return Err(CommandError::TooLarge { commands, size, limit });
            }
        };

        match self.core().outcome_of(started, kind).await {
            Ok((id, outcome)) => Ok((id, outcome, commands)),
            Err(CallAbort::QueueFull) => {
                Err(CommandError::Offline(commands(), self.core().cause(Access::Write)))
            }
            Err(CallAbort::Ended) => Err(CommandError::GroupTerminated),
        }
    }

    async fn wait_applied(
        &self,
        started: Result<StartedCall, InvalidCall>,
        count: usize,
        commands: impl FnOnce() -> Vec<M::Command>,
    ) -> Result<(Index, Reply), CommandError<M>> {
        let (id, outcome, commands) = self.wait_outcome(started, Kind::Execute, commands).await?;
        match outcome {
            CallOutcome::Applied { index, reply } => Ok((index, reply)),
            other => Err(self.failed(id, other, count, commands)),
        }
    }

    async fn wait_appended(
        &self,
        started: Result<StartedCall, InvalidCall>,
        count: usize,
        commands: impl FnOnce() -> Vec<M::Command>,
    ) -> Result<Index, CommandError<M>> {
        let (id, outcome, commands) = self.wait_outcome(started, Kind::Feed, commands).await?;
        match outcome {
            CallOutcome::Appended { index } => Ok(index),
            other => Err(self.failed(id, other, count, commands)),
        }
    }

    fn failed(
        &self,
        id: u64,
        outcome: CallOutcome,
        count: usize,
        commands: impl FnOnce() -> Vec<M::Command>,
    ) -> CommandError<M> {
        match outcome {
            CallOutcome::Offline => {
                CommandError::Offline(commands(), self.core().cause(Access::Write))
            }
            CallOutcome::Timeout => {
                CommandError::Timeout(Pending { sender: self.clone(), id, count, kept: true })
            }
            CallOutcome::Lagging { index } => CommandError::Lagging { index },
            CallOutcome::Panicked { index, message } => {
                CommandError::Panicked { index, message: message.into() }
            }
            // Only a collection gets full.
            CallOutcome::Rejected { index } | CallOutcome::Full { index } => {
                CommandError::Rejected { index }
            }
            CallOutcome::NotYet(needs) => {
                CommandError::NotYet(commands(), self.core().formats().not_yet(needs))
            }
            CallOutcome::Outdated(reason) => CommandError::Outdated(commands(), reason.into()),
            CallOutcome::KeyRefused { error, .. } => CommandError::Once(commands(), error),
            CallOutcome::Refused { refusal, .. } => CommandError::Refused(commands(), refusal),
            CallOutcome::Lost => CommandError::Lost,
            // `Applied` and `Appended` get here only for the other kind of call; the response is
            // unknown.
            CallOutcome::Undecodable { index }
            | CallOutcome::Applied { index, .. }
            | CallOutcome::Appended { index } => CommandError::Undecodable { index },
        }
    }

    /// Resumes waiting for a call that timed out.
    pub(crate) async fn resume(
        self,
        id: u64,
        count: usize,
    ) -> Result<CommittedMany<M::Response>, CommandError<M>> {
        let queue = self.core().queue();
        let Some(resumed) = queue.resume(id, Kind::Execute, self.core().limit()) else {
            let is_closed = queue.is_closed();
            return Err(if is_closed { CommandError::GroupTerminated } else { CommandError::Lost });
        };

        let (id, outcome) = resumed.outcome().await.ok_or(CommandError::GroupTerminated)?;
        match outcome {
            CallOutcome::Applied { index, reply } => self.decode_many(index, &reply, count),
            other => Err(self.failed(id, other, count, Vec::new)),
        }
    }
}

/// Returns true if the response survives an encoding round trip. The caller checks this, because
/// applying a command must give the same result on all members.
fn round_trips<R: Response>(response: &R) -> bool {
    schema::check_sent(response).is_ok()
}
