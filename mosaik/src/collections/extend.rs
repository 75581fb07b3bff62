//! Bulk writes, split into batches if they are large.

use std::{
    fmt,
    pin::Pin,
    sync::{Mutex, PoisonError},
    task::{Context, Poll},
};

use bytes::{BufMut, BytesMut};
use futures::{FutureExt, future::BoxFuture};

use super::{
    error::Error,
    store::{CollectionKind, Port},
    version::Version,
};
use crate::{
    groups::MAX_COMMAND_BYTES,
    schema::{EncodeError, Sent, check_sent},
};

/// The size at which a write of `extend` or `remove_many` is full. The remaining elements go into
/// the next write.
const WRITE_BYTES: usize = 4 << 20;
/// An upper bound on the framing of a write: its field number and its length.
const FRAME_BYTES: usize = 64;

/// The future of an `extend` or `remove_many`; see [`Map::extend`](super::Map::extend).
///
/// The first write is submitted before the future is polled. Dropping the future discards the
/// responses and cancels the writes that have not been submitted.
#[must_use = "futures do nothing unless polled"]
pub struct Extending<T>(Mutex<BoxFuture<'static, Result<Version, Error<Vec<T>>>>>);

/// The encoded command of one write, and the number of elements in it.
struct ExtendBatch {
    command: BytesMut,
    elements: usize,
}

/// Submits the elements as commands with the opcode `op`.
pub(super) fn extend<K: CollectionKind, T, I>(
    port: &Port<K>,
    op: u8,
    elements: I,
    encode: impl Fn(&mut BytesMut, &T) -> Result<(), EncodeError>,
) -> Extending<T>
where
    T: Sent + Send + Sync,
    I: IntoIterator<Item = T>,
{
    extend_with(port, |out| out.put_u8(op), elements, encode)
}

/// Submits the elements as commands whose prefix is written by `begin`.
pub(super) fn extend_with<K: CollectionKind, T, I>(
    port: &Port<K>,
    begin: impl Fn(&mut BytesMut),
    elements: I,
    encode: impl Fn(&mut BytesMut, &T) -> Result<(), EncodeError>,
) -> Extending<T>
where
    T: Sent + Send + Sync,
    I: IntoIterator<Item = T>,
{
    let elements: Vec<T> = elements.into_iter().collect();
    let future = match port.store().within_zone(|| parts(begin, &elements, encode)) {
        Ok(parts) => all(port, parts, elements),
        Err(error) => async move { Err(Error::Encoding(elements, error)) }.boxed(),
    };
    Extending(Mutex::new(future))
}

fn parts<T: Sent>(
    begin: impl Fn(&mut BytesMut),
    elements: &[T],
    encode: impl Fn(&mut BytesMut, &T) -> Result<(), EncodeError>,
) -> Result<Vec<ExtendBatch>, EncodeError> {
    let mut parts: Vec<ExtendBatch> = Vec::new();
    for element in elements {
        let is_full = |part: &ExtendBatch| part.command.len() >= WRITE_BYTES;
        if parts.last().is_none_or(is_full) {
            let mut command = BytesMut::new();
            begin(&mut command);
            parts.push(ExtendBatch { command, elements: 0 });
        }
        let Some(part) = parts.last_mut() else { continue };
        let before = part.command.len();
        check_sent(element)?;
        encode(&mut part.command, element)?;
        if part.elements > 0 && part.command.len() > MAX_COMMAND_BYTES - FRAME_BYTES {
            // This large element overflows the batch, but may fit into a batch of its own.
            let mut command = BytesMut::new();
            begin(&mut command);
            command.unsplit(part.command.split_off(before));
            parts.push(ExtendBatch { command, elements: 1 });
        } else {
            part.elements += 1;
        }
    }
    Ok(parts)
}

fn all<K: CollectionKind, T: Send + Sync + 'static>(
    port: &Port<K>,
    parts: Vec<ExtendBatch>,
    mut elements: Vec<T>,
) -> BoxFuture<'static, Result<Version, Error<Vec<T>>>> {
    let send = |port: &Port<K>, part: ExtendBatch| {
        let command = port.encode(|out| {
            out.extend_from_slice(&part.command);
            Ok(())
        });
        port.write((), command)
    };
    let mut parts = parts.into_iter();
    let Some(first) = parts.next() else {
        let version = port.version();
        return async move { Ok(version) }.boxed();
    };
    let mut count = first.elements;
    let mut writing = send(port, first);
    let port = port.clone();
    async move {
        loop {
            match writing.await {
                Ok(_) if parts.len() > 0 => drop(elements.drain(..count)),
                Ok(version) => return Ok(version),
                Err(error) => return Err(error.map(|()| elements)),
            }
            let Some(next) = parts.next() else { return Err(Error::NetworkDown) };
            count = next.elements;
            writing = send(&port, next);
        }
    }
    .boxed()
}

impl<T> Future for Extending<T> {
    type Output = Result<Version, Error<Vec<T>>>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        // Polling has exclusive access, so the mutex is never locked.
        let future = self.get_mut().0.get_mut().unwrap_or_else(PoisonError::into_inner);
        future.as_mut().poll(cx)
    }
}

impl<T> fmt::Debug for Extending<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Extending").finish_non_exhaustive()
    }
}
