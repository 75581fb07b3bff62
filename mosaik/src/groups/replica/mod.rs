//! All that is replicated, as values without I/O.

pub(crate) mod config;
pub(crate) mod encoding;
pub(crate) mod format;
pub(crate) mod machine;
pub(crate) mod outbox;
pub(crate) mod replay;
pub(crate) mod state;
