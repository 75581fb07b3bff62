//! A version together with the history in which it counts.

use serde::{Deserialize, Serialize};

use super::member::Store;
use crate::{
    collections::types::version::Version,
    groups::{Access, types::ids::IncarnationId},
};

/// A [`Version`] of one incarnation of a collection. Unlike a bare version, it can be kept while the
/// collection is founded again, restored, recovered or split, all of which repeat versions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Bookmark {
    incarnation: IncarnationId,
    version: Version,
}

impl Bookmark {
    /// Returns the version within its incarnation.
    #[must_use]
    pub const fn version(&self) -> Version {
        self.version
    }
}

/// The reason why a copy does not reach a [`Bookmark`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum BookmarkError {
    /// This node is online in another incarnation, which may or may not have the bookmark's writes.
    #[error("the bookmark is of another incarnation of the collection; read the contents again")]
    OtherIncarnation,
    /// The collection has ended on this node.
    #[error("the collection has ended on this node")]
    Ended,
}

impl Store {
    pub(crate) fn bookmark(&self) -> Option<Bookmark> {
        if let Some(client) = self.client() {
            let floor = client.connection.floor()?;
            return Some(Bookmark {
                incarnation: floor.incarnation,
                version: Version(floor.index),
            });
        }

        let shown = self.member().monitors().shown.borrow();
        Some(Bookmark { incarnation: (*shown)?, version: Version(self.published.load().version()) })
    }

    pub(crate) async fn reach_bookmark(&self, wanted: Bookmark) -> Result<(), BookmarkError> {
        let mut incarnations = self.member().monitors().shown.subscribe();
        let mut versions = self.published.watch();
        let mut status = self.core.conditions().subscribe();

        loop {
            // A node that is offline may be about to join the bookmark's incarnation.
            let is_online = status.borrow_and_update().serves(Access::Call);
            match self.bookmark() {
                Some(own) if own.incarnation != wanted.incarnation && is_online => {
                    return Err(BookmarkError::OtherIncarnation);
                }
                Some(own)
                    if own.incarnation == wanted.incarnation && own.version >= wanted.version =>
                {
                    return Ok(());
                }
                _ => {}
            }

            // The store holds the senders.
            tokio::select! {
                biased;
                () = self.core.tasks().token().cancelled() => return Err(BookmarkError::Ended),
                _ = incarnations.changed() => {}
                _ = versions.changed() => {}
                _ = status.changed() => {}
            }
        }
    }
}
