//! A host's report about its service.

use serde::{Deserialize, Serialize};

use super::state::MAX_SHARDS;
use crate::id::{GroupId, UniqueId};

/// The state of a sharded service at one of its hosts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct HostReport {
    /// The service's name.
    pub name: String,
    /// The service's id, which follows from its name and its key.
    pub id: UniqueId,
    /// True if the host has rotated keys for it.
    pub has_rotated_keys: bool,
    /// The number of its shards.
    pub shards: u32,
    /// Digits that stand for the host's founding; or the reason why it has none.
    pub founding: Result<String, String>,
    /// The service's groups of which this host is a member: those of `held`, and then perhaps the directory.
    #[serde(deserialize_with = "crate::schema::at_most::<MAX_GROUPS, _, _>")]
    pub groups: Vec<GroupId>,
    /// The shards of which this host is a member, or is about to be.
    pub held: Vec<u32>,
    /// Those that it leads.
    pub led: Vec<u32>,
    /// The shards that it is to hold; `None` until the directory has told it.
    pub planned: Option<Vec<u32>>,
    /// The reason why it gets no copy, such as that it is retired. It follows the host's name.
    pub refusal: Option<String>,
    /// A sentence for each of the first 16 pairs of shards whose mail has not moved for 10 s.
    #[serde(deserialize_with = "crate::schema::at_most::<MAX_STUCK, _, _>")]
    pub stuck_mail: Vec<String>,
    /// True while a shard that it leads holds its mail back for a backup.
    pub holds_mail: bool,
    /// At the host that leads the directory: the number of groups that move, or have no leader.
    pub moving: Option<u32>,
    /// At that host: the reason why a new host gets no share yet.
    pub paused: Option<String>,
}

impl HostReport {
    /// A peer may report any number.
    pub(crate) fn shard_count(&self) -> usize {
        self.shards.min(MAX_SHARDS) as usize
    }
}

pub(super) const MAX_STUCK: usize = 16;
const MAX_GROUPS: usize = MAX_SHARDS as usize + 1;
