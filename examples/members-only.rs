//! A news stream and a notice board that require a ticket. An office issues the tickets as JSON Web
//! Tokens, and the program prints each change of access.
//!
//! `cargo run --example members-only` exits after about ten seconds.

use std::time::Duration;

use anyhow::ensure;
use mosaik::jiff::SignedDuration;
use mosaik::{
    Network,
    collections::{CollectionConfig, Map},
    discovery::Discovery,
    futures::StreamExt,
    streams::Producer,
    tickets::{EdDsaSigningKey, Jwt, JwtTicketBuilder, Ticket},
};
use tokio::time::{Instant, sleep, timeout};

#[mosaik::stream("members-only.news")]
#[derive(Debug, Clone)]
struct News(String);

#[mosaik::main("members-only", offline = true, log = "error")]
async fn main(network: Network) -> anyhow::Result<()> {
    // The office keeps the signing key. Validators need only the verifying key.
    let key = EdDsaSigningKey::random();
    let members = Jwt::with_key(key.verifying_key()).allow_issuer("office");
    let office = JwtTicketBuilder::new(key).issuer("office");
    let ticket = |node: &Network, seconds: i64| {
        office.clone().expires_in(SignedDuration::from_secs(seconds)).build(&node.local().id())
    };

    // The members of a collection validate each other, so the writer needs a ticket too.
    network.discovery().add_ticket(ticket(&network, 3600))?;
    let news = network.streams().producer::<News>().require_ticket(members.clone()).build()?;
    let config = CollectionConfig::default().require_ticket(members);
    let board = Map::<String, String>::new_with_config(&network, "board", config.clone());
    board.when().online().await;
    board.insert("opening".into(), "monday to friday".into()).await?;

    // A second node of the same network. It would normally run in another process.
    let ann = Network::builder(*network.network_id()).offline().build().await?;
    let mut consumer = ann.streams().consume::<News>();
    let replica = Map::<String, String>::reader_with_config(&ann, "board", config);
    let admitted = timeout(Duration::from_secs(2), news.when().subscribed()).await;
    ensure!(admitted.is_err() && replica.is_empty(), "ann was admitted without a ticket");
    println!("without a ticket: ann receives no news and cannot read the board");

    set_ticket(&ann, ticket(&ann, 3))?;
    news.when().subscribed().await;
    news.send(News("the board is open".into())).await?;
    let first = consumer.next().await;
    replica.when().online().await;
    println!("with a ticket for 3 s: ann receives {first:?} and reads {} notice", replica.len());

    sleep(Duration::from_secs(2)).await;
    set_ticket(&ann, ticket(&ann, 4))?;
    sleep(Duration::from_secs(2)).await;
    ensure!(news.consumers().count() == 1, "the refresh interrupted ann's subscription");
    println!("ticket refreshed after 2 s: the subscription was not interrupted");

    news.when().unsubscribed().await;
    println!("ticket expired: ann's subscription has ended");

    let last = ticket(&ann, 3600);
    set_ticket(&ann, last.clone())?;
    news.when().subscribed().await;
    println!("with a ticket for an hour: ann is subscribed again");

    let took = revoke(&news, ann.discovery(), &last).await;
    println!("ticket removed: ann is unsubscribed after {took:?}");

    sleep(Duration::from_secs(1)).await;
    board.insert("closing".into(), "for the summer".into()).await?;
    sleep(Duration::from_secs(1)).await;
    ensure!(replica.len() == 1, "ann read a notice written after her ticket was removed");
    println!("ann does not see new notices on the board either");
    Ok(())
}

/// Replaces the node's ticket.
fn set_ticket(node: &Network, ticket: Ticket) -> anyhow::Result<()> {
    Ok(node.discovery().replace_ticket(ticket)?)
}

/// Removes a peer's ticket, and returns the time until its subscription ends.
async fn revoke(news: &Producer<News>, peer: &Discovery, ticket: &Ticket) -> Duration {
    let started = Instant::now();
    peer.remove_ticket(ticket.id());
    news.when().unsubscribed().await;
    started.elapsed()
}
