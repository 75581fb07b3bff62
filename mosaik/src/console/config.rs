//! The configuration of a console.

use std::{
    io,
    net::{Ipv4Addr, SocketAddr},
};

use tokio::net::TcpListener;

/// The port on loopback that is used if no address is set.
const DEFAULT_PORT: u16 = 4780;
/// The fewest characters of a token.
const MIN_TOKEN: usize = 16;

/// The address of a console, and who may see it.
///
/// ```no_run
/// # async fn example(network: mosaik::Network, token: String) -> anyhow::Result<()> {
/// use mosaik::console::{Config, Console};
///
/// let config = Config::default()
///     .with_address("10.0.0.7:4780".parse()?)
///     .with_token(token)
///     .with_host("console.internal");
/// let _console = Console::serve(&network, config)?;
/// # Ok(()) }
/// ```
#[derive(Clone, Default, derive_more::Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Config {
    /// The address to listen on. Default: `127.0.0.1:4780`, or a free port if that one is taken.
    pub address: Option<SocketAddr>,
    /// The secret that each request must carry. It has at least 16 characters, which are letters, digits
    /// and `-._~`. Default: on loopback a random one, which is part of the console's [URL](super::Console::url).
    /// Any other address has no default.
    #[debug(skip)]
    pub token: Option<String>,
    /// The names by which browsers reach the console, beside `localhost` and IP addresses. Requests
    /// with another `Host` header are refused. Default: none.
    pub hosts: Vec<String>,
}

/// A console cannot be served. Nothing was started.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ConsoleError {
    /// Other machines could reach the address, and there is no token.
    #[error("the console at {0} needs a token, since other machines can reach that address")]
    NoToken(SocketAddr),
    /// The token is too short, or has characters that a URL cannot carry.
    #[error("the console's token must be 16 or more letters, digits and characters of -._~")]
    BadToken,
    /// The node is [confidential](crate::network::NetworkBuilder::confidential).
    #[error(
        "a confidential node serves no console; run `mosaik bootstrap --console` on another machine"
    )]
    Confidential,
    /// The address cannot be bound, most often because another process has it.
    #[error("the console cannot listen at {address}: {reason}; choose another address")]
    Bind {
        /// The address.
        address: SocketAddr,
        /// The operating system's error.
        reason: io::Error,
    },
}

impl Config {
    /// Sets [`address`](Self::address).
    #[must_use]
    pub fn with_address(self, address: SocketAddr) -> Self {
        Self { address: Some(address), ..self }
    }

    /// Sets [`token`](Self::token).
    #[must_use]
    pub fn with_token(self, token: impl Into<String>) -> Self {
        Self { token: Some(token.into()), ..self }
    }

    /// Adds a name to [`hosts`](Self::hosts).
    #[must_use]
    pub fn with_host(mut self, name: impl Into<String>) -> Self {
        self.hosts.push(name.into());
        self
    }

    /// Checks the configuration and binds its address.
    pub(super) fn bind(&self) -> Result<(TcpListener, SocketAddr), ConsoleError> {
        let address = self.address.unwrap_or((Ipv4Addr::LOCALHOST, DEFAULT_PORT).into());
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-._~".contains(&byte);
        match &self.token {
            None if !address.ip().is_loopback() => return Err(ConsoleError::NoToken(address)),
            Some(token) if token.len() < MIN_TOKEN || !token.bytes().all(is_plain) => {
                return Err(ConsoleError::BadToken);
            }
            _ => {}
        }

        let bound = listen(address).or_else(|error| match self.address {
            None => listen((Ipv4Addr::LOCALHOST, 0).into()),
            Some(_) => Err(error),
        });
        bound.map_err(|reason| ConsoleError::Bind { address, reason })
    }
}

fn listen(address: SocketAddr) -> io::Result<(TcpListener, SocketAddr)> {
    let socket = std::net::TcpListener::bind(address)?;
    socket.set_nonblocking(true)?;
    let address = socket.local_addr()?;
    Ok((TcpListener::from_std(socket)?, address))
}
