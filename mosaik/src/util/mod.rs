//! Small general types that know nothing of nodes.

pub(crate) mod backoff;
pub(crate) mod blob;
pub(crate) mod config;
pub(crate) mod fmt;
pub(crate) mod hasher;
pub(crate) mod hex;
pub(crate) mod many;
pub(crate) mod outline;
pub(crate) mod rope;
pub(crate) mod state_writer;
pub(crate) mod sync;
pub(crate) mod watching;
pub(crate) mod weak_list;
