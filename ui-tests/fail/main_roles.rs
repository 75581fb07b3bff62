#[mosaik::main(roles(api = "2", server, server, main))]
async fn main() {}

async fn server() {}
