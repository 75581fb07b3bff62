//! A service with its own runtime, log and HTTP server, which keeps balances in a group and their history in
//! PostgreSQL. Start three, each with a directory and a port of its own:
//!
//! ```sh
//! export ARCHIVE_SECRET=$(head -c 16 /dev/urandom | base64) DATABASE_URL=postgres://localhost/bank
//! cargo run --example archive --features archive -- --data-dir a --listen 127.0.0.1:8080
//! curl localhost:8080/accounts/7 -H 'Idempotency-Key: 1' --json 25
//! ```

mod archiver;
mod ledger;

use std::{io, net::SocketAddr, path::PathBuf, time::Duration};

use axum::extract::{Path, State};
use axum::{Json, Router, http::StatusCode, routing::get};
use mosaik::web::{IdempotencyKey, Problem};
use mosaik::{Network, clap, clap::Parser, groups::WithTimeout};
use tokio::net::TcpListener;

use ledger::{Deposit, Ledger, LedgerHandle};

#[derive(Parser)]
struct Args {
    /// Name of the network
    #[arg(long, default_value = "archive")]
    network: String,
    /// Secret that the three nodes share
    #[arg(long, env = "ARCHIVE_SECRET", hide_env_values = true)]
    secret: String,
    /// Directory for this node's copy of the ledger
    #[arg(long)]
    data_dir: PathBuf,
    /// Address at which to serve HTTP
    #[arg(long)]
    listen: SocketAddr,
    /// URL of the PostgreSQL database
    #[arg(long, env = "DATABASE_URL", hide_env_values = true)]
    database: String,
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let args = Args::parse();
    tracing_subscriber::fmt().with_writer(io::stderr).init();
    let listener = TcpListener::bind(args.listen).await?;
    println!("listening at http://{}", listener.local_addr()?);

    let builder = Network::builder(args.network.as_str()).secret(args.secret).offline();
    let network = builder.data_dir(args.data_dir).build().await?;
    let ledger = network.join::<Ledger>().with_timeout(Duration::from_secs(5));
    tokio::spawn(archiver::run(ledger.clone(), args.database));

    let routes = Router::new()
        .route("/accounts/{account}", get(balance).post(deposit))
        .merge(mosaik::web::health_routes(&network))
        .with_state(ledger.clone());
    let drain = network.drain_guard();
    tokio::spawn(async move {
        // The drain ends the event streams, and waits for this task to finish the other requests.
        axum::serve(listener, routes).with_graceful_shutdown(drain.started()).await
    });

    let outcome = tokio::select! {
        () = stop_signal()? => Ok(()),
        failed = network.run(ledger) => failed,
    };

    network.drain().await; // the archiver finishes its batch
    network.shutdown().await; // another node leads, and the peers are told
    outcome
}

async fn balance(
    ledger: State<LedgerHandle>,
    Path(account): Path<u32>,
) -> Result<Json<u64>, Problem> {
    Ok(Json(ledger.balance(account).await?))
}

async fn deposit(
    ledger: State<LedgerHandle>,
    Path(account): Path<u32>,
    key: IdempotencyKey,
    Json(amount): Json<u32>,
) -> Result<Json<u64>, Problem> {
    let balance = ledger.once(key.scoped(account)).deposit(Deposit { account, amount }).await?;
    let refusal = "The archive is behind. Try again later, with a new key.";
    balance.map(Json).ok_or(Problem::new(StatusCode::INSUFFICIENT_STORAGE, refusal))
}

/// Resolves at SIGTERM, where there is one, or at Ctrl-C.
fn stop_signal() -> io::Result<impl Future<Output = ()>> {
    #[cfg(unix)]
    let mut terminate = tokio::signal::unix::signal(tokio::signal::unix::SignalKind::terminate())?;
    #[cfg(not(unix))]
    let mut terminate = tokio::signal::windows::ctrl_close()?;

    Ok(async move {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = tokio::signal::ctrl_c() => {}
        }
    })
}
