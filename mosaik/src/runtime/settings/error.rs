//! Errors in the settings of a program.

use std::{io, net::SocketAddr, path::PathBuf};

use crate::network::{Error as NetworkError, RoleError};

/// A setting that cannot be understood or contradicts another one. Nothing was started.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SettingsError {
    #[error("the environment variable {name} is not text")]
    NotText { name: &'static str },

    #[error("the environment variable {name} is `{value}`, which is no {expected}")]
    Value { name: &'static str, value: String, expected: &'static str },

    #[error("cannot read the secret in {}", path.display())]
    ReadSecret { path: PathBuf, source: io::Error },

    #[error(
        "the environment variable {name} is empty: give it its value, or unset it to run without it"
    )]
    Empty { name: &'static str },

    #[error("cannot use the policy document in {}", path.display())]
    #[cfg(feature = "jwt")]
    Policy { path: PathBuf, source: io::Error },

    #[error("cannot use the certificates in {}", path.display())]
    TlsRoots { path: PathBuf, source: io::Error },

    #[error("a confidential node refuses {setting}, by which its host could read or forge values")]
    Confidential { setting: &'static str },

    #[error(transparent)]
    Node(NetworkError),

    #[error(transparent)]
    Role(#[from] RoleError),

    #[error(
        "this node needs a role: name one of {} with --role or MOSAIK_ROLE, or start all on this \
         machine with --local-cluster",
        declared.join(", ")
    )]
    NoRole { declared: Vec<String> },

    #[error("the network `{name}` is named twice")]
    SameNetwork { name: String },

    #[error(
        "the files of --network-secret-file ({secrets}) are not as many as the networks \
         ({networks}): name one for all networks, or one for each, in their order"
    )]
    Secrets { networks: usize, secrets: usize },

    #[error(
        "the files of --secret-key-file ({keys}) are not as many as the networks ({networks}): name \
         one for each network, in their order, or let --data-dir keep the keys"
    )]
    Keys { networks: usize, keys: usize },

    #[error("the nodes of `{first}` and `{second}` have the same key: each needs its own")]
    SameKey { first: String, second: String },

    #[error(
        "there is no port for the network `{network}`: it would be {index} after that of {address}"
    )]
    NoPort { network: String, index: usize, address: SocketAddr },

    #[error(
        "the networks `{first}` and `{second}` would both listen at {address}: the next network has \
         the next port, so leave as many ports between the addresses of --bind as there are networks"
    )]
    SameAddress { first: String, second: String, address: SocketAddr },

    #[error("cannot read from {} whose key the data directory holds", path.display())]
    Owner { path: PathBuf, source: io::Error },

    #[error(
        "the argument `{argument}` of the role {role} must be a flag, with a long name, and with no name that `main` has"
    )]
    RoleArgument { role: &'static str, argument: String },
}
