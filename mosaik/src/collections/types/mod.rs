//! The plain values of collections, and their encoding.

pub(crate) mod command;
pub(crate) mod error;
pub(crate) mod events;
pub(crate) mod scratch;
pub(crate) mod slot;
pub(crate) mod value;
pub(crate) mod version;
pub(crate) mod wire;
