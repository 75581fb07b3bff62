//! Bulk writes, split into batches if they are large.

use std::vec::IntoIter;

use bytes::{BufMut, BytesMut};

use crate::{
    collections::{
        store::{
            CollectionKind, Port,
            writing::{Writing, with_value},
        },
        types::{error::Error, value::Value, version::Version},
    },
    groups::MAX_COMMAND_BYTES,
    schema::{EncodeError, Sent, check_sent},
};

/// The size at which a write of `extend` or `remove_many` is full. The remaining elements go into
/// the next write.
const WRITE_BYTES: usize = 4 << 20;
/// An upper bound on the framing of a write: its field number and its length.
const FRAME_BYTES: usize = 64;

/// The future of an `extend` or `remove_many`; see [`Map::extend`](crate::collections::Map::extend).
///
/// The first write is submitted before the future is polled. Dropping the future discards the
/// responses and cancels the writes that have not been submitted.
pub type Extending<T> = Writing<Version, Vec<T>>;

/// The encoded command of one write, and the number of elements in it.
struct ExtendBatch {
    command: BytesMut,
    elements: usize,
}

/// Submits the elements as commands with the opcode `op`.
pub(crate) fn extend<K: CollectionKind, T, I>(
    port: &Port<K>,
    op: u8,
    elements: I,
    encode: impl Fn(&mut BytesMut, &T) -> Result<(), EncodeError>,
) -> Extending<T>
where
    T: Value,
    I: IntoIterator<Item = T>,
{
    extend_with(port, |out| out.put_u8(op), elements, encode)
}

/// Submits the elements as commands whose prefix is written by `begin`.
pub(crate) fn extend_with<K: CollectionKind, T, I>(
    port: &Port<K>,
    begin: impl Fn(&mut BytesMut),
    elements: I,
    encode: impl Fn(&mut BytesMut, &T) -> Result<(), EncodeError>,
) -> Extending<T>
where
    T: Value,
    I: IntoIterator<Item = T>,
{
    let elements: Vec<T> = elements.into_iter().collect();
    let mut rest = match port.store().within_zone(|| parts(begin, &elements, encode)) {
        Ok(parts) => parts.into_iter(),
        Err(error) => return Writing::ready(Err(Error::Encoding(elements, error))),
    };

    let Some(first) = rest.next() else { return Writing::ready(Ok(port.version())) };
    let (count, write) = first.submit(port);
    Extension { port: port.clone(), elements, count, write, rest }.wait()
}

fn parts<T: Sent>(
    begin: impl Fn(&mut BytesMut),
    elements: &[T],
    encode: impl Fn(&mut BytesMut, &T) -> Result<(), EncodeError>,
) -> Result<Vec<ExtendBatch>, EncodeError> {
    let mut parts: Vec<ExtendBatch> = Vec::new();
    for element in elements {
        if parts.last().is_none_or(ExtendBatch::is_full) {
            let mut command = BytesMut::new();
            begin(&mut command);
            parts.push(ExtendBatch { command, elements: 0 });
        }

        let Some(part) = parts.last_mut() else { continue };
        let before = part.command.len();
        check_sent(element)?;
        encode(&mut part.command, element)?;

        // A large element that overflows the batch may fit into a batch of its own.
        if let Some(overflow) = part.end_element(before) {
            let mut command = BytesMut::new();
            begin(&mut command);
            command.unsplit(overflow);
            parts.push(ExtendBatch { command, elements: 1 });
        }
    }
    Ok(parts)
}

impl ExtendBatch {
    fn is_full(&self) -> bool {
        self.command.len() >= WRITE_BYTES
    }

    /// Counts the element that was appended at `start`, or splits it off if it overflows the batch.
    fn end_element(&mut self, start: usize) -> Option<BytesMut> {
        if self.elements > 0 && self.command.len() > MAX_COMMAND_BYTES - FRAME_BYTES {
            return Some(self.command.split_off(start));
        }
        self.elements += 1;
        None
    }

    /// Returns the number of elements and their write.
    fn submit<K: CollectionKind>(self, port: &Port<K>) -> (usize, Writing<Version, ()>) {
        (self.elements, port.write_encoded(&self.command))
    }
}

/// An `extend` in progress.
struct Extension<K: CollectionKind, T> {
    port: Port<K>,
    /// The elements that are not written yet. The first `count` are in `write`.
    elements: Vec<T>,
    count: usize,
    write: Writing<Version, ()>,
    rest: IntoIter<ExtendBatch>,
}

impl<K: CollectionKind, T: Value> Extension<K, T> {
    fn wait(mut self) -> Extending<T> {
        Writing::new(async move {
            loop {
                let outcome = (&mut self.write).await;
                if let Err(Error::Timeout(())) = outcome {
                    return (Err(Error::Timeout(self.elements.clone())), Some(self.wait()));
                }

                let is_written = matches!(outcome, Ok(_) | Err(Error::Lagging(_)));
                let next = if is_written { self.rest.next() } else { None };
                let Some(next) = next else {
                    return (outcome.map_err(|error| with_value(error, self.elements)), None);
                };

                self.elements.drain(..self.count);
                (self.count, self.write) = next.submit(&self.port);
            }
        })
    }
}
