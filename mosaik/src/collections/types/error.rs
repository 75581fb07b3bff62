//! Write errors.

use std::fmt;

use thiserror::Error;

use super::version::Version;
pub use crate::groups::member::full::FullCause;
use crate::{
    functions::ErrorText,
    groups::{GroupCaller, GroupFailure, NotYet, OfflineCause, OnceError, RequestRefusal},
    schema::EncodeError,
};

/// A write failed, or its outcome is unknown. `T` returns the data to the caller; for `extend`,
/// only the elements that were not written.
#[derive(Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum Error<T> {
    /// The collection did not serve this node within the timeout: 2 s, unless
    /// [`ConsensusConfig`](crate::groups::ConsensusConfig) changes it. Nothing was written: try
    /// again when the collection is [online](crate::collections::When::online).
    #[error("nothing was written: {1}")]
    Offline(T, OfflineCause),
    /// The value could not be encoded. Nothing was written.
    #[error("it could not be encoded: {1}")]
    Encoding(T, EncodeError),
    /// The value exceeds the size limit of one write. Nothing was written.
    #[error("{size} bytes are over the limit of {limit}")]
    TooLarge {
        /// The value that was not written.
        value: T,
        /// Its encoded length, in bytes.
        size: usize,
        /// The maximum length, in bytes.
        limit: usize,
    },
    /// The write was submitted but got no response in time. It is applied at most once: a
    /// [`Writing`](crate::collections::Writing), an `update` or a `renew` can be awaited again for its outcome.
    #[error("the collection did not answer in time; it may still be written")]
    Timeout(T),
    /// The write is committed, at or before this version, but this node has not applied it in time or
    /// has skipped it by a snapshot. Its result is unknown: a conditional write may have changed
    /// nothing. Wait for the version, and read.
    #[error("it is committed by version {0}, but this node lags behind and lacks its result")]
    Lagging(Version),
    /// The outcome of the write is unknown: the group dropped this node's client session before the
    /// response arrived.
    #[error("the collection has forgotten this node; whether it was written is not known")]
    Lost(T),
    /// The members refused or skipped the write: a value cannot be decoded, or its `Deserialize`,
    /// `Clone` or `Ord` panics. Nothing was written.
    #[error("the members refused it; nothing was written. The leader's log says why")]
    Refused(T),
    /// A member has refused the request that carried the write or the read. Nothing was written.
    #[error("a member refuses the request: {1}")]
    Request(T, RequestRefusal),
    /// The write would take the collection beyond its [`state_limit`](crate::groups::ConsensusConfig::state_limit),
    /// or pushes to a [topic](crate::guide::services#topics) in which a cursor is too far behind. Nothing was
    /// written. Removals still work.
    #[error("the collection is full, and nothing was written: {1}")]
    Full(T, FullCause),
    /// The write needs a field or a variant to which the collection has not
    /// [switched](crate::guide::upgrading) yet. Nothing was written.
    #[error("{1}")]
    NotYet(T, NotYet),
    /// This [client](crate::collections::CollectionClient) has types that are older than the collection's. Nothing was
    /// written.
    #[error("this program is too old for the collection: {1}")]
    Outdated(T, String),
    /// The [key](crate::groups::OnceKey) of the write was refused. Nothing was written.
    #[error("{1}")]
    Once(T, OnceError),
    /// The index was beyond the end. Nothing was changed: check the length again.
    #[error("the index is out of range; nothing was written")]
    OutOfRange(T),
    /// The value was not the expected one. Nothing was changed.
    #[error("the value is not the expected one; nothing was written")]
    Mismatch(T),
    /// Concurrent writes changed the value during each of 8 attempts. Nothing was written.
    #[error("others changed it each of 8 times; nothing was written")]
    Conflict(T),
    /// The collection has left its group, or the network is gone. Pending writes may or may not be applied.
    #[error("the collection has ended on this node")]
    NetworkDown,
    /// The collection could not be opened or has failed on this node, for example for invalid options or
    /// a stored state that does not fit. Pending writes may or may not be applied.
    #[error(transparent)]
    Failed(Box<GroupFailure>),
}

/// Values need not be `Debug`: only the reason is shown.
impl<T> fmt::Debug for Error<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Offline(_, cause) => write!(f, "Offline({cause:?})"),
            Self::Encoding(_, error) => write!(f, "Encoding({error:?})"),
            Self::TooLarge { size, limit, .. } => {
                write!(f, "TooLarge {{ size: {size}, limit: {limit} }}")
            }
            Self::Timeout(_) => f.write_str("Timeout"),
            Self::Lagging(version) => write!(f, "Lagging({version})"),
            Self::Mismatch(_) => f.write_str("Mismatch"),
            Self::Lost(_) => f.write_str("Lost"),
            Self::Full(_, cause) => write!(f, "Full({cause})"),
            Self::Refused(_) => f.write_str("Refused"),
            Self::Request(_, refusal) => write!(f, "Request({refusal:?})"),
            Self::NotYet(_, not_yet) => write!(f, "NotYet({not_yet})"),
            Self::Outdated(_, reason) => write!(f, "Outdated({reason:?})"),
            Self::Once(_, error) => write!(f, "Once({error:?})"),
            Self::OutOfRange(_) => f.write_str("OutOfRange"),
            Self::Conflict(_) => f.write_str("Conflict"),
            Self::NetworkDown => f.write_str("NetworkDown"),
            Self::Failed(failure) => write!(f, "Failed({failure})"),
        }
    }
}

impl<T> Error<T> {
    /// Returns the error of a member that has ended.
    pub(crate) fn ended(core: &GroupCaller) -> Self {
        core.failure().map_or(Self::NetworkDown, |failure| Self::Failed(failure.into()))
    }

    /// Maps the returned value and keeps the variant.
    pub(crate) fn map<U>(self, map: impl FnOnce(T) -> U) -> Error<U> {
        match self {
            Self::Offline(value, cause) => Error::Offline(map(value), cause),
            Self::Encoding(value, error) => Error::Encoding(map(value), error),
            Self::TooLarge { value, size, limit } => {
                Error::TooLarge { value: map(value), size, limit }
            }
            Self::Timeout(value) => Error::Timeout(map(value)),
            Self::Lagging(version) => Error::Lagging(version),
            Self::Mismatch(value) => Error::Mismatch(map(value)),
            Self::Lost(value) => Error::Lost(map(value)),
            Self::Full(value, cause) => Error::Full(map(value), cause),
            Self::Refused(value) => Error::Refused(map(value)),
            Self::Request(value, refusal) => Error::Request(map(value), refusal),
            Self::NotYet(value, not_yet) => Error::NotYet(map(value), not_yet),
            Self::Outdated(value, reason) => Error::Outdated(map(value), reason),
            Self::Once(value, error) => Error::Once(map(value), error),
            Self::OutOfRange(value) => Error::OutOfRange(map(value)),
            Self::Conflict(value) => Error::Conflict(map(value)),
            Self::NetworkDown => Error::NetworkDown,
            Self::Failed(failure) => Error::Failed(failure),
        }
    }
}

impl<T> From<Error<T>> for ErrorText {
    fn from(error: Error<T>) -> Self {
        Self::of(&error)
    }
}
