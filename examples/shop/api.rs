//! The shop's HTTP API.

use axum::extract::{DefaultBodyLimit, Path, State};
use axum::{Json, Router, http::StatusCode, response::IntoResponse, routing::*};
use mosaik::{Network, groups::ClientOf, web, web::IdempotencyKey, web::Problem};

use crate::state::{Choice, Shop};

type Client = State<ClientOf<Shop>>;

pub async fn run(network: &Network, shop: ClientOf<Shop>, address: &str) -> anyhow::Result<()> {
    let orders = async |shop: Client, Path(from)| shop.orders(from).await.map(Json);
    let feed = web::EventFeed::new(shop.changes());
    let seats = async move |shop: Client, last| feed.stream_with_state(last, shop.seat_map()).await;
    let routes = Router::new()
        .route("/orders", post(buy))
        .route("/orders/from/{seat}", get(orders))
        .route("/holds", post(hold))
        .route("/seats", get(seats))
        .route("/", get(axum::response::Html(include_str!("index.html"))))
        .route("/page.js", get(([("content-type", "text/javascript")], include_str!("page.js"))))
        .merge(web::health_routes(network))
        .layer(DefaultBodyLimit::max(1024));

    let listener = tokio::net::TcpListener::bind(address).await?;
    network.discovery().add_labels([("http", listener.local_addr()?.to_string())])?;
    println!("listening at http://{}/", listener.local_addr()?);
    web::serve(network, listener, routes.with_state(shop)).await;
    Ok(())
}

async fn buy(shop: Client, key: IdempotencyKey, Json(choice): Json<Choice>) -> impl IntoResponse {
    or_taken(shop.once(key.scoped(&choice.buyer)).buy(choice).await?)
}

async fn hold(shop: Client, key: IdempotencyKey, Json(choice): Json<Choice>) -> impl IntoResponse {
    or_taken(shop.once(key.scoped(&choice.buyer)).hold(choice).await?)
}

fn or_taken<T>(result: Option<T>) -> Result<Json<T>, Problem> {
    result.map(Json).ok_or(Problem::new(StatusCode::CONFLICT, "The seat is not available."))
}
