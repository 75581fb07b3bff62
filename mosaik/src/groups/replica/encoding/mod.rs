//! Calls and their responses, as the log and snapshots hold them.

pub(crate) mod annotations;
pub(crate) mod key;
pub(crate) mod reply;
pub(crate) mod response;
pub(crate) mod run;
pub(crate) mod session_id;
pub(crate) mod verdict;
