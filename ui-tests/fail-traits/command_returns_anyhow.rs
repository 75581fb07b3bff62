use anyhow::Result;

#[mosaik::group_state("shop", quorum = 3)]
#[derive(Clone, Default)]
struct Shop {
    orders: u64,
}

#[mosaik::group_state]
impl Shop {
    pub fn buy(&mut self) -> Result<u64> {
        Ok(self.orders)
    }
}

fn main() {}
