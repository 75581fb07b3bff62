//! Derives whether a tailing reader is online, and publishes that to the application.

use std::{convert::Infallible, future::pending};

use tokio::time::{Instant, sleep_until};

use crate::groups::{
    Access,
    health::{
        outage::{Outage, OutageWatch},
        status::Unready,
    },
    member::{
        condition::{LeaderStatus, Presence},
        founding::{FOUNDED_ANEW, REFUSAL_DELAY},
        staleness::record_current,
        state::MemberWriter,
    },
};

/// A reader is online while it has all that an online member has applied, or had it within a lease.
pub(super) struct TailStatus {
    writer: MemberWriter,
    /// The time since which the reader may lack entries.
    stale_since: Option<Instant>,
    /// True if the last request has failed.
    is_failing: bool,
    /// The time at which the reader has first refused a founding, since it was last current.
    refused_at: Option<Instant>,
    outages: OutageWatch,
}

impl TailStatus {
    pub(super) fn new(writer: MemberWriter) -> Self {
        let stale_since = Some(Instant::now());
        Self {
            writer,
            stale_since,
            is_failing: false,
            refused_at: None,
            outages: OutageWatch::default(),
        }
    }

    pub(super) fn is_current(&self) -> bool {
        self.stale_since.is_none()
    }

    /// The reader has all that its source had, which was current at `current_at`.
    pub(super) fn set_current(&mut self, current_at: Option<Instant>, status: LeaderStatus) {
        self.stale_since = None;
        self.is_failing = false;
        self.refused_at = None;
        self.outages.recovered();
        if let Some(at) = current_at.filter(|_| status.presence == Presence::Online) {
            record_current(self.writer.member(), at);
        }
        self.writer.set_leader_status(status);
        self.writer.member().set_unready(None);
    }

    pub(super) fn set_stale(&mut self, is_failing: bool) {
        self.stale_since.get_or_insert_with(Instant::now);
        self.is_failing = is_failing;
    }

    pub(super) fn set_founded_anew(&mut self) {
        self.refused_at.get_or_insert_with(Instant::now);
    }

    /// Takes a stale reader offline, and reports an outage that lasts. Cancel safe.
    pub(super) async fn watch(&mut self) -> Infallible {
        let Some(since) = self.stale_since else { pending::<!>().await };
        let core = self.writer.member();
        let config = core.config();

        if core.serves(Access::LogEntry) {
            sleep_until(since + config.consensus().lease()).await;
            self.writer.set_leader_status(LeaderStatus::default());
        }

        // The reader's next attempt cancels this future, and so comes here again.
        let is_refusing = self.refused_at.is_some_and(|at| at.elapsed() >= REFUSAL_DELAY);
        let outage = self.is_failing.then_some(Outage::NoVoters);
        let reason = match outage {
            _ if is_refusing => format!("{} {FOUNDED_ANEW}", config.title.name),
            Some(outage) => outage.explain(config, false),
            None => format!("{} has not caught up with its leader yet", config.title.name),
        };
        let unready = if is_refusing { Unready::Refused } else { Unready::Waiting };
        core.set_unready(Some(unready(reason.clone())));

        loop {
            if let Some(outage) = self.outages.observe(outage, false, Instant::now()) {
                tracing::warn!(group = %config.id.fmt_short(), "{reason}");
                core.emit(outage.into());
            }
            let Some(due) = self.outages.due() else { pending::<!>().await };
            sleep_until(due).await;
        }
    }
}

impl Drop for TailStatus {
    fn drop(&mut self) {
        self.writer.set_leader_status(LeaderStatus::default());
    }
}
