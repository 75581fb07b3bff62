//! Logs a member's outages and losses of redundancy.

use std::time::Duration;

use tokio::time::Instant;

use super::{
    outage::{Outage, OutageWatch},
    redundancy::{Redundancy, RedundancyChange, RedundancyWatch},
};
use crate::groups::{GroupConfig, GroupEvent};

/// Reports each outage, and each loss of redundancy, once.
#[derive(Debug, Default)]
pub(crate) struct OutageReporter {
    outages: OutageWatch,
    redundancy: RedundancyWatch,
}

impl OutageReporter {
    /// Returns the time at which the report of the current outage is due.
    pub(crate) fn due(&self) -> Option<Instant> {
        self.outages.due()
    }

    /// Forgets the current outage.
    pub(crate) fn clear(&mut self) {
        self.outages.recovered();
    }

    /// Reports the current outage, if a report is due. Returns its warning for as long as it lasts.
    /// `founds` is true if this node is in no incarnation and could found one.
    pub(crate) fn report(
        &mut self,
        config: &GroupConfig,
        outage: Option<Outage>,
        founds: bool,
        is_closed: bool,
        emit: impl FnOnce(GroupEvent),
    ) -> Option<String> {
        let due = self.outages.observe(outage, founds, Instant::now());
        let explain = |outage: Outage| outage.explain(config, is_closed);

        if let Some(outage) = due {
            tracing::warn!(group = %config.group_id().fmt_short(), "{}", explain(outage));
            emit(outage.into());
        }

        outage.filter(|outage| self.outages.is_reported(outage)).map(explain)
    }

    /// Warns if the group has tolerated no failure for a while.
    /// Returns the time until the next check, if one is needed.
    pub(crate) fn check_redundancy(
        &mut self,
        config: &GroupConfig,
        state: &Redundancy,
    ) -> Option<Duration> {
        let now = Instant::now();
        let group = config.group_id().fmt_short();
        let title = &config.title;

        match self.redundancy.observe(state, now) {
            Some(RedundancyChange::Lost) => tracing::warn!(%group, "{}", state.explain(title)),
            Some(RedundancyChange::Restored) => {
                tracing::info!(%group, "{} tolerates a failure again", title.name);
            }
            None => {}
        }

        self.redundancy.due().map(|due| due.duration_since(now))
    }
}
