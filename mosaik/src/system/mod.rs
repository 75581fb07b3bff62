//! A node's access to its machine: time, randomness, tasks, the disk, files, encryption, memory, panics,
//! text, HTTP sockets and trust in servers. Tests replace the first four.

pub(crate) mod clock;
pub(crate) mod disk;
pub(crate) mod encryption;
pub(crate) mod files;
#[cfg(any(feature = "console", feature = "prometheus"))]
pub(crate) mod http;
pub(crate) mod memory;
pub(crate) mod panics;
pub(crate) mod random;
pub(crate) mod spans;
pub(crate) mod tasks;
pub(crate) mod text;
pub(crate) mod tls;
