//! Many elements in one write, or in a few.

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
    store::{Kind, Port},
    version::Version,
};
use crate::{
    groups::MAX_COMMAND_BYTES,
    schema::{EncodeError, Sent, check_sent},
};

/// A write is ended once it has so many bytes.
const WRITE_BYTES: usize = 4 << 20;
/// More than what is put around a write: the numbers of its field and of its bytes.
const FRAME_BYTES: usize = 64;

/// The future of an `extend` or `remove_many`; see [`Map::extend`](super::Map::extend).
///
/// The first write is handed over before it is polled. Dropping it gives up on the answers, and on
/// writes that were not handed over.
#[must_use = "futures do nothing unless polled"]
pub struct Extending<T>(Mutex<BoxFuture<'static, Result<Version, Error<Vec<T>>>>>);

/// Elements that go together: encoded, and how many.
struct Part {
    command: BytesMut,
    elements: usize,
}

/// Hands elements over as commands of this operation.
pub(super) fn extend<K: Kind, T, I>(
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

/// Hands elements over as commands that begin so.
pub(super) fn extend_with<K: Kind, T, I>(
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
) -> Result<Vec<Part>, EncodeError> {
    let mut parts: Vec<Part> = Vec::new();
    for element in elements {
        let is_full = |part: &Part| part.command.len() >= WRITE_BYTES;
        if parts.last().is_none_or(is_full) {
            let mut command = BytesMut::new();
            begin(&mut command);
            parts.push(Part { command, elements: 0 });
        }
        let Some(part) = parts.last_mut() else { continue };
        let before = part.command.len();
        check_sent(element)?;
        encode(&mut part.command, element)?;
        if part.elements > 0 && part.command.len() > MAX_COMMAND_BYTES - FRAME_BYTES {
            // It is large itself, and may be too large only together with those before it.
            let mut command = BytesMut::new();
            begin(&mut command);
            command.unsplit(part.command.split_off(before));
            parts.push(Part { command, elements: 1 });
        } else {
            part.elements += 1;
        }
    }
    Ok(parts)
}

fn all<K: Kind, T: Send + Sync + 'static>(
    port: &Port<K>,
    parts: Vec<Part>,
    mut elements: Vec<T>,
) -> BoxFuture<'static, Result<Version, Error<Vec<T>>>> {
    let send = |port: &Port<K>, part: Part| {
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
        // Nobody can poll it by a shared reference: the lock is never taken.
        let future = self.get_mut().0.get_mut().unwrap_or_else(PoisonError::into_inner);
        future.as_mut().poll(cx)
    }
}

impl<T> fmt::Debug for Extending<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Extending").finish_non_exhaustive()
    }
}
