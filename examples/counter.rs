//! The README's first program. Each process that starts adds one to a replicated counter.

#[mosaik::group_state("counter.count", quorum = 3)] // three processes each keep a copy
#[derive(Default, Clone)]
struct Counter {
    count: u64,
}

#[mosaik::group_state]
impl Counter {
    pub fn increment(&mut self) -> u64 {
        self.count += 1;
        self.count
    }
}

#[mosaik::main("counter", log = "warn")] // finds the others on this machine
async fn main(network: mosaik::Network) -> anyhow::Result<()> {
    let counter = network.join::<Counter>();
    counter.when().online().await; // once all three run
    println!("count: {}", counter.increment().await?); // changes every copy
    network.run(counter).await // until Ctrl-C
}
