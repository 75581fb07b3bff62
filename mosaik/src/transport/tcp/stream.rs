//! The streams of QMux in the transport's own terms.

use std::{
    future::poll_fn,
    pin::pin,
    sync::Arc,
    task::{Context, Poll, Wake, Waker, ready},
};

use bytes::Bytes;
use futures::FutureExt;
use qmux::Error;
use tokio::{sync::oneshot, task::coop::unconstrained};
use web_transport_trait::{RecvStream, SendStream};

use super::{
    TcpConnection,
    connection::{AcceptedStream, reason_of, reason_of_code},
};
use crate::transport::{close::CloseReason, error::StreamError};

/// The most bytes that a stream takes beyond what qmux does.
const BLOCKED_BYTES: usize = 256 * 1024;

/// A write of qmux loses its waker when it is dropped. So a task completes the one that blocks, and the
/// next waits for that task.
#[derive(derive_more::Debug)]
#[debug("TcpSendStream")]
pub(in crate::transport) struct TcpSendStream {
    state: SendState,
    connection: TcpConnection,
}

enum SendState {
    Ready(qmux::SendStream),
    /// A task has the stream, and returns it after its write, or when `cancel` is dropped.
    Blocked {
        returned: oneshot::Receiver<Result<qmux::SendStream, Error>>,
        cancel: oneshot::Sender<()>,
    },
    Ended(StreamError),
}

impl TcpSendStream {
    pub(super) fn new(stream: qmux::SendStream, connection: TcpConnection) -> Self {
        Self { state: SendState::Ready(stream), connection }
    }

    pub(in crate::transport) fn poll_write_chunks(
        &mut self,
        cx: &mut Context<'_>,
        bufs: &mut &mut [Bytes],
    ) -> Poll<Result<usize, StreamError>> {
        let mut stream = ready!(self.poll_take(cx))?;

        let mut written = 0;
        while let Some(chunk) = bufs.first_mut() {
            let before = chunk.len();
            let write = unconstrained(stream.write_buf(chunk)).now_or_never();
            written += before - chunk.len();

            match write {
                Some(Ok(_)) => _ = bufs.split_off_first_mut(),
                Some(Err(error)) => return Poll::Ready(Err(self.fail(error))),
                None => {
                    let blocked = take_front(bufs, BLOCKED_BYTES);
                    written += blocked.iter().map(Bytes::len).sum::<usize>();
                    self.write_in_task(stream, blocked);
                    return Poll::Ready(Ok(written));
                }
            }
        }

        self.state = SendState::Ready(stream);
        Poll::Ready(Ok(written))
    }

    /// Takes the stream once no task writes to it.
    fn poll_take(&mut self, cx: &mut Context<'_>) -> Poll<Result<qmux::SendStream, StreamError>> {
        if let SendState::Blocked { returned, .. } = &mut self.state {
            let returned = ready!(pin!(unconstrained(returned)).poll(cx));
            return Poll::Ready(returned.unwrap_or(Err(Error::Closed)).map_err(|e| self.fail(e)));
        }

        Poll::Ready(match self.take_state() {
            SendState::Ready(stream) => Ok(stream),
            SendState::Ended(error) => {
                self.state = SendState::Ended(error.clone());
                Err(error)
            }
            SendState::Blocked { .. } => Err(StreamError::Closed),
        })
    }

    fn take_state(&mut self) -> SendState {
        std::mem::replace(&mut self.state, SendState::Ended(StreamError::Closed))
    }

    fn fail(&mut self, error: Error) -> StreamError {
        let error = stream_error(error, &self.connection);
        self.state = SendState::Ended(error.clone());
        error
    }

    fn write_in_task(&mut self, mut stream: qmux::SendStream, chunks: Vec<Bytes>) {
        let (give_back, returned) = oneshot::channel();
        let (cancel, cancelled) = oneshot::channel::<()>();
        self.state = SendState::Blocked { returned, cancel };

        self.connection.tasks().spawn("transport.write", async move {
            let written = tokio::select! {
                written = write_all(&mut stream, chunks) => written,
                _ = cancelled => Ok(()),
            };
            // Its owner has gone only if the node has.
            let _ = give_back.send(written.map(|()| stream));
        });
    }

    pub(in crate::transport) fn finish(&mut self) {
        self.end(None);
    }

    pub(in crate::transport) fn reset(&mut self, reason: CloseReason) {
        self.end(Some(reason));
    }

    fn end(&mut self, reset: Option<CloseReason>) {
        let end = move |mut stream: qmux::SendStream| match reset {
            Some(reason) => stream.reset(reason.code()),
            // An error says only that the stream is closed already.
            None => drop(stream.finish()),
        };

        match self.take_state() {
            SendState::Ready(stream) => end(stream),
            SendState::Blocked { returned, cancel } => {
                let kept = reset.is_none().then(|| (cancel, self.connection.clone()));
                self.connection.tasks().spawn("transport.write", async move {
                    if let Ok(Ok(stream)) = returned.await {
                        end(stream);
                    }
                    drop(kept);
                });
            }
            SendState::Ended(_) => {}
        }
    }
}

/// Splits up to `limit` bytes off the front of `bufs`.
fn take_front(bufs: &mut &mut [Bytes], mut limit: usize) -> Vec<Bytes> {
    let mut front = Vec::new();
    while limit > 0
        && let Some(chunk) = bufs.first_mut()
    {
        let part = chunk.split_to(chunk.len().min(limit));
        limit -= part.len();
        front.push(part);
        if chunk.is_empty() {
            bufs.split_off_first_mut();
        }
    }
    front
}

/// Writes all chunks, and has no write pending while the stream lacks credit.
///
/// A write of qmux takes one of the lane's eight queue slots, and keeps it while it waits for credit. Eight
/// streams that are not read would so stop all others. Dropping the write frees the slot, and loses no bytes.
async fn write_all(stream: &mut qmux::SendStream, chunks: Vec<Bytes>) -> Result<(), Error> {
    for mut chunk in chunks {
        while unless_out_of_credit(stream.write_buf(&mut chunk)).await.transpose()?.is_none() {
            // The stream still has this task's waker, for new credit and for the peer's stop.
            futures::pending!();
        }
    }
    Ok(())
}

/// Runs a write, and drops it with `None` once it waits for credit.
///
/// Qmux does not say what a write waits for, but its wakers show it: the queue keeps only the latest, and
/// the credit keeps all until it grows. If the write gets a slot between the two polls, the queue has woken
/// the first waker, so the task runs again.
async fn unless_out_of_credit<T>(write: impl Future<Output = T>) -> Option<T> {
    let mut write = pin!(unconstrained(write));
    poll_fn(|cx| {
        let first = Arc::new(CountedWaker(cx.waker().clone()));
        let mut polled = write.as_mut().poll(&mut Context::from_waker(&first.clone().into()));
        if polled.is_pending() {
            polled = write.as_mut().poll(cx);
        }

        match polled {
            Poll::Pending if Arc::strong_count(&first) > 1 => Poll::Ready(None),
            polled => polled.map(Some),
        }
    })
    .await
}

/// A waker whose clones are counted by its `Arc`.
struct CountedWaker(Waker);

impl Wake for CountedWaker {
    fn wake(self: Arc<Self>) {
        self.0.wake_by_ref();
    }
}

#[derive(derive_more::Debug)]
#[debug("TcpRecvStream")]
pub(in crate::transport) struct TcpRecvStream {
    stream: qmux::RecvStream,
    connection: TcpConnection,
    _accepted: Option<AcceptedStream>,
}

impl TcpRecvStream {
    pub(super) fn new(
        stream: qmux::RecvStream,
        connection: TcpConnection,
        accepted: Option<AcceptedStream>,
    ) -> Self {
        Self { stream, connection, _accepted: accepted }
    }

    pub(in crate::transport) fn poll_read_chunks(
        &mut self,
        cx: &mut Context<'_>,
        bufs: &mut [Bytes],
    ) -> Poll<Result<Option<usize>, StreamError>> {
        for (count, buf) in bufs.iter_mut().enumerate() {
            // The future registers the waker with the stream's channels, not with itself.
            match pin!(unconstrained(self.stream.read_chunk(usize::MAX))).poll(cx) {
                Poll::Ready(Ok(Some(chunk))) => *buf = chunk,
                // The stream repeats its end or its error at the next read.
                _ if count > 0 => return Poll::Ready(Ok(Some(count))),
                Poll::Ready(Ok(None)) => return Poll::Ready(Ok(None)),
                Poll::Ready(Err(error)) => {
                    return Poll::Ready(Err(stream_error(error, &self.connection)));
                }
                Poll::Pending => return Poll::Pending,
            }
        }
        Poll::Ready(Ok(Some(bufs.len())))
    }

    pub(in crate::transport) fn stop(&mut self, reason: CloseReason) {
        self.stream.stop(reason.code());
    }
}

fn stream_error(error: Error, connection: &TcpConnection) -> StreamError {
    match error {
        Error::StreamReset(code) => StreamError::Reset(reason_of_code(code.into_inner())),
        Error::StreamStop(code) => StreamError::Stopped(reason_of_code(code.into_inner())),
        Error::StreamClosed => StreamError::Closed,
        error => StreamError::Lost(connection.close_reason().unwrap_or_else(|| reason_of(error))),
    }
}
