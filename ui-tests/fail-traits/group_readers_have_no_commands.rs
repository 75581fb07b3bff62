use mosaik::groups::{GroupKey, Observe};

#[mosaik::group_state("counter", quorum = 3)]
#[derive(Clone, Default)]
struct Counter(u64);

#[mosaik::group_state]
impl Counter {
    pub fn increment(&mut self) {
        self.0 += 1;
    }
}

fn increment(network: &mosaik::Network, key: GroupKey) {
    let _ = Counter::reader(network, key).increment();
}

fn main() {}
