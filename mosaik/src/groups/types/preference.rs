//! The leadership preference of a member.

/// A member's willingness to lead its group.
///
/// ```
/// use mosaik::groups::LeadershipPreference;
///
/// assert_eq!(LeadershipPreference::reluctant(), LeadershipPreference::Reluctant { factor: 3 });
/// assert_eq!(LeadershipPreference::default(), LeadershipPreference::Normal);
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum LeadershipPreference {
    /// The member votes and stands for election normally.
    #[default]
    Normal,

    /// The member leads only if no other will. It waits `factor` times as long as the others before
    /// it stands for election and, once elected, transfers leadership to a willing member. It votes
    /// and follows normally.
    Reluctant {
        /// The multiplier for `election_timeout` and its jitter, which count from the end of the
        /// leader timeout. Zero is treated as one.
        factor: u32,
    },

    /// The member never leads or votes. It holds a replica and may send commands.
    Observer,
}

impl LeadershipPreference {
    /// Returns `Reluctant` with three times the election timeout.
    pub const fn reluctant() -> Self {
        Self::Reluctant { factor: 3 }
    }
}
