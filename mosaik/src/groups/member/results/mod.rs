#![doc = include_str!("protocol.md")]

mod confirmation;
mod digests;
mod messages;
mod relay;
mod report;
mod succession;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use tokio::sync::watch;

use super::condition::{MemberCondition, Standing};
use crate::{
    functions::Functions,
    groups::{GroupCaller, replica::encoding::session_id::SessionId},
};

pub use self::report::ResultsReport;
pub(crate) use self::{
    confirmation::{Confirmation, DeferredComparison, OwnCheckpoint, Provenance},
    digests::{DigestTable, agreed_digest},
    messages::{
        Build, CheckpointId, LeaderClaim, LeadingBuild, ReplicaDigest, ResultsClaim, ResultsEntry,
        StateSource,
    },
    relay::LeaderRelay,
    report::{CLOSED, Findings, NOT_DETERMINISTIC, UNSUITABLE_DIGEST},
    succession::{Succession, SuccessionView, VoterResults},
};

/// Publishes how far a member's state is the acknowledged one, and reaches the leader if it is not.
pub(crate) struct MemberResults {
    build_id: Arc<str>,
    state: watch::Sender<ResultsState>,
    condition: watch::Sender<MemberCondition>,
    pub(crate) relay: LeaderRelay,
}

/// The state that a member's apply task and its worker share.
#[derive(Debug, Default)]
pub(crate) struct ResultsState {
    pub(crate) confirmation: Confirmation,
    pub(crate) findings: Findings,
    pub(crate) peers: PeerResults,
    /// This member's claim as the leader.
    pub(crate) leader: LeaderClaim,
    /// The number of checkpoints that are being hashed.
    pub(crate) hashing: usize,
    /// Set while a load is under way whose digest is to be compared with the leader's.
    pub(crate) load_nonce: Option<u64>,
    /// True from the end of the replay at a start until the Raft node stops.
    pub(crate) has_started: bool,
    /// True once this replica has had a confirmed leader.
    pub(crate) was_led: bool,
    /// True while handles read the state of an earlier replica that was not confirmed.
    pub(crate) shows_unconfirmed: bool,
    /// True if that state was also found to differ.
    pub(crate) shows_differing: bool,
    /// True from the snapshot of an orderly stop on, which must cover all answers.
    pub(crate) is_stopping: bool,
}

/// The claims of a member's peers, as far as its replica needs them.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct PeerResults {
    pub(crate) leading: Option<LeadingBuild>,
    pub(crate) leader: Option<ResultsClaim>,
}

impl ResultsState {
    pub(crate) fn claim(&self) -> ResultsClaim {
        let state = &self.confirmation;
        ResultsClaim {
            build: state.build(),
            has_started: self.has_started,
            leading: state.leading(),
            exact_until: state.exact_until(),
            is_exact: state.unconfirmed().is_none(),
            differs: state.differs_at().is_some(),
            has_stopped_in_order: state.has_stopped_in_order,
            has_unsuitable_digest: state.has_unsuitable_digest,
            leader: self.leader,
        }
    }

    fn standing(&self) -> Standing {
        #[cfg(any(test, feature = "faults"))]
        if crate::test_hooks::faults::is_present(
            crate::test_hooks::faults::Fault::AnswersUnconfirmed,
        ) {
            return Standing::Confirmed;
        }

        if self.shows_unconfirmed || self.is_stopping || self.confirmation.unconfirmed().is_some() {
            Standing::Unconfirmed
        } else if self.confirmation.runs_leading_build() {
            Standing::Confirmed
        } else {
            Standing::Exact
        }
    }

    /// Returns true if a checkpoint has shown that the state which handles read is not the group's.
    pub(crate) fn shows_difference(&self) -> bool {
        self.shows_differing || self.confirmation.differs_at().is_some()
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.leader.is_closed || self.peers.leader.is_some_and(|claim| claim.leader.is_closed)
    }

    /// Returns true while the log may be the only way to the acknowledged state, and must not be purged.
    pub(crate) fn keeps_log(&self) -> bool {
        self.confirmation.unconfirmed().is_some_and(|range| range.is_of_other_build)
            && (!self.was_led || self.is_closed())
    }
}

impl MemberResults {
    pub(crate) fn new(build_id: Arc<str>, caller: &GroupCaller, functions: Functions) -> Self {
        let config = caller.config();
        let build = match config.is_collection() {
            true => Build::default(),
            false => {
                Build { id: SessionId::derive(&&*build_id).0, version: config.format().version }
            }
        };

        let confirmation = Confirmation::new(build, Provenance::default());
        let state = watch::Sender::new(ResultsState { confirmation, ..ResultsState::default() });
        let condition = caller.condition.clone();
        Self { build_id, state, condition, relay: LeaderRelay::new(functions) }
    }

    /// Begins to follow a new replica.
    pub(crate) fn begin(&self, provenance: Provenance) {
        self.update(|state| {
            *state = ResultsState {
                confirmation: Confirmation::new(state.confirmation.build(), provenance),
                findings: std::mem::take(&mut state.findings),
                shows_unconfirmed: state.shows_unconfirmed || !state.confirmation.is_confirmed(),
                shows_differing: state.shows_difference(),
                ..ResultsState::default()
            };
        });
    }

    pub(crate) fn read<R>(&self, read: impl FnOnce(&ResultsState) -> R) -> R {
        read(&self.state.borrow())
    }

    /// Changes the state. Watchers wake for a new claim, a matching checkpoint or a replaced state.
    pub(crate) fn update<R>(&self, change: impl FnOnce(&mut ResultsState) -> R) -> R {
        let watched = |state: &ResultsState| {
            let confirmation = &state.confirmation;
            (
                state.claim(),
                confirmation.matched(),
                confirmation.replacements(),
                state.shows_differing,
            )
        };

        let mut output = None;
        self.state.send_if_modified(|state| {
            let before = watched(state);
            output = Some(change(state));
            self.publish(state);
            before != watched(state)
        });
        output.expect("the closure has run")
    }

    /// See [`Confirmation::on_commands`].
    pub(crate) fn on_commands(&self, last: crate::groups::Index) {
        self.state.send_if_modified(|state| {
            let has_changed = state.confirmation.on_commands(last);
            self.publish(state);
            has_changed
        });
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<ResultsState> {
        self.state.subscribe()
    }

    /// It runs under the state's lock. So the condition has changed before the applier goes on, and no
    /// earlier standing can overwrite a later one.
    fn publish(&self, state: &ResultsState) {
        let standing = state.standing();
        if self.condition.borrow().standing != standing {
            self.condition.send_modify(|known| known.standing = standing);
        }
    }

    pub(crate) fn report(&self) -> ResultsReport {
        self.read(|state| {
            state.findings.report(&self.build_id, &state.confirmation, state.is_closed())
        })
    }
}
