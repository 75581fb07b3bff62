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

/// The items that a topic without limits keeps although no cursor needs them. With its slack it is below
/// the lag at which such a topic is full, since a new cursor begins at the oldest item.
const HISTORY: Keep = Keep::Bytes(48 * 1024 * 1024);
/// The size beyond which an outbox that has only `until_done` warns.
const WARNING_SIZE: Keep = Keep::Bytes(64 * 1024 * 1024);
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
    /// The limits on size, number and age, or else the default.
    limits: Vec<Keep>,
    /// The subscribers that must be done with an item before it is trimmed.
    awaited: Vec<&'static str>,
    /// True if nothing is declared, so that every stored cursor is awaited.
    awaits_cursors: bool,
    /// False if items are kept only for `awaited`. The default limit then only leads to a warning.
    keeps_done_items: bool,
    /// The sizes of consecutive items from the first that is kept, and their sum.
    sizes: VecDeque<u32>,
    bytes: u64,
    /// The offset of the last of those.
    measured: Offset,
}

struct DueTrim {
    /// The last item to trim now.
    until: Offset,
    /// The time at which an item becomes too old.
    next_us: Option<u64>,
    /// The subscriber for which items beyond a limit are kept.
    held_by: Option<&'static str>,
}

impl OutboxRetention {
    pub(super) fn new(declared: &[Keep]) -> Self {
        let awaited = Vec::from_iter(declared.iter().filter_map(Keep::subscriber));
        let mut limits = declared.to_vec();
        limits.retain(|limit| limit.subscriber().is_none());

        let keeps_done_items = awaited.is_empty() || !limits.is_empty();
        if limits.is_empty() {
            limits.push(if awaited.is_empty() { HISTORY } else { WARNING_SIZE });
        }
        Self {
            limits,
            awaited,
            awaits_cursors: declared.is_empty(),
            keeps_done_items,
            sizes: VecDeque::new(),
            bytes: 0,
            measured: Offset::START,
        }
    }

    /// Measures some of the new items. Returns false if more are left.
    fn measure<T: OutboxItem>(&mut self, outbox: &Outbox<T>) -> bool {
        if !self.limits.iter().any(|limit| matches!(limit, Keep::Bytes(_))) {
            return true;
        }

        let kept = outbox.count_until(self.measured);
        if kept > self.sizes.len() || outbox.offset_after(kept) != self.measured {
            // The state was replaced, or trimmed beyond the measured items.
            self.sizes.clear();
            self.bytes = 0;
            self.measured = outbox.trimmed();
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

    /// Decides what to trim of the measured outbox.
    fn due<T: Clone>(&self, outbox: &Outbox<T>, now_us: u64) -> DueTrim {
        if self.awaits_cursors
            && let Some((done, _)) = outbox.slowest()
        {
            let (until, next_us) = self.excess(outbox, now_us, done);
            return DueTrim { until, next_us, held_by: None };
        }

        let slowest = self.awaited.iter().map(|name| (outbox.count_done(name), *name)).min();
        let Some((done, subscriber)) = slowest else {
            let (until, next_us) = self.excess(outbox, now_us, usize::MAX);
            return DueTrim { until, next_us, held_by: None };
        };

        // One item beyond those that are done shows whether the subscriber holds the outbox above a limit.
        let (excess, next_us) = self.excess(outbox, now_us, done + 1);
        let done = outbox.offset_after(done);
        let until = if self.keeps_done_items { excess.min(done) } else { done };
        DueTrim { until, next_us, held_by: (excess > done).then_some(subscriber) }
    }

    /// Returns the offset up to which items exceed the limits, and the time at which age alone makes one do so.
    /// For the size, it looks at no more than `max_items`.
    fn excess<T: Clone>(
        &self,
        outbox: &Outbox<T>,
        now_us: u64,
        max_items: usize,
    ) -> (Offset, Option<u64>) {
        let mut until = outbox.trimmed();
        let mut next_us = None;
        let with_slack = |limit: u64| limit.saturating_add(limit / SLACK);

        for limit in &self.limits {
            match *limit {
                Keep::Bytes(limit) if self.bytes > with_slack(limit) => {
                    let mut left = self.bytes;
                    let dropped = self.sizes.iter().take(max_items).take_while(|size| {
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
            tracing::warn!(group = %config.id.fmt_short(), offset = %mark.offset, "{} has trimmed items that a subscriber could not decode; \
                deploy it with types that can read such items", config.title.name);
        }
        Duration::ZERO
    }
}

impl<T: OutboxItem> Schedule for Trimmer<T> {
    async fn run_due(&mut self) -> Option<Duration> {
        self.applied.mark_unchanged();
        let outbox = self.source.current().await;
        while !self.retention.measure(&outbox) {
            tokio::task::yield_now().await;
        }

        let lost = outbox.skip_marks().find(|mark| mark.offset <= outbox.trimmed());
        if let Some(mark) = lost {
            return Some(self.remove_mark(mark).await);
        }

        let now_us = self.core.now_us();
        let DueTrim { until, next_us, held_by } = self.retention.due(&outbox, now_us);
        if let Some(subscriber) = held_by
            && self.core.health().should_log_rejection("held")
        {
            let config = self.core.config();
            tracing::warn!(group = %config.id.fmt_short(), subscriber, items = outbox.len(), "{} keeps items beyond its outbox's limit for a subscriber that is not done with them; start that subscriber, or move its cursor", config.title.name);
        }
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
            let until = retention.due(&outbox, now_us).until;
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

    fn mark_done(outbox: &mut Outbox<u8>, name: &str, count: usize) {
        outbox.apply(OutboxOperation::Claim { name: name.into() }, 0);
        let holder = outbox.holder(name).unwrap();
        let offset = outbox.offset_after(count);
        outbox.apply(OutboxOperation::Done { name: name.into(), holder, offset }, 0);
    }

    /// Returns the number of items to trim, and the subscriber that holds others beyond a limit.
    fn due(limits: &[Keep], outbox: &Outbox<u8>) -> (u64, Option<&'static str>) {
        let mut retention = OutboxRetention::new(limits);
        retention.measure(outbox);
        let due = retention.due(outbox, 0);
        (due.until.sequence(), due.held_by)
    }

    #[test]
    fn items_stay_until_each_awaited_subscriber_is_done() {
        let [a, b] = ["a", "b"].map(Keep::UntilDone);
        let mut outbox = Outbox::default();
        (0..10).for_each(|item| outbox.push(item));
        mark_done(&mut outbox, "a", 8);
        mark_done(&mut outbox, "other", 1);

        assert_eq!(due(&[a], &outbox), (8, None));
        assert_eq!(due(&[a, b], &outbox), (0, None), "a name counts before it subscribes");
        assert_eq!(due(&[a, Keep::Items(5)], &outbox), (5, None));
        assert_eq!(due(&[a, Keep::Items(1)], &outbox), (8, Some("a")));
        assert_eq!(due(&[a, b, Keep::Bytes(9)], &outbox), (0, Some("b")));
        assert!(outbox.has_room("a", 3) && !outbox.has_room("a", 2) && !outbox.has_room("b", 10));
    }

    #[test]
    fn item_that_an_awaited_subscriber_could_not_decode_stays() {
        let mut outbox = Outbox::default();
        (0..10).for_each(|item| outbox.push(item));
        mark_done(&mut outbox, "a", 10);
        let name = SkipMark::new("a", outbox.offset_after(4)).to_string();
        outbox.apply(OutboxOperation::Claim { name }, 0);

        assert_eq!(due(&[Keep::UntilDone("a")], &outbox), (3, None));
        assert!(outbox.has_room("a", 8) && !outbox.has_room("a", 7));
    }

    #[test]
    fn without_limits_nothing_is_trimmed_that_a_cursor_still_needs() {
        let mut outbox = Outbox::default();
        (0..10).for_each(|item| outbox.push(item));
        let trimmed = |outbox: &Outbox<u8>| {
            let limits = vec![Keep::Bytes(18)];
            let mut retention = OutboxRetention { limits, ..OutboxRetention::new(&[]) };
            retention.measure(outbox);
            retention.due(outbox, 0).until.sequence()
        };
        assert_eq!(trimmed(&outbox), 8);

        mark_done(&mut outbox, "a", 10);
        mark_done(&mut outbox, "b", 6);
        assert_eq!(trimmed(&outbox), 6);

        let name = SkipMark::new("a", outbox.offset_after(4)).to_string();
        outbox.apply(OutboxOperation::Claim { name }, 0);
        assert_eq!(trimmed(&outbox), 3, "`a` could not decode the fourth");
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
