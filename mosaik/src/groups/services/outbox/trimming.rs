//! The leader's task that trims an outbox. It logs an offset, so members with different limits or item
//! sizes still drop the same items.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use tokio::{sync::watch, time::sleep};

use super::{OutboxItem, OutboxSource};
use crate::groups::{
    MemberState,
    replica::outbox::{Keep, Offset, Outbox, command::OutboxOperation, skipped::SkipMark},
    services::timers::{Schedule, log_timer},
    types::log_end::LogEndTracker,
};

/// The limit of an outbox that declares none.
const DEFAULT: Keep = Keep::Bytes(64 * 1024 * 1024);
/// An outbox is trimmed to its limit once it exceeds that by this fraction of it.
const SLACK: u64 = 16;
/// The bytes that an item takes beyond its encoding: its time.
const ITEM_BYTES: u64 = 8;
/// The most items that are measured between two yields to the runtime.
const MEASURED_AT_ONCE: usize = 16_384;
/// The shortest time between two checks.
const INTERVAL: Duration = Duration::from_millis(50);

/// Decides which items exceed the limits.
#[derive(Debug)]
pub(super) struct OutboxRetention {
    limits: Vec<Keep>,
    /// The sizes of consecutive items from the first that is kept, and their sum.
    sizes: VecDeque<u32>,
    bytes: u64,
    /// The offset of the last of those.
    measured: Offset,
}

impl OutboxRetention {
    pub(super) fn new(limits: &[Keep]) -> Self {
        let limits = if limits.is_empty() { vec![DEFAULT] } else { limits.to_vec() };
        Self { limits, sizes: VecDeque::new(), bytes: 0, measured: Offset::START }
    }

    /// Measures some of the new items. Returns false if more are left.
    fn measure<T: OutboxItem>(&mut self, outbox: &Outbox<T>) -> bool {
        if !self.limits.iter().any(|limit| matches!(limit, Keep::Bytes(_))) {
            return true;
        }

        let kept = outbox.count_until(self.measured);
        if kept > self.sizes.len() || outbox.offset_after(kept) != self.measured {
            // The state was replaced, or trimmed beyond the measured items.
            *self = Self { measured: outbox.trimmed(), ..Self::new(&self.limits) };
        }
        let dropped = self.sizes.drain(..self.sizes.len().saturating_sub(kept));
        self.bytes -= dropped.map(u64::from).sum::<u64>();

        for (offset, item) in outbox.after(self.measured).take(MEASURED_AT_ONCE) {
            let size = u32::try_from(item.encoded_len() as u64 + ITEM_BYTES).unwrap_or(u32::MAX);
            self.sizes.push_back(size);
            self.bytes += u64::from(size);
            self.measured = offset;
        }
        self.measured >= outbox.end()
    }

    /// Returns the offset up to which the measured outbox must be trimmed now, and the time at which age
    /// alone makes that necessary.
    fn due<T: Clone>(&self, outbox: &Outbox<T>, now_us: u64) -> (Offset, Option<u64>) {
        let mut until = outbox.trimmed();
        let mut next_us = None;
        let with_slack = |limit: u64| limit.saturating_add(limit / SLACK);

        for limit in &self.limits {
            match *limit {
                Keep::Bytes(limit) if self.bytes > with_slack(limit) => {
                    let mut left = self.bytes;
                    let dropped = self.sizes.iter().take_while(|size| {
                        left -= u64::from(**size);
                        left >= limit
                    });
                    until = until.max(outbox.offset_after(dropped.count()));
                }
                Keep::Items(limit) if outbox.len() as u64 > with_slack(limit) => {
                    until = until.max(outbox.offset_after(outbox.len() - limit as usize));
                }
                Keep::Age(age) => {
                    let age = u64::try_from(age.as_micros()).unwrap_or(u64::MAX);
                    // Items that no command has pushed have no time, and go with the first that has one.
                    let Some((oldest, _)) = outbox.after(outbox.last_before(1)).next() else {
                        continue;
                    };
                    let due_us = oldest.time_us.saturating_add(with_slack(age));
                    match due_us < now_us {
                        true => until = until.max(outbox.last_before(now_us - age)),
                        false => next_us = next_us.into_iter().chain([due_us]).min(),
                    }
                }
                _ => {}
            }
        }
        (until, next_us)
    }
}

pub(super) struct Trimmer<T: Clone> {
    core: Arc<MemberState>,
    applied: watch::Receiver<LogEndTracker>,
    source: OutboxSource<T>,
    retention: OutboxRetention,
}

impl<T: Clone> Trimmer<T> {
    pub(super) fn new(
        core: Arc<MemberState>,
        source: OutboxSource<T>,
        retention: OutboxRetention,
    ) -> Self {
        let applied = core.applied_watch().subscribe();
        Self { core, applied, source, retention }
    }

    /// Removes the mark of a trimmed item. Returns the pause before the next check.
    async fn remove_mark(&self, mark: SkipMark) -> Duration {
        let command =
            self.source.address.command(&OutboxOperation::Remove { name: mark.to_string() });
        if let Err(pause) = log_timer(&self.core, &command, None).await {
            return pause;
        }

        if self.core.health().should_log_rejection("skipped") {
            let config = self.core.config();
            tracing::warn!(group = %config.id.fmt_short(), offset = %mark.offset, "{} has trimmed items that a subscriber could not decode", config.title.name);
        }
        Duration::ZERO
    }
}

impl<T: OutboxItem> Schedule for Trimmer<T> {
    async fn run_due(&mut self) -> Option<Duration> {
        self.applied.mark_unchanged();
        let outbox = (self.source.current)();
        while !self.retention.measure(&outbox) {
            tokio::task::yield_now().await;
        }

        let lost = outbox.skip_marks().find(|mark| mark.offset <= outbox.trimmed());
        if let Some(mark) = lost {
            return Some(self.remove_mark(mark).await);
        }

        let now_us = self.core.now_us();
        let (until, next_us) = self.retention.due(&outbox, now_us);
        if until == outbox.trimmed() {
            return next_us.map(|at| Duration::from_micros(at.saturating_sub(now_us) + 1));
        }

        let command = self.source.address.command(&OutboxOperation::Trim { until });
        match log_timer(&self.core, &command, None).await {
            Ok(_) => Some(INTERVAL),
            Err(pause) => Some(pause),
        }
    }

    async fn changed(&mut self) {
        // `core` holds the sender.
        let _ = self.applied.changed().await;
        sleep(INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Pushes items of 10 bytes, at one a second, and trims as a leader does. Returns the least and the
    /// most items that were kept after the first trim.
    fn kept_range(limits: &[Keep]) -> (usize, usize) {
        let mut outbox = Outbox::default();
        let mut retention = OutboxRetention::new(limits);
        let mut kept = Vec::new();
        for now_us in (1..=1000).map(|second| second * 1_000_000) {
            outbox.set_time(now_us);
            outbox.push([0_u8; 2]);
            assert!(retention.measure(&outbox));
            let (until, _) = retention.due(&outbox, now_us);
            outbox.apply(OutboxOperation::Trim { until }, now_us);
            kept.extend((outbox.trimmed() > Offset::START).then_some(outbox.len()));
        }
        (kept.iter().copied().min().unwrap(), kept.iter().copied().max().unwrap())
    }

    #[test]
    fn outbox_keeps_its_limit_and_at_most_a_sixteenth_more() {
        assert_eq!(kept_range(&[Keep::Items(160)]), (160, 170));
        assert_eq!(kept_range(&[Keep::Bytes(1600)]), (160, 170));
        assert_eq!(kept_range(&[Keep::Age(Duration::from_secs(160))]), (161, 171));
        assert_eq!(kept_range(&[Keep::Bytes(1600), Keep::Items(5)]), (5, 5));
    }

    #[test]
    fn replaced_outbox_is_measured_again() {
        let mut retention = OutboxRetention::new(&[]);
        for (time_us, items) in [(50, 9), (10, 4), (70, 6)] {
            let mut outbox = Outbox::default();
            outbox.set_time(time_us);
            (0..items).for_each(|_| outbox.push([0_u8; 2]));
            retention.measure(&outbox);
            assert_eq!(retention.bytes, items * 10);
        }
    }
}
