//! Priority ranges: their wire encoding and their conversion to queue positions.

use std::ops::{Bound, RangeBounds};

use bytes::{BufMut, BytesMut};
use serde::{Serialize, de::DeserializeOwned};

use crate::{
    collections::{
        store::element::decode_key,
        types::wire::{CommandReader, Malformed, put_value},
    },
    schema::EncodeError,
};

/// The sort key of an entry: its priority and sequence number.
pub(super) type QueuePosition<P> = (P, u64);
/// The start and end bounds of a range of positions.
pub(super) type QueuePositionRange<P> = (Bound<QueuePosition<P>>, Bound<QueuePosition<P>>);

/// Converts a range of priorities to a range of positions. Returns `None` for an empty range, such
/// as `5..5` or `7..3`.
pub(super) fn positions<P: Ord + Clone>(
    range: &impl RangeBounds<P>,
) -> Option<QueuePositionRange<P>> {
    use Bound::{Excluded, Included, Unbounded};

    let start = range.start_bound();
    let end = range.end_bound();
    let is_empty = match (start, end) {
        (Unbounded, _) | (_, Unbounded) => false,
        (Included(start), Included(end)) => start > end,
        (Included(start) | Excluded(start), Included(end) | Excluded(end)) => start >= end,
    };

    // No entry has the sequence number `u64::MAX`.
    let start = match start {
        Included(priority) => Included((priority.clone(), 0)),
        Excluded(priority) => Excluded((priority.clone(), u64::MAX)),
        Unbounded => Unbounded,
    };
    let end = match end {
        Included(priority) => Included((priority.clone(), u64::MAX)),
        Excluded(priority) => Excluded((priority.clone(), 0)),
        Unbounded => Unbounded,
    };

    (!is_empty).then_some((start, end))
}

fn put_bound<P: Serialize>(out: &mut BytesMut, bound: Bound<&P>) -> Result<(), EncodeError> {
    let (kind, priority) = match bound {
        Bound::Unbounded => (0, None),
        Bound::Included(priority) => (1, Some(priority)),
        Bound::Excluded(priority) => (2, Some(priority)),
    };
    out.put_u8(kind);
    priority.map_or(Ok(()), |priority| put_value(out, priority))
}

fn take_bound<P: DeserializeOwned + 'static>(
    input: &mut CommandReader<'_>,
) -> Result<Bound<P>, Malformed> {
    Ok(match input.byte()? {
        0 => Bound::Unbounded,
        1 => Bound::Included(decode_key(input.bytes()?)?),
        2 => Bound::Excluded(decode_key(input.bytes()?)?),
        _ => return Err(Malformed),
    })
}

/// Appends both bounds, each as 0 (unbounded), or as 1 (included) or 2 (excluded) and a priority.
pub(super) fn put_range<P: Serialize>(
    out: &mut BytesMut,
    range: &impl RangeBounds<P>,
) -> Result<(), EncodeError> {
    put_bound(out, range.start_bound())?;
    put_bound(out, range.end_bound())
}

pub(super) fn take_range<P: DeserializeOwned + 'static>(
    input: &mut CommandReader<'_>,
) -> Result<(Bound<P>, Bound<P>), Malformed> {
    Ok((take_bound(input)?, take_bound(input)?))
}
