//! The console: a web page that shows the network, served by a node.
//!
//! A program with `#[mosaik::main]` serves it with `--console`. The [guide](crate::guide::console)
//! describes the page and who may see it.
//!
//! ```
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> anyhow::Result<()> {
//! # let network = mosaik::Network::builder("console-docs").offline().build().await?;
//! use mosaik::console::{Config, Console};
//!
//! let console = Console::serve(&network, Config::default())?;
//! println!("open {}", console.url());
//! # Ok(())
//! # }
//! ```

mod assets;
mod config;
mod feeds;
mod guard;
mod log;
mod server;
mod taps;
mod worker;

use std::{
    net::{Ipv4Addr, SocketAddr},
    sync::Arc,
};

use tokio::sync::Semaphore;
use tokio_util::sync::DropGuard;

pub use self::config::{Config, ConsoleError};
use self::{feeds::ConsoleFeeds, guard::RequestGuard, server::ConsoleSite, worker::Worker};
use crate::{id::UniqueId, network::Network};

/// A running console. It stops when its last clone is dropped, or with the network.
#[derive(Clone, derive_more::Debug)]
#[must_use = "the console is served as long as this is held"]
pub struct Console {
    address: SocketAddr,
    /// The token that the console has made, if it was given none.
    #[debug(skip)]
    own_token: Option<String>,
    _stop: Arc<DropGuard>,
}

impl Console {
    /// Starts to serve the page. Call it within a tokio runtime.
    ///
    /// While no browser shows the page, the console queries no peers. Its events then record only
    /// peers that join, leave or crash, and a crash only after five minutes, or when the peer
    /// restarts. While it is shown, a peer is listed as dead after 5 s without a response.
    ///
    /// # Errors
    /// See [`ConsoleError`].
    pub fn serve(network: &Network, config: Config) -> Result<Self, ConsoleError> {
        // The console reads as the node itself, which needs no key and no ticket.
        if network.groups().encryption().is_confidential {
            return Err(ConsoleError::Confidential);
        }

        let (listener, address) = config.bind()?;
        let tasks = network.tasks().child();

        let (worker, views) = Worker::new(network);
        let feeds = ConsoleFeeds {
            node: serde_json::json!({ "network": network.name(), "id": network.local().id() }),
            inspector: network.inspector().clone(),
            views,
            permits: Arc::new(Semaphore::new(feeds::MAX_VALUE_FEEDS)),
        };

        // Other users of the machine reach loopback too.
        let token = config.token.clone().unwrap_or_else(|| format!("{:.32}", UniqueId::random()));
        let site = ConsoleSite { guard: RequestGuard::new(&token, config.hosts, address), feeds };
        let own_token = config.token.is_none().then_some(token);

        tasks.spawn("console.worker", worker.run());
        tasks.spawn("console.server", server::run(listener, Arc::new(site), tasks.clone()));
        Ok(Self { address, own_token, _stop: Arc::new(tasks.cancel_on_drop()) })
    }

    /// Returns the address that was bound.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Returns the page's URL on this machine. It contains the token that the console has made, so keep
    /// it secret. For a [token of yours](Config::token), append `?token=` and the token.
    #[must_use]
    pub fn url(&self) -> String {
        let mut address = self.address;
        if address.ip().is_unspecified() {
            address.set_ip(Ipv4Addr::LOCALHOST.into());
        }
        match &self.own_token {
            Some(token) => format!("http://{address}/?token={token}"),
            None => format!("http://{address}/"),
        }
    }
}
