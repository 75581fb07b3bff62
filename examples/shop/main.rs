//! A ticket shop. The guide's tutorial builds it in steps.

mod api;
mod demo;
mod mailer;
mod state;
#[cfg(test)]
mod tests;

use mosaik::{Network, clap, groups::Connect, groups::GroupKey, primitives::json::Json};

#[derive(clap::Parser)]
enum Role {
    Server,
    Open { seats: u32, price: rust_decimal::Decimal },
    Api { address: String },
    Mailer,
    Demo,
}

#[mosaik::main("shop", offline = true)]
async fn main(network: Network, role: Role) -> anyhow::Result<()> {
    let key = GroupKey::from_secret("replace this secret");
    let client = || state::Shop::client(&network, key);
    match role {
        Role::Server => {
            let _member = state::Shop::join(&network, key);
            std::future::pending().await
        }
        Role::Open { seats, price } => Ok(client().open(seats, Json(price)).await?),
        Role::Api { address } => api::run(&network, client(), &address).await,
        Role::Mailer => mailer::run(client()).await,
        Role::Demo => demo::run(&network).await,
    }
}
