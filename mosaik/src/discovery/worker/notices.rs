//! Handles the catalog's notices: newer runs of peers or of this node's id, and clock skew.

use iroh::EndpointAddr;
use tokio::time::Instant;

use super::Worker;
use crate::{
    discovery::{
        ask::{DiscoveryRequest, ask},
        incarnation::RunConflictAction,
        shared::Notice,
        skew::ClockSkew,
        version::{micros, span_micros},
    },
    id::PeerId,
    transport::Link,
};

impl Worker {
    /// Handles a notice. Returns false if this node must stop.
    pub(super) fn notice(&mut self, notice: Notice) -> bool {
        match notice {
            Notice::NewStart(peer, start) if peer == self.shared.me() => self.newer_self(start),
            Notice::NewStart(peer, start) => {
                self.reach.transport.saw_incarnation(&peer, start);
                true
            }
            Notice::Skew(skew) => {
                self.answer_skew(skew);
                true
            }
        }
    }

    /// Handles a later-dated run with this node's key; see [`RunConflictAction`].
    fn newer_self(&mut self, theirs: u64) -> bool {
        let ours = self.reach.transport.start();
        match self.incarnation.meet(ours, theirs, Instant::now()) {
            RunConflictAction::Nothing => true,
            RunConflictAction::Renew(start) => {
                tracing::info!(
                    start,
                    "a previous run of this node has a later start date; redating this run"
                );
                if let Err(error) = self.shared.renew(start) {
                    tracing::warn!(%error, "the entry of this node was not changed");
                }
                self.reach.transport.renew(start);
                true
            }
            RunConflictAction::Stop => {
                tracing::error!(
                    "another node with this node's key has started later: this one stops"
                );
                self.shared.superseded().cancel();
                false
            }
        }
    }

    /// Reports skew to the peer, which may not have seen it in a hello. If there is no connection,
    /// the hello of the new one shows it to both sides.
    fn answer_skew(&self, skew: ClockSkew) {
        let reach = self.reach.clone();
        self.tasks.for_peer(&skew.peer).spawn("discovery.skew", async move {
            let ClockSkew { peer, ours, theirs } = skew;
            let told = async {
                let link =
                    reach.connect(EndpointAddr::new(peer)).await.map_err(|e| e.to_string())?;
                let question = DiscoveryRequest::Skew { ours: micros(ours), yours: micros(theirs) };
                ask(reach.shared(), &link, &question).await.map_err(|error| error.to_string())
            };
            if let Err(error) = told.await {
                tracing::debug!(peer = %peer.fmt_short(), error, "a peer could not be told that its clock is off");
            }
        });
    }

    /// Detects a backward clock jump of more than `max_time_drift` and signs the record again,
    /// because peers refuse the earlier one.
    pub(super) fn look_at_clock(&mut self, now: Instant) {
        let (at, before) = std::mem::replace(&mut self.dated, (now, self.shared.now()));
        let expected = before.saturating_add(span_micros(now.saturating_duration_since(at)));
        if self.dated.1.saturating_add(self.shared.max_time_drift()) >= expected {
            return;
        }
        tracing::info!("the clock was set back: this node signs its entry again");
        self.sign_again();
        self.purged.hurry(now);
    }

    fn sign_again(&self) {
        match self.shared.set_back() {
            Ok(start) if start != self.reach.transport.start() => self.reach.transport.renew(start),
            Ok(_) => {}
            Err(error) => tracing::warn!(%error, "the entry of this node was not changed"),
        }
    }

    /// Checks the clocks in a new connection's hello. If they agree but this run is dated in the
    /// future, the previous run's clock was wrong, and the record is signed again.
    pub(super) fn compare_clocks(&self, link: &Link) {
        if !self.shared.compare_clocks(ClockSkew::between(link)) && self.shared.is_ahead() {
            self.sign_again();
        }
    }

    /// Schedules a sync with a peer that claims this run is superseded. The claim alone is no
    /// proof.
    pub(super) fn doubted_by(&mut self, peer: PeerId) {
        let now = Instant::now();
        self.syncs.want(peer, now);
    }
}
