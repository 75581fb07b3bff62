//! The entry point: a running node, which gives access to all subsystems.

mod access;
mod admission;
pub(crate) mod build_id;
mod builder;
mod confidential;
mod config;
pub(crate) mod error;
#[cfg(any(test, feature = "fuzzing"))]
pub(crate) mod fuzzing;
mod goodbye;
mod group_key;
pub(crate) mod handle;
mod identity;
mod local;
#[cfg(feature = "tee")]
mod policies;
mod role_parameters;
mod rotations;
mod simulated;
mod start;
mod startup_log;
#[cfg(feature = "tee")]
pub(crate) mod tee;
mod topology;
mod zones;

pub use iroh::RelayMode;

#[cfg(feature = "cli")]
pub(crate) use self::identity::defect_of_key;
pub use self::{
    builder::NetworkBuilder,
    config::NetworkConfig,
    error::Error,
    local::LocalNode,
    role_parameters::{RoleArgs, Setup},
    topology::{Flow, NodeRoles, Topology},
};
#[cfg(feature = "main")]
pub(crate) use self::{
    confidential::{FetchError, KeySource},
    identity::{read_key_file, refuse_links},
};
pub(crate) use self::{handle::Network, simulated::SimulatedNode};
pub use crate::{
    discovery::roles::{RoleError, Roles},
    lifecycle::{DrainGuard, NotReady, Readiness, ReadinessGuard},
    system::{encryption::StorageKey, tls::TlsRoots},
    transport::{
        AddressServer, AddressServerError, AddressServices, BindError, CloseReason,
        Config as TransportConfig, ConfigError as TransportConfigError, RotatedKeys,
    },
};
