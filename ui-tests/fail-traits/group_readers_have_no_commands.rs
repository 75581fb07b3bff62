use mosaik::groups::{GroupKey, Observe};

#[mosaik::group_state("counter", quorum = 3)]
#[derive(Clone, Default)]
struct Counter(u64);

#[mosaik::group_state]
impl Counter {
    pub fn count_up(&mut self) {
        self.0 += 1;
    }
}

fn call(network: &mosaik::Network, key: GroupKey) {
    let _ = Counter::reader(network, key).count_up();
}

fn main() {}
