//! Support for the `mosaik` command, which has the flags of `#[mosaik::main]` and builds its node
//! itself.

use std::{
    env,
    error::Error,
    ffi::OsString,
    net::{IpAddr, SocketAddr},
    path::Path,
};

use anyhow::anyhow;
use clap::Command;
use iroh::SecretKey;

pub use super::values::span;
use super::{
    console,
    flags::{self, MosaikFlags},
    logging,
    parameters::{MainArgs, NetworkCount},
    program::Program,
    settings::{ProgramSettings, unknown_variables},
    signals::Signals,
};
pub use crate::groups::{
    commands::backup::offline::{StorageCheck, StoredGroup},
    types::majority::majority,
};
use crate::{
    Network,
    console::{Console, ConsoleError},
    discovery,
    groups::{Encryption, StorageError},
    network::{self, Error as NetworkError, NetworkBuilder, Roles},
};

/// Returns the id of the `#[group_state]` with this key and name, outside of a trust zone.
#[must_use]
pub fn group_id(key: crate::UniqueId, name: &str) -> crate::GroupId {
    crate::groups::GroupKey::new(key).group_id(&name.into())
}

/// Returns the id of a sharded service.
#[must_use]
pub fn service_id(key: crate::UniqueId, name: &str) -> crate::UniqueId {
    crate::shards::service_id(&crate::groups::GroupKey::new(key), &name.into())
}

/// The reader of files and variables.
pub mod text {
    pub use crate::system::text::{KEY_FILE_MIB, clean, content, is_exact, path, read, secret};
}

/// Variables that describe one particular node. An observer ignores them: with a service's key it
/// would take that service's place in the network.
const OF_ONE_NODE: [&str; 15] = [
    "MOSAIK_SECRET_KEY_FILE",
    "MOSAIK_STORAGE_KEY_FILE",
    "MOSAIK_POLICY_FILE",
    "MOSAIK_DATA_DIR",
    "MOSAIK_STORAGE",
    "MOSAIK_MEMORY_LIMIT",
    "MOSAIK_BIND",
    "MOSAIK_ADVERTISE",
    "MOSAIK_TAG",
    "MOSAIK_LABEL",
    "MOSAIK_FAILURE_DOMAIN",
    "MOSAIK_AWAIT_RESTORE",
    "MOSAIK_JOIN_ONLY",
    "MOSAIK_PROMETHEUS_ADDR",
    "MOSAIK_CONSOLE",
];

/// Returns the definition of a program's arguments together with the flags of the network.
#[must_use]
pub fn definition<A: MainArgs>() -> Command {
    flags::merge(A::command(), NetworkCount::One, &Roles::default())
}

/// Parses the command line.
///
/// # Errors
/// The error to print, which may be the help.
pub fn parse<A: MainArgs>() -> Result<(A, NetworkFlags), clap::Error> {
    let (flags, matches) =
        flags::parse(A::command(), NetworkCount::One, &Roles::default(), arguments())?;
    Ok((A::from_matches(&matches)?, NetworkFlags(flags)))
}

/// Returns the arguments without the carriage return that a script from Windows leaves on the last.
/// A network's name keeps it for the reader that warns of it, and so does the name of a file that
/// exists.
fn arguments() -> Vec<OsString> {
    let mut arguments = Vec::from_iter(env::args_os());
    if let [.., before, last] = &mut arguments[..]
        && let Some(text) = last.to_str().and_then(|argument| argument.strip_suffix('\r'))
        && *before != "--network"
        && !text.starts_with("--network=")
        && !Path::new(last).exists()
    {
        *last = text.to_owned().into();
    }
    arguments
}

/// Starts logging the library's warnings, for a command without a node.
pub fn log_warnings() {
    logging::start("mosaik=warn");
    for warning in unknown_variables(&Command::default(), env::vars_os()) {
        tracing::warn!("{warning}");
    }
}

/// The flags of the network, as they were given.
#[derive(Clone, Debug)]
pub struct NetworkFlags(MosaikFlags);

/// The settings of the command's node.
#[derive(Debug)]
pub struct NodeSettings(ProgramSettings);

impl NetworkFlags {
    /// Reads the key of `--storage-key-file` or of its variable.
    ///
    /// # Errors
    /// If the file holds no key.
    pub fn storage_key(&self) -> anyhow::Result<Option<network::StorageKey>> {
        Ok(super::settings::storage_key(&self.0)?)
    }

    /// Reads the environment and the files that the flags name, and starts logging.
    ///
    /// # Errors
    /// If a setting is invalid, or no network is named.
    pub fn resolve(self, is_observer: bool) -> Result<NodeSettings, Box<dyn Error + Send + Sync>> {
        let variable = |name: &str| -> Option<OsString> {
            match name {
                "MOSAIK_SECRET_KEY_FILE" if is_observer => env::var_os("MOSAIK_OPERATOR_KEY_FILE"),
                // The subcommands that need a key read it.
                "MOSAIK_GROUP_KEY" => None,
                _ if is_observer && OF_ONE_NODE.contains(&name) => None,
                _ => env::var_os(name),
            }
        };
        let program = match is_observer {
            true => Program::new("").label(("role", "observer")).log("off"),
            false => Program::new("").label(("role", "bootstrap")).tag("bootstrap"),
        };

        let mut settings = ProgramSettings::resolve(&program, self.0, NetworkCount::One, variable)?;
        settings.warnings.extend(unknown_variables(&Command::default(), env::vars_os()));
        if settings.networks.iter().any(|network| network.name.is_empty()) {
            return Err("name the network with --network or MOSAIK_NETWORK".into());
        }

        logging::start(&settings.log);
        Ok(NodeSettings(settings))
    }
}

impl NodeSettings {
    /// Returns the warnings about variables and secrets.
    #[must_use]
    pub fn warnings(&self) -> &[String] {
        &self.0.warnings
    }

    /// Returns the builder of the node.
    pub fn builder(&self) -> NetworkBuilder {
        self.0.builder(&self.0.networks[0])
    }

    /// Takes the address for metrics, so that the node does not listen there.
    pub const fn take_prometheus_addr(&mut self) -> Option<SocketAddr> {
        self.0.prometheus_addr.take()
    }

    /// Serves the console, if the flags ask for one.
    ///
    /// # Errors
    /// See [`ConsoleError`].
    pub fn console(&self, network: &Network) -> Result<Vec<Console>, ConsoleError> {
        console::serve(self.0.console.as_ref(), std::slice::from_ref(network))
    }
}

/// Reads a node's key as `--secret-key-file` does.
///
/// # Errors
/// If the file holds no key, or others can read it.
pub fn read_key_file(path: &Path) -> Result<SecretKey, NetworkError> {
    network::read_key_file(path)
}

/// Verifies the node's key and the groups in a data directory, or in a folder with a log. It blocks.
///
/// # Errors
/// If it cannot be read, or the key is not its own.
pub fn check_storage(
    directory: &Path,
    key: Option<network::StorageKey>,
) -> anyhow::Result<StorageCheck> {
    let encryption = Encryption { key, ..Encryption::default() };
    let name = directory.display();
    let mut check =
        StorageCheck::run(directory, encryption.clone()).map_err(|error| match error {
            StorageError::OtherKey { .. } => {
                anyhow!("{name} is encrypted with another key than the first in --storage-key-file")
            }
            StorageError::NotEncrypted { .. } => {
                anyhow!(
                    "{name} is not encrypted; give no --storage-key-file or MOSAIK_STORAGE_KEY_FILE"
                )
            }
            error => error.into(),
        })?;

    let of_key = network::defect_of_key(directory, &encryption);
    check.defects.extend(of_key.map(|defect| defect.to_string()));
    Ok(check)
}

/// Waits for Ctrl-C or SIGTERM; for ever if signals cannot be received.
pub async fn interrupted() {
    match Signals::listen() {
        Ok(mut signals) => signals.first().await,
        Err(_) => std::future::pending().await,
    }
}

/// Sends a multicast DNS packet from these addresses, and waits until it comes back.
///
/// # Errors
/// If the sockets cannot be opened or read.
pub async fn probe_multicast(from: impl IntoIterator<Item = IpAddr>) -> std::io::Result<()> {
    discovery::probe_multicast(&from.into_iter().collect()).await
}

/// Looks up a key in the DHT of these nodes, or in the public one.
///
/// # Errors
/// The reason why there was no response.
pub async fn probe_dht(nodes: Vec<String>) -> Result<(), String> {
    discovery::probe_dht(nodes).await
}
