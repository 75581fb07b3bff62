//! The role `demo`: puts seats on sale, and stands in for a load balancer.

use std::{net::SocketAddr, time::Duration};

use anyhow::{Context, Result};
use mosaik::{Network, discovery::Catalog};
use tokio::{
    io::copy_bidirectional,
    net::{TcpListener, TcpStream},
    time::timeout,
};

const START_TIMEOUT: Duration = Duration::from_secs(60);

pub async fn demo(network: Network) -> Result<()> {
    let started = timeout(START_TIMEOUT, start(&network)).await;
    started.context("the shop has not started; see the errors above")??;

    let listener = TcpListener::bind("127.0.0.1:0").await?;
    println!("the shop is at http://{}/", listener.local_addr()?);

    // Each connection goes to the first API node that accepts it.
    loop {
        let (mut browser, _) = listener.accept().await?;
        let apis = api_addresses(&network.discovery().catalog());
        tokio::spawn(async move {
            let mut api = TcpStream::connect(&apis[..]).await?;
            copy_bidirectional(&mut browser, &mut api).await
        });
    }
}

/// Adds the seats, and waits for an API node.
async fn start(network: &Network) -> Result<()> {
    crate::commands::add_seats(&network.client::<crate::state::Shop>()).await?;

    let mut catalog = network.discovery().catalog_watch();
    catalog.wait_for(|catalog| !api_addresses(catalog).is_empty()).await?;
    Ok(())
}

/// Returns the loopback addresses that API nodes have published, in the order of the nodes' names.
fn api_addresses(catalog: &Catalog) -> Vec<SocketAddr> {
    let mut peers = Vec::from_iter(catalog.peers());
    peers.sort_by_key(|peer| peer.label("name"));

    let addresses = peers.iter().filter_map(|peer| peer.label("http")?.parse().ok());
    addresses.filter(|address: &SocketAddr| address.ip().is_loopback()).collect()
}
