//! The errors of requests to a whole service.

use crate::functions::ErrorText;

/// An error from founding, saving or restoring a service, retiring a host, or choosing a shard.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The service of this name has been founded before. Nothing was changed.
    #[error("{0} is founded already; a new host needs only to be started")]
    Founded(String),
    /// The request cannot succeed, for the reason in the text.
    #[error("{0}")]
    Refused(String),
    /// The time has passed. The text says what the request was waiting for.
    #[error("{0}")]
    Timeout(String),
    /// A backup or a restore has broken off, for the reason in the text. It may be repeated.
    #[error("{0}")]
    Interrupted(String),
    /// The number is not that of a shard.
    #[error("there is no shard {shard}; the service has {shards}, counted from 0")]
    NoSuchShard {
        /// The number that was given.
        shard: u32,
        /// The number of shards.
        shards: u32,
    },
    /// The network has shut down.
    #[error("the network is gone")]
    NetworkGone,
}

impl From<Error> for ErrorText {
    fn from(error: Error) -> Self {
        Self::of(&error)
    }
}
