//! A program with its own runtime and log, which writes to a map and returns from `main` without a shutdown.
//!
//! Its arguments are the network, and `workers` or `single` for the runtime. With `layers`, it has two logs with a filter
//! each, of which the second discards all.

use std::{env, io};

use mosaik::{Network, collections::Map};
use tokio::{io::AsyncReadExt, runtime::Builder};
use tracing_subscriber::{EnvFilter, filter::LevelFilter, fmt, prelude::*, registry};

#[mosaik::group_state("embedded.noted", quorum = 1)]
#[derive(Clone, Default)]
struct Noted;

#[mosaik::group_state]
impl Noted {
    pub fn note(&mut self) {
        tracing::info_span!("command").in_scope(|| tracing::info!("applied"));
    }
}

fn main() -> anyhow::Result<()> {
    let [_, name, flavor] = &Vec::from_iter(env::args())[..] else {
        anyhow::bail!("two arguments")
    };
    let log = fmt::layer().with_ansi(false).with_writer(io::stderr);
    let filter = EnvFilter::from_default_env();
    if flavor == "layers" {
        let verbose = fmt::layer().with_writer(io::sink).with_filter(LevelFilter::DEBUG);
        registry().with(log.with_filter(filter)).with(verbose).init();
    } else {
        registry().with(log).with(filter).init();
    }

    let mut runtime = if flavor == "single" {
        Builder::new_current_thread()
    } else {
        Builder::new_multi_thread()
    };
    runtime.enable_all().build()?.block_on(async {
        let network = Network::builder(name.as_str()).offline().build().await?;
        let noted = network.join::<Noted>();
        let map = Map::<u8, u8>::new(&network, "embedded");
        noted.when().online().await;
        for _ in 0..20 {
            noted.note().await?;
        }
        map.when().online().await;
        map.insert(1, 1).await?;

        println!("written");
        tokio::io::stdin().read_to_end(&mut Vec::new()).await?;
        Ok(())
    })
}
