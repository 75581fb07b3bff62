#[mosaik::group_state("shop", quorum = 3)]
#[derive(Clone, Default)]
struct Shop {
    orders: u64,
}

#[mosaik::group_state]
impl Shop {
    pub fn buy(&mut self) {}
}

fn order(shop: &mosaik::groups::Client<Shop>) {
    let _ = shop.buy();
}

fn main() {}
