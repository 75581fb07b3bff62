//! Samples the memory of the process, and warns before it reaches its limit.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use super::{MEMORY_BYTES, MEMORY_LIMIT, Metered, Sample};
use crate::system::memory::MemoryReport;

#[derive(Debug, Default)]
pub(crate) struct MemoryMeter {
    has_warned: AtomicBool,
}

impl MemoryMeter {
    /// The warning is repeated only after the memory was below half of the limit.
    fn should_warn(&self, memory: MemoryReport) -> bool {
        if memory.bytes < memory.limit / 2 {
            self.has_warned.store(false, Relaxed);
        }
        memory.is_near_limit() && !self.has_warned.swap(true, Relaxed)
    }
}

impl Metered for MemoryMeter {
    fn sample(&self, sample: &mut Sample) {
        let memory = MemoryReport::of_process();
        let MemoryReport { bytes, limit } = memory.unwrap_or_default();
        sample.add(&MEMORY_BYTES, bytes);
        sample.add(&MEMORY_LIMIT, limit);

        if memory.is_some_and(|memory| self.should_warn(memory)) {
            tracing::warn!(
                bytes,
                limit,
                "this process takes 80 % of the memory that it may use, and the kernel kills it at the limit; \
                remove data from its groups, or give it more memory. `mosaik groups` shows the sizes of the states"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warning_comes_at_four_fifths_and_again_only_after_relief() {
        let meter = MemoryMeter::default();
        let warnings = [79, 80, 99, 50, 85, 49, 80]
            .map(|bytes| meter.should_warn(MemoryReport { bytes, limit: 100 }));
        assert_eq!(warnings, [false, true, false, false, false, false, true]);
    }
}
