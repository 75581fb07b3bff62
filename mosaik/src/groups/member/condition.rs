//! A member's condition, and the one decision whether it serves an access.

use std::{ops::Deref, sync::Arc};

use serde::{Deserialize, Serialize};

use crate::{groups::types::index::Term, id::PeerId};

/// A use of a member that its condition may rule out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Access {
    /// Sends this node's calls and requests to the leader. A member that serves this is *online*.
    Call,
    /// Follows the log, and as the leader appends entries other than new commands.
    LogEntry,
    /// As the leader, appends a caller's commands. A frozen replica refuses them in their responses.
    LogCommands,
    /// Has a command take effect. A timer, which gets no response, must know that beforehand.
    Write,
    /// Reads whatever state the member has, for a weak query or a backup.
    WeakRead,
    /// Catches up with the leader, to read after that.
    StrongRead,
    /// Waits for the next items of an outbox, or for a lock.
    Subscription,
    /// Answers from its own state, and does not ask the leader. Check before and after reading that.
    OwnState,
    /// Passes on the responses and the state that it has computed so far.
    OwnResults,
    /// Serves its current state to a tailing reader, or to a collection's client.
    Replica,
}

/// The reason why a member does not serve a command or a read. Its text follows the group's name.
// Reports hold it, so new variants are appended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[non_exhaustive]
pub enum MemberRefusal {
    /// It has no leader with a quorum, or has not caught up with that. A client reaches no leader that admits it.
    #[error("has no leader that serves this node")]
    Offline,
    /// The group has not [migrated](crate::guide::upgrading#migrations) to its version yet.
    #[error("waits for its migration to this node's version")]
    AwaitsMigration,
    /// It [awaits a restore](crate::network::NetworkBuilder::await_restore).
    #[error("is empty, and waits for `mosaik restore`")]
    AwaitsRestore,
    /// The group has had a [final backup](crate::guide::operating#moving-a-group).
    #[error("is frozen by a final backup")]
    Frozen,
    /// Its state may not be the acknowledged one.
    #[error("is not confirmed on this node")]
    Unconfirmed,
}

/// The reason why a call has failed with `Offline`. Its text names the group, in the words of `mosaik status`.
///
/// ```no_run
/// use mosaik::groups::CommandError;
///
/// # async fn example<M: mosaik::groups::StateMachine>(group: mosaik::Group<M>, command: M::Command) {
/// if let Err(CommandError::Offline(_, cause)) = group.execute(command).await {
///     eprintln!("not applied: {cause}");
/// }
/// # }
/// ```
#[derive(Clone, derive_more::Debug, PartialEq, Eq, thiserror::Error)]
#[debug("{text:?}")]
#[error("{text}")]
pub struct OfflineCause {
    refusal: Option<MemberRefusal>,
    text: Arc<str>,
}

impl OfflineCause {
    pub(crate) fn new(refusal: Option<MemberRefusal>, text: impl Into<Arc<str>>) -> Self {
        Self { refusal, text: text.into() }
    }

    /// Returns the condition that ruled the call out. It is `None` if the group serves this node, and was only
    /// too slow.
    #[must_use]
    pub fn refusal(&self) -> Option<MemberRefusal> {
        self.refusal
    }
}

/// The member's part in its group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Presence {
    #[default]
    Offline,
    /// It would be online, but runs an earlier version than its own until a migration.
    Outdated,
    /// It is part of a group that accepts commands, has caught up, and knows its leader.
    Online,
}

/// The group's leader, and the member's presence. The member's task or the client's sender writes it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct LeaderStatus {
    pub(crate) leader: Option<PeerId>,
    pub(crate) term: Term,
    /// The founding time of the incarnation, in milliseconds since 1970.
    pub(crate) founded_ms: u64,
    pub(crate) presence: Presence,
    /// True if it is online, and the agreed format is its own.
    pub(crate) is_upgraded: bool,
}

/// What operators have made of the state. The applier writes it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Content {
    /// It is the empty one that a backup is to replace.
    AwaitsRestore,
    #[default]
    Open,
    Frozen,
}

/// How far the state is the acknowledged one. `results` writes it, and has the rules.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Standing {
    #[default]
    Confirmed,
    /// It is right so far, but another build leads, so the next command may make it wrong.
    Exact,
    Unconfirmed,
}

/// All that decides which accesses a member serves.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct MemberCondition {
    pub(super) status: LeaderStatus,
    pub(super) content: Content,
    pub(super) standing: Standing,
    /// Why it is offline or too slow, as the writer of `status` has found. A change wakes no watcher.
    pub(super) diagnosis: Option<OfflineCause>,
}

impl Deref for MemberCondition {
    type Target = LeaderStatus;

    fn deref(&self) -> &LeaderStatus {
        &self.status
    }
}

impl MemberCondition {
    /// Decides whether the member serves an access. No state that refuses anything has a wildcard, so a
    /// new state or access does not compile until each case is decided.
    pub(crate) fn check(&self, access: Access) -> Result<(), MemberRefusal> {
        use Access::{
            Call, LogCommands, LogEntry, OwnResults, OwnState, Replica, StrongRead, Subscription,
            WeakRead, Write,
        };

        // These come first, since they outlast a change of leader, and need an operator.
        match (self.content, access) {
            (Content::Open, _) => {}
            (Content::AwaitsRestore, LogCommands | Write | WeakRead | StrongRead | Replica) => {
                return Err(MemberRefusal::AwaitsRestore);
            }
            // The restore itself needs an online member, whose leader logs its parts.
            (Content::AwaitsRestore, Call | LogEntry | Subscription | OwnState | OwnResults) => {}
            (Content::Frozen, Write) => return Err(MemberRefusal::Frozen),
            (Content::Frozen, Call | LogEntry | LogCommands | WeakRead | StrongRead) => {}
            (Content::Frozen, Subscription | OwnState | OwnResults | Replica) => {}
        }

        match (self.presence, access) {
            (Presence::Online, _) => {}
            (Presence::Offline | Presence::Outdated, WeakRead | OwnState | OwnResults) => {}
            (Presence::Offline, Call | LogEntry | LogCommands | Write)
            | (Presence::Offline, StrongRead | Subscription | Replica) => {
                return Err(MemberRefusal::Offline);
            }
            // The members of the earlier version go on with its vote, and under its lead.
            (Presence::Outdated, LogEntry | LogCommands) => {}
            (Presence::Outdated, Call | Write | StrongRead | Subscription | Replica) => {
                return Err(MemberRefusal::AwaitsMigration);
            }
        }

        match (self.standing, access) {
            (Standing::Confirmed, _) | (Standing::Exact, OwnResults) => Ok(()),
            (Standing::Exact, OwnState | Replica)
            | (Standing::Unconfirmed, OwnState | OwnResults | Replica) => {
                Err(MemberRefusal::Unconfirmed)
            }
            // The leader computes the results of these, and holds commands unless it is confirmed.
            (Standing::Exact | Standing::Unconfirmed, Call | LogEntry | LogCommands | Write)
            | (Standing::Exact | Standing::Unconfirmed, WeakRead | StrongRead | Subscription) => {
                Ok(())
            }
        }
    }

    /// Returns the reason why an access of the group `name` was not served in time.
    pub(super) fn cause(&self, access: Access, name: &str) -> OfflineCause {
        let refusal = self.check(access).err();
        let text = match (refusal, &self.diagnosis) {
            (None | Some(MemberRefusal::Offline), Some(diagnosis)) => return diagnosis.clone(),
            (Some(refusal), _) => format!("{name} {refusal}"),
            (None, None) if matches!(access, Access::WeakRead | Access::StrongRead) => format!(
                "{name} has not responded in time: the read is too slow for `query_timeout`, or the leader has just changed"
            ),
            (None, None) => format!(
                "{name} has not responded in time: too many calls wait, or the leader has just changed"
            ),
        };
        OfflineCause::new(refusal, text)
    }

    pub(crate) fn serves(&self, access: Access) -> bool {
        self.check(access).is_ok()
    }

    /// Returns true if the member is online, and this node is its leader.
    pub(crate) fn leads(&self, local: PeerId) -> bool {
        self.serves(Access::Call) && self.leader == Some(local)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusal_names_the_cause_that_needs_an_operator_first() {
        let condition = |presence, content, standing| MemberCondition {
            status: LeaderStatus { presence, ..LeaderStatus::default() },
            content,
            standing,
            diagnosis: None,
        };

        let empty = condition(Presence::Offline, Content::AwaitsRestore, Standing::Unconfirmed);
        assert_eq!(empty.check(Access::Replica), Err(MemberRefusal::AwaitsRestore));
        assert_eq!(empty.check(Access::Call), Err(MemberRefusal::Offline));

        let outdated = condition(Presence::Outdated, Content::Open, Standing::Exact);
        assert_eq!(outdated.check(Access::Write), Err(MemberRefusal::AwaitsMigration));
        assert_eq!(outdated.check(Access::OwnState), Err(MemberRefusal::Unconfirmed));
        assert!(outdated.serves(Access::LogCommands) && outdated.serves(Access::OwnResults));
    }

    #[test]
    fn diagnosis_explains_only_an_outage_or_a_delay() {
        let diagnosis = OfflineCause::new(Some(MemberRefusal::Offline), "bank has no quorum");
        let mut condition =
            MemberCondition { diagnosis: Some(diagnosis.clone()), ..MemberCondition::default() };
        assert_eq!(condition.cause(Access::Write, "bank"), diagnosis);

        condition.content = Content::AwaitsRestore;
        let cause = condition.cause(Access::Write, "bank");
        assert_eq!(cause.refusal(), Some(MemberRefusal::AwaitsRestore));
        assert_eq!(cause.to_string(), "bank is empty, and waits for `mosaik restore`");

        let mut online = MemberCondition::default();
        online.status.presence = Presence::Online;
        let cause = online.cause(Access::StrongRead, "bank");
        assert_eq!(cause.refusal(), None);
        assert!(cause.to_string().contains("`query_timeout`"), "{cause}");
    }
}
