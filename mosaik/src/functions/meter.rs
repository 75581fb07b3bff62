//! Metrics of functions.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use crate::{
    id::FunctionId,
    telemetry::{self, Metered, Reasons, Sample},
    transport::CloseReason,
};

/// Counts the calls that this node has refused, over all functions.
#[derive(Debug, Default)]
pub(super) struct RejectedCallsMeter(Reasons);

impl RejectedCallsMeter {
    pub(super) fn count(&self, reason: CloseReason) {
        self.0.count(reason.name());
    }
}

impl Metered for RejectedCallsMeter {
    fn sample(&self, sample: &mut Sample) {
        sample.add(&telemetry::FUNCTION_HANDLERS, 0);
        self.0.sample(sample, &telemetry::CALLS_REJECTED, None);
    }
}

/// The metrics of one caller.
#[derive(Debug)]
pub(super) struct CallerMeter {
    function: FunctionId,
    intent: Option<Arc<str>>,
    attempts: AtomicU64,
    responses: AtomicU64,
}

impl CallerMeter {
    pub(super) fn new(function: FunctionId, intent: Option<Arc<str>>) -> Self {
        Self { function, intent, attempts: AtomicU64::new(0), responses: AtomicU64::new(0) }
    }

    /// Counts an attempt to call a handler.
    pub(super) fn attempt(&self) {
        self.attempts.fetch_add(1, Ordering::Relaxed);
    }

    /// Counts a response.
    pub(super) fn count_response(&self) {
        self.responses.fetch_add(1, Ordering::Relaxed);
    }
}

impl Metered for CallerMeter {
    fn intent(&self) -> Option<&Arc<str>> {
        self.intent.as_ref()
    }

    fn sample(&self, sample: &mut Sample) {
        let Self { function, attempts, responses, .. } = self;
        sample.of(*function, &telemetry::CALL_ATTEMPTS, attempts.load(Ordering::Relaxed));
        sample.of(*function, &telemetry::CALLS_ANSWERED, responses.load(Ordering::Relaxed));
    }
}
