//! The header of a batch, which tells a write that a power cut has torn from one that was damaged
//! after its sync. Only the first may be dropped: the second may have been acknowledged.
//!
//! A batch is written over zeros or at the end of a file, so each sector that a power cut loses reads
//! as zeros or is missing. The header records how many sectors of the body are zeros anyway.

use std::ops::Range;

use bytes::{Buf, BufMut};

use crate::system::disk::SECTOR;

pub(in crate::groups::storage) const CHECKSUM_BYTES: usize = 16;
pub(super) const HEADER_BYTES: usize = 36;
/// The size of a header before format 4: the length of the body, and its checksum.
const PLAIN_HEADER_BYTES: usize = 8 + CHECKSUM_BYTES;
/// The first and the last byte of a header, and the last of a body, so that their parts of a sector
/// are not zeros, even with a flipped bit.
pub(in crate::groups::storage) const MARK: u8 = 0xff;
/// The bytes of a header that its own checksum covers.
const FIELD_BYTES: usize = 1 + 8 + 4 + CHECKSUM_BYTES;

/// Returns the checksum of bytes at a position of the log; that of `head` is 0.
pub(in crate::groups::storage) fn checksum(position: u64, bytes: &[u8]) -> [u8; CHECKSUM_BYTES] {
    let mut sum = [0; CHECKSUM_BYTES];
    // The position comes last, since blake3 is fastest on aligned input.
    blake3::Hasher::new()
        .update(bytes)
        .update(&position.to_le_bytes())
        .finalize_xof()
        .fill(&mut sum);
    sum
}

/// Returns the header of a batch at `offset` in the segment that begins at position `start`. The body
/// ends with [`MARK`].
pub(in crate::groups::storage) fn header(start: u64, offset: usize, body: &[u8]) -> Vec<u8> {
    let position = start + offset as u64;
    let mut header = vec![MARK];
    header.put_u64_le(body.len() as u64);
    header.put_u32_le(zero_sectors(offset + HEADER_BYTES, body) as u32);
    header.extend(checksum(position, body));
    header.extend(&checksum(position, &header)[..HEADER_BYTES - FIELD_BYTES - 1]);
    header.push(MARK);
    header
}

/// Splits bytes that begin at `offset` of a file where its sectors end.
fn sectors(offset: usize, bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    let (first, rest) = bytes.split_at(bytes.len().min(SECTOR - offset % SECTOR));
    [first].into_iter().chain(rest.chunks(SECTOR))
}

fn is_zeros(part: &[u8]) -> bool {
    *part == [0; SECTOR][..part.len()]
}

/// Counts a body's sectors of zeros. A part of a sector counts only at the end: at the beginning it
/// shares the fate of the header.
fn zero_sectors(offset: usize, body: &[u8]) -> usize {
    let shared = (SECTOR - offset % SECTOR) % SECTOR;
    let skipped = usize::from(shared > 0 && shared < body.len());
    sectors(offset, body).skip(skipped).filter(|part| is_zeros(part)).count()
}

/// The content of a segment at one offset.
#[derive(Debug, PartialEq, Eq)]
pub(in crate::groups::storage) enum BatchRead {
    Whole {
        body: Range<usize>,
        /// The offset after the batch.
        end: usize,
    },
    /// Nothing was written here, or not all sectors were.
    Unwritten,
    Damaged,
}

/// The bytes of a segment.
#[derive(Clone, Copy, Debug)]
pub(in crate::groups::storage) struct SegmentBytes<'a> {
    /// The position of the first byte.
    pub(in crate::groups::storage) start: u64,
    pub(in crate::groups::storage) bytes: &'a [u8],
}

impl<'a> SegmentBytes<'a> {
    pub(in crate::groups::storage) fn batch(&self, offset: usize) -> BatchRead {
        let Some(header) = self.part(offset, HEADER_BYTES as u64) else {
            return BatchRead::Unwritten;
        };
        let Some(mut fields) = self.checked_fields(offset) else {
            let is_torn = sectors(offset, header).any(is_zeros);
            return if is_torn { BatchRead::Unwritten } else { BatchRead::Damaged };
        };

        let length = fields.get_u64_le();
        let zeros = fields.get_u32_le();
        let from = offset + HEADER_BYTES;
        match self.part(from, length) {
            Some(body) if checksum(self.start + offset as u64, body) == fields => {
                let end = from + body.len();
                match body.ends_with(&[MARK]) {
                    true => BatchRead::Whole { body: from..end - 1, end },
                    false => BatchRead::Damaged,
                }
            }
            Some(body) if zero_sectors(from, body) <= zeros as usize => BatchRead::Damaged,
            _ => BatchRead::Unwritten,
        }
    }

    /// Reads a batch of the formats 1 to 3, in which damage looks like a torn write.
    pub(super) fn plain_batch(&self, offset: usize) -> BatchRead {
        let whole = self.part(offset, PLAIN_HEADER_BYTES as u64).and_then(|mut header| {
            let body = self.part(offset + PLAIN_HEADER_BYTES, header.get_u64_le())?;
            let end = offset + PLAIN_HEADER_BYTES + body.len();
            (checksum(self.start + offset as u64, body) == header)
                .then_some(BatchRead::Whole { body: end - body.len()..end, end })
        });
        whole.unwrap_or(BatchRead::Unwritten)
    }

    /// Returns the offset of the first valid header after `offset`.
    pub(super) fn next_header(&self, offset: usize) -> Option<usize> {
        (offset + 1..self.bytes.len())
            .find(|at| self.bytes[*at] == MARK && self.checked_fields(*at).is_some())
    }

    /// Returns the length, the count of zero sectors and the body's checksum of a valid header.
    fn checked_fields(&self, offset: usize) -> Option<&'a [u8]> {
        let header = self.part(offset, HEADER_BYTES as u64)?.strip_suffix(&[MARK])?;
        let (fields, sum) = header.split_at(FIELD_BYTES);
        checksum(self.start + offset as u64, fields).starts_with(sum).then(|| &fields[1..])
    }

    fn part(&self, offset: usize, length: u64) -> Option<&'a [u8]> {
        self.bytes.get(offset..)?.get(..usize::try_from(length).ok()?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a segment with one batch at `offset`, whose body has a sector of zeros, and padding.
    fn segment(offset: usize) -> (Vec<u8>, usize) {
        let body = [&[1][..], &[7; 300], &[0; 2 * SECTOR], &[7; 300], &[1, MARK]].concat();
        let bytes = [vec![9; offset], header(70, offset, &body), body].concat();
        ([&bytes[..], &[0; SECTOR]].concat(), bytes.len())
    }

    fn read(bytes: &[u8], offset: usize) -> BatchRead {
        SegmentBytes { start: 70, bytes }.batch(offset)
    }

    #[test]
    fn batch_without_some_sectors_is_unwritten_wherever_it_begins() {
        for offset in 0..SECTOR {
            let (whole, end) = segment(offset);
            std::assert_matches!(read(&whole, offset), BatchRead::Whole { end: found, .. } if found == end);
            assert_eq!(read(&whole[..end - 1], offset), BatchRead::Unwritten);
            let killed = [&whole[..offset + HEADER_BYTES], &[0; 4 * SECTOR]].concat();
            assert_eq!(read(&killed, offset), BatchRead::Unwritten);
            for lost in 1..1 << end.div_ceil(SECTOR) {
                let mut torn = whole.clone();
                let sectors = torn.chunks_mut(SECTOR).enumerate();
                sectors
                    .filter(|(at, _)| lost >> at & 1 == 1)
                    .for_each(|(_, sector)| sector.fill(0));
                if torn[offset..] != whole[offset..] {
                    assert_eq!(read(&torn, offset), BatchRead::Unwritten, "{offset} {lost:b}");
                }
            }
        }
    }

    #[test]
    fn batch_with_any_bit_flipped_is_damaged() {
        for offset in [0, 385, SECTOR - HEADER_BYTES - 1, SECTOR - HEADER_BYTES + 1, SECTOR - 1] {
            let (mut bytes, end) = segment(offset);
            for bit in offset * 8..end * 8 {
                bytes[bit / 8] ^= 1 << (bit % 8);
                assert_eq!(read(&bytes, offset), BatchRead::Damaged, "{offset} {bit}");
                bytes[bit / 8] ^= 1 << (bit % 8);
            }
        }
    }
}
