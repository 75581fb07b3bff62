#[mosaik::network_test(disk)]
async fn a(network: mosaik::Network) {}

fn main() {}
