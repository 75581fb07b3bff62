//! Streams that carry one call after the other.
//!
//! A stream for each call costs a task at the handler, and packets for its end. A kept stream waits for
//! the next call once both sides have concluded theirs. Only the caller's side ever ends an idle one, so
//! no call is sent on a stream that is about to end. An idle stream does not keep its link in use.

use std::sync::Arc;

use bytes::Bytes;
use futures::FutureExt;

use super::{
    Exchange, Link, StreamKind,
    error::OpenError,
    lane::LaneConnection,
    message::MessageReader,
    slots::{CONTROL_SLOT, write_header},
    stream::{RecvStream, SendStream},
};
use crate::util::sync::Mutex;

/// A kept stream between two calls.
#[derive(Debug)]
pub(super) struct IdleStream {
    pub(super) send: SendStream,
    pub(super) reader: MessageReader,
}

impl IdleStream {
    fn new((send, recv): (SendStream, RecvStream)) -> Self {
        Self { send, reader: MessageReader::new(recv, 0) }
    }

    /// At the caller: returns false if the stream has ended, or has bytes that no call has asked for.
    fn is_usable(&mut self) -> bool {
        self.reader.has_more().now_or_never().is_none()
    }
}

/// Holds streams between their calls. Clones share them.
#[derive(Clone, Debug, Default)]
pub(super) struct IdleStreams(Arc<Mutex<Vec<IdleStream>>>);

impl IdleStreams {
    pub(super) fn keep(&self, mut stream: IdleStream) {
        stream.send.release();
        self.0.lock().push(stream);
    }

    fn take(&self) -> Option<IdleStream> {
        self.0.lock().pop()
    }
}

impl Link {
    /// Like [`Link::open_exchange`] for a call. It uses a kept stream, unless all are busy.
    pub(crate) async fn open_kept_exchange(&self) -> Result<Exchange, OpenError> {
        // The other half of the quota is for streams whose end the peer has not seen yet.
        let kind = StreamKind::KeptCalls;
        let quota = self.0.shares.of(kind);
        let may_keep = quota.available_permits() > kind.share() / 2;
        let Some(permit) = may_keep.then(|| quota.clone().try_acquire_owned().ok()).flatten()
        else {
            return self.open_exchange(StreamKind::Call).await;
        };

        let tcp_lane = self.tcp_log_lane();
        let mut stream = loop {
            let Some(mut idle) = self.0.idle_streams.take() else {
                break Box::pin(self.open_in_time(self.open_kept(tcp_lane))).await?;
            };
            if idle.is_usable() && idle.send.is_tcp() == tcp_lane.is_some() {
                break idle;
            }
        };

        stream.send = stream.send.holding(self.hold_with(Some(permit)));
        Ok(Exchange::kept(self.clone(), stream, self.0.idle_streams.clone()))
    }

    async fn open_kept(&self, tcp_lane: Option<LaneConnection>) -> Result<IdleStream, OpenError> {
        let mut stream = IdleStream::new(match &tcp_lane {
            Some(lane) => lane.open_bi().await?,
            None => self.0.connection.open_bi().await?,
        });
        if tcp_lane.is_some() {
            write_header(&mut stream.send, CONTROL_SLOT).await?;
        }

        let kind = Bytes::from_static(&[StreamKind::KeptCalls as u8]);
        stream.send.write_all_chunks(&mut [kind]).await?;
        Ok(stream)
    }

    /// Passes each call of a kept stream to `serve`, until the stream ends or a call is not concluded.
    pub(crate) async fn serve_kept<F: Future<Output = ()>>(
        &self,
        streams: (SendStream, RecvStream),
        serve: impl Fn(Exchange) -> F,
    ) {
        let idle = IdleStreams::default();
        idle.keep(IdleStream::new(streams));

        while let Some(mut stream) = idle.take()
            && stream.reader.has_more().await
        {
            stream.send = stream.send.holding(self.hold());
            serve(Exchange::kept(self.clone(), stream, idle.clone())).await;
        }
    }
}
