//! The handles that users and operators hold, and the registry that starts their members and clients.

pub(crate) mod builder;
pub(crate) mod client;
pub(crate) mod divergence;
pub(crate) mod error;
pub(crate) mod family;
pub(crate) mod group;
pub(crate) mod groups;
pub(crate) mod link;
pub(crate) mod named;
mod namesakes;
mod options;
pub(crate) mod pending;
pub(crate) mod reader;
pub(crate) mod registry;
pub(crate) mod report;
pub(super) mod timeout;
pub(crate) mod typed;
pub(crate) mod untyped;
