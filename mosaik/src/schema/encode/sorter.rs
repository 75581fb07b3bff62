//! Sorts the entries of a large map by their bytes, while it holds only a part of them.
//!
//! A first pass over the map samples its keys, and divides them into ranges. Each further pass encodes, sorts
//! and writes the entries of one range.

use std::collections::VecDeque;

use bytes::BytesMut;

use super::{Encoded, sorted_parts};
use crate::util::state_writer::StateWriter;

/// The size of a range, unless that would take more than [`MAX_RANGES`]. Each pass encodes all keys again.
const RANGE_BYTES: usize = if cfg!(test) { 256 } else { 4 << 20 };
const MAX_RANGES: usize = 16;
/// The size of a large map's sample. No range then has more than about 1.5 times its share.
const SAMPLED_KEYS: usize = 256;

type Encode<'a> = &'a dyn Fn(&mut BytesMut) -> Encoded<()>;

#[derive(Default)]
pub(super) struct PartSorter {
    /// Present during the first pass.
    sample: Option<KeySample>,
    /// The first key of the current range, and of each later one.
    ranges: VecDeque<Vec<u8>>,
    /// The entries of the range, or the keys of the sample.
    bytes: BytesMut,
    starts: Vec<usize>,
    /// True if the last key is in the range or the sample.
    is_kept: bool,
    /// The last entry of the previous range.
    previous: Vec<u8>,
    /// The number of entries that are not written yet.
    left: usize,
}

struct KeySample {
    /// One in this many entries is sampled.
    step: usize,
    value_bytes: usize,
}

impl KeySample {
    /// The multiples of the golden ratio have no period that keys could share.
    fn contains(&self, position: usize) -> bool {
        (position as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15) <= u64::MAX / self.step as u64
    }
}

impl PartSorter {
    pub(super) const MAX_PASSES: usize = 1 + MAX_RANGES;

    /// Returns false while a map needs another pass.
    pub(super) fn is_idle(&self) -> bool {
        self.sample.is_none() && self.ranges.is_empty()
    }

    pub(super) fn begin(&mut self, len: usize) {
        self.left = len;
        self.previous.clear();
        self.ranges.push_back(Vec::new());

        let step = MAX_RANGES.max(len / SAMPLED_KEYS);
        self.sample = (len > MAX_RANGES).then_some(KeySample { step, value_bytes: 0 });
    }

    /// Adds the key of the entry at this position, or an element of a set.
    pub(super) fn add_key(&mut self, position: usize, encode: Encode<'_>) -> Encoded<()> {
        self.is_kept = self.sample.as_ref().is_none_or(|sample| sample.contains(position));
        if !self.is_kept {
            return Ok(());
        }

        let start = self.bytes.len();
        encode(&mut self.bytes)?;
        let key = &self.bytes[start..];
        let is_reached = |range: usize| self.ranges.get(range).is_some_and(|first| **first <= *key);

        self.is_kept = is_reached(0) && !is_reached(1);
        if self.is_kept {
            self.starts.push(start);
        } else {
            self.bytes.truncate(start);
        }
        Ok(())
    }

    pub(super) fn add_value(&mut self, encode: Encode<'_>) -> Encoded<()> {
        if !self.is_kept {
            return Ok(());
        }

        let start = self.bytes.len();
        encode(&mut self.bytes)?;
        if let Some(sample) = &mut self.sample {
            sample.value_bytes += self.bytes.len() - start;
            self.bytes.truncate(start);
        }
        Ok(())
    }

    /// Fails if the ranges do not add up to the sorted map: it has changed between passes, or one of its keys
    /// begins with another.
    pub(super) fn end_pass(&mut self, out: &mut dyn StateWriter) -> Encoded<()> {
        let parts = sorted_parts(&self.bytes, &self.starts);
        if let Some(KeySample { step, value_bytes }) = self.sample.take() {
            let map_bytes = (self.bytes.len() + value_bytes).saturating_mul(step);
            let count = map_bytes.div_ceil(RANGE_BYTES).min(MAX_RANGES);
            let firsts = (1..count).map(|range| parts[range * parts.len() / count].to_vec());
            self.ranges.extend(firsts);
        } else {
            self.ranges.pop_front();
            self.left = self.left.wrapping_sub(parts.len());
            let is_in_order = parts.first().is_none_or(|first| **first >= *self.previous);
            if !is_in_order || self.ranges.is_empty() && self.left != 0 {
                return Err(serde::ser::Error::custom("the map cannot be sorted in passes"));
            }

            if let Some(last) = parts.last().filter(|_| !self.ranges.is_empty()) {
                self.previous = last.to_vec();
            }
            parts.into_iter().for_each(|part| out.put_divisible(part));
        }

        self.bytes.clear();
        self.starts.clear();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use bytes::BufMut;

    use super::*;

    #[test]
    fn no_pass_holds_an_eighth_of_a_map_with_consecutive_keys() {
        for len in [4096, 1 << 16] {
            let mut sorter = PartSorter::default();
            let mut out = BytesMut::new();
            sorter.begin(len);
            while !sorter.is_idle() {
                for key in 0..len {
                    let encode = |out: &mut BytesMut| {
                        out.put_u32_le(key as u32);
                        Ok(())
                    };
                    sorter.add_key(key, &encode).unwrap();
                }
                assert!(sorter.starts.len() < len / 8, "{} of {len}", sorter.starts.len());
                sorter.end_pass(&mut out).unwrap();
            }
            assert!(out.len() == 4 * len && out.chunks(4).is_sorted());
        }
    }
}
