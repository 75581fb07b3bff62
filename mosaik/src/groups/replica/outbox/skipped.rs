//! Marks the items that a subscriber has skipped because it could not decode them.
//!
//! A mark is a cursor with a reserved name, so that the state's format stays the same.

use std::fmt;

use super::{MAX_SUBSCRIBERS, Offset};
use crate::id::Digest;

/// Items are marked only while an outbox has fewer names than this, so that subscribers keep the rest.
/// Beyond it the subscriber logs an error, and goes on.
pub(crate) const MAX_NAMES_WITH_MARKS: usize = MAX_SUBSCRIBERS / 2;

pub(super) const PREFIX: &str = "~undecodable ";

/// It prints as its name, which is part of the disk format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SkipMark {
    pub(crate) offset: Offset,
    /// The hash of the subscriber's name, which would not fit.
    subscriber: Digest,
}

impl SkipMark {
    pub(crate) fn new(subscriber: &str, offset: Offset) -> Self {
        Self { offset, subscriber: Digest::hash(subscriber.as_bytes()) }
    }

    pub(super) fn parse(name: &str) -> Option<Self> {
        let (subscriber, offset) = name.strip_prefix(PREFIX)?.split_once(' ')?;
        let mark = Self { offset: offset.parse().ok()?, subscriber: subscriber.into() };
        // Any other spelling could not be removed by the mark's name.
        (mark.to_string() == name).then_some(mark)
    }
}

impl fmt::Display for SkipMark {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{PREFIX}{} {}", self.subscriber, self.offset)
    }
}
