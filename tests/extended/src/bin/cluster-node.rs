//! A program with two roles that are members of one group, for tests of a local cluster's storage.

use mosaik::Network;
use mosaik_tests::{eventually, secs};

#[mosaik::group_state("cluster.runs", quorum = elastic)]
#[derive(Clone, Default)]
struct Runs(u64);

#[mosaik::group_state]
impl Runs {
    pub fn add(&mut self) -> u64 {
        self.0 += 1;
        self.0
    }
}

#[mosaik::main("cluster", roles(keeper, count = 0), offline = true)]
async fn main(_: Network) {}

async fn keeper(network: Network) -> anyhow::Result<()> {
    network.run(network.join::<Runs>()).await
}

async fn count(network: Network) -> anyhow::Result<()> {
    let runs = network.join::<Runs>();
    runs.when().online().or_ended().await?;
    // The keeper is refused if its storage differs.
    eventually(secs(30), "the keeper", || runs.members().voters.len() == 2).await;

    println!("runs: {}", runs.add().await?);
    Ok(())
}
