//! A simulated connection and its two ends.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use tokio::{
    runtime,
    sync::watch,
    time::{Instant, sleep_until},
};

use super::{
    faults::with,
    net::SimNet,
    path::Path,
    pipe::{Pipe, SimRecvStream, SimSendStream},
    queue::Arrivals,
    traffic::Event,
};
use crate::{
    id::PeerId,
    transport::{
        close::CloseReason,
        connection::Binding,
        stream::{self, RecvHalf, SendHalf},
    },
    util::sync::Mutex,
};

/// The state shared by both ends. Side 0 is the dialler.
#[derive(Debug)]
pub(super) struct SimConnectionState {
    net: SimNet,
    ids: [PeerId; 2],
    /// From each side to the other.
    paths: [Arc<Mutex<Path>>; 2],
    binding: [u8; 32],
    /// The close reason that each end has seen, if any.
    closed: [watch::Sender<Option<CloseReason>>; 2],
    /// Streams that each end is to accept.
    queues: [AcceptQueues; 2],
    /// The pipes that each side sends on.
    pipes: [Mutex<Vec<Weak<Pipe>>>; 2],
}

#[derive(Debug)]
struct AcceptQueues {
    bi: Arrivals<(stream::SendStream, stream::RecvStream)>,
    uni: Arrivals<stream::RecvStream>,
}

impl AcceptQueues {
    fn new() -> Self {
        Self { bi: Arrivals::new(), uni: Arrivals::new() }
    }
}

impl SimConnectionState {
    /// The side that belongs to this node, if any.
    pub(super) fn side_of(&self, id: PeerId) -> Option<usize> {
        self.ids.iter().position(|end| *end == id)
    }

    pub(super) fn is_closed(&self, side: usize) -> bool {
        self.closed[side].borrow().is_some()
    }

    /// Closes one end; false if it was closed before.
    fn close_side(&self, side: usize, reason: CloseReason) -> bool {
        let closed = self.closed[side].send_if_modified(|seen| {
            let first = seen.is_none();
            seen.get_or_insert(reason);
            first
        });
        if closed {
            self.forget_unsent(side);
            self.wake(side);
        }
        closed
    }

    /// Drops data that is not yet in flight, because a closed end does not retransmit.
    fn forget_unsent(&self, side: usize) {
        let now = Instant::now();
        with(&self.paths[side], |path| path.close_lane(self.binding));
        let limit = with(&self.paths[side], |path| match path.dead_since() {
            Some(since) => since.min(now),
            None => now + path.latency(),
        });

        self.pipes[side]
            .lock()
            .iter()
            .filter_map(Weak::upgrade)
            .for_each(|pipe| pipe.lose_after(limit));
        let queues = &self.queues[1 - side];
        drop(queues.bi.lose_after(limit));
        drop(queues.uni.lose_after(limit));
    }

    fn wake(&self, side: usize) {
        for side in [side, 1 - side] {
            let pipes: Vec<_> = self.pipes[side].lock().iter().filter_map(Weak::upgrade).collect();
            pipes.iter().for_each(|pipe| pipe.wake_all());
        }
        self.queues[side].bi.wake();
        self.queues[side].uni.wake();
    }

    /// Closes an end by idle timeout; false if it was already closed.
    pub(super) fn time_out(&self, side: usize) -> bool {
        self.close_side(side, CloseReason::TimedOut)
    }

    /// Closes the end of a crashed node without notifying the far end.
    pub(super) fn die(&self, side: usize) {
        self.close_side(side, CloseReason::Cancelled);
    }

    /// Delays data from `side` that was due at or after `since` until at least `again`.
    pub(super) fn delay(&self, side: usize, since: Instant, again: Instant) {
        let pipes: Vec<_> = self.pipes[side].lock().iter().filter_map(Weak::upgrade).collect();
        pipes.iter().for_each(|pipe| pipe.delay(since, again));

        let pipes: Vec<_> = self.pipes[1 - side].lock().iter().filter_map(Weak::upgrade).collect();
        pipes.iter().for_each(|pipe| pipe.delay_stop(since, again));
        self.queues[1 - side].bi.delay(since, again);
        self.queues[1 - side].uni.delay(since, again);
    }

    fn pipe(&self, sender: usize) -> Arc<Pipe> {
        let pipe = Arc::new(Pipe::default());
        let mut pipes = self.pipes[sender].lock();
        // Amortised: the list is swept each time it has doubled.
        if pipes.len().is_power_of_two() {
            pipes.retain(|pipe| pipe.strong_count() > 0);
        }
        pipes.push(Arc::downgrade(&pipe));
        pipe
    }
}

/// One end's view of the connection, for its streams.
#[derive(Clone, Debug)]
pub(super) struct ConnectionEnd {
    shared: Arc<SimConnectionState>,
    side: usize,
}

impl ConnectionEnd {
    pub(super) fn closed_now(&self) -> Option<CloseReason> {
        *self.shared.closed[self.side].borrow()
    }

    /// The arrival time of a small control frame that is sent now.
    pub(super) fn arrival(&self) -> Instant {
        with(self.outbound_path(), |path| path.arrival(Instant::now(), self.shared.binding, 0))
    }

    /// Counts `bytes` as sent and returns their arrival time.
    pub(super) fn send(&self, bytes: usize) -> Instant {
        let ConnectionEnd { shared, side } = self;
        shared.net.record(&shared.ids[*side], &shared.ids[1 - side], Event::Sent(bytes));
        with(self.outbound_path(), |path| {
            path.counters.sent(bytes);
            path.arrival(Instant::now(), shared.binding, bytes)
        })
    }

    /// Returns true if incoming data due `at` is blocked by a dead path.
    pub(super) fn holds(&self, at: Instant) -> bool {
        with(self.inbound_path(), |path| path.holds(at))
    }

    fn outbound_path(&self) -> &Arc<Mutex<Path>> {
        &self.shared.paths[self.side]
    }

    fn inbound_path(&self) -> &Arc<Mutex<Path>> {
        &self.shared.paths[1 - self.side]
    }
}

/// One end; the connection closes when its last clone is dropped.
#[derive(Clone, Debug)]
pub(in crate::transport) struct SimConnection(Arc<ConnectionEndGuard>);

#[derive(Debug)]
struct ConnectionEndGuard(ConnectionEnd);

impl Drop for ConnectionEndGuard {
    fn drop(&mut self) {
        // Streams keep a QUIC connection alive too, but nothing above relies on it.
        close(&self.0, CloseReason::UnexpectedClose);
        // Streams that nobody accepted refer to the connection that holds them.
        let queues = &self.0.shared.queues[self.0.side];
        drop(queues.bi.drain());
        drop(queues.uni.drain());
    }
}

impl SimConnection {
    pub(in crate::transport) fn pair(net: &SimNet, near: PeerId, far: PeerId) -> (Self, Self) {
        let shared = Arc::new(SimConnectionState {
            net: net.clone(),
            ids: [near, far],
            paths: [net.path(near, far), net.path(far, near)],
            binding: net.binding(near, far),
            closed: [watch::Sender::new(None), watch::Sender::new(None)],
            queues: [AcceptQueues::new(), AcceptQueues::new()],
            pipes: Default::default(),
        });
        let end = |side| {
            Self(Arc::new(ConnectionEndGuard(ConnectionEnd { shared: shared.clone(), side })))
        };
        (end(0), end(1))
    }

    fn end(&self) -> &ConnectionEnd {
        &self.0.0
    }

    pub(super) fn shared(&self) -> &Arc<SimConnectionState> {
        &self.end().shared
    }

    pub(in crate::transport) fn remote_id(&self) -> PeerId {
        self.shared().ids[1 - self.end().side]
    }

    pub(in crate::transport) fn channel_binding(&self, binding: Binding) -> [u8; 32] {
        *blake3::keyed_hash(&self.shared().binding, binding.label().as_bytes()).as_bytes()
    }

    pub(in crate::transport) fn rtt(&self) -> Duration {
        self.shared().paths.iter().map(|path| with(path, |path| path.latency())).sum()
    }

    fn far_end(&self) -> ConnectionEnd {
        let ConnectionEnd { shared, side } = self.end().clone();
        ConnectionEnd { shared, side: 1 - side }
    }

    fn half_pipe(
        &self,
        from: ConnectionEnd,
        to: ConnectionEnd,
    ) -> (stream::SendStream, stream::RecvStream) {
        let pipe = self.shared().pipe(from.side);
        (
            stream::SendStream::new(SendHalf::Sim(SimSendStream::new(pipe.clone(), from))),
            stream::RecvStream::new(RecvHalf::Sim(SimRecvStream::new(pipe, to))),
        )
    }

    pub(in crate::transport) fn open_bi(
        &self,
    ) -> Result<(stream::SendStream, stream::RecvStream), CloseReason> {
        self.check_open()?;
        let near = self.end().clone();
        let far = self.far_end();
        let (send, far_recv) = self.half_pipe(near.clone(), far.clone());
        let (far_send, recv) = self.half_pipe(far, near);
        self.far_queues().bi.push(self.end().arrival(), (far_send, far_recv));
        Ok((send, recv))
    }

    pub(in crate::transport) fn open_uni(&self) -> Result<stream::SendStream, CloseReason> {
        self.check_open()?;
        let (send, far_recv) = self.half_pipe(self.end().clone(), self.far_end());
        self.far_queues().uni.push(self.end().arrival(), far_recv);
        Ok(send)
    }

    fn far_queues(&self) -> &AcceptQueues {
        &self.shared().queues[1 - self.end().side]
    }

    fn check_open(&self) -> Result<(), CloseReason> {
        self.end().closed_now().map_or(Ok(()), Err)
    }

    pub(in crate::transport) async fn accept_bi(
        &self,
    ) -> Result<(stream::SendStream, stream::RecvStream), CloseReason> {
        let queue = &self.shared().queues[self.end().side].bi;
        tokio::select! {
            biased;
            reason = self.closed() => Err(reason),
            streams = queue.next(self.end().inbound_path()) => Ok(streams),
        }
    }

    pub(in crate::transport) async fn accept_uni(&self) -> Result<stream::RecvStream, CloseReason> {
        let queue = &self.shared().queues[self.end().side].uni;
        tokio::select! {
            biased;
            reason = self.closed() => Err(reason),
            stream = queue.next(self.end().inbound_path()) => Ok(stream),
        }
    }

    pub(in crate::transport) fn close(&self, reason: CloseReason) {
        close(self.end(), reason);
    }

    pub(in crate::transport) async fn closed(&self) -> CloseReason {
        let mut closed = self.shared().closed[self.end().side].subscribe();
        match closed.wait_for(Option::is_some).await {
            Ok(reason) => reason.unwrap_or(CloseReason::UnexpectedClose),
            Err(_) => CloseReason::UnexpectedClose,
        }
    }

    pub(in crate::transport) fn is_closed(&self) -> bool {
        self.end().closed_now().is_some()
    }
}

/// Closes this end now, and the far end when the close frame arrives.
fn close(end: &ConnectionEnd, reason: CloseReason) {
    if end.closed_now().is_some() {
        return;
    }

    let ConnectionEnd { shared, side } = end.clone();
    let close_arrival = end.arrival();
    shared.close_side(side, CloseReason::Cancelled);
    let net = shared.net.clone();
    net.record(&shared.ids[side], &shared.ids[1 - side], Event::Closed);

    if runtime::Handle::try_current().is_err() {
        // Dropped outside a runtime, where no delay can be simulated.
        shared.close_side(1 - side, reason);
        return;
    }

    net.clone().tasks().spawn("sim.close", async move {
        let silent = Instant::now() + net.config().idle_timeout;
        sleep_until(close_arrival).await;
        // The close frame does not cross a cut link and is not retransmitted after it heals, so the
        // far end reaches its idle timeout.
        let mut seen = reason;
        if with(&shared.paths[side], |path| path.holds(close_arrival)) {
            sleep_until(silent).await;
            seen = CloseReason::TimedOut;
        }
        shared.close_side(1 - side, seen);
    });
}
