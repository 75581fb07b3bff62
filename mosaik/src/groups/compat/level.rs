//! The features that each release has.

use serde::{Deserialize, Serialize};

/// The number that a node announces for what it can read. Level `n` began with release `0.1.n`, and has
/// the features of all lower ones. Releases before 0.1.4 announce none, and show it by their fields.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct FeatureLevel(pub(super) u8);

/// A part of the protocols or the log that some release lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Feature {
    /// Changes of types, clients, keys of `once`, timers, and tailing readers.
    Services,
    /// Keys of `once` that hold a hash of their command, within logged limits.
    HashedKeys,
    /// Scrubs and final backups.
    OperatorMarks,
    /// A time that runs on while it is ahead of the clocks.
    GroupTime,
    /// A date that differs from the time in the log.
    TimeReset,
    /// A marker with a reason in place of a refused command.
    Refusals,
    /// A leader that takes a client's requests from a follower.
    Forwarding,
    /// Members that announce their builds, and compare their results.
    Builds,
    /// A leader that looks up forgotten sessions in its journal for a merge.
    RecalledSessions,
    /// A leader that collects all batches of a rebuild before it commits one.
    StagedRebuilds,
    /// A replay that tells equal jobs with one id apart.
    DistinctJobs,
    /// Cursors that stand for undecodable items, and for no subscriber.
    SkipMarks,
}

impl Feature {
    pub(super) const fn level(self) -> FeatureLevel {
        match self {
            Self::Services => FeatureLevel(2),
            Self::HashedKeys
            | Self::OperatorMarks
            | Self::GroupTime
            | Self::TimeReset
            | Self::Refusals
            | Self::Forwarding
            | Self::Builds => FeatureLevel(3),
            Self::RecalledSessions
            | Self::StagedRebuilds
            | Self::DistinctJobs
            | Self::SkipMarks => FeatureLevel(4),
        }
    }

    /// Returns false if a tailing reader that lacks it still gets the right state.
    pub(super) const fn concerns_readers(self) -> bool {
        !matches!(
            self,
            Self::GroupTime
                | Self::Refusals
                | Self::Forwarding
                | Self::Builds
                | Self::RecalledSessions
                | Self::StagedRebuilds
        )
    }
}

impl FeatureLevel {
    pub(crate) const CURRENT: Self = Self(4);

    pub(crate) fn has(self, feature: Feature) -> bool {
        self >= feature.level()
    }

    /// Returns the level of a member, from its handshake.
    pub(crate) fn of_member(announced: Option<Self>, has_formats: bool, has_clock: bool) -> Self {
        announced.unwrap_or(Self(1 + u8::from(has_formats) + u8::from(has_clock)))
    }

    /// Returns the level of a tailing reader, from its request.
    pub(crate) fn of_reader(announced: Option<Self>, reads_hashed_keys: bool) -> Self {
        announced.unwrap_or(Self(2 + u8::from(reads_hashed_keys)))
    }
}

/// The lowest level among the readers that tail a member.
#[derive(Serialize, Deserialize)]
pub(crate) struct ReaderLevel {
    /// For the members that do not read `level`.
    lacks_hashed_keys: bool,
    #[serde(deserialize_with = "crate::schema::or_default")]
    level: Option<FeatureLevel>,
}

impl ReaderLevel {
    pub(crate) fn new(level: FeatureLevel) -> Self {
        Self { lacks_hashed_keys: !level.has(Feature::HashedKeys), level: Some(level) }
    }

    pub(crate) fn has(&self, feature: Feature) -> bool {
        FeatureLevel::of_reader(self.level, !self.lacks_hashed_keys).has(feature)
    }
}
