//! A byte string whose long pieces share their memory with other values.

use std::{ops::Range, sync::Arc};

use bytes::{Bytes, BytesMut};

use super::hasher::{BackgroundHasher, HASHED_AT_ONCE};

/// A copy is cheap.
#[derive(Clone, Default, derive_more::Debug)]
#[debug("Rope of {} bytes", self.len())]
pub struct Rope {
    /// All bytes outside of the pieces.
    own: Bytes,
    pieces: Arc<Vec<SharedPiece>>,
}

struct SharedPiece {
    /// The number of the rope's own bytes before it.
    own_before: usize,
    /// The position of its end in the rope.
    end: usize,
    bytes: Bytes,
}

/// Returns the position in a rope of its own byte number `own`, which follows these pieces.
fn position(pieces: &[SharedPiece], own: usize) -> usize {
    pieces.last().map_or(own, |last| last.end + own - last.own_before)
}

impl Rope {
    pub(crate) fn len(&self) -> usize {
        position(&self.pieces, self.own.len())
    }

    /// Returns all bytes, unless some are shared pieces.
    pub(crate) fn as_contiguous(&self) -> Option<&[u8]> {
        self.pieces.is_empty().then_some(&self.own)
    }

    /// Returns all bytes, in the parts in which they are kept.
    pub(crate) fn parts(&self) -> impl Iterator<Item = Bytes> + '_ {
        let mut own = self.own.clone();
        let tail = own.split_off(self.pieces.last().map_or(0, |last| last.own_before));
        let own_end = own.len();

        let with_piece = move |piece: &SharedPiece| {
            let before = own.split_to(piece.own_before - (own_end - own.len()));
            [before, piece.bytes.clone()]
        };
        self.pieces.iter().flat_map(with_piece).chain([tail]).filter(|part| !part.is_empty())
    }

    /// Returns the bytes of a range, as far as there are any. It copies them unless the rope is contiguous.
    pub(crate) fn slice(&self, range: Range<usize>) -> Bytes {
        let end = range.end.min(self.len());
        let start = range.start.min(end);
        if self.pieces.is_empty() {
            return self.own.slice(start..end);
        }

        let mut out = Vec::with_capacity(end - start);
        self.copy_range(start..end, &mut out);
        out.into()
    }

    /// Appends the bytes of a range, which must lie within the rope.
    pub(crate) fn copy_range(&self, Range { start, end }: Range<usize>, out: &mut Vec<u8>) {
        let (before, after) =
            self.pieces.split_at(self.pieces.partition_point(|piece| piece.end <= start));
        let (mut at, mut own) = before.last().map_or((0, 0), |last| (last.end, last.own_before));

        let mut after = after.iter();
        while at < end {
            let (own_end, shared) = match after.next() {
                Some(piece) => (piece.own_before, &piece.bytes[..]),
                None => (self.own.len(), &[][..]),
            };
            for part in [&self.own[own..own_end], shared] {
                let [from, to] = [start, end].map(|bound| bound.saturating_sub(at).min(part.len()));
                out.extend_from_slice(&part[from..to]);
                at += part.len();
            }
            own = own_end;
        }
    }

    /// Returns all bytes, in slices of `size`.
    pub(crate) fn chunks(&self, size: usize) -> impl Iterator<Item = Bytes> + '_ {
        (0..self.len()).step_by(size).map(move |start| self.slice(start..start + size))
    }

    #[cfg(any(test, feature = "fuzzing"))]
    pub(crate) fn to_bytes(&self) -> Bytes {
        self.slice(0..usize::MAX)
    }

    /// Returns the blake3 hash.
    pub(crate) fn hash(&self) -> [u8; 32] {
        let mut hasher = BackgroundHasher::new();
        for chunk in self.chunks(HASHED_AT_ONCE) {
            hasher.update(&chunk);
        }
        hasher.finish()
    }
}

impl From<Bytes> for Rope {
    fn from(own: Bytes) -> Self {
        Self { own, pieces: Arc::default() }
    }
}

#[derive(Default)]
pub(crate) struct RopeBuilder {
    own: BytesMut,
    pieces: Vec<SharedPiece>,
}

impl RopeBuilder {
    pub(crate) fn len(&self) -> usize {
        position(&self.pieces, self.own.len())
    }

    /// Returns the buffer to append to.
    pub(crate) fn buffer(&mut self) -> &mut BytesMut {
        &mut self.own
    }

    /// Appends bytes without copying them.
    pub(crate) fn share(&mut self, bytes: Bytes) {
        let end = self.len() + bytes.len();
        self.pieces.push(SharedPiece { own_before: self.own.len(), end, bytes });
    }

    pub(crate) fn finish(self) -> Rope {
        Rope { own: self.own.freeze(), pieces: Arc::new(self.pieces) }
    }
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*};

    use super::*;

    proptest! {
        #[test]
        fn rope_reads_like_the_concatenation_of_its_parts(
            parts in vec((any::<bool>(), vec(any::<u8>(), 0..9)), 0..12),
            (start, size) in (0..70_usize, 1..70_usize),
        ) {
            let mut builder = RopeBuilder::default();
            let mut whole = Vec::new();
            for (is_shared, part) in &parts {
                whole.extend_from_slice(part);
                match is_shared {
                    true => builder.share(part.clone().into()),
                    false => builder.buffer().extend_from_slice(part),
                }
            }
            let rope = builder.finish();
            let within = |at: usize| at.min(whole.len());
            prop_assert_eq!(rope.len(), whole.len());
            prop_assert_eq!(rope.slice(start..start + size), &whole[within(start)..within(start + size)]);
            prop_assert!(rope.chunks(size).eq(whole.chunks(size)));
            prop_assert_eq!(blake3::hash(&whole), rope.hash());
            prop_assert_eq!(rope.parts().flatten().collect::<Vec<_>>(), whole);
        }
    }
}
