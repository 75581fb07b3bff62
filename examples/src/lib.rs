//! Helpers shared by the examples.

pub mod input;
pub mod peers;
pub mod process;
pub mod screen;

// Only examples use these, but a dependency for development cannot be optional.
#[cfg(feature = "attested")]
use simulated_tee as _;
#[cfg(feature = "archive")]
use tokio_postgres as _;
