//! The README's first program. Each process that starts adds one to a replicated counter.

#[mosaik::group_state("counter.count", quorum = 3)] // replicated with Raft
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

#[mosaik::main("counter", offline = true)] // on this machine and its LAN
async fn main(network: mosaik::Network) -> anyhow::Result<()> {
    let counter = Counter::join(&network, mosaik::groups::GroupKey::from_secret("open sesame"));
    counter.when().online().await; // once three processes run
    println!("{}", counter.increment().await?); // applied once, even if the leader crashes
    std::future::pending().await
}
