//! A node with the roles that the variable `ROLES` names. A `source` submits items until the node stops,
//! and prints each one and its outcome.

use std::time::Duration;

use mosaik::{Network, groups::Connect};
use mosaik_extended_tests::chain::{self, Chain, KEYS, Tx, check, has_role};
use tokio::time::{Instant, sleep};

#[mosaik::pipeline("tests.admit", key = tx.1 % KEYS, through(check), into = Chain::submit)]
async fn admit(tx: Tx) -> Result<usize, ()>;

#[mosaik::main("chain", offline = true, log = "error")]
async fn main(network: Network) -> anyhow::Result<()> {
    tokio::select! {
        biased;
        () = submit(&network), if has_role("source") => Ok(()),
        served = chain::serve(&network) => served,
    }
}

async fn submit(network: &Network) {
    let pipeline = match has_role("member") {
        true => admit::open(network, &Chain::join(network, chain::key())),
        false => admit::open(network, &Chain::client(network, chain::key())),
    };

    let source = u64::from(std::process::id());
    for number in 0.. {
        let guard = network.drain_guard();
        let Ok(receipt) = pipeline.submit((source, number)).await else { return };
        println!("submitted {source} {number}");

        let started = Instant::now();
        tokio::spawn(async move {
            match receipt.await {
                Ok(Ok(position)) => println!(
                    "applied {source} {number} {position} {}",
                    started.elapsed().as_millis()
                ),
                Ok(Err(())) => println!("refused {source} {number}"),
                Err(error) => println!("{error}"),
            }
            drop(guard);
        });
        sleep(Duration::from_millis(10)).await;
    }
}
