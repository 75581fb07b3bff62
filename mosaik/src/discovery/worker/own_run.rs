//! Keeps the dates of this node's run acceptable to its peers, through clock jumps and conflicts
//! with other runs of the same key.

use std::sync::Arc;

use tokio::time::Instant;

use crate::{
    discovery::{
        error::Error,
        incarnation::{Incarnation, RunConflictAction},
        shared::{DiscoveryState, NOT_CHANGED},
        skew::ClockSkew,
        version::{PeerEntryVersion, span_micros},
    },
    transport::{Link, Transport},
};

/// Redates this node's run, in its record and in the transport alike.
pub(super) struct OwnRun {
    shared: Arc<DiscoveryState>,
    transport: Transport,
    incarnation: Incarnation,
    /// The last reading of the monotonic clock and the wall clock, to detect jumps.
    dated: (Instant, u64),
}

impl OwnRun {
    pub(super) fn new(shared: Arc<DiscoveryState>, transport: Transport, now: Instant) -> Self {
        Self { incarnation: Incarnation::new(now), dated: (now, shared.now()), shared, transport }
    }

    /// Handles a later-dated run with this node's key; see [`RunConflictAction`]. Returns false if
    /// this node must stop.
    pub(super) fn on_newer_run(&mut self, theirs: u64) -> bool {
        let ours = self.transport.start();
        match self.incarnation.resolve(ours, theirs, Instant::now()) {
            RunConflictAction::Nothing => true,
            RunConflictAction::Renew(start) => {
                tracing::info!(
                    start,
                    "a previous run of this node has a later start date; redating this run"
                );
                if let Err(error) = renew(&self.shared, start) {
                    tracing::warn!(%error, "{NOT_CHANGED}");
                }
                self.transport.renew(start);
                true
            }
            RunConflictAction::Stop => {
                tracing::error!(
                    "another node with this node's key has started later: this one stops; if it is still needed, restart it with a key and data directory of its own"
                );
                self.shared.superseded().cancel();
                false
            }
        }
    }

    /// Returns true if the clock jumped back by more than `max_time_drift`. The record is then signed
    /// again, because peers refuse the earlier one.
    pub(super) fn detect_clock_jump(&mut self, now: Instant) -> bool {
        let date = self.shared.now();
        let (at, before) = std::mem::replace(&mut self.dated, (now, date));
        let expected = before.saturating_add(span_micros(now.saturating_duration_since(at)));
        if date.saturating_add(self.shared.max_time_drift()) >= expected {
            return false;
        }

        tracing::info!("the clock was set back: this node signs its entry again");
        self.sign_again();
        true
    }

    /// Checks the clocks in a new connection's hello. If they agree but this run is dated in the
    /// future, the previous run's clock was wrong, and the record is signed again.
    pub(super) fn compare_clocks(&mut self, link: &Link) {
        if !self.shared.compare_clocks(ClockSkew::between(link)) && is_ahead(&self.shared) {
            self.sign_again();
        }
    }

    fn sign_again(&mut self) {
        self.incarnation.on_set_back(self.transport.start());
        match set_back(&self.shared) {
            Ok(start) if start != self.transport.start() => self.transport.renew(start),
            Ok(_) => {}
            Err(error) => tracing::warn!(%error, "{NOT_CHANGED}"),
        }
    }
}

/// Signs this node's record again with `start` as the start of the run.
fn renew(shared: &DiscoveryState, start: u64) -> Result<(), Error> {
    shared.edit_at(
        |version, now| PeerEntryVersion::new(start, version.next(now).update()),
        |entry| entry,
    )
}

/// Returns true if this node's record is dated so far ahead that peers refuse it.
fn is_ahead(shared: &DiscoveryState) -> bool {
    let version = shared.read(|state| state.local().update_version());
    version.start().max(version.update()) > shared.now().saturating_add(shared.max_time_drift())
}

/// Signs this node's record again after a backward clock jump, with dates that peers accept.
/// Returns the start of this run.
fn set_back(shared: &DiscoveryState) -> Result<u64, Error> {
    shared.change(|state, _| state.set_back(shared.now()));
    let latest = shared.now().saturating_add(shared.max_time_drift());
    shared.edit_at(|version, now| version.redated(now, latest), |entry| entry)?;
    Ok(shared.read(|state| state.local().update_version().start()))
}
