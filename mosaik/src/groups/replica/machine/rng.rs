//! Random numbers that all members compute alike. Logs are applied again by later releases, so the
//! values must never change.

use std::{
    convert::Infallible,
    ops::{Bound, RangeBounds},
    sync::atomic::{AtomicU64, Ordering::Relaxed},
};

use crate::id::{GroupId, PeerId};

/// A command's random number generator, from [`ApplyContext::rng`](super::ApplyContext::rng).
///
/// Its own methods give the same values on all platforms and in all releases. It also implements
/// `Rng` of `rand` 0.10, but that crate's distributions may change between its versions.
#[derive(Clone, Debug)]
pub struct CommandRng(blake3::OutputReader);

impl CommandRng {
    /// The network's id is no part of the seed, because it changes with the network's secret.
    pub(super) fn new(
        group: &GroupId,
        caller: &PeerId,
        index: u64,
        time_us: u64,
        draw: u64,
    ) -> Self {
        let mut seed = blake3::Hasher::new_derive_key("mosaik command rng 1");
        seed.update(group.as_bytes()).update(caller.as_bytes());
        seed.update([index, time_us, draw].map(u64::to_le_bytes).as_flattened());
        Self(seed.finalize_xof())
    }

    /// Returns the next `N` bytes.
    pub fn bytes<const N: usize>(&mut self) -> [u8; N] {
        let mut bytes = [0; N];
        self.0.fill(&mut bytes);
        bytes
    }

    /// Returns a uniformly distributed number in a range, such as `1..=6` or `..`.
    ///
    /// # Panics
    /// If the range is empty.
    pub fn range(&mut self, range: impl RangeBounds<u64>) -> u64 {
        let first = match range.start_bound() {
            Bound::Included(first) => Some(*first),
            Bound::Excluded(before) => before.checked_add(1),
            Bound::Unbounded => Some(0),
        };
        let last = match range.end_bound() {
            Bound::Included(last) => Some(*last),
            Bound::Excluded(end) => end.checked_sub(1),
            Bound::Unbounded => Some(u64::MAX),
        };
        let Some((first, last)) = first.zip(last).filter(|(first, last)| first <= last) else {
            panic!("a random number cannot be drawn from an empty range");
        };

        let mask = u64::MAX.unbounded_shr((last - first).leading_zeros());
        loop {
            let offset = u64::from_le_bytes(self.bytes()) & mask;
            if offset <= last - first {
                return first + offset;
            }
        }
    }

    /// Returns a random element, or `None` if there is none.
    pub fn choose<'a, T>(&mut self, items: &'a [T]) -> Option<&'a T> {
        let last = items.len().checked_sub(1)?;
        items.get(self.range(..=last as u64) as usize)
    }

    /// Puts the elements in a random order.
    pub fn shuffle<T>(&mut self, items: &mut [T]) {
        for last in (1..items.len()).rev() {
            items.swap(last, self.range(..=last as u64) as usize);
        }
    }
}

impl rand::TryRng for CommandRng {
    type Error = Infallible;

    fn try_next_u32(&mut self) -> Result<u32, Infallible> {
        Ok(u32::from_le_bytes(self.bytes()))
    }

    fn try_next_u64(&mut self) -> Result<u64, Infallible> {
        Ok(u64::from_le_bytes(self.bytes()))
    }

    fn try_fill_bytes(&mut self, out: &mut [u8]) -> Result<(), Infallible> {
        self.0.fill(out);
        Ok(())
    }
}

/// Counts the generators that one command has taken.
#[derive(Debug, Default)]
pub(super) struct DrawCounter(AtomicU64);

impl DrawCounter {
    pub(super) fn next(&self) -> u64 {
        self.0.fetch_add(1, Relaxed)
    }
}

impl Clone for DrawCounter {
    fn clone(&self) -> Self {
        Self(self.0.load(Relaxed).into())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use jiff::Timestamp;
    use rand::Rng;

    use super::*;
    use crate::{
        groups::{ApplyContext, Index},
        id::NetworkId,
        util::hex::hex,
    };

    fn context(group: u8) -> ApplyContext {
        ApplyContext::new(GroupId::from_bytes([group; 32]), NetworkId::random())
            .with_index(Index(7))
            .with_timestamp(Timestamp::from_second(1).unwrap())
    }

    #[test]
    fn values_are_pinned() {
        let ctx = context(2);
        assert_eq!(
            hex(ctx.unique_id().as_bytes()),
            "5b1e5bdf1d34c8c29bc0597aaa57142038d927dce4d0488297625c06eda7d564"
        );
        let mut rng = ctx.rng();
        assert_eq!(rng.range(..), 13_280_563_284_219_450_648);
        assert_eq!([(); 8].map(|()| rng.range(1..=6)), [3, 4, 2, 3, 1, 5, 1, 6]);
        let mut items = [0, 1, 2, 3, 4];
        rng.shuffle(&mut items);
        assert_eq!(items, [2, 0, 4, 1, 3]);
        assert_eq!(rng.choose(&items), Some(&1));
        assert_eq!(rng.next_u32(), 3_707_223_403);
        assert_eq!(rng.next_u64(), 7_227_984_527_685_508_716);
    }

    #[test]
    fn each_part_of_the_seed_changes_the_ids() {
        let contexts = [
            context(2),
            context(3),
            context(2).with_index(Index(8)),
            context(2).with_timestamp(Timestamp::UNIX_EPOCH),
            context(2).with_caller(iroh::SecretKey::from_bytes(&[9; 32]).public()),
        ];
        let ids = contexts.iter().flat_map(|ctx| [ctx.unique_id(), ctx.unique_id()]);
        assert_eq!(ids.collect::<BTreeSet<_>>().len(), 10);
    }

    #[test]
    fn earlier_commands_of_a_batch_change_nothing() {
        let mut ctx = context(2);
        let _ = ctx.rng();
        ctx.advance();
        assert_eq!(ctx.unique_id(), context(2).with_index(Index(8)).unique_id());
    }

    #[test]
    fn narrow_ranges_keep_their_bounds() {
        let mut rng = context(2).rng();
        assert_eq!([rng.range(..1), rng.range(u64::MAX..)], [0, u64::MAX]);
        assert_eq!(rng.choose::<u8>(&[]), None);
        assert!(std::panic::catch_unwind(move || rng.range(..0)).is_err());
    }
}
