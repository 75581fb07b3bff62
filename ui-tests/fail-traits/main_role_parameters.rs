#[mosaik::main(roles(server))]
async fn main(_: mosaik::Network) {}

async fn server(_: &mosaik::Network) {}
