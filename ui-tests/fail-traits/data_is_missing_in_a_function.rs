#[derive(Clone)]
struct Order;

#[mosaik::function("buy")]
async fn buy(_order: Order) {}

fn main() {}
