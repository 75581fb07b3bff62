//! The state that the handles and tasks of a member or a client share.

pub(crate) mod caller;
pub(crate) mod calls;
pub(crate) mod committed;
pub(crate) mod condition;
pub(crate) mod content;
pub(crate) mod founding;
pub(crate) mod full;
pub(crate) mod membership;
pub(crate) mod meter;
pub(crate) mod monitors;
pub(crate) mod query_gate;
mod reader;
pub(crate) mod results;
pub(crate) mod served_readers;
mod services;
pub(crate) mod staleness;
pub(crate) mod state;
pub(crate) mod time;
pub(crate) mod typed;
pub(crate) mod upkeep;
pub(crate) mod when;
