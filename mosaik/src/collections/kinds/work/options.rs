//! Scheduling options of a job.

use std::time::Duration;

use bytes::BytesMut;
use serde::{Deserialize, Serialize};

use crate::collections::{
    table::micros,
    types::wire::{CommandReader, Malformed, put_number},
};

/// The default number of times a job is handed out. After the last attempt it is given up.
const MAX_ATTEMPTS: u32 = 5;

/// Scheduling options of a job; see [`WorkQueue::push_with`](super::WorkQueue::push_with).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[must_use]
pub struct JobOptions {
    pub(super) priority: i32,
    pub(super) delay: Duration,
    pub(super) max_attempts: u32,
}

impl Default for JobOptions {
    fn default() -> Self {
        Self { priority: 0, delay: Duration::ZERO, max_attempts: MAX_ATTEMPTS }
    }
}

impl JobOptions {
    /// Sets the priority. Higher priorities are taken first, and the oldest job among equals.
    /// Default 0.
    pub const fn with_priority(mut self, priority: i32) -> Self {
        self.priority = priority;
        self
    }

    /// Sets the delay before the job can be taken, by the group's time. Default: none.
    pub const fn with_delay(mut self, delay: Duration) -> Self {
        self.delay = delay;
        self
    }

    /// Sets how often the job is handed out before it is given up; always at least once. Default 5.
    pub const fn with_max_attempts(mut self, attempts: u32) -> Self {
        self.max_attempts = attempts;
        self
    }

    pub(super) fn put(&self, out: &mut BytesMut) {
        put_number(out, u64::from(self.priority.cast_unsigned()));
        put_number(out, micros(self.delay));
        put_number(out, u64::from(self.max_attempts));
    }

    /// Decodes the options. The delay is returned separately, in microseconds.
    pub(in crate::collections) fn take(
        input: &mut CommandReader<'_>,
    ) -> Result<(Self, u64), Malformed> {
        let small = |number: u64| u32::try_from(number).map_err(|_| Malformed);
        let priority = small(input.number()?)?.cast_signed();
        let delay = input.number()?;
        let max_attempts = small(input.number()?)?;
        Ok((Self { priority, delay: Duration::ZERO, max_attempts }, delay))
    }
}
