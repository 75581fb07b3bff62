//! The bytes of a TCP lane, which outlive the socket that carries them.
//!
//! Each end keeps what it has written until the peer reports it as received. On a new socket, both ends
//! send the number of bytes that they have received, and write the rest again. QMux sees only a pause.

use std::{
    collections::VecDeque,
    fmt::Display,
    io,
    sync::Arc,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use futures::task::AtomicWaker;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    sync::watch,
};

use super::{
    progress::TcpProgress,
    replay::{ReplayBuffer, split_front},
    socket::{LaneCarrier, LaneSocket},
};
use crate::{transport::meter::TransportCounters, util::sync::Mutex};

/// The state of a lane's latest socket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::transport) enum SocketStatus {
    Open(LaneCarrier),
    Lost(LaneCarrier),
}

/// Serves one reading and one writing task. Both wait while there is no socket.
pub(in crate::transport) struct ResumableSocket {
    state: Mutex<SocketState>,
    status: watch::Sender<SocketStatus>,
    /// The cause of each carrier's latest failure, until that carrier works again.
    failures: Mutex<[Option<String>; 2]>,
    reader: AtomicWaker,
    writer: AtomicWaker,
    pub(in crate::transport) progress: TcpProgress,
    counts: Arc<TransportCounters>,
}

#[derive(Default)]
struct SocketState {
    socket: Option<LaneSocket>,
    replay: ReplayBuffer,
    /// The bytes that a new socket writes before any others; `None` once they are flushed.
    backlog: Option<VecDeque<Bytes>>,
    /// While false, the loss of the socket is an error.
    is_resumable: bool,
}

impl SocketState {
    fn socket(&mut self) -> io::Result<&mut LaneSocket> {
        self.socket.as_mut().ok_or_else(|| io::ErrorKind::NotConnected.into())
    }
}

impl ResumableSocket {
    pub(super) fn new(socket: LaneSocket, counts: Arc<TransportCounters>) -> Self {
        Self {
            status: watch::Sender::new(SocketStatus::Open(socket.carrier)),
            state: Mutex::new(SocketState { socket: Some(socket), ..SocketState::default() }),
            failures: Mutex::default(),
            reader: AtomicWaker::new(),
            writer: AtomicWaker::new(),
            progress: TcpProgress::default(),
            counts,
        }
    }

    pub(in crate::transport) fn status(&self) -> watch::Receiver<SocketStatus> {
        self.status.subscribe()
    }

    pub(in crate::transport) fn uses_tcp(&self) -> bool {
        *self.status.borrow() == SocketStatus::Open(LaneCarrier::Tcp)
    }

    /// Returns the reason why a carrier does not carry the lane, if it has failed.
    pub(in crate::transport) fn failure(&self, carrier: LaneCarrier) -> Option<String> {
        self.failures.lock()[carrier as usize].clone()
    }

    pub(in crate::transport) fn record_failure(&self, carrier: LaneCarrier, cause: impl Display) {
        self.failures.lock()[carrier as usize] = Some(cause.to_string());
    }

    /// Sets whether reads and writes wait for a new socket, or fail, once this one is lost.
    pub(super) fn set_resumable(&self, is_resumable: bool) {
        self.state.lock().is_resumable = is_resumable;
        self.wake();
    }

    /// Closes the socket and frees the bytes, for good.
    pub(in crate::transport) fn end(&self) {
        *self.state.lock() = SocketState::default();
        self.wake();
    }

    /// Closes the socket if it is one of TCP.
    pub(in crate::transport) fn drop_tcp(&self, cause: &str) {
        let mut state = self.state.lock();
        if self.uses_tcp() {
            self.record_failure(LaneCarrier::Tcp, cause);
            self.drop_socket(&mut state);
        }
    }

    /// Handles the peer's report of the bytes that it has received.
    pub(in crate::transport) fn acknowledge(&self, offset: u64) {
        let mut state = self.state.lock();
        let was_full = state.replay.is_full();
        if state.replay.acknowledge(offset) && was_full {
            self.writer.wake();
        }
    }

    /// Goes on over a socket that this node has dialled. It has none if that fails or is cancelled.
    pub(in crate::transport) async fn resume(&self, mut socket: LaneSocket) -> io::Result<()> {
        self.drop_socket(&mut self.state.lock());
        socket.io.write_u64(self.progress.received()).await?;
        socket.io.flush().await?;

        let offset = socket.io.read_u64().await?;
        self.replace(&mut self.state.lock(), socket, offset, None)
    }

    /// Goes on over a socket that the peer has dialled. It keeps its own if that fails or is cancelled.
    pub(in crate::transport) async fn accept(&self, mut socket: LaneSocket) -> io::Result<()> {
        let offset = socket.io.read_u64().await?;

        let mut state = self.state.lock();
        let response = Bytes::copy_from_slice(&self.progress.received().to_be_bytes());
        self.replace(&mut state, socket, offset, Some(response))
    }

    fn replace(
        &self,
        state: &mut SocketState,
        socket: LaneSocket,
        offset: u64,
        response: Option<Bytes>,
    ) -> io::Result<()> {
        if !(state.is_resumable && state.replay.acknowledge(offset)) {
            return Err(io::Error::other("the lane cannot go on at the peer's offset"));
        }

        state.backlog = Some(response.into_iter().chain(state.replay.unacknowledged()).collect());
        self.failures.lock()[socket.carrier as usize] = None;
        self.status.send_replace(SocketStatus::Open(socket.carrier));
        state.socket = Some(socket);
        self.wake();
        Ok(())
    }

    fn drop_socket(&self, state: &mut SocketState) {
        state.backlog = None;
        if let Some(socket) = state.socket.take() {
            self.status.send_replace(SocketStatus::Lost(socket.carrier));
            self.wake();
        }
    }

    fn wake(&self) {
        self.reader.wake();
        self.writer.wake();
    }

    /// Runs an operation on the socket. If that fails, `waker` is woken for the next socket.
    fn poll_socket<T>(
        &self,
        cx: &mut Context<'_>,
        waker: &AtomicWaker,
        operation: impl FnOnce(&mut SocketState, &mut Context<'_>) -> Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        let mut state = self.state.lock();
        match operation(&mut state, cx) {
            Poll::Ready(Err(error)) if state.is_resumable => {
                if let Some(socket) = &state.socket {
                    self.record_failure(socket.carrier, error);
                }
                self.drop_socket(&mut state);
            }
            Poll::Ready(result) => return Poll::Ready(result),
            Poll::Pending => {}
        }

        waker.register(cx.waker());
        Poll::Pending
    }

    /// Passes the bytes that arrive to `decode` until that returns a value. It advances its input.
    pub(super) fn poll_read<T>(
        &self,
        cx: &mut Context<'_>,
        mut decode: impl FnMut(&mut &[u8]) -> Option<T>,
    ) -> Poll<io::Result<T>> {
        self.poll_socket(cx, &self.reader, |state, cx| {
            // The reader writes the backlog, because the writer is polled only for a new record.
            let _ = self.poll_backlog(state, cx)?;

            let socket = state.socket()?;
            loop {
                let mut input = ready!(socket.io.as_mut().poll_fill_buf(cx))?;
                let available = input.len();
                if available == 0 {
                    return Poll::Ready(Err(io::ErrorKind::UnexpectedEof.into()));
                }

                let decoded = decode(&mut input);
                let taken = available - input.len();
                socket.io.as_mut().consume(taken);
                self.progress.on_received(taken);
                if socket.carrier == LaneCarrier::Tcp {
                    self.counts.tcp_received(taken);
                }
                if let Some(decoded) = decoded {
                    return Poll::Ready(Ok(decoded));
                }
            }
        })
    }

    fn poll_backlog(&self, state: &mut SocketState, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let (Some(socket), Some(backlog)) = (&mut state.socket, &mut state.backlog) else {
            return Poll::Ready(Ok(()));
        };

        while !backlog.is_empty() {
            let written = ready!(self.poll_write_counted(cx, socket, backlog))?;
            split_front(backlog, written, drop);
        }
        ready!(socket.io.as_mut().poll_flush(cx))?;

        state.backlog = None;
        self.writer.wake();
        Poll::Ready(Ok(()))
    }

    fn poll_write_counted(
        &self,
        cx: &mut Context<'_>,
        socket: &mut LaneSocket,
        queue: &VecDeque<Bytes>,
    ) -> Poll<io::Result<usize>> {
        let written = ready!(socket.poll_write(cx, queue))?;
        if socket.carrier == LaneCarrier::Tcp {
            self.counts.tcp_sent(written);
        }
        Poll::Ready(Ok(written))
    }

    /// Like [`Self::poll_socket`], for the writer, which waits until the backlog is written.
    fn poll_writable<T>(
        &self,
        cx: &mut Context<'_>,
        operation: impl FnOnce(&mut SocketState, &mut Context<'_>) -> Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        self.poll_socket(cx, &self.writer, |state, cx| match state.backlog {
            Some(_) => Poll::Pending,
            None => operation(state, cx),
        })
    }

    /// Takes bytes off the front of `queue`, which must have some, and returns their number.
    pub(super) fn poll_write(
        &self,
        cx: &mut Context<'_>,
        queue: &mut VecDeque<Bytes>,
    ) -> Poll<io::Result<usize>> {
        self.poll_writable(cx, |state, cx| {
            let is_full = state.replay.is_full();
            let socket = state.socket()?;
            if is_full {
                return Poll::Pending;
            }

            let written = ready!(self.poll_write_counted(cx, socket, queue))?;
            state.replay.take_written(queue, written);
            self.progress.on_sent(written);
            Poll::Ready(Ok(written))
        })
    }

    pub(super) fn poll_flush(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll_writable(cx, |state, cx| state.socket()?.io.as_mut().poll_flush(cx))
    }

    pub(super) fn poll_shutdown(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll_writable(cx, |state, cx| state.socket()?.io.as_mut().poll_shutdown(cx))
    }

    /// Lets the socket lose all that is written to it, and receive nothing, as behind a firewall.
    #[cfg(test)]
    pub(in crate::transport) fn silence(&self) {
        use tokio::io::{BufReader, duplex, join, sink};

        let mut state = self.state.lock();
        if let Some(socket) = &mut state.socket {
            let (near, far) = duplex(1);
            std::mem::forget(far);
            let silent = Box::pin(join(BufReader::new(near), sink()));
            // The peer must not see the connection close.
            std::mem::forget(std::mem::replace(&mut socket.io, silent));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{future::poll_fn, time::Duration};

    use proptest::{collection::vec, prelude::*};
    use tokio::{
        io::{BufReader, duplex},
        task::yield_now,
        time::timeout,
    };

    use super::*;

    const PATIENCE: Duration = Duration::from_secs(60);

    /// Returns the two ends of a connection that holds this many bytes.
    fn connection(capacity: usize) -> [LaneSocket; 2] {
        <[_; 2]>::from(duplex(capacity))
            .map(|io| LaneSocket { carrier: LaneCarrier::Tcp, io: Box::pin(BufReader::new(io)) })
    }

    fn lane(capacity: usize) -> [Arc<ResumableSocket>; 2] {
        connection(capacity).map(|socket| {
            let end = ResumableSocket::new(socket, Arc::default());
            end.set_resumable(true);
            Arc::new(end)
        })
    }

    async fn write(end: Arc<ResumableSocket>, mut queue: VecDeque<Bytes>) {
        while !queue.is_empty() {
            poll_fn(|cx| end.poll_write(cx, &mut queue)).await.unwrap();
            yield_now().await;
        }
    }

    /// Publishes all bytes that have arrived, and never ends.
    async fn read(end: Arc<ResumableSocket>, arrived: watch::Sender<Vec<u8>>) {
        loop {
            let take_all = |input: &mut &[u8]| Some(std::mem::take(input).to_vec());
            let bytes = poll_fn(|cx| end.poll_read(cx, take_all)).await.unwrap();
            arrived.send_modify(|arrived| arrived.extend(bytes));
        }
    }

    /// Sends `chunks` in both directions. Each fault is the number of turns before it, and its kind.
    async fn send_despite(chunks: Vec<Bytes>, capacity: usize, faults: Vec<(u8, u8)>) {
        let ends = lane(capacity);
        let arrivals = ends.clone().map(|end| {
            let (arrived, arrivals) = watch::channel(Vec::new());
            tokio::spawn(write(end.clone(), chunks.clone().into()));
            tokio::spawn(read(end, arrived));
            arrivals
        });

        let [dialler, acceptor] = &ends;
        for (turns, kind) in faults {
            match kind {
                0 => dialler.silence(),
                1 => acceptor.silence(),
                2 => acceptor.drop_tcp("a fault"),
                _ => dialler.acknowledge(acceptor.progress.received()),
            }
            for _ in 0..turns {
                yield_now().await;
            }

            let [near, far] = connection(capacity);
            tokio::try_join!(dialler.resume(near), acceptor.accept(far)).unwrap();
        }

        for mut arrivals in arrivals {
            let sent = chunks.concat();
            let arrived = arrivals.wait_for(|arrived| arrived.len() >= sent.len()).await.unwrap();
            assert_eq!(*arrived, sent);
        }
    }

    proptest! {
        #[test]
        fn bytes_arrive_once_and_in_order_over_any_series_of_sockets(
            chunks in vec(vec(any::<u8>(), 1..40).prop_map(Bytes::from), 1..40),
            capacity in 1..100_usize,
            faults in vec((0..8_u8, 0..4_u8), 0..8),
        ) {
            let mut runtime = tokio::runtime::Builder::new_current_thread();
            runtime.enable_time().start_paused(true).build().unwrap().block_on(async {
                timeout(PATIENCE, send_despite(chunks, capacity, faults)).await.unwrap();
            });
        }
    }

    #[tokio::test(start_paused = true)]
    async fn writer_waits_for_a_report_once_the_replay_buffer_is_full() {
        let [end, _peer] = lane(1);
        end.silence();

        let mut writing =
            tokio::spawn(write(end.clone(), vec![vec![0; 1 << 20].into(); 40].into()));
        assert!(timeout(PATIENCE, &mut writing).await.is_err());
        end.acknowledge(end.progress.next_report().await.sent);
        timeout(PATIENCE, writing).await.unwrap().unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn socket_with_a_wrong_offset_is_refused_and_the_open_one_stays() {
        let [dialler, acceptor] = lane(100);
        let [mut near, far] = connection(100);
        near.io.write_u64(1).await.unwrap();
        assert!(acceptor.accept(far).await.is_err());

        write(dialler, [Bytes::from_static(b"x")].into()).await;
        let first = poll_fn(|cx| acceptor.poll_read(cx, |input| input.split_off_first().copied()));
        assert_eq!(timeout(PATIENCE, first).await.unwrap().unwrap(), b'x');
    }
}
