//! The shop's subcommands. Each is short for a role, and has that role's arguments.

use mosaik::{Network, clap, groups::ClientOf, primitives::json::Json};

use crate::state::Shop;

/// A ticket shop
#[derive(clap::Parser)]
pub struct Args {
    #[command(subcommand)]
    pub command: Option<Command>,
}

#[derive(clap::Subcommand)]
pub enum Command {
    /// Hold a copy of the seats
    Server,
    /// Add seats at this price until there are this many
    Open { seats: u32, price: rust_decimal::Decimal },
    /// Serve HTTP at this address
    Api { address: String },
    /// Send the tickets
    Mailer,
    /// Run the whole shop behind one address, with its data in shop-data/
    Demo,
}

impl Args {
    /// Returns the variables that the subcommand stands for.
    pub fn default_env(&self) -> &'static [(&'static str, &'static str)] {
        match self.command {
            Some(Command::Server) => &[("MOSAIK_ROLE", "server")],
            Some(Command::Open { .. }) => &[("MOSAIK_ROLE", "open")],
            Some(Command::Api { .. }) => &[("MOSAIK_ROLE", "api")],
            Some(Command::Mailer) => &[("MOSAIK_ROLE", "mailer")],
            // `MOSAIK_LOG` would override the user's filter.
            Some(Command::Demo) if std::env::var_os("RUST_LOG").is_some() => &DEMO[1..],
            Some(Command::Demo) => DEMO,
            None => &[],
        }
    }

    /// Returns an API node's address, if the subcommand decides it.
    pub fn address(self) -> Option<String> {
        match self.command? {
            Command::Api { address } => Some(address),
            Command::Demo => Some("127.0.0.1:0".into()),
            _ => None,
        }
    }
}

const DEMO: &[(&str, &str)] = &[
    ("MOSAIK_LOG", "warn"),
    ("MOSAIK_ROLE", "demo"),
    ("MOSAIK_LOCAL_CLUSTER", "restart"),
    ("MOSAIK_NETWORK", "shop"),
    ("MOSAIK_DATA_DIR", "shop-data"),
];

/// The role `open`: puts seats on sale, and ends.
pub async fn open(network: Network, args: Args) -> anyhow::Result<()> {
    let shop = network.client::<Shop>();
    match args.command {
        Some(Command::Open { seats, price }) => Ok(shop.open(seats, Json(price)).await?),
        _ => add_seats(&shop).await,
    }
}

pub async fn add_seats(shop: &ClientOf<Shop>) -> anyhow::Result<()> {
    shop.online().await;
    Ok(shop.open(96, Json("19.90".parse()?)).await?)
}
