//! The id of a client session.

use serde::{Deserialize, Serialize};

/// Identifies a client session: the calls of one process, until it restarts.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub(crate) struct SessionId(pub(crate) u64);

impl SessionId {
    /// Returns the session for calls that no process has made. Equal sources yield equal ids.
    pub(crate) fn derive(source: &impl Serialize) -> Self {
        let mut id = [0; 8];
        let source = crate::schema::encode(source).unwrap_or_default();
        blake3::Hasher::new().update(&source).finalize_xof().fill(&mut id);
        Self(u64::from_le_bytes(id))
    }
}
