#![allow(unused_variables)]

#[mosaik::group_state("a", quorum = elastic, storage = "memory", shards = 4, key = u32)]
#[derive(Clone, Default)]
struct Elastic;

#[mosaik::group_state]
impl Elastic {
    #[key(account)]
    pub fn deposit(&mut self, account: u32) {}
}

#[mosaik::group_state("b", quorum = 3, shards = 4, key = u32, zone = "billing", clients = Staff, max_voters = 5)]
#[derive(Clone, Default)]
struct Guarded;

#[mosaik::group_state]
impl Guarded {
    #[key(account)]
    pub fn deposit(&mut self, account: u32) {}
}

#[mosaik::group_state("c", quorum = 3, shards = 4)]
#[derive(Clone, Default)]
struct NoKey;

#[mosaik::group_state]
impl NoKey {}

#[mosaik::group_state("d", quorum = 3, shards = 4, key = u32)]
struct Generic<T>(T);

#[mosaik::group_state("e", quorum = 3, retain = keep_own)]
#[derive(Clone)]
struct NoShards;

#[mosaik::group_state]
impl NoShards {}

#[mosaik::group_state("f", quorum = 3)]
#[derive(Clone)]
struct Wallet;

#[mosaik::group_state]
impl Wallet {
    #[key(player)]
    pub fn other_parameter(&mut self, account: u32) {}

    #[key]
    pub fn no_parameter(&mut self, account: u32) {}

    #[key(account)]
    fn private(&mut self, account: u32) {}

    #[mail(account)]
    fn returns_a_value(&mut self, account: u32) -> bool {
        true
    }

    #[mail(account)]
    pub fn public(&mut self, account: u32) {}
}

fn main() {}
