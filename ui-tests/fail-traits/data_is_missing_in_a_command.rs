#[derive(Clone)]
struct Order;

#[mosaik::group_state("shop", quorum = 3)]
#[derive(Clone, Default)]
struct Shop {
    orders: u64,
}

#[mosaik::group_state]
impl Shop {
    pub fn buy(&mut self, _order: Order) {}
}

fn main() {}
