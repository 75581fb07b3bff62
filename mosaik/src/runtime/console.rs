//! The console of a program with `#[mosaik::main]`: its flags, and one console for each network.

use std::{net::SocketAddr, path::PathBuf, str::FromStr};

use clap::ArgAction;

use super::values;
use crate::{
    Network,
    console::{Config, Console, ConsoleError},
    system::text,
};

// A doc comment on the struct would replace the program's description in `--help`.
#[derive(clap::Args, Debug, Clone, Default, PartialEq, Eq)]
#[command(next_help_heading = "Console")]
pub(crate) struct ConsoleFlags {
    /// Serve a web page that shows the network, at 127.0.0.1:4780 or at this address; on loopback
    /// it makes its own token [env: MOSAIK_CONSOLE=true, or the address]
    #[arg(
        long,
        id = "mosaik-console",
        value_name = "ADDR",
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "true"
    )]
    pub(crate) console: Option<ConsoleAddress>,

    /// File with the token that the console requires [env: MOSAIK_CONSOLE_TOKEN_FILE, or the token
    /// itself in MOSAIK_CONSOLE_TOKEN]
    #[arg(long, id = "mosaik-console-token-file", value_name = "FILE")]
    pub(crate) console_token_file: Option<PathBuf>,

    /// Host name by which browsers reach the console; may be repeated [env: MOSAIK_CONSOLE_HOST,
    /// separated by commas]
    #[arg(
        long,
        id = "mosaik-console-host",
        value_name = "NAME",
        value_parser = values::parsed::<String>,
        action = ArgAction::Append
    )]
    pub(crate) console_host: Vec<String>,
}

/// The value of `--console`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ConsoleAddress {
    Off,
    Default,
    At(SocketAddr),
}

impl FromStr for ConsoleAddress {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text::switch(text) {
            Ok(is_on) => Ok(if is_on { Self::Default } else { Self::Off }),
            Err(_) => values::address(text).map(Self::At),
        }
    }
}

/// Serves a console for each network, at consecutive ports, and prints their URLs.
pub(super) fn serve(
    config: Option<&Config>,
    networks: &[Network],
) -> Result<Vec<Console>, ConsoleError> {
    let Some(config) = config else { return Ok(Vec::new()) };

    let mut consoles = Vec::new();
    for (at, network) in (0_u16..).zip(networks) {
        let mut config = config.clone();
        if let Some(address) = config.address.as_mut().filter(|address| address.port() != 0) {
            address.set_port(address.port().saturating_add(at));
        }

        let query = if config.token.is_some() { "?token=…" } else { "" };
        let console = Console::serve(network, config)?;
        // Not a log line: a user who enabled the console needs its URL at any log level.
        eprintln!("The console of \"{}\" is at {}{query}", network.name(), console.url());
        consoles.push(console);
    }
    Ok(consoles)
}
