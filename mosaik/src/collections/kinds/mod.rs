//! The kinds of collections.

pub(crate) mod cell;
mod clients;
pub(crate) mod locks;
pub(crate) mod map;
pub(crate) mod names;
pub(crate) mod once;
mod parts;
pub(crate) mod queue;
pub(crate) mod set;
pub(crate) mod topic;
pub(crate) mod vec;
pub(crate) mod work;
