//! A counter that three processes replicate. Start it in three terminals, and kill one.
//!
//! The guide's page "Getting started" explains it step by step.

use std::time::Duration;

use mosaik::{Network, groups::WithTimeout};

/// The replicated state. Three members found the group, and any two can commit.
#[mosaik::group_state("getting-started.counter", quorum = 3)]
#[derive(Debug, Default, Clone)]
pub struct Counter {
    count: u64,
}

#[mosaik::group_state]
impl Counter {
    /// Adds one and returns the new count. Every member applies this command, in the same order.
    pub fn increment(&mut self) -> u64 {
        self.count += 1;
        self.count
    }
}

#[mosaik::main("getting-started")]
async fn main(network: Network) {
    let counter = network.join::<Counter>().with_timeout(Duration::from_secs(5));
    println!("waiting for the other members");
    counter.when().online().await;
    loop {
        match counter.increment().await {
            Ok(count) => println!("count: {count}"),
            Err(error) => println!("failed: {error}"),
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}
