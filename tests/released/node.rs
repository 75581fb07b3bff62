//! A node with the declarations of `before.rs` or `after.rs`, and a list without options.
//!
//! It prints `ready` once it is. For each line of its input, it writes once to each object, and prints how many
//! writes each has had.

use std::time::Duration;

use anyhow::Result;
use mosaik::{Network, collections::Vec as List, tickets::JwtTicketBuilder};
use tokio::{
    io::{AsyncBufReadExt, BufReader, stdin},
    time::sleep,
};

use super::declarations::{
    Cache, ISSUER, Mailer, Office, PurseCommand, Vault, attest, join_purse, open_news, ping,
};

const PEERS: usize = 2;

pub async fn serve(network: &Network) -> Result<()> {
    // The node would otherwise be ready before it has opened anything.
    let opening = network.readiness().hold("it attests");
    let token = JwtTicketBuilder::new(ISSUER).audience("another service");
    network.discovery().add_ticket(token.build(&network.local().id()))?;
    attest(network).await?;

    let purse = join_purse(network);
    let cache = Cache::writer(network);
    let mailer = network.join::<Mailer>();
    let office = Office::writer(network);
    let news = open_news(network);
    let vault = network.join::<Vault>();
    let list = List::<u8>::new(network, "steps.list");
    let _handler = ping::serve(network)?;
    let caller = ping::caller(network);

    drop(opening);
    network.readiness().opened_all();
    network.readiness().wait().await?;
    println!("ready");

    let mut lines = BufReader::new(stdin()).lines();
    while lines.next_line().await?.is_some() {
        // A handler of the other release counts only if the function's id has stayed.
        while caller.candidates().len() < PEERS {
            sleep(Duration::from_millis(50)).await;
        }
        caller.call(()).await?;

        purse.execute(PurseCommand::Add {}).await?;
        cache.writes().push_back(0).await?;
        office.orders().push(0).await?;
        list.push_back(0).await?;
        news.push(0).await?;
        let mails = mailer.mail().await?;
        let deposits = vault.add().await? as usize;

        let coins = purse.read(|purse| purse.0) as usize;
        let (writes, orders) = (cache.writes().len(), office.orders().len());
        println!("{:?}", [coins, writes, mails, orders, list.len(), news.len(), deposits]);
    }
    Ok(())
}
