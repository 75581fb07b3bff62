#[derive(Clone)]
struct Order;

#[mosaik::stream("sales")]
struct Sale {
    order: Order,
}

fn main() {}
