//! A game's wallet in 32 shards. `cargo run --example wallet -- --local-cluster` starts it.
//!
//! ```sh
//! curl localhost:8300/deposits -H 'Idempotency-Key: 1' --json '{"player": "ann", "coins": 100}'
//! curl localhost:8300/transfers -H 'Idempotency-Key: 2' --json '{"from": "ann", "to": "bob", "coins": 5}'
//! curl localhost:8300/accounts/bob
//! curl 'localhost:8300/accounts?after=ann'
//! curl localhost:8300/top
//! curl localhost:8300/audit    # the coins that were issued, and those in accounts; the rest is in the mail
//! ```
//!
//! A further host takes its share. Give it the network that the cluster prints:
//!
//! ```sh
//! cargo run --example wallet -- --role host --network NAME --data-dir fourth
//! ```

mod state;

use std::{cmp::Reverse, net::SocketAddr};

use anyhow::Context;
use axum::{
    Json, Router,
    extract::{Path, Query, State},
    http::StatusCode,
    routing::{get, post},
};
use futures::StreamExt;
use mosaik::{
    Network, clap,
    groups::OutboxError,
    network::RoleArgs,
    shards::ShardedClientOf,
    web::{self, IdempotencyKey, Problem},
};
use state::{PAGE, Player, Refused, TOP, Wallet};
use tokio::net::TcpListener;

type Client = State<ShardedClientOf<Wallet>>;
type Response<T> = Result<Json<T>, Problem>;

#[mosaik::main("wallet", roles(api = 1, notifier = 1, host = 3), offline = true, log = "warn")]
async fn main(_: Network) {}

async fn host(network: Network) -> anyhow::Result<()> {
    network.run(network.host::<Wallet>()).await
}

async fn notifier(network: Network) -> anyhow::Result<()> {
    let wallet = network.sharded_client::<Wallet>();
    let mut events = wallet.received().subscribe_or_wait("notifier");
    while let Some(event) = events.next().await {
        match event {
            Ok(event) => {
                println!("{:?} has received {} coins", event.player, event.coins);
                event.done().await?;
            }
            Err(OutboxError::Trimmed { lost }) => println!("{lost} events are missed"),
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

#[derive(clap::Args)]
struct Listen {
    /// Address at which the API serves HTTP
    #[arg(long, default_value = "127.0.0.1:8300")]
    http: SocketAddr,
}

async fn api(network: Network, RoleArgs(Listen { http }): RoleArgs<Listen>) -> anyhow::Result<()> {
    let balance = async |wallet: Client, Path(player)| wallet.balance(player).await.map(Json);
    let routes = Router::new()
        .route("/deposits", post(deposit))
        .route("/transfers", post(transfer))
        .route("/accounts", get(page))
        .route("/accounts/{player}", get(balance))
        .route("/top", get(top))
        .route("/audit", get(audit))
        .with_state(network.sharded_client::<Wallet>());

    let listener = TcpListener::bind(http).await;
    let listener =
        listener.with_context(|| format!("{http} is not free; choose one with --http"))?;
    println!("listening at http://{}", listener.local_addr()?);
    web::serve(&network, listener, routes.merge(web::health_routes(&network))).await;
    Ok(())
}

#[mosaik::data]
struct Deposit {
    player: Player,
    coins: u32,
}

async fn deposit(wallet: Client, key: IdempotencyKey, Json(body): Json<Deposit>) -> Response<u64> {
    Ok(Json(wallet.once(key.scoped(&body.player)).deposit(body.player, body.coins).await?))
}

#[mosaik::data]
struct Transfer {
    from: Player,
    to: Player,
    coins: u64,
}

async fn transfer(
    wallet: Client,
    key: IdempotencyKey,
    Json(body): Json<Transfer>,
) -> Response<u64> {
    let left = wallet.once(key.scoped(&body.from)).transfer(body.from, body.to, body.coins).await?;
    left.map(Json).map_err(|refused| match refused {
        Refused::TooFewCoins => Problem::new(StatusCode::CONFLICT, "There are too few coins."),
        // The key keeps this response too.
        Refused::Busy => Problem::new(StatusCode::CONFLICT, "Try again later, with a new key."),
    })
}

#[mosaik::data]
struct Page {
    #[serde(default)]
    after: Player,
}

async fn page(wallet: Client, Query(Page { after }): Query<Page>) -> Response<Vec<(Player, u64)>> {
    let mut accounts = wallet.page(after).await?.concat();
    accounts.sort();
    accounts.truncate(PAGE);
    Ok(Json(accounts))
}

async fn top(wallet: Client) -> Response<Vec<(Player, u64)>> {
    let mut accounts = wallet.richest().await?.concat();
    accounts.sort_by_key(|(_, coins)| Reverse(*coins));
    accounts.truncate(TOP);
    Ok(Json(accounts))
}

async fn audit(wallet: Client) -> Response<(u64, u64)> {
    let shards = wallet.audit().await?;
    Ok(Json(shards.iter().fold((0, 0), |sum, shard| (sum.0 + shard.0, sum.1 + shard.1))))
}
