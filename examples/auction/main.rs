//! An auction on three servers, two API nodes and a mailer.
//!
//! `cargo run --example auction -- --demo` starts all six, and kills the leader, an API node and the
//! mailer while it bids. `service.rs` is the whole service, and `demo.rs` checks it.

mod demo;
mod service;

use mosaik::{Network, clap};

#[derive(clap::Parser)]
#[group(required = true, multiple = false)]
struct Args {
    /// Starts all nodes, kills some, and checks the outcome.
    #[arg(long)]
    demo: bool,
    /// Runs one node. A server needs `--data-dir`.
    #[arg(long)]
    role: Option<Role>,
}

#[derive(Clone, Copy, clap::ValueEnum)]
enum Role {
    Server,
    Api,
    Mailer,
}

#[mosaik::main("auction", offline = true, log = "error")]
async fn main(network: Network, args: Args) -> anyhow::Result<()> {
    match args.role {
        Some(Role::Server) => service::server(&network).await,
        Some(Role::Api) => service::api(&network).await,
        Some(Role::Mailer) => service::mailer(&network).await,
        None => demo::run(&network).await,
    }
}
