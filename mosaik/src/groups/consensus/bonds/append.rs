//! Append streams: long-lived streams on the log lane, one for each bond and direction.
//!
//! The opener waits for one empty frame, which confirms that the stream is accepted; all later
//! frames are Raft's. Raft's tasks write and read them directly, without a task in between.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::Bytes;
use futures::{Sink, Stream};
use tokio::time::timeout;

use super::{ServedNode, bond::BondState, traffic::Traffic};
use crate::{
    groups::{consensus::raft::WireError, types::ids::MemberId},
    transport::{
        CloseReason, MessageError, MessageReader, MessageWriter, OpenError, RecvStream, SendStream,
        StreamError,
    },
};

/// The largest append request or response; a larger one ends the stream.
pub(super) const APPEND_LIMIT: usize = 32 * 1024 * 1024;
/// The number of buffered bytes at which the sink flushes by itself.
const GATHERED_BYTES: usize = 64 * 1024;

/// The sending half of an append stream, for requests or responses. A flush hands all frames to the
/// connection and does not wait for delivery. Closing the sink finishes the stream; dropping it
/// aborts the stream.
#[derive(Debug)]
pub(crate) struct AppendSink {
    writer: MessageWriter,
    traffic: Arc<Traffic>,
}

impl AppendSink {
    pub(super) fn new(stream: SendStream, traffic: Arc<Traffic>) -> Self {
        Self { writer: MessageWriter::new(stream), traffic }
    }

    fn push(&mut self, message: Bytes) -> Result<(), WireError> {
        if message.len() > APPEND_LIMIT {
            return Err(WireError::Broken("an append is too large".into()));
        }
        self.traffic.sent.add(message.len());
        self.writer.push(message).map_err(lost)
    }
}

impl Sink<Bytes> for AppendSink {
    type Error = WireError;

    fn poll_ready(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Result<(), WireError>> {
        if self.writer.queued_bytes() < GATHERED_BYTES {
            Poll::Ready(Ok(()))
        } else {
            self.writer.poll_flush(cx).map_err(lost)
        }
    }

    fn start_send(mut self: Pin<&mut Self>, message: Bytes) -> Result<(), WireError> {
        self.push(message)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Result<(), WireError>> {
        self.writer.poll_flush(cx).map_err(lost)
    }

    fn poll_close(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Result<(), WireError>> {
        ready!(self.writer.poll_flush(cx).map_err(lost))?;
        self.writer.finish();
        Poll::Ready(Ok(()))
    }
}

/// The receiving half of an append stream. It ends when the peer has closed its sink.
#[derive(Debug)]
pub(crate) struct AppendSource {
    reader: MessageReader,
    traffic: Arc<Traffic>,
}

impl AppendSource {
    pub(super) fn new(stream: RecvStream, traffic: Arc<Traffic>) -> Self {
        Self { reader: MessageReader::new(stream, APPEND_LIMIT), traffic }
    }
}

impl Stream for AppendSource {
    type Item = Result<Bytes, WireError>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let frame = ready!(self.reader.poll_next_bytes(cx));
        match &frame {
            Ok(Some(message)) => self.traffic.received.add(message.len()),
            Err(error) if error.is_violation() => self.reader.stop(CloseReason::ProtocolViolation),
            Ok(None) | Err(_) => {}
        }

        // The log keeps slices of an append; without a copy they would retain whole packets.
        let copied = frame.map(|frame| frame.map(|frame| Bytes::copy_from_slice(&frame)));
        Poll::Ready(copied.map_err(lost).transpose())
    }
}

/// Opens an append stream to a member, and waits until the member accepts it.
pub(super) async fn open(
    state: Arc<BondState>,
    limit: Duration,
) -> Result<(AppendSink, AppendSource), WireError> {
    let opening = async {
        let opened = state.link.open_log(state.their_log_slot).await;
        let (send, recv) = opened.map_err(|error| match error {
            OpenError::Lost(_) => WireError::Unreachable(error.to_string()),
            error => WireError::Broken(error.to_string()),
        })?;

        let traffic = &state.traffic;
        let sink = AppendSink::new(send, traffic.clone());
        let mut source = AppendSource::new(recv, traffic.clone());

        match source.reader.next_bytes().await {
            Ok(Some(taken)) if taken.is_empty() => Ok((sink, source)),
            Ok(_) => Err(WireError::Unreachable("the member has not taken a stream".into())),
            Err(error) => Err(WireError::Unreachable(error.to_string())),
        }
    };

    timeout(limit, opening).await.unwrap_or(Err(WireError::Timeout))
}

/// Serves an append stream that a member has opened, until it ends.
pub(super) async fn serve(
    served: Option<Arc<ServedNode>>,
    from: MemberId,
    traffic: Arc<Traffic>,
    send: SendStream,
    recv: RecvStream,
) {
    let mut sink = AppendSink::new(send, traffic.clone());
    let mut source = AppendSource::new(recv, traffic);

    let Some(served) = served else {
        sink.writer.reset(CloseReason::GroupRefused);
        return source.reader.stop(CloseReason::GroupRefused);
    };

    if sink.push(Bytes::new()).is_ok()
        && sink.writer.flush().await.is_ok()
        && let Err(error) =
            Box::pin(served.serve_append(from, Box::pin(source), Box::pin(sink))).await
    {
        tracing::debug!(%error, "an append stream has failed");
    }
}

fn lost(error: MessageError) -> WireError {
    match error {
        // The connection is lost, not just this stream.
        MessageError::Stream(StreamError::Lost(_)) => WireError::Unreachable(error.to_string()),
        error => WireError::Broken(error.to_string()),
    }
}
