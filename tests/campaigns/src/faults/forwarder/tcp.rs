//! Forwards TCP connections. A cut holds their bytes back, a delay delays them, and a loss may reset them.

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use rand::{RngExt, SeedableRng, rngs::StdRng};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{
        TcpListener, TcpSocket, TcpStream,
        tcp::{ReadHalf, WriteHalf},
    },
    sync::{mpsc, watch},
    time::{Instant, sleep_until},
};

use super::ForwardingRules;
use crate::faults::namespaces::{private_address, public_address};

/// The most bytes of one read, and the number of reads that may be under way in one direction.
const CHUNK_BYTES: usize = 64 * 1024;
const CHUNKS: usize = 64;
/// The first bytes of each direction are not counted, since a dial that fails carries as many.
const HANDSHAKE_BYTES: usize = 1024;
/// One in so many losses resets the connection. TCP would repair the others.
const LOSSES_PER_RESET: u32 = 10;

#[derive(Clone, Debug)]
pub(super) struct TcpForwarder {
    pub(super) rules: watch::Receiver<ForwardingRules>,
    pub(super) bytes: Arc<AtomicU64>,
}

impl TcpForwarder {
    /// Passes on the connections for one member, each from its dialler's public address.
    pub(super) async fn accept(self, listener: TcpListener, to: usize, nodes: usize, seed: u64) {
        let mut rng = StdRng::seed_from_u64(seed);
        while let Ok((dialler, source)) = listener.accept().await {
            if let Some(from) = (0..nodes).find(|node| private_address(*node).ip() == source.ip()) {
                tokio::spawn(self.clone().connect(dialler, (from, to), rng.random()));
            }
        }
    }

    async fn connect(
        self,
        mut dialler: TcpStream,
        (from, to): (usize, usize),
        seeds: [u64; 2],
    ) -> io::Result<()> {
        self.await_uncut((from, to)).await;
        let socket = TcpSocket::new_v4()?;
        socket.bind((public_address(from).ip(), 0).into())?;
        let mut acceptor = socket.connect(private_address(to)).await?;
        dialler.set_nodelay(true)?;
        acceptor.set_nodelay(true)?;

        let (from_dialler, to_dialler) = dialler.split();
        let (from_acceptor, to_acceptor) = acceptor.split();
        let carried = tokio::try_join!(
            self.carry(from_dialler, to_acceptor, (from, to), seeds[0]),
            self.carry(from_acceptor, to_dialler, (to, from), seeds[1]),
        );

        if carried.is_err() {
            dialler.set_zero_linger()?;
            acceptor.set_zero_linger()?;
        }
        Ok(())
    }

    /// Carries one direction to its end, which a cut holds back too. Fails if a loss resets the connection.
    async fn carry(
        &self,
        mut source: ReadHalf<'_>,
        sink: WriteHalf<'_>,
        link: (usize, usize),
        seed: u64,
    ) -> io::Result<()> {
        let (queue, queued) = mpsc::channel(CHUNKS);
        let reading = async move {
            let mut buffer = vec![0; CHUNK_BYTES];
            while let Ok(length @ 1..) = source.read(&mut buffer).await {
                let due =
                    Instant::now() + Duration::from_millis(self.rules.borrow().noise.delay_ms);
                if queue.send((due, buffer[..length].to_vec())).await.is_err() {
                    break;
                }
            }
            Ok(())
        };

        tokio::try_join!(reading, self.deliver(queued, sink, link, seed)).map(drop)
    }

    async fn deliver(
        &self,
        mut queued: mpsc::Receiver<(Instant, Vec<u8>)>,
        mut sink: WriteHalf<'_>,
        link: (usize, usize),
        seed: u64,
    ) -> io::Result<()> {
        let (mut rng, mut delivered) = (StdRng::seed_from_u64(seed), 0);
        while let Some((due, chunk)) = queued.recv().await {
            // Even a sleep that is due waits for the timer's next tick.
            if due > Instant::now() {
                sleep_until(due).await;
            }
            self.await_uncut(link).await;
            if rng.random_ratio(self.rules.borrow().noise.loss_percent, 100 * LOSSES_PER_RESET) {
                return Err(io::ErrorKind::ConnectionReset.into());
            }

            // The other direction reports that the recipient has gone.
            if sink.write_all(&chunk).await.is_err() {
                return Ok(());
            }
            if delivered >= HANDSHAKE_BYTES {
                self.bytes.fetch_add(chunk.len() as u64, Relaxed);
            }
            delivered += chunk.len();
        }

        self.await_uncut(link).await;
        let _ = sink.shutdown().await;
        Ok(())
    }

    async fn await_uncut(&self, link: (usize, usize)) {
        // The rules end only with the forwarder's tasks.
        let _ = self.rules.clone().wait_for(|rules| !rules.cuts.contains(&link)).await;
    }
}
