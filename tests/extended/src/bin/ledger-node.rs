//! A member of the ledger, or a client that pays until its input ends. It first prints its HTTP address.
//! A client then prints each payment's id and milliseconds, or its error.

use std::time::Duration;

use mosaik::Network;
use mosaik_extended_tests::ledger::{LedgerCommand, LedgerSettings};
use tokio::time::{Instant, timeout};

#[derive(clap::Parser)]
struct LedgerNodeArgs {
    #[command(flatten)]
    settings: LedgerSettings,
    #[arg(long)]
    client: bool,
}

#[mosaik::main("bank", offline = true, log = "error")]
async fn main(network: Network, args: LedgerNodeArgs) {
    println!("{}", network.prometheus_addr().expect("the test gives it one"));
    let mut lines = mosaik_examples::input::lines();
    let builder = args.settings.builder(&network);
    if !args.client {
        let _member = builder.join();
        lines.recv().await;
        return;
    }
    let client = builder.client();
    client.online().await;
    while timeout(Duration::from_millis(50), lines.recv()).await.is_err() {
        let id = rand::random();
        let started = Instant::now();
        match client.execute(LedgerCommand::Pay { id }).await {
            Ok(_) => println!("{id} {}", started.elapsed().as_millis()),
            Err(error) => println!("{error:?}"),
        }
    }
}
