//! The log entries and the claims by which members agree on their results.

use serde::{Deserialize, Serialize};

use crate::{
    groups::{
        replica::state::LogPayload,
        types::{
            ids::MemberId,
            index::{Index, Term},
        },
    },
    id::{Digest, PeerId},
    schema,
};

/// The code that applies commands. All members of a collection have the default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Build {
    /// A hash of the node's build id.
    pub(crate) id: u64,
    /// The version of the state machine.
    pub(crate) version: u32,
}

impl Build {
    /// Returns true if it computes the group's results. Another version has declared that it does.
    pub(crate) fn runs(self, leading: Option<LeadingBuild>) -> bool {
        leading.is_none_or(|leading| {
            leading.build.id == self.id || leading.build.version != self.version
        })
    }
}

/// The build whose results count. Its encoding is part of the disk format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LeadingBuild {
    /// Counts the changes in this incarnation.
    pub(crate) number: u64,
    /// Has the version in which the group worked at that time.
    pub(crate) build: Build,
    /// The last command of the previous build.
    pub(crate) after: Index,
}

/// Identifies a checkpoint. Successive leaders may each log one after the same command, and the
/// states differ between them, for example in their time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CheckpointId {
    /// The last command before it.
    pub(crate) index: Index,
    /// The term of the leader that has logged it.
    pub(crate) term: Term,
    /// That leader's time, in microseconds since 1970.
    pub(crate) time_us: u64,
}

impl CheckpointId {
    /// Identifies the state that one member has loaded, which is no entry of any term.
    pub(crate) fn of_load(index: Index, nonce: u64) -> Self {
        Self { index, term: Term::zero(), time_us: nonce }
    }

    pub(crate) fn is_of_load(&self) -> bool {
        self.term.is_zero()
    }
}

/// The digests of a replica at a checkpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ReplicaDigest {
    pub(crate) state: Digest,
    /// Of the kept responses. A hash map in one makes it differ between equal replicas, so it is
    /// compared only to confirm a member. It is an `Option` for the sake of the encoding.
    pub(crate) responses: Option<Digest>,
}

/// A log entry that leaves the replica as it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ResultsEntry {
    /// Moves the commit index, before and after a load.
    Blank,
    Agreed(CheckpointId, ReplicaDigest),
    /// The following commands have the results of this build.
    Lead {
        number: u64,
        build: Build,
        source: Option<StateSource>,
    },
}

/// The member whose state the group goes on from, although it was not confirmed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StateSource {
    pub(crate) member: MemberId,
    /// The previous leader, if it is still hashing its state.
    pub(crate) compares_with: Option<PeerId>,
}

impl ResultsEntry {
    pub(crate) fn payload(&self) -> LogPayload {
        // Plain data cannot fail to be encoded.
        LogPayload::results(&schema::encode(self).unwrap_or_default())
    }

    pub(crate) fn of(payload: &LogPayload) -> Option<Self> {
        schema::decode_prefix(payload.results_body()?).ok()
    }
}

/// The part of a member's status that describes its results.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ResultsClaim {
    pub(crate) build: Build,
    /// False until it has applied its stored log; the rest then means nothing.
    pub(crate) has_started: bool,
    pub(crate) leading: Option<LeadingBuild>,
    /// The last command up to which its state is the acknowledged one; `None` if it is confirmed.
    pub(crate) exact_until: Option<Index>,
    /// True if it has applied no command beyond that.
    pub(crate) is_exact: bool,
    pub(crate) differs: bool,
    /// True if it has acknowledged nothing beyond `exact_until`, not even before its restart.
    pub(crate) has_stopped_in_order: bool,
    pub(crate) has_unsuitable_digest: bool,
    pub(crate) leader: LeaderClaim,
}

/// The part of a claim that only a leader sets.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LeaderClaim {
    /// The member that is to compare its state, and to load the leader's. Commands are held.
    pub(crate) successor: Option<MemberId>,
    /// A build that has a majority of the voters, and to which the leader does not change.
    pub(crate) declines: Option<Build>,
    pub(crate) is_closed: bool,
}
