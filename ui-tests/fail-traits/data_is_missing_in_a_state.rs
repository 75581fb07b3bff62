#[derive(Clone)]
struct Order;

#[mosaik::group_state("shop", quorum = 3)]
#[derive(Clone, Default)]
struct Shop {
    orders: Vec<Order>,
}

#[mosaik::group_state]
impl Shop {
    pub fn buy(&mut self) {}
}

fn main() {}
