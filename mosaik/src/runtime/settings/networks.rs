//! The settings that differ between the nodes of a program: network, secret, key, ports and folder.

#[cfg(test)]
mod tests;

use std::{collections::HashMap, ffi::OsString, net::SocketAddr, path::PathBuf};

use iroh::SecretKey;

use super::{
    env::{Env, or_else},
    error::SettingsError,
    folders::{self, Folder},
};
use crate::{
    id::NetworkId,
    network::{NetworkBuilder, read_key_file},
    runtime::{flags::MosaikFlags, parameters::NetworkCount, program::Program, values::address},
    util::hex::array_from_hex,
};

/// A network to join, and the settings of the program's node in it.
#[derive(Clone, derive_more::Debug, Default)]
pub(crate) struct NetworkSettings {
    #[debug("{:?}", self.shown_name())]
    pub(crate) name: String,
    #[debug(skip)]
    pub(crate) secret: Option<String>,
    #[debug(skip)]
    pub(crate) secret_key: Option<SecretKey>,
    pub(crate) bind: Vec<SocketAddr>,
    pub(crate) advertise: Vec<SocketAddr>,
    pub(crate) folder: Option<Folder>,
}

/// One value for each network, in the order in which they are named.
pub(super) fn resolve<F: Fn(&str) -> Option<OsString>>(
    program: &Program,
    flags: &MosaikFlags,
    data_dir: Option<PathBuf>,
    env: &Env<F>,
) -> Result<Vec<NetworkSettings>, SettingsError> {
    let mut names = env.names(
        ("--network", &flags.network),
        ("MOSAIK_NETWORK", env.networks == NetworkCount::Several),
    )?;
    if names.is_empty() {
        names.push(program.network.to_owned());
    }

    let bind = or_else(flags.bind.clone(), || env.list("MOSAIK_BIND", "socket address", address))?;
    let advertise = or_else(flags.advertise.clone(), || {
        env.list("MOSAIK_ADVERTISE", "socket address", address)
    })?;
    let mut networks = Vec::with_capacity(names.len());
    for (index, name) in names.into_iter().enumerate() {
        networks.push(NetworkSettings {
            bind: following(&bind, index, &name)?,
            advertise: following(&advertise, index, &name)?,
            name,
            ..NetworkSettings::default()
        });
    }
    check(&networks)?;

    assign_secrets(&mut networks, flags, env)?;
    assign_keys(&mut networks, flags, env)?;
    if let Some(data_dir) = data_dir {
        assign_folders(&mut networks, data_dir, env.networks)?;
    }
    Ok(networks)
}

impl NetworkSettings {
    /// Returns the name for logs and errors.
    pub(crate) fn shown_name(&self) -> String {
        shown(&self.name)
    }

    pub(super) fn apply_to(&self, mut builder: NetworkBuilder) -> NetworkBuilder {
        if let Some(secret) = &self.secret {
            builder = builder.secret(secret);
        }
        if let Some(key) = &self.secret_key {
            builder = builder.with_secret_key(key.clone());
        }
        if let Some(folder) = &self.folder {
            builder = builder.data_dir(&folder.path);
        }
        builder = self.bind.iter().copied().fold(builder, NetworkBuilder::bind);
        self.advertise.iter().copied().fold(builder, NetworkBuilder::advertise)
    }
}

/// Returns a network's name, or the first digits of its id, since the whole id admits to the network.
fn shown(name: &str) -> String {
    match array_from_hex(name.as_bytes()) {
        Some(id) => NetworkId::from_bytes(id).fmt_short().to_string(),
        None => name.to_owned(),
    }
}

/// Returns the addresses with each port increased by the network's index, `index`. Port 0 stays 0.
fn following(
    addresses: &[SocketAddr],
    index: usize,
    network: &str,
) -> Result<Vec<SocketAddr>, SettingsError> {
    let mut shifted = Vec::new();
    for &address in addresses {
        let port = match address.port() {
            0 => Some(0),
            port => u16::try_from(index).ok().and_then(|index| port.checked_add(index)),
        };
        let Some(port) = port else {
            return Err(SettingsError::NoPort { network: shown(network), index, address });
        };
        shifted.push(SocketAddr::new(address.ip(), port));
    }
    Ok(shifted)
}

/// Checks that no two networks share a name or a listen address.
fn check(networks: &[NetworkSettings]) -> Result<(), SettingsError> {
    let mut ids = HashMap::new();
    let mut addresses = HashMap::new();
    for (index, network) in networks.iter().enumerate() {
        if ids.insert(NetworkId::from(network.name.as_str()), index).is_some() {
            return Err(SettingsError::SameNetwork { name: network.shown_name() });
        }
        for address in network.bind.iter().filter(|address| address.port() != 0) {
            let other = *addresses.entry(*address).or_insert(index);
            if other != index {
                return Err(SettingsError::SameAddress {
                    first: networks[other].shown_name(),
                    second: network.shown_name(),
                    address: *address,
                });
            }
        }
    }
    Ok(())
}

/// One secret for all networks, or one for each.
fn assign_secrets<F: Fn(&str) -> Option<OsString>>(
    networks: &mut [NetworkSettings],
    flags: &MosaikFlags,
    env: &Env<F>,
) -> Result<(), SettingsError> {
    let files =
        or_else(flags.network_secret_file.clone(), || env.paths("MOSAIK_NETWORK_SECRET_FILE"))?;
    let secrets = files.iter().map(|path| env.secret_file(path)).collect::<Result<Vec<_>, _>>()?;

    let common = match &secrets[..] {
        [] => env.secret("MOSAIK_NETWORK_SECRET", "MOSAIK_NETWORK_SECRET_FILE")?,
        [secret] => Some(secret.clone()),
        _ if secrets.len() == networks.len() => None,
        _ => {
            let networks = networks.len();
            let secrets = secrets.len();
            return Err(SettingsError::Secrets { networks, secrets });
        }
    };

    for (index, network) in networks.iter_mut().enumerate() {
        network.secret = common.clone().or_else(|| secrets.get(index).cloned());
    }
    Ok(())
}

/// Assigns a distinct key to each network. Relays and address services identify a node by its key
/// alone, and would confuse two nodes that share one.
fn assign_keys<F: Fn(&str) -> Option<OsString>>(
    networks: &mut [NetworkSettings],
    flags: &MosaikFlags,
    env: &Env<F>,
) -> Result<(), SettingsError> {
    const VARIABLE: &str = "MOSAIK_SECRET_KEY_FILE";
    let files = or_else(flags.secret_key_file.clone(), || {
        env.nonempty_path(VARIABLE)?;
        env.paths(VARIABLE)
    })?;
    if !files.is_empty() && files.len() != networks.len() {
        return Err(SettingsError::Keys { networks: networks.len(), keys: files.len() });
    }

    let mut nodes = HashMap::new();
    for (index, path) in files.iter().enumerate() {
        let key = read_key_file(path).map_err(SettingsError::Node)?;
        if let Some(first) = nodes.insert(key.public(), index) {
            let [first, second] = [first, index].map(|index| networks[index].shown_name());
            return Err(SettingsError::SameKey { first, second });
        }
        networks[index].secret_key = Some(key);
    }
    Ok(())
}

fn assign_folders(
    networks: &mut [NetworkSettings],
    data_dir: PathBuf,
    count: NetworkCount,
) -> Result<(), SettingsError> {
    let folders = match count {
        NetworkCount::One => vec![Folder::from(data_dir)],
        NetworkCount::Several => {
            let names: Vec<_> = networks.iter().map(|network| network.name.as_str()).collect();
            folders::assign(&data_dir, &names)?
        }
    };
    for (network, folder) in networks.iter_mut().zip(folders) {
        network.folder = Some(folder);
    }
    Ok(())
}
