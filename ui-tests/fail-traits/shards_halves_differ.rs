#[mosaik::group_state("unmailed", quorum = 3, shards = 4, key = u32)]
#[derive(Clone, Default)]
struct WithoutField(u32);

#[mosaik::group_state]
impl WithoutField {
    #[mail(account)]
    fn credit(&mut self, account: u32) {
        self.0 = account;
    }
}

#[mosaik::group_state("keyless", quorum = 3, shards = 4, key = u32)]
#[derive(Clone, Default)]
struct WithoutKeys(u32);

#[mosaik::group_state]
impl WithoutKeys {
    pub fn set(&mut self, account: u32) {
        self.0 = account;
    }
}

fn main() {}
