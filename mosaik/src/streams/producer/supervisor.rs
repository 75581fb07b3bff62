//! Watches one subscriber, and intervenes when its lag affects other consumers.

use std::time::Duration;

use tokio::time::{Instant, sleep, timeout_at};

use super::{
    OnLag, after,
    core::ProducerState,
    dispatcher::LagImpact,
    outlet::{NodeState, ReadingState, SubscriberOutlet},
    ring::SubscriberProgress,
    stall::Stall,
};
use crate::{streams::protocol::ProducerMessage, transport::Link};

/// The time that a consumer may make no progress once the producer has ended. After it the
/// consumer's items are no longer kept.
pub(super) const UNREAD_TIMEOUT: Duration = Duration::from_secs(600);
/// The interval between checks while senders wait.
const BLOCKED_INTERVAL: Duration = Duration::from_millis(250);
/// The longest interval between checks of a share group's member.
const MEMBER_INTERVAL: Duration = Duration::from_millis(500);
/// The time for a consumer's node to respond to a probe, beyond two round trips. After it the
/// others go on, and the consumer's items are kept.
const PROBE_TIMEOUT: Duration = Duration::from_millis(400);
/// The time after which it is logged that senders wait for a consumer without progress.
const LOG_BLOCKED_AFTER: Duration = Duration::from_secs(30);

/// An action for the subscriber's task.
pub(super) enum Intervention {
    Send(ProducerMessage),
    /// End the subscription as too slow.
    Cut,
}

pub(super) struct SubscriberSupervisor<'a> {
    core: &'a ProducerState,
    outlet: &'a SubscriberOutlet,
    link: &'a Link,
    is_member: bool,
    /// Runs while other consumers are affected.
    harmful: Stall,
    /// Runs while senders wait.
    blocking: Stall,
    /// Runs once the producer has ended.
    unread: Stall,
    probe_deadline: Option<Instant>,
}

impl<'a> SubscriberSupervisor<'a> {
    pub(super) fn new(
        core: &'a ProducerState,
        outlet: &'a SubscriberOutlet,
        link: &'a Link,
        is_member: bool,
    ) -> Self {
        let now = Instant::now();
        let timeout = core.config.stall_timeout;
        Self {
            core,
            outlet,
            link,
            is_member,
            harmful: Stall::new(timeout, now),
            blocking: Stall::new(LOG_BLOCKED_AFTER, now),
            unread: Stall::new(UNREAD_TIMEOUT.max(timeout), now),
            probe_deadline: None,
        }
    }

    /// Waits until an intervention is due. Cancel safe.
    pub(super) async fn next(&mut self) -> Intervention {
        loop {
            let mut due = self.harmful.next_check();
            if self.is_member {
                due = due.min(after(MEMBER_INTERVAL));
            }
            let blocked = async {
                self.core.blocked().await;
                sleep(BLOCKED_INTERVAL).await;
            };
            let _ = timeout_at(due, blocked).await;

            if let Some(intervention) = self.check(Instant::now()) {
                return intervention;
            }
        }
    }

    fn check(&mut self, now: Instant) -> Option<Intervention> {
        let cursor = self.outlet.cursor();
        // A subscriber without a cursor was already cut.
        let progress = self.core.progress(cursor)?;
        let impact = self.core.impact(cursor);
        let has_ended = self.core.closing.is_cancelled();
        let only_if = |waiting| SubscriberProgress { waiting, ..progress };

        if self.unread.observe(only_if(has_ended && progress.waiting), now) {
            return Some(Intervention::Cut);
        }

        let is_harmful = if has_ended {
            progress.unsent && (impact.is_overtaken || self.core.config.on_lag != OnLag::Block)
        } else {
            impact.starves_others || impact.is_overtaken
        };
        if self.harmful.observe(only_if(is_harmful), now) {
            self.harmful = Stall::new(self.core.config.stall_timeout, now);
            let recall_suffices = impact.is_overtaken && !impact.starves_others;
            let recall = if recall_suffices { self.recall() } else { None };
            return Some(recall.unwrap_or(Intervention::Cut));
        }

        let is_blocking = self.blocking.observe(only_if(impact.blocks_senders && !has_ended), now);
        self.log_blocking(is_blocking);

        if self.core.is_recall_due(cursor, now)
            && let Some(recall) = self.recall()
        {
            return Some(recall);
        }
        self.probe(impact, now)
    }

    fn recall(&self) -> Option<Intervention> {
        // The streams of the other members end when the node leaves.
        if self.core.leaving.has_begun() {
            return None;
        }
        let cursor = self.outlet.cursor();
        let sent = self.core.change_group(cursor, |group| group.recall(cursor)).flatten()?;
        Some(Intervention::Send(ProducerMessage::Recall(sent)))
    }

    /// Distinguishes a dead node from a slow application, seconds before the connection times out.
    fn probe(&mut self, impact: LagImpact, now: Instant) -> Option<Intervention> {
        if self.outlet.consumer().node == NodeState::Probed {
            if self.probe_deadline.take_if(|deadline| *deadline <= now).is_some() {
                self.core.on_probe_timeout(self.outlet);
            }
            return None;
        }
        if !impact.starves_others {
            return None;
        }

        self.outlet.set_node(NodeState::Probed);
        self.probe_deadline = Some(now + PROBE_TIMEOUT + 2 * self.link.rtt().unwrap_or_default());
        Some(Intervention::Send(ProducerMessage::Probe))
    }

    /// Logs once for each stall that senders wait for it.
    fn log_blocking(&self, is_blocking: bool) {
        if is_blocking && self.outlet.consumer().reading == ReadingState::Reading {
            let stream = &self.core.config.name;
            let peer = self.link.peer().fmt_short();
            tracing::warn!(
                "\"{stream}\" waits for a consumer that has read nothing for {LOG_BLOCKED_AFTER:?}, \
                 on {peer}; sends go on when it reads or leaves; find out what its code waits for, \
                 and drop consumers that are not read"
            );
        }
        self.outlet.set_reading(if is_blocking {
            ReadingState::Stalled
        } else {
            ReadingState::Reading
        });
    }
}
