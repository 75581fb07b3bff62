//! Logs and metrics for refused tickets.

use std::collections::BTreeSet;

use crate::{
    id::PeerId,
    telemetry::{self, Metered, Reasons, Sample},
    transport::AccessLog,
    util::sync::Mutex,
};

/// The most refusals remembered to avoid repeated log lines. Beyond it, the set is cleared.
const MAX_LOGGED: usize = 1024;

/// Counts and logs the peers that this node's validators refuse.
#[derive(Debug, Default)]
pub(crate) struct TicketRefusals {
    counts: Reasons,
    logged: Mutex<BTreeSet<(PeerId, &'static str)>>,
    pub(crate) dry_runs: AccessLog,
    /// The peers that attestation refuses.
    pub(crate) attestations: AccessLog,
    /// The stores of endorsements by which validators have checked a peer. Only the tickets know their type.
    #[cfg(feature = "tee")]
    pub(crate) endorsements: Mutex<Vec<std::sync::Weak<dyn std::any::Any + Send + Sync>>>,
}

impl TicketRefusals {
    /// Records the verdict of a dry run, and counts a peer that would be refused once.
    pub(crate) fn on_dry_run(&self, peer: &PeerId, validator: &str, failure: Option<&'static str>) {
        if self.dry_runs.record(*peer, validator, failure) {
            self.counts.count("dry_run");
            tracing::info!(
                reason = failure,
                "the validator {validator} would refuse {}",
                peer.fmt_short()
            );
        }
    }

    /// Counts a refusal. The log has it once for each peer and reason.
    pub(crate) fn add(&self, peer: &PeerId, validator: &str, reason: &'static str) {
        self.counts.count(reason);
        let mut logged = self.logged.lock();
        if logged.len() >= MAX_LOGGED {
            logged.clear();
        }
        if logged.insert((*peer, reason)) {
            drop(logged);
            let peer = peer.fmt_short();
            tracing::info!(
                "{peer} shows no ticket that the validator {validator} passes: {reason}"
            );
        }
    }
}

#[cfg(all(test, feature = "jwt"))]
impl TicketRefusals {
    /// Returns the reasons counted so far.
    pub(crate) fn reasons(&self) -> Vec<String> {
        let mut sample = Sample::default();
        self.sample(&mut sample);
        sample.reasons()
    }
}

impl Metered for TicketRefusals {
    fn sample(&self, sample: &mut Sample) {
        self.counts.sample(sample, &telemetry::TICKETS_REFUSED, None);
    }
}
