#[derive(Clone)]
struct Order;

#[mosaik::replicated("shop")]
struct Shop {
    orders: Map<u64, Order>,
}

fn main() {}
