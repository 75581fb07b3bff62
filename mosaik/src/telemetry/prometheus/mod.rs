//! The exporter: `/metrics`, `/healthz` and `/readyz` over HTTP, for all networks of the process
//! that use the same address.

mod recorders;
mod server;
mod suffix;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, HashMap},
    io,
    net::{SocketAddr, TcpListener as StdTcpListener},
    sync::{Arc, LazyLock},
};

use futures::future::join_all;
use tokio::net::TcpListener;

pub(crate) use self::recorders::ExporterGuard;
pub(super) use self::recorders::{evict_idle, has_recorders, publish};
use self::server::ExporterLimits;
use super::sampler::network_label;
use crate::{id::NetworkId, lifecycle::Readiness, system::tasks::Tasks, util::sync::Mutex};

/// The content type of metrics.
pub(crate) const EXPOSITION: &str = "text/plain; version=0.0.4; charset=utf-8";

/// The exporter sockets of this process, by address.
static SOCKETS: LazyLock<Mutex<HashMap<SocketAddr, Arc<ExporterSocket>>>> =
    LazyLock::new(Mutex::default);

/// A listening socket shared by several networks. Each accepts clients in its own task on its own
/// runtime, so they can end in any order. The socket closes with the last one.
#[derive(Debug)]
struct ExporterSocket {
    address: SocketAddr,
    socket: StdTcpListener,
    networks: Mutex<BTreeMap<u64, Arc<NetworkReadiness>>>,
}

/// The readiness of one network, as `/readyz` reports it.
#[derive(Debug)]
struct NetworkReadiness {
    label: String,
    readiness: Readiness,
}

impl ExporterSocket {
    /// Returns one line for each reason why a network is not ready; nothing if all are.
    async fn unready(&self) -> String {
        let networks: Vec<_> = self.networks.lock().values().cloned().collect();
        join_all(networks.iter().map(|network| network.unready())).await.concat()
    }
}

impl NetworkReadiness {
    async fn unready(&self) -> String {
        let reasons = self.readiness.probe().await;
        reasons.iter().map(|reason| format!("network {}: {reason}\n", self.label)).collect()
    }
}

/// One network's registration at an exporter socket. Dropping it unregisters the network.
#[derive(derive_more::Debug)]
#[debug("Exporter({})", shared.address)]
pub(crate) struct Exporter {
    shared: Arc<ExporterSocket>,
    number: u64,
    /// A clone of the shared socket, registered with this network's runtime.
    listener: TcpListener,
    _exporting: ExporterGuard,
}

impl Exporter {
    /// Binds the address, or shares the socket of another network of this process. Clients that
    /// connect before [`Exporter::serve`] wait, or get the response that the network is starting.
    pub(crate) fn open(
        address: SocketAddr,
        network: &NetworkId,
        readiness: Readiness,
    ) -> io::Result<Self> {
        let label = network_label(network);
        let member = Arc::new(NetworkReadiness { label, readiness });

        let mut sockets = SOCKETS.lock();
        let shared = match sockets.get(&address) {
            Some(shared) => shared.clone(),
            None => {
                let socket = StdTcpListener::bind(address)?;
                socket.set_nonblocking(true)?;
                let address = socket.local_addr()?;
                Arc::new(ExporterSocket { address, socket, networks: Mutex::default() })
            }
        };
        let listener = TcpListener::from_std(shared.socket.try_clone()?)?;
        sockets.insert(shared.address, shared.clone());

        let number = {
            let mut networks = shared.networks.lock();
            let number = networks.last_key_value().map_or(0, |(last, _)| last + 1);
            networks.insert(number, member);
            number
        };

        Ok(Self { shared, number, listener, _exporting: ExporterGuard::begin() })
    }

    /// Serves clients until the network's tasks end. Returns the address.
    pub(crate) fn serve(self, tasks: &Tasks) -> SocketAddr {
        let clients = tasks.clone();
        let address = self.shared.address;
        tracing::info!("metrics are served at http://{address}/metrics");
        tasks.spawn("telemetry.exporter", async move {
            server::run(&self.listener, &self.shared, &clients, ExporterLimits::default()).await;
        });
        address
    }
}

impl Drop for Exporter {
    fn drop(&mut self) {
        let mut sockets = SOCKETS.lock();
        let mut networks = self.shared.networks.lock();
        networks.remove(&self.number);
        if networks.is_empty() {
            sockets.remove(&self.shared.address);
        }
    }
}
