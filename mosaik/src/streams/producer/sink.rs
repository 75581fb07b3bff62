//! A producer as a sink: items are gathered, and flushed.

use std::{
    pin::Pin,
    task::{Context, Poll, ready},
};

use futures::Sink;

use super::{
    Producer, SendError,
    core::{CapacityCheck, FramePushError, PushMode},
};

/// The first flushes of a handle leave nothing to the background task, so a program that sends a few
/// items finds them in its statistics at once.
const EXACT_FLUSHES: u8 = 128;

impl<D> Sink<D> for Producer<D> {
    type Error = SendError<D>;

    fn poll_ready(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        if self.closed {
            return Poll::Ready(Err(SendError::Closed(None)));
        }
        ready!(self.poll_parked(cx))?;
        let this = &mut *self;
        this.handle.core.poll_ready(&mut this.key, cx).map_err(|_| SendError::Closed(None))
    }

    fn start_send(mut self: Pin<&mut Self>, item: D) -> Result<(), Self::Error> {
        if self.closed {
            return Err(SendError::Closed(Some(item)));
        }

        let core = &self.handle.core;
        let sent = self.with_encoded(&item, |frame| {
            core.push(frame, CapacityCheck::Nobody, PushMode::Gather)
                .map_err(|rejected| (rejected, frame.split()))
        });
        match sent {
            Ok(Ok(())) => Ok(()),
            Ok(Err((FramePushError::Closed, _))) => Err(SendError::Closed(Some(item))),
            // The producer went offline after `poll_ready`: send the item when it is back.
            Ok(Err((FramePushError::Offline | FramePushError::Full, frame))) => {
                self.parked = Some(frame);
                Ok(())
            }
            Err(unfit) => Err(unfit.with(item)),
        }
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        ready!(self.poll_parked(cx))?;

        // `SinkExt::send` flushes each item, and would otherwise switch tasks for each.
        if self.flushes >= EXACT_FLUSHES && self.handle.core.flush_is_nearly_written() {
            return Poll::Ready(Ok(()));
        }

        let written = ready!(self.poll_written(cx));
        self.flushes = self.flushes.saturating_add(1);
        Poll::Ready(written)
    }

    fn poll_close(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        ready!(self.poll_parked(cx))?;
        ready!(self.poll_written(cx))?;
        self.closed = true;
        Poll::Ready(Ok(()))
    }
}

impl<D> Producer<D> {
    /// Waits until this handle's items are handed to the transport.
    fn poll_written(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), SendError<D>>> {
        if std::mem::take(self.sent.get_mut()) {
            // The target of a cancelled flush does not cover the newer items.
            self.flushing = None;
        }

        let written = ready!(self.handle.core.poll_written(&mut self.flushing, &mut self.key, cx));
        Poll::Ready(if written { Ok(()) } else { Err(SendError::Closed(None)) })
    }

    /// Passes on what the sink took before the producer went offline.
    fn poll_parked(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), SendError<D>>> {
        while let Some(frame) = &mut self.parked {
            match self.handle.core.push(frame, CapacityCheck::Nobody, PushMode::Gather) {
                Ok(()) => {
                    self.parked = None;
                    self.flushing = None;
                }
                Err(FramePushError::Closed) => return Poll::Ready(Err(SendError::Closed(None))),
                Err(FramePushError::Offline | FramePushError::Full) => {
                    if ready!(self.handle.core.poll_ready(&mut self.key, cx)).is_err() {
                        return Poll::Ready(Err(SendError::Closed(None)));
                    }
                }
            }
        }
        Poll::Ready(Ok(()))
    }
}
