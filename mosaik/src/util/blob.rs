//! Long byte strings that may be in a file, and are read a part at a time.

use std::{
    any::Any,
    borrow::Cow,
    io,
    ops::Range,
    sync::{Arc, OnceLock},
};

use bytes::Bytes;
use futures::{
    StreamExt, TryStreamExt,
    future::BoxFuture,
    stream::{self, BoxStream},
};

use super::rope::Rope;

/// The most bytes of a rope that are copied at a time.
const COPIED_AT_ONCE: usize = 1 << 20;

/// Bytes that are read a part at a time.
pub trait PartSource: Send + Sync {
    /// Returns some bytes from the start of a range that is not empty. They may go beyond its end. It blocks.
    fn read_part(&self, range: Range<usize>) -> io::Result<Bytes>;

    /// Returns true if some of the bytes are in a file.
    fn is_stored(&self) -> bool;
}

/// The content of a file, of which each part is verified when it is read.
pub trait StoredBytes: Any + Send + Sync {
    /// Returns the number of bytes.
    fn size(&self) -> usize;

    /// Returns the blake3 hash.
    fn hash(&self) -> [u8; 32];

    /// Returns the bytes from `offset` to the end of its part. It blocks.
    fn read(&self, offset: usize) -> io::Result<Bytes>;

    /// Like [`Self::read`], on a thread that may block.
    fn fetch(self: Arc<Self>, offset: usize) -> BoxFuture<'static, io::Result<Bytes>>;
}

/// A byte string. A copy is cheap.
#[derive(Clone, derive_more::Debug)]
pub enum Blob {
    /// It is in memory.
    Memory(Rope),
    /// It is in a file.
    #[debug("Stored({} bytes)", _0.size())]
    Stored(Arc<dyn StoredBytes>),
}

impl Blob {
    pub(crate) fn len(&self) -> usize {
        match self {
            Self::Memory(rope) => rope.len(),
            Self::Stored(file) => file.size(),
        }
    }

    /// Returns the blake3 hash. It takes long in memory.
    pub(crate) fn hash(&self) -> [u8; 32] {
        match self {
            Self::Memory(rope) => rope.hash(),
            Self::Stored(file) => file.hash(),
        }
    }

    /// Returns some of the bytes from `offset` on; none only at the end.
    pub(crate) async fn fetch(&self, offset: usize) -> io::Result<Bytes> {
        match self {
            _ if offset >= self.len() => Ok(Bytes::new()),
            Self::Memory(_) => self.read_part(offset..self.len()),
            Self::Stored(file) => file.clone().fetch(offset).await,
        }
    }

    /// Returns the bytes from `offset` on.
    pub(crate) fn stream(self, offset: usize) -> ByteStream {
        let len = self.len() - offset;
        let parts = stream::try_unfold((self, offset), |(blob, offset)| async move {
            let part = blob.fetch(offset).await?;
            let next = offset + part.len();
            Ok((next > offset).then_some((part, (blob, next))))
        });
        ByteStream { len, parts: parts.boxed() }
    }
}

impl PartSource for Blob {
    fn read_part(&self, Range { start, end }: Range<usize>) -> io::Result<Bytes> {
        match self {
            Self::Memory(rope) => Ok(rope.slice(start..end.min(start + COPIED_AT_ONCE))),
            Self::Stored(file) => file.read(start),
        }
    }

    fn is_stored(&self) -> bool {
        matches!(self, Self::Stored(_))
    }
}

impl Default for Blob {
    fn default() -> Self {
        Self::Memory(Rope::default())
    }
}

impl From<Bytes> for Blob {
    fn from(bytes: Bytes) -> Self {
        Self::Memory(bytes.into())
    }
}

/// Ranges of other sources, one after the other.
#[derive(Clone, Default, derive_more::Debug)]
#[debug("Concatenation of {} bytes", self.len())]
pub(crate) struct Concatenation {
    pieces: Vec<ConcatenatedPiece>,
    error: OnceLock<String>,
}

#[derive(Clone)]
struct ConcatenatedPiece {
    source: Arc<dyn PartSource>,
    range: Range<usize>,
    /// The position of its end in the whole.
    end: usize,
}

impl Concatenation {
    pub(crate) fn len(&self) -> usize {
        self.pieces.last().map_or(0, |last| last.end)
    }

    pub(crate) fn push(&mut self, source: Arc<dyn PartSource>, range: Range<usize>) {
        let end = self.len() + range.len();
        self.pieces.push(ConcatenatedPiece { source, range, end });
    }

    /// Reads the last piece from another source with the same bytes.
    pub(crate) fn replace_last(&mut self, source: Arc<dyn PartSource>) {
        if let Some(last) = self.pieces.last_mut() {
            last.source = source;
        }
    }

    pub(crate) fn into_range(self, range: Range<usize>) -> Self {
        let mut part = Self::default();
        part.push(Arc::new(self), range);
        part
    }

    pub(crate) fn slice(&self) -> BlobSlice<'_> {
        BlobSlice::Parts(self, 0, self.len())
    }

    /// Returns the first failure of a read, which a decoder cannot tell from malformed bytes.
    pub(crate) fn read_error(&self) -> Option<&String> {
        self.error.get()
    }
}

impl<T: Into<Blob>> From<T> for Concatenation {
    fn from(bytes: T) -> Self {
        let blob = bytes.into();
        let range = 0..blob.len();
        let mut whole = Self::default();
        whole.push(Arc::new(blob), range);
        whole
    }
}

impl PartSource for Concatenation {
    fn read_part(&self, range: Range<usize>) -> io::Result<Bytes> {
        let piece = &self.pieces[self.pieces.partition_point(|piece| piece.end <= range.start)];
        let left = piece.end - range.start;
        let start = piece.range.end - left;

        let part = piece.source.read_part(start..start + left.min(range.len()));
        let mut part = part.inspect_err(|error| _ = self.error.set(error.to_string()))?;
        part.truncate(left);
        Ok(part)
    }

    fn is_stored(&self) -> bool {
        self.pieces.iter().any(|piece| piece.source.is_stored())
    }
}

/// A range of a blob, or any other bytes. Reading it may block.
#[derive(Clone, Copy, derive_more::Debug)]
pub enum BlobSlice<'a> {
    /// Bytes in one place in memory.
    #[debug("Contiguous({} bytes)", _0.len())]
    Contiguous(&'a [u8]),
    /// A source, and the start and the end of the range.
    #[debug("Parts({_1}..{_2})")]
    Parts(&'a dyn PartSource, usize, usize),
}

impl<'a> BlobSlice<'a> {
    pub(crate) fn len(self) -> usize {
        match self {
            Self::Contiguous(bytes) => bytes.len(),
            Self::Parts(_, start, end) => end - start,
        }
    }

    pub(crate) fn is_empty(self) -> bool {
        self.len() == 0
    }

    pub(crate) fn is_stored(self) -> bool {
        matches!(self, Self::Parts(source, ..) if source.is_stored())
    }

    /// Splits the bytes after `count` of them, or at their end.
    pub(crate) fn split_at(self, count: usize) -> (Self, Self) {
        let count = count.min(self.len());
        match self {
            Self::Contiguous(bytes) => (bytes[..count].into(), bytes[count..].into()),
            Self::Parts(blob, start, end) => {
                (Self::Parts(blob, start, start + count), Self::Parts(blob, start + count, end))
            }
        }
    }

    /// Returns a range, as far as there are bytes.
    pub(crate) fn range(self, range: Range<usize>) -> Self {
        self.split_at(range.end).0.split_at(range.start).1
    }

    /// Splits off bytes that follow their length (8 bytes, little-endian). `None` if they are cut off.
    pub(crate) fn split_section(self) -> io::Result<Option<(Self, Self)>> {
        let (length, rest) = self.split_at(size_of::<u64>());
        let length = length.to_cow()?.first_chunk().map(|bytes| u64::from_le_bytes(*bytes));
        let length = length.filter(|length| *length <= rest.len() as u64);
        Ok(length.map(|length| rest.split_at(length as usize)))
    }

    /// Returns all bytes at once.
    pub(crate) fn to_cow(self) -> io::Result<Cow<'a, [u8]>> {
        let mut reader = BlobReader::new(self);
        reader.peek(self.len())?;
        Ok(reader.window)
    }
}

impl<'a, T: AsRef<[u8]> + ?Sized> From<&'a T> for BlobSlice<'a> {
    fn from(bytes: &'a T) -> Self {
        Self::Contiguous(bytes.as_ref())
    }
}

impl<'a> From<&'a Blob> for BlobSlice<'a> {
    fn from(blob: &'a Blob) -> Self {
        if let Blob::Memory(rope) = blob
            && let Some(bytes) = rope.as_contiguous()
        {
            return bytes.into();
        }
        Self::Parts(blob, 0, blob.len())
    }
}

/// Reads a slice from its start. It holds one part in memory, or as many bytes as are requested at once.
pub(crate) struct BlobReader<'a> {
    window: Cow<'a, [u8]>,
    /// The number of bytes in `window` that are consumed.
    consumed: usize,
    /// The bytes after `window`.
    unread: BlobSlice<'a>,
}

impl<'a> BlobReader<'a> {
    pub(crate) fn new(slice: BlobSlice<'a>) -> Self {
        let (window, unread) = match slice {
            BlobSlice::Contiguous(bytes) => (bytes, BlobSlice::Contiguous(&[])),
            parts => (&[][..], parts),
        };
        Self { window: window.into(), consumed: 0, unread }
    }

    /// Returns the number of bytes that are left.
    #[inline]
    pub(crate) fn len(&self) -> usize {
        self.window.len() - self.consumed + self.unread.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns at least `count` of the next bytes, or all that are left.
    #[inline]
    pub(crate) fn peek(&mut self, count: usize) -> io::Result<&[u8]> {
        if self.window.len() - self.consumed < count && !self.unread.is_empty() {
            self.fill(count)?;
        }
        Ok(&self.window[self.consumed..])
    }

    /// Consumes bytes that [`Self::peek`] has returned.
    #[inline]
    pub(crate) fn consume(&mut self, count: usize) {
        self.consumed += count;
    }

    /// Consumes and returns the next `count` bytes. `None` if fewer are left.
    #[inline]
    pub(crate) fn take(&mut self, count: usize) -> io::Result<Option<&[u8]>> {
        if count > self.len() {
            return Ok(None);
        }
        self.peek(count)?;
        self.consumed += count;
        Ok(Some(&self.window[self.consumed - count..self.consumed]))
    }

    /// Reads a value whose length is not known. `parse` also returns the bytes after it. If it fails, it runs
    /// again with more bytes, and so must have changed nothing.
    pub(crate) fn parse<T, E>(
        &mut self,
        mut parse: impl FnMut(&[u8]) -> Result<(T, &[u8]), E>,
    ) -> io::Result<Result<T, E>> {
        let left = self.len();
        let mut wanted = 1;
        loop {
            let bytes = self.peek(wanted)?;
            match parse(bytes) {
                Ok((value, rest)) => {
                    let used = bytes.len() - rest.len();
                    self.consume(used);
                    return Ok(Ok(value));
                }
                Err(_) if bytes.len() < left => wanted = 2 * bytes.len(),
                Err(error) => return Ok(Err(error)),
            }
        }
    }

    #[cold]
    fn fill(&mut self, count: usize) -> io::Result<()> {
        let count = count.min(self.len());
        let window = self.window.to_mut();
        window.drain(..std::mem::take(&mut self.consumed));
        window.reserve(count - window.len());

        while let BlobSlice::Parts(blob, start, end) = &mut self.unread
            && window.len() < count
        {
            let mut part = blob.read_part(*start..*end)?;
            part.truncate(*end - *start);
            window.extend_from_slice(&part);
            *start += part.len();
        }
        Ok(())
    }
}

/// Bytes of a known length that are produced a part at a time.
#[derive(derive_more::Debug)]
#[debug("ByteStream of {len} bytes")]
pub struct ByteStream {
    /// The length of all parts.
    pub len: usize,
    /// The bytes.
    pub parts: BoxStream<'static, io::Result<Bytes>>,
}

impl ByteStream {
    pub(crate) fn chain(self, next: Self) -> Self {
        Self { len: self.len + next.len, parts: self.parts.chain(next.parts).boxed() }
    }

    /// Divides the parts that are longer than `size`.
    pub(crate) fn in_chunks(self, size: usize) -> BoxStream<'static, io::Result<Bytes>> {
        let divide = move |part: Bytes| {
            let starts = (0..part.len()).step_by(size);
            stream::iter(starts.map(move |at| Ok(part.slice(at..part.len().min(at + size)))))
        };
        self.parts.map_ok(divide).try_flatten().boxed()
    }

    #[cfg(test)]
    pub(crate) async fn concat(self) -> Bytes {
        let parts: Vec<Bytes> = self.parts.try_collect().await.unwrap();
        assert_eq!(parts.iter().map(Bytes::len).sum::<usize>(), self.len);
        parts.concat().into()
    }
}

impl From<Vec<u8>> for ByteStream {
    fn from(bytes: Vec<u8>) -> Self {
        Blob::from(Bytes::from(bytes)).stream(0)
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use futures::FutureExt;
    use proptest::{collection::vec, prelude::*};

    use super::*;

    struct SmallParts(Bytes, usize);

    impl StoredBytes for SmallParts {
        fn size(&self) -> usize {
            self.0.len()
        }

        fn hash(&self) -> [u8; 32] {
            blake3::hash(&self.0).into()
        }

        fn read(&self, offset: usize) -> io::Result<Bytes> {
            Ok(self.0.slice(offset..self.0.len().min((offset + 1).next_multiple_of(self.1))))
        }

        fn fetch(self: Arc<Self>, offset: usize) -> BoxFuture<'static, io::Result<Bytes>> {
            std::future::ready(self.read(offset)).boxed()
        }
    }

    /// Returns a blob that is read like a file with parts of this size.
    pub(crate) fn in_parts(bytes: &[u8], part_bytes: usize) -> Blob {
        Blob::Stored(Arc::new(SmallParts(Bytes::copy_from_slice(bytes), part_bytes)))
    }

    proptest! {
        #[test]
        fn parts_of_any_size_read_like_the_whole(
            whole in vec(any::<u8>(), 0..60),
            part_bytes in 1..20_usize,
            skipped in 0..60_usize,
            counts in vec(0..25_usize, 0..9),
        ) {
            let blob = in_parts(&whole, part_bytes);
            let skipped = skipped.min(whole.len());
            let (before, after) = BlobSlice::from(&blob).split_at(skipped);
            prop_assert_eq!(before.to_cow().unwrap(), &whole[..skipped]);

            let mut reader = BlobReader::new(after);
            let mut rest = &whole[skipped..];
            for count in counts {
                prop_assert_eq!(reader.take(count).unwrap(), rest.split_off(..count));
                prop_assert_eq!(reader.len(), rest.len());
            }

            let mut twice = Concatenation::default();
            for range in [skipped..whole.len(), 0..0, 0..skipped] {
                twice.push(Arc::new(blob.clone()), range);
            }
            let rotated = [&whole[skipped..], &whole[..skipped]].concat();
            let half = twice.into_range(whole.len() / 2..whole.len());
            prop_assert_eq!(half.slice().to_cow().unwrap(), &rotated[whole.len() / 2..]);

            let streamed = blob.clone().stream(skipped).concat().now_or_never().unwrap();
            prop_assert_eq!(streamed, &whole[skipped..]);
        }
    }
}
