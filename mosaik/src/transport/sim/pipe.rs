//! One direction of a simulated stream: ordered, windowed, delayed.

use std::{
    collections::VecDeque,
    future::Future,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, Waker},
};

use bytes::Bytes;
use tokio::time::{Instant, Sleep, sleep_until};

use super::connection::ConnectionEnd;
use crate::{
    transport::{close::CloseReason, error::StreamError},
    util::sync::Mutex,
};

/// Bytes that a stream holds unread before its writer waits.
const WINDOW: usize = 896 * 1024;

#[derive(Debug, Default)]
pub(super) struct Pipe(Mutex<PipeState>);

#[derive(Debug, Default)]
struct PipeState {
    /// Chunks in flight, with their arrival times.
    chunks: VecDeque<(Instant, Bytes)>,
    unread: usize,
    /// The end of the stream: `None` inside is a finish, a reason is a reset.
    end: Option<(Instant, Option<CloseReason>)>,
    stopped: Option<(Instant, CloseReason)>,
    reader: Option<Waker>,
    writer: Option<Waker>,
}

impl PipeState {
    /// A stream keeps its order: nothing arrives before what was sent before it.
    fn in_order(&self, at: Instant) -> Instant {
        self.chunks.back().map_or(at, |(last, _)| at.max(*last))
    }
}

impl Pipe {
    /// Wakes the reader and the writer after a change of state.
    pub(super) fn wake_all(&self) {
        let mut state = self.0.lock();
        let wakers = [state.reader.take(), state.writer.take()];
        drop(state);
        wakers.into_iter().flatten().for_each(Waker::wake);
    }

    /// Drops data due after `limit`.
    pub(super) fn lose_after(&self, limit: Instant) {
        let mut state = self.0.lock();
        let kept = state.chunks.partition_point(|(at, _)| *at <= limit);
        state.chunks.truncate(kept);
        state.end.take_if(|(at, _)| *at > limit);
    }

    /// Delays data due at or after `since` until at least `again`.
    pub(super) fn delay(&self, since: Instant, again: Instant) {
        let mut state = self.0.lock();
        for (at, _) in state.chunks.iter_mut().filter(|(at, _)| *at >= since) {
            *at = again.max(*at);
        }
        if let Some((at, _)) = state.end.as_mut().filter(|(at, _)| *at >= since) {
            *at = again.max(*at);
        }
        drop(state);
        self.wake_all();
    }

    /// As [`Pipe::delay`], for the reader's stop signal, which travels the other way.
    pub(super) fn delay_stop(&self, since: Instant, again: Instant) {
        if let Some((at, _)) = self.0.lock().stopped.as_mut().filter(|(at, _)| *at >= since) {
            *at = again.max(*at);
        }
        self.wake_all();
    }
}

#[derive(Debug)]
pub(in crate::transport) struct SimSendStream {
    pipe: Arc<Pipe>,
    end: ConnectionEnd,
    timer: ArrivalTimer,
}

impl SimSendStream {
    pub(super) fn new(pipe: Arc<Pipe>, end: ConnectionEnd) -> Self {
        Self { pipe, end, timer: ArrivalTimer::default() }
    }

    pub(in crate::transport) fn poll_write_chunks(
        &mut self,
        cx: &mut Context<'_>,
        bufs: &mut &mut [Bytes],
    ) -> Poll<Result<usize, StreamError>> {
        if let Some(reason) = self.end.closed_now() {
            return Poll::Ready(Err(StreamError::Lost(reason)));
        }

        let mut state = self.pipe.0.lock();
        if let Some(reason) = self.timer.stopped(&mut state, &self.end, cx) {
            return Poll::Ready(Err(StreamError::Stopped(reason)));
        }
        if state.end.is_some() {
            return Poll::Ready(Err(StreamError::Closed));
        }

        let credit = WINDOW.saturating_sub(state.unread);
        if credit == 0 && !bufs.is_empty() {
            state.writer = Some(cx.waker().clone());
            return Poll::Pending;
        }

        let chunks = take_up_to(bufs, credit);
        let written = chunks.iter().map(Bytes::len).sum();
        if written > 0 {
            let arrival = state.in_order(self.end.send(written));
            state.unread += written;
            state.chunks.extend(chunks.into_iter().map(|chunk| (arrival, chunk)));
        }

        let reader = state.reader.take();
        drop(state);
        if let Some(reader) = reader {
            reader.wake();
        }
        Poll::Ready(Ok(written))
    }

    pub(in crate::transport) fn finish(&mut self) {
        self.end_with(None);
    }

    pub(in crate::transport) fn reset(&mut self, reason: CloseReason) {
        self.end_with(Some(reason));
    }

    fn end_with(&self, reason: Option<CloseReason>) {
        if self.end.closed_now().is_some() {
            return;
        }

        let mut state = self.pipe.0.lock();
        let arrival = self.end.arrival();
        // A reset need not wait for the data that it discards.
        let arrival = if reason.is_none() { state.in_order(arrival) } else { arrival };
        state.end.get_or_insert((arrival, reason));
        drop(state);
        self.pipe.wake_all();
    }
}

/// Takes at most `credit` bytes off the front of `bufs`, in chunks that are not empty.
fn take_up_to(bufs: &mut &mut [Bytes], mut credit: usize) -> Vec<Bytes> {
    let mut chunks = Vec::new();
    while credit > 0 && !bufs.is_empty() {
        let chunk = if bufs[0].len() <= credit {
            let (first, rest) = std::mem::take(bufs).split_at_mut(1);
            *bufs = rest;
            std::mem::take(&mut first[0])
        } else {
            bufs[0].split_to(credit)
        };
        credit -= chunk.len();
        if !chunk.is_empty() {
            chunks.push(chunk);
        }
    }
    chunks
}

#[derive(Debug)]
pub(in crate::transport) struct SimRecvStream {
    pipe: Arc<Pipe>,
    end: ConnectionEnd,
    timer: ArrivalTimer,
    /// The end was seen, or the stream was stopped here.
    done: bool,
}

impl SimRecvStream {
    pub(super) fn new(pipe: Arc<Pipe>, end: ConnectionEnd) -> Self {
        Self { pipe, end, timer: ArrivalTimer::default(), done: false }
    }

    pub(in crate::transport) fn poll_read_chunks(
        &mut self,
        cx: &mut Context<'_>,
        bufs: &mut [Bytes],
    ) -> Poll<Result<Option<usize>, StreamError>> {
        loop {
            if let Some(reason) = self.end.closed_now() {
                return Poll::Ready(Err(StreamError::Lost(reason)));
            }

            let now = Instant::now();
            let is_here = |at: Instant| at <= now && !self.end.holds(at);
            let mut state = self.pipe.0.lock();
            if let Some((at, Some(reason))) = state.end
                && is_here(at)
            {
                self.done = true;
                return Poll::Ready(Err(StreamError::Reset(reason)));
            }

            let mut read = 0;
            while read < bufs.len() && state.chunks.front().is_some_and(|(at, _)| is_here(*at)) {
                let Some((_, chunk)) = state.chunks.pop_front() else { break };
                state.unread -= chunk.len();
                bufs[read] = chunk;
                read += 1;
            }
            if read > 0 {
                let writer = state.writer.take();
                drop(state);
                if let Some(writer) = writer {
                    writer.wake();
                }
                return Poll::Ready(Ok(Some(read)));
            }

            let chunk = state.chunks.front().map(|(at, _)| *at);
            let end = state.end.map(|(at, _)| at);
            if chunk.is_none() && end.is_some_and(is_here) {
                self.done = true;
                return Poll::Ready(Ok(None));
            }

            state.reader = Some(cx.waker().clone());
            drop(state);
            // Blocked data needs no timer: the path's recovery wakes the reader.
            let next = chunk.into_iter().chain(end).filter(|at| !self.end.holds(*at)).min();
            let Some(next) = next else { return Poll::Pending };
            std::task::ready!(self.timer.poll_until(next, cx));
        }
    }

    pub(in crate::transport) fn stop(&mut self, reason: CloseReason) {
        if !std::mem::replace(&mut self.done, true) && self.end.closed_now().is_none() {
            let arrival = self.end.arrival();
            let mut state = self.pipe.0.lock();
            state.stopped.get_or_insert((arrival, reason));
            state.chunks.clear();
            drop(state);
            self.pipe.wake_all();
        }
    }
}

impl Drop for SimRecvStream {
    fn drop(&mut self) {
        self.stop(CloseReason::UnexpectedClose);
    }
}

/// A timer that is created on first use.
#[derive(Debug, Default)]
struct ArrivalTimer(Option<Pin<Box<Sleep>>>);

impl ArrivalTimer {
    fn poll_until(&mut self, at: Instant, cx: &mut Context<'_>) -> Poll<()> {
        let sleep = self.0.get_or_insert_with(|| Box::pin(sleep_until(at)));
        if sleep.deadline() != at {
            sleep.as_mut().reset(at);
        }
        sleep.as_mut().poll(cx)
    }

    /// Returns the reader's stop reason if it has arrived; else wakes the task when it does.
    fn stopped(
        &mut self,
        state: &mut PipeState,
        end: &ConnectionEnd,
        cx: &mut Context<'_>,
    ) -> Option<CloseReason> {
        let (at, reason) = state.stopped?;
        if end.holds(at) {
            return None;
        }
        match self.poll_until(at, cx) {
            Poll::Ready(()) => Some(reason),
            Poll::Pending => None,
        }
    }
}
