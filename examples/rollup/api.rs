//! The roles that speak HTTP: the ingress, which also makes transactions up, and the replicas.
//!
//! ```sh
//! curl localhost:8100/txs --json '[{"from": "ada", "to": "ben", "amount": 5, "nonce": 0}]'
//! curl localhost:8200/accounts/ada
//! curl localhost:8200/blocks/0
//! ```

use std::{net::IpAddr, time::Duration};

use anyhow::Context;
use axum::{
    Json, Router,
    extract::{Path, State},
    http::StatusCode,
    routing::{get, post},
};
use mosaik::{
    Network, clap,
    groups::GroupReaderOf,
    network::RoleArgs,
    pipelines::Pipeline,
    primitives::ShortFmtExt,
    web::{self, Problem},
};
use tokio::{
    net::TcpListener,
    time::{MissedTickBehavior, interval},
};

use crate::chain::{Chain, Height, Invalid, Tx, admit};

/// A replica that has not been current for this long answers with 503, so its balancer drops it.
const MAX_STALENESS: Duration = Duration::from_secs(5);
/// The distance between the ports of the ingress and those of the replicas.
const REPLICA_PORTS: u16 = 100;

type Transactions = Pipeline<Tx, Result<Height, Invalid>>;
type Replica = State<GroupReaderOf<Chain>>;

#[derive(clap::Args)]
pub struct Listen {
    /// Address at which the ingress and the replicas serve HTTP
    #[arg(long, default_value = "127.0.0.1")]
    host: IpAddr,

    /// HTTP port of the first ingress; that of the first replica is 100 higher. 0 takes free ports
    #[arg(long, default_value_t = 8100)]
    port: u16,
}

#[derive(clap::Args)]
pub struct Load {
    /// Transactions a second that each ingress makes up
    #[arg(long, default_value_t = 20)]
    rate: u16,
}

pub async fn ingress(
    network: Network,
    RoleArgs(listen): RoleArgs<Listen>,
    RoleArgs(load): RoleArgs<Load>,
) -> anyhow::Result<()> {
    let txs = admit::open(&network, &network.client::<Chain>());
    if load.rate > 0 {
        tokio::spawn(make_up(txs.clone(), load.rate));
    }

    let routes = Router::new().route("/txs", post(submit)).with_state(txs);
    serve(&network, routes, &listen, 0).await
}

/// Submits transactions in order. Returns the block of each, or the reason why it has none.
async fn submit(
    txs: State<Transactions>,
    Json(batch): Json<Vec<Tx>>,
) -> Json<Vec<Result<Height, String>>> {
    let mut receipts = Vec::new();
    for tx in batch {
        receipts.push(txs.submit(tx).await);
    }

    let mut outcomes = Vec::new();
    for receipt in receipts {
        let outcome = async { anyhow::Ok(receipt?.await?) };
        outcomes.push(match outcome.await {
            Ok(Ok(height)) => Ok(height),
            Ok(Err(Invalid(reason))) => Err(reason),
            Err(error) => Err(error.to_string()),
        });
    }
    Json(outcomes)
}

/// Submits transactions from a new account, until the node stops.
async fn make_up(txs: Transactions, rate: u16) {
    let mut ticks = interval(Duration::from_secs(1) / u32::from(rate));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);

    let from = format!("demo-{}", mosaik::UniqueId::random().short());
    for nonce in 0.. {
        ticks.tick().await;
        let tx = Tx { from: from.clone(), to: "ben".into(), amount: 1 + nonce % 100, nonce };
        if txs.submit(tx).await.is_err() {
            return;
        }
    }
}

pub async fn replica(network: Network, RoleArgs(listen): RoleArgs<Listen>) -> anyhow::Result<()> {
    let newest = async |chain: Replica, Path(account)| read(&chain, |state| state.newest(account));
    let block = async |chain: Replica, Path(height)| read(&chain, |state| state.block(height));
    let routes = Router::new()
        .route("/accounts/{account}", get(newest))
        .route("/blocks/{height}", get(block))
        .route("/current", get(async |chain: Replica| read(&chain, |_| true)));

    serve(&network, routes.with_state(network.reader::<Chain>()), &listen, REPLICA_PORTS).await
}

/// Reads the replica's own copy, without a message to another node.
fn read<T>(chain: &Replica, view: impl FnOnce(&Chain) -> T) -> Result<Json<T>, Problem> {
    if chain.staleness() > MAX_STALENESS {
        return Err(Problem::new(StatusCode::SERVICE_UNAVAILABLE, "This replica is not current."));
    }

    Ok(Json(chain.read(view)?))
}

/// Serves on the port of this node within its role, until the node stops.
async fn serve(
    network: &Network,
    routes: Router,
    listen: &Listen,
    offset: u16,
) -> anyhow::Result<()> {
    let port = match listen.port {
        0 => 0,
        first => first.saturating_add(offset).saturating_add(network.roles().index()),
    };
    let listener = TcpListener::bind((listen.host, port)).await;
    let listener = listener.with_context(|| format!("port {port} is not free; choose a --port"))?;

    println!("listening at http://{}", listener.local_addr()?);
    web::serve(network, listener, routes.merge(web::health_routes(network))).await;
    Ok(())
}
