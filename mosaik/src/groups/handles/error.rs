//! The errors of commands and queries.

use thiserror::Error;

use super::pending::Pending;
use crate::{
    functions::ErrorText,
    groups::{
        member::{calls::RequestRefusal, condition::OfflineCause},
        replica::{format::NotYet, machine::StateMachine},
        types::{error::OnceError, index::Index},
    },
    schema::EncodeError,
};

/// An error from executing a command. Each variant says whether the command was, or can still be,
/// applied. A handle [with a timeout](crate::groups::WithTimeout) waits out an outage instead.
#[derive(derive_more::Debug, Error)]
#[non_exhaustive]
pub enum CommandError<M: StateMachine> {
    /// The group took no commands of this node until the timeout. They were not applied, and are returned
    /// so that they can be sent again.
    #[error("nothing was applied: {1}")]
    #[debug("Offline({} commands, {_1:?})", _0.len())]
    Offline(Vec<M::Command>, OfflineCause),
    /// The command was sent but got no response in time. It is applied at most once.
    /// [`Pending::retry`] safely resumes waiting for the same command.
    #[error("the group did not answer in time; the command may still be applied")]
    #[debug("Timeout")]
    Timeout(Pending<M>),
    /// The command was committed, so every member applies it, but its response is unknown. Either
    /// it was not applied here in time, or this member installed a snapshot that no longer holds
    /// the response: the group keeps 4,096 responses or 16 MiB for each node.
    #[error("the command was committed as {index} or before, but its answer is not known here")]
    Lagging {
        /// The index of the command (the last of a batch), or of a later one.
        index: Index,
    },
    /// The state machine panicked at the command. Each member restored its state and skipped the
    /// command, along with the rest of its batch. The same command will panic again on the same
    /// state.
    ///
    /// Each panic delays the whole group. So after three, a node delays each further such error by 0.1
    /// to 10 s, and a timer that keeps panicking pauses as long between its runs. That ends after a
    /// minute without a panic.
    ///
    /// If one node's calls of one method make the group spend a third of its time recovering, the
    /// leader temporarily refuses all of them with this error, and logs that. It cannot tell a valid
    /// call from the others without running it. So the message then says that the call was not run, and
    /// you may repeat it. This happens only if the state takes at least 10 ms to clone.
    #[error("the command at {index} panicked and changed nothing: {message}")]
    Panicked {
        /// The index of the command (the first of a batch).
        index: Index,
        /// The first 1,024 characters of the panic's message.
        message: String,
    },
    /// The command or batch exceeds the size limit. Nothing was sent.
    #[error("commands of {size} bytes are over the limit of {limit}")]
    #[debug("TooLarge {{ size: {size}, limit: {limit} }}")]
    TooLarge {
        /// The refused commands.
        commands: Vec<M::Command>,
        /// Their encoded size in bytes, length prefixes included.
        size: usize,
        /// The maximum size in bytes.
        limit: usize,
    },
    /// The batch has too many commands. Nothing was sent: split it into several calls.
    #[error("there are {} commands in the batch, over the limit of {limit}", commands.len())]
    #[debug("TooMany({} commands, limit: {limit})", commands.len())]
    TooMany {
        /// The refused commands.
        commands: Vec<M::Command>,
        /// The maximum number of commands in a batch.
        limit: usize,
    },
    /// There was nothing to execute.
    #[error("there is no command in the batch")]
    NoCommands,
    /// The group has ended on this node: its last handle was dropped, or the network has shut down.
    /// Commands already sent may or may not be applied.
    #[error("the group has ended on this node; if it has failed, `failure()` and the log say why")]
    GroupTerminated,
    /// A command could not be encoded. Nothing was sent.
    #[error("a command could not be encoded: {1}")]
    #[debug("Encoding({_1:?})")]
    Encoding(Vec<M::Command>, EncodeError),
    /// A command needs types to which the group has not switched yet. Nothing was sent.
    #[error("{1}")]
    #[debug("NotYet({_1})")]
    NotYet(Vec<M::Command>, NotYet),
    /// This [client](crate::groups::Client) has types that the group no longer takes. Nothing was applied.
    #[error("this program is too old for the group: {1}")]
    #[debug("Outdated({_1:?})")]
    Outdated(Vec<M::Command>, String),
    /// The leader has refused the request that carried the command. Nothing was applied.
    #[error("the leader refuses the request: {1}")]
    #[debug("Refused({_1:?})")]
    Refused(Vec<M::Command>, RequestRefusal),
    /// The [key](crate::groups::OnceKey) of the command was refused. Nothing was applied.
    #[error("{1}")]
    #[debug("Once({_1:?})")]
    Once(Vec<M::Command>, OnceError),
    /// The state machine could not decode the command: it changed nothing on any member. The
    /// members run different versions of it.
    #[error(
        "the command at {index} was not understood: the group's types cannot read it, and the leader's log says why"
    )]
    Rejected {
        /// The index of the command (the first of a batch).
        index: Index,
    },
    /// The group dropped this node's client session after the command was sent: the node had not
    /// been a member for ten minutes, in a group that does not replay, or there were too many
    /// callers. The command was applied at most once, but its outcome can no longer be determined.
    #[error("the group has forgotten this node; whether the command was applied is not known")]
    Lost,
    /// The command was applied, but its response is not of the type that this build expects, or a
    /// migration or a scrub has dropped the response that its key kept.
    ///
    /// A key also loses its response after more than 16 upgrades of the group's types. Its command is
    /// still not applied again.
    #[error("the answer to the command at {index} could not be decoded")]
    Undecodable {
        /// The index of the command (the first of a batch).
        index: Index,
    },
}

/// An error from a query. A query changes nothing, so it is always safe to retry.
#[derive(derive_more::Debug, Error)]
#[non_exhaustive]
pub enum QueryError<M: StateMachine> {
    /// The member could not confirm in time that it is up to date, or a client's query got no response.
    #[error("{1}")]
    #[debug("Offline({_1:?})")]
    Offline(M::Query, OfflineCause),
    /// The group was never joined, or has ended on this node: its last handle was dropped, the
    /// member has left, or the network has shut down.
    #[error("the group has ended on this node; if it has failed, `failure()` and the log say why")]
    GroupTerminated,
    /// A [client](crate::groups::Client) could not encode the query.
    #[error("the query could not be encoded: {1}")]
    #[debug("Encoding({_1:?})")]
    Encoding(M::Query, EncodeError),
    /// No member can answer this query of a [client](crate::groups::Client): their version lacks it, it panics,
    /// or its result does not fit the client's type.
    #[error("no member can answer the query: {1}")]
    #[debug("Unanswerable({_1:?})")]
    Unanswerable(M::Query, String),
}

impl<M: StateMachine> From<CommandError<M>> for ErrorText {
    fn from(error: CommandError<M>) -> Self {
        Self::of(&error)
    }
}

impl<M: StateMachine> From<QueryError<M>> for ErrorText {
    fn from(error: QueryError<M>) -> Self {
        Self::of(&error)
    }
}
