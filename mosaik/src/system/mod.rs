//! A node's access to its machine: time, randomness, tasks, files, text and HTTP sockets. Tests
//! replace the first three.

pub(crate) mod clock;
pub(crate) mod files;
#[cfg(any(feature = "console", feature = "prometheus"))]
pub(crate) mod http;
pub(crate) mod random;
pub(crate) mod spans;
pub(crate) mod tasks;
pub(crate) mod text;
