//! A host's report about its service.

use serde::{Deserialize, Serialize};

use crate::id::UniqueId;

/// The state of a sharded service at one of its hosts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct HostReport {
    /// The service's name.
    pub name: String,
    /// The service's id, which follows from its name and its key.
    pub id: UniqueId,
    /// Digits that stand for the host's founding; or the reason why it has none.
    pub founding: Result<String, String>,
    /// The shards of which this host is a member, or is about to be.
    pub held: Vec<u32>,
    /// Those that it leads.
    pub led: Vec<u32>,
    /// A sentence for each of the first 16 pairs of shards whose mail has not moved for 10 s.
    #[serde(deserialize_with = "crate::schema::at_most::<MAX_STUCK, _, _>")]
    pub stuck_mail: Vec<String>,
    /// At the host that leads the directory: the number of groups that move, or have no leader.
    pub moving: Option<u32>,
    /// At that host: the reason why a new host gets no share yet.
    pub paused: Option<String>,
}

pub(super) const MAX_STUCK: usize = 16;
