//! A node's endpoint on the simulated network.

use std::{sync::Arc, time::Duration};

use iroh::EndpointAddr;
use tokio::{
    sync::{Mutex as AsyncMutex, mpsc, watch},
    time::{Instant, sleep, sleep_until, timeout},
};

use super::{
    connection::SimConnection,
    faults::with,
    net::SimNet,
    path::{LaneId, Path},
};
use crate::{
    id::PeerId,
    transport::{connection::LaneKind, error::DialError},
    util::sync::Mutex,
};

/// The retransmission interval of a handshake packet while the path is cut or the peer absent.
const RESEND: Duration = Duration::from_millis(100);
/// The bytes of a handshake from one side.
const HANDSHAKE_BYTES: usize = 1200;
/// The share of the bandwidth for connections that are not open yet.
const HANDSHAKE_LANE: LaneId = [0; 32];

#[derive(Debug)]
pub(in crate::transport) struct SimEndpoint {
    id: PeerId,
    net: SimNet,
    number: u64,
    addr: watch::Sender<EndpointAddr>,
    incoming: AsyncMutex<mpsc::UnboundedReceiver<(LaneKind, SimConnection)>>,
}

impl SimEndpoint {
    pub(in crate::transport) fn bind(id: PeerId, net: SimNet) -> Self {
        let (number, incoming) = net.join(id);
        let incoming = AsyncMutex::new(incoming);
        Self { id, net, number, addr: watch::Sender::new(EndpointAddr::new(id)), incoming }
    }

    pub(in crate::transport) fn addr(&self) -> watch::Receiver<EndpointAddr> {
        self.addr.subscribe()
    }

    /// A simulated node is found by its id alone.
    pub(in crate::transport) async fn connect(
        &self,
        to: EndpointAddr,
        lane: LaneKind,
    ) -> Result<SimConnection, DialError> {
        if to.id == self.id {
            return Err(DialError::Myself);
        }

        let there = self.net.path(self.id, to.id);
        let back = self.net.path(to.id, self.id);
        let attempt = async {
            loop {
                travel(&there).await;
                let (near, far) = SimConnection::pair(&self.net, self.id, to.id);
                if self.net.deliver(to.id, lane, far) {
                    travel(&back).await;
                    return near;
                }
                sleep(RESEND).await;
            }
        };
        timeout(self.net.config().idle_timeout, attempt).await.map_err(|_| DialError::TimedOut)
    }

    /// The next connection; `None` once this node has left the network.
    pub(in crate::transport) async fn accept(&self) -> Option<(LaneKind, SimConnection)> {
        self.incoming.lock().await.recv().await
    }

    pub(in crate::transport) fn close(&self) {
        self.net.leave(self.id, self.number);
    }
}

/// Waits until a handshake packet has crossed the path.
async fn travel(path: &Arc<Mutex<Path>>) {
    loop {
        let now = Instant::now();
        let arrival = with(path, |path| {
            path.dead_since().is_none().then(|| path.arrival(now, HANDSHAKE_LANE, HANDSHAKE_BYTES))
        });
        let Some(at) = arrival else {
            sleep(RESEND).await;
            continue;
        };

        sleep_until(at).await;
        // Lost if the path died before it came through.
        if with(path, |path| path.has_arrived(at, Instant::now())) {
            return;
        }
    }
}
