//! The parts that the handles of all kinds and of replicated structs share.

pub(crate) mod changes;
pub(crate) mod client;
pub(crate) mod collection;
pub(crate) mod declared;
pub(crate) mod extend;
pub(crate) mod handle;
pub(crate) mod operate;
pub(crate) mod renew;
