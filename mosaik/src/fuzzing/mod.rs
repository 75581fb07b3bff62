//! Every decoder of input from peers, files or command lines, with valid samples. The property test
//! here, the `mutate` command and the fuzz targets use them.

mod mutator;
#[cfg(test)]
mod tests;

use std::time::Duration;

use crate::test_hooks::decoder::Decoder;
pub use mutator::Mutator;

/// Returns the CPU time of this thread, which does not depend on the machine's load.
#[cfg(unix)]
pub fn thread_time() -> Duration {
    use rustix::time::{ClockId, clock_gettime};
    clock_gettime(ClockId::ThreadCPUTime).try_into().unwrap_or_default()
}

/// Returns the time of day, in place of this thread's CPU time.
#[cfg(not(unix))]
pub fn thread_time() -> Duration {
    std::time::UNIX_EPOCH.elapsed().unwrap_or_default()
}

/// Returns the decoders of all subsystems.
pub fn decoders() -> Vec<Decoder> {
    let parts = [
        crate::transport::fuzzing::decoders(),
        crate::discovery::fuzzing::decoders(),
        crate::streams::fuzzing::decoders(),
        crate::functions::fuzzing::decoders(),
        crate::groups::fuzzing::decoders(),
        crate::collections::fuzzing::decoders(),
        crate::shards::fuzzing::decoders(),
        crate::inspect::fuzzing::decoders(),
        crate::schema::fuzzing::decoders(),
        crate::network::fuzzing::decoders(),
        #[cfg(feature = "jwt")]
        crate::tickets::fuzzing::decoders(),
    ];
    parts.into_iter().flatten().collect()
}
