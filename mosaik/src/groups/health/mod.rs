//! The conditions of a member that operators learn of, as values that the worker feeds.

pub(crate) mod diagnosis;
pub(crate) mod event;
pub(crate) mod outage;
pub(crate) mod redundancy;
pub(crate) mod reporter;
pub(crate) mod size;
pub(crate) mod slow_members;
pub(crate) mod status;
