//! The outbox as a value: items with offsets, and the cursors of named subscribers.

pub(crate) mod command;
pub(crate) mod skipped;

use std::{cmp::Ordering, fmt, str::FromStr, time::Duration};

use imbl::{OrdMap, Vector};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use self::{
    command::{OutboxOperation, OutboxResponse},
    skipped::{MAX_NAMES_WITH_MARKS, PREFIX, SkipMark},
};
use crate::{
    schema::{self, sealed},
    system::clock,
};

/// The most named subscribers of an outbox. A further name is refused.
pub(crate) const MAX_SUBSCRIBERS: usize = 1024;
/// The longest name of a subscriber, in bytes.
pub(crate) const MAX_NAME_BYTES: usize = 256;
/// The largest encoded item. The response that carries it to a client may have 64 MiB.
const MAX_ITEM_BYTES: usize = 63 * 1024 * 1024;

/// The position of an item in an [`Outbox`], which is the same on all members. Later items have greater
/// offsets.
///
/// It begins with the group's time at the item's command. So no offset is given out twice, even after a
/// restore, a recovery or a new founding, which repeat sequence numbers. It prints as `TIME-SEQUENCE`.
///
/// Only after the members' clocks were set back can a new item reuse an offset that a restore has
/// undone.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Offset {
    pub(crate) time_us: u64,
    pub(super) sequence: u64,
}

impl Offset {
    /// The position before the first item.
    pub const START: Self = Self { time_us: 0, sequence: 0 };

    /// Returns the item's number, counted from 1 without gaps.
    #[must_use]
    pub const fn sequence(self) -> u64 {
        self.sequence
    }

    /// Returns a position from which this item is the next.
    pub(crate) const fn before(self) -> Self {
        Self { sequence: self.sequence.saturating_sub(1), ..self }
    }

    /// Returns the group's time at the item's command. Since offsets only grow, it stays ahead after
    /// [`Group::reset_time`](crate::Group::reset_time).
    #[must_use]
    pub fn timestamp(self) -> Timestamp {
        clock::from_micros(self.time_us)
    }
}

impl fmt::Display for Offset {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.time_us, self.sequence)
    }
}

/// The text is no [`Offset`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("an offset is two numbers with a hyphen between them, such as `1798368000000000-7`")]
#[non_exhaustive]
pub struct ParseOffsetError;

impl FromStr for Offset {
    type Err = ParseOffsetError;

    fn from_str(text: &str) -> Result<Self, ParseOffsetError> {
        let (time_us, sequence) = text.trim().split_once('-').ok_or(ParseOffsetError)?;
        let numbers = time_us.parse().ok().zip(sequence.parse().ok());
        numbers.map(|(time_us, sequence)| Self { time_us, sequence }).ok_or(ParseOffsetError)
    }
}

/// The items that the commands of a strict group emit. As a field with `#[outbox]`, members and clients
/// [subscribe](crate::guide::services#the-outbox) to it.
///
/// An item is committed with its command. Cloning is cheap. The attribute is part of the machine's
/// behaviour: adding it to a field that exists, or removing it, needs a migration.
///
/// ```
/// let mut sold = mosaik::groups::Outbox::default();
/// sold.push("lot 7");
/// assert_eq!(Vec::from_iter(sold.iter().map(|(offset, item)| (offset.sequence(), *item))), [(1, "lot 7")]);
/// ```
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(bound(serialize = "T: Serialize", deserialize = "T: Deserialize<'de>"))]
pub struct Outbox<T: Clone> {
    /// Each item with its time.
    items: Vector<(u64, T)>,
    /// The offset of the last item that is no longer kept.
    trimmed: Offset,
    subscribers: OrdMap<String, SubscriberCursor>,
    /// The time of the command that is being applied; otherwise 0.
    #[serde(skip)]
    now_us: u64,
    /// The number of items that this command has pushed.
    #[serde(skip)]
    pushed: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct SubscriberCursor {
    /// All items up to this one are done.
    done: Offset,
    /// Identifies the subscription that holds the name. A later one has a greater number.
    holder: u64,
}

/// The state of one subscription's claim to a name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ClaimStatus {
    Held,
    /// A later subscription has taken the name.
    Displaced,
    /// The claim is not applied yet, the name was removed, or the state was replaced.
    Unclaimed,
}

impl<T: Clone> Default for Outbox<T> {
    fn default() -> Self {
        Self {
            items: Vector::new(),
            trimmed: Offset::START,
            subscribers: OrdMap::new(),
            now_us: 0,
            pushed: 0,
        }
    }
}

impl<T: Clone> Outbox<T> {
    /// Appends an item.
    ///
    /// No client could fetch one that cannot be encoded, is nested too deeply, or has more than 63 MiB. Its
    /// command fails with [`Panicked`](crate::groups::CommandError::Panicked), and changes nothing.
    pub fn push(&mut self, item: T) {
        self.pushed += usize::from(self.now_us != 0);
        self.push_at(self.now_us, item);
    }

    pub(crate) fn push_at(&mut self, time_us: u64, item: T) -> Offset {
        let time_us = time_us.max(self.items.back().map_or(self.trimmed.time_us, |last| last.0));
        self.items.push_back((time_us, item));
        Offset { time_us, sequence: self.sequence_at(self.len() - 1) }
    }

    /// Returns the offset of the last item that was pushed; [`Offset::START`] before the first.
    #[must_use]
    pub fn end(&self) -> Offset {
        self.offset_after(self.len())
    }

    /// Returns the number of items that are kept.
    #[must_use]
    pub fn len(&self) -> usize {
        self.items.len()
    }

    /// Returns true if no item is kept.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.items.is_empty()
    }

    /// Iterates over the items that are kept, oldest first.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = (Offset, &T)> {
        self.after(Offset::START)
    }

    /// Returns each named subscriber with the number of items that it has not marked done.
    pub fn lags(&self) -> impl Iterator<Item = (&str, u64)> {
        let cursors = self.subscribers.iter().filter(|(name, _)| SkipMark::parse(name).is_none());
        cursors.map(|(name, cursor)| {
            let kept = self.len() - self.count_until(cursor.done);
            (&name[..], kept as u64 + self.lost_after(cursor.done))
        })
    }

    /// Returns true if fewer than `capacity` items wait for this named subscriber. An outbox with
    /// [`until_done`](Keep::UntilDone) grows while its subscriber is away, so let a command refuse its work
    /// without room. All members get the same result, since cursors are part of the state.
    ///
    /// ```
    /// let mut sales = mosaik::groups::Outbox::default();
    /// assert!(sales.has_room("archive", 1));
    /// sales.push("lot 7");
    /// assert!(!sales.has_room("archive", 1));
    /// ```
    #[must_use]
    pub fn has_room(&self, subscriber: &str, capacity: usize) -> bool {
        self.len() - self.count_done(subscriber) < capacity
    }

    /// Returns the number of kept items before the first that a subscriber has not marked done. Its cursor
    /// passes an item that it could not decode, which it is to get again.
    pub(crate) fn count_done(&self, subscriber: &str) -> usize {
        let passed = self.cursor(subscriber).map_or(0, |done| self.count_until(done));
        let skipped = self.skipped_by(subscriber).first().map(|first| self.count_until(*first));
        skipped.map_or(passed, |count| passed.min(count.saturating_sub(1)))
    }

    /// Returns the subscriber with the lowest [`Self::count_done`], and that count.
    pub(crate) fn slowest(&self) -> Option<(usize, &str)> {
        let cursors = self.subscribers.iter().filter(|(name, _)| SkipMark::parse(name).is_none());
        if self.skip_marks().next().is_some() {
            return cursors.map(|(name, _)| (self.count_done(name), &name[..])).min();
        }

        // A leader checks this before each write, so it searches the items only once.
        let (name, cursor) = cursors.min_by_key(|(_, cursor)| cursor.done)?;
        Some((self.count_until(cursor.done), name))
    }

    /// Converts the items, and keeps their offsets and the subscribers' cursors. A migration must use it:
    /// a new outbox would begin again.
    ///
    /// ```no_run
    /// # async fn example(euros: mosaik::groups::Outbox<u32>) -> anyhow::Result<()> {
    /// let cents: mosaik::groups::Outbox<u64> = euros.map(|amount| u64::from(amount) * 100);
    /// # Ok(()) }
    /// ```
    #[must_use]
    pub fn map<U: Clone>(self, mut convert: impl FnMut(T) -> U) -> Outbox<U> {
        let Self { items, trimmed, subscribers, now_us, pushed } = self;
        let items = items.into_iter().map(|(time_us, item)| (time_us, convert(item))).collect();
        Outbox { items, trimmed, subscribers, now_us, pushed }
    }

    /// Returns the cursors and the position before the first item, as an outbox of any type.
    pub(crate) fn without_items<U: Clone>(&self) -> Outbox<U> {
        Outbox { trimmed: self.trimmed, subscribers: self.subscribers.clone(), ..Outbox::default() }
    }

    fn offset_at(&self, position: usize) -> Offset {
        Offset { time_us: self.items[position].0, sequence: self.sequence_at(position) }
    }

    fn sequence_at(&self, position: usize) -> u64 {
        self.trimmed.sequence.saturating_add(position as u64 + 1)
    }

    /// Returns the number of kept items at or before an offset.
    pub(crate) fn count_until(&self, offset: Offset) -> usize {
        let mut low = 0;
        let mut high = self.len();
        while low < high {
            let middle = low + (high - low) / 2;
            if self.offset_at(middle) <= offset { low = middle + 1 } else { high = middle }
        }
        low
    }

    pub(crate) fn after(&self, offset: Offset) -> impl DoubleEndedIterator<Item = (Offset, &T)> {
        (self.count_until(offset)..self.len()).map(|at| {
            let (time_us, item) = &self.items[at];
            (Offset { time_us: *time_us, sequence: self.sequence_at(at) }, item)
        })
    }

    /// Returns true if an offset is neither trimmed nor beside an item, as after a restore has undone it.
    pub(crate) fn lacks(&self, offset: Offset) -> bool {
        offset > self.offset_after(self.count_until(offset))
            && self.after(offset).next().is_none_or(|(next, _)| next.before() != offset)
    }

    pub(crate) fn trimmed(&self) -> Offset {
        self.trimmed
    }

    /// Returns the number of trimmed items after an offset. If a restore has repeated sequence numbers
    /// since, it is a lower bound.
    pub(crate) fn lost_after(&self, offset: Offset) -> u64 {
        let lost = self.trimmed.sequence.saturating_sub(offset.sequence).max(1);
        if offset < self.trimmed { lost } else { 0 }
    }

    /// Returns the offset of the last item that is older than this time.
    pub(crate) fn last_before(&self, time_us: u64) -> Offset {
        self.offset_after(self.count_until(Offset { time_us, sequence: 0 }))
    }

    /// Returns the offset of the last of the first `count` kept items.
    pub(crate) fn offset_after(&self, count: usize) -> Offset {
        count.checked_sub(1).map_or(self.trimmed, |last| self.offset_at(last))
    }

    /// Returns the offset up to which a named subscriber is done.
    pub(crate) fn cursor(&self, name: &str) -> Option<Offset> {
        self.subscribers.get(name).map(|cursor| cursor.done)
    }

    pub(crate) fn skip_marks(&self) -> impl Iterator<Item = SkipMark> {
        self.subscribers.range(PREFIX.to_owned()..).filter_map(|(name, _)| SkipMark::parse(name))
    }

    pub(crate) fn takes_skip_marks(&self) -> bool {
        self.subscribers.len() < MAX_NAMES_WITH_MARKS
    }

    /// Returns the items that a subscriber could not decode, oldest first.
    pub(crate) fn skipped_by(&self, name: &str) -> Vec<Offset> {
        let marks = self.skip_marks().filter(|mark| *mark == SkipMark::new(name, mark.offset));
        let mut offsets = Vec::from_iter(marks.map(|mark| mark.offset));
        offsets.sort_unstable();
        offsets
    }

    /// Returns the number of the latest claim to a name.
    pub(crate) fn holder(&self, name: &str) -> Option<u64> {
        self.subscribers.get(name).map(|cursor| cursor.holder)
    }

    pub(crate) fn claim_status(&self, name: &str, holder: u64) -> ClaimStatus {
        match self.subscribers.get(name).map(|cursor| cursor.holder.cmp(&holder)) {
            Some(Ordering::Equal) => ClaimStatus::Held,
            Some(Ordering::Greater) => ClaimStatus::Displaced,
            Some(Ordering::Less) | None => ClaimStatus::Unclaimed,
        }
    }

    pub(crate) fn set_time(&mut self, now_us: u64) {
        self.now_us = now_us;
    }

    /// Ends a command. If it has put a new outbox in place of the old one, that gets its time now.
    ///
    /// # Panics
    /// If no client could fetch an item that the command has pushed.
    pub(super) fn end_command(&mut self, now_us: u64)
    where
        T: Serialize,
    {
        let mut pushed = std::mem::take(&mut self.pushed);
        if std::mem::take(&mut self.now_us) == 0 && self.end().time_us == 0 {
            pushed = self.len();
            self.items.iter_mut().for_each(|(time_us, _)| *time_us = now_us);
        }

        for index in self.len().saturating_sub(pushed)..self.len() {
            assert_can_be_sent(&self.items[index].1);
        }
    }

    pub(crate) fn apply(&mut self, operation: OutboxOperation, now_us: u64) -> OutboxResponse {
        match operation {
            OutboxOperation::Claim { name } => {
                let is_full =
                    self.subscribers.len() >= MAX_SUBSCRIBERS || name.len() > MAX_NAME_BYTES;
                let SubscriberCursor { done, holder } = match self.subscribers.get(&name) {
                    Some(known) => *known,
                    None if is_full => return OutboxResponse::Refused,
                    None => SubscriberCursor { done: self.trimmed, holder: 0 },
                };

                let holder = now_us.max(holder.saturating_add(1));
                self.subscribers.insert(name, SubscriberCursor { done, holder });
                return OutboxResponse::Claimed { done, holder };
            }
            OutboxOperation::Done { name, holder, offset } => {
                match self.claim_status(&name, holder) {
                    ClaimStatus::Held => {
                        if let Some(cursor) = self.subscribers.get_mut(&name) {
                            cursor.done = cursor.done.max(offset);
                        }
                    }
                    ClaimStatus::Displaced => return OutboxResponse::Refused,
                    ClaimStatus::Unclaimed => return OutboxResponse::Unclaimed,
                }
            }
            OutboxOperation::Remove { name } => drop(self.subscribers.remove(&name)),
            OutboxOperation::Trim { until } => {
                let count = self.count_until(until);
                self.trimmed = self.offset_after(count);
                self.items = self.items.split_off(count);
            }
        }
        OutboxResponse::Done
    }
}

/// A limit on the items that an outbox or a [topic](crate::collections::Topic) keeps. The leader trims
/// the oldest once it is exceeded by a sixteenth.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Keep {
    /// The encoded size of the items, in bytes.
    Bytes(u64),
    /// Their number.
    Items(u64),
    /// Their age.
    Age(Duration),
    /// Each item stays until the subscriber of this name has marked it [done](crate::groups::Delivery::done),
    /// whatever the other limits say. Without others, it is trimmed right then. The attributes spell this
    /// `until_done = "name"`.
    ///
    /// The name counts before its first subscription, and after its cursor was removed. To give items up, move
    /// the cursor. An item that the subscriber could not decode holds back all later ones too, and after
    /// about 500 such items its subscription ends with [`Unreadable`](crate::groups::OutboxError::Unreadable).
    UntilDone(&'static str),
}

impl Keep {
    pub(crate) const fn subscriber(&self) -> Option<&'static str> {
        match *self {
            Self::UntilDone(subscriber) => Some(subscriber),
            Self::Bytes(_) | Self::Items(_) | Self::Age(_) => None,
        }
    }
}

fn assert_can_be_sent(item: &impl Serialize) {
    // A snapshot nests it as deeply: in the state, the outbox, its list and a pair.
    let nested = ((((item,),),),);
    match sealed::locally(|| schema::json::as_state(|| schema::encode(&nested))) {
        Ok(bytes) => assert!(
            bytes.len() <= MAX_ITEM_BYTES,
            "an item of an outbox has {} bytes, over the limit of 63 MiB; push it in parts",
            bytes.len()
        ),
        Err(error) => panic!("an item of an outbox cannot be sent: {error}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns an outbox with one item for each time.
    fn pushed_at(times: &[u64]) -> Outbox<u64> {
        let mut outbox = Outbox::default();
        push_at(&mut outbox, times);
        outbox
    }

    fn push_at(outbox: &mut Outbox<u64>, times: &[u64]) {
        for time in times {
            outbox.set_time(*time);
            outbox.push(*time);
        }
    }

    fn items_after(outbox: &Outbox<u64>, offset: Offset) -> Vec<u64> {
        outbox.after(offset).map(|(_, item)| *item).collect()
    }

    fn claim(outbox: &mut Outbox<u64>, name: &str) -> (Offset, u64) {
        match outbox.apply(OutboxOperation::Claim { name: name.into() }, 5) {
            OutboxResponse::Claimed { done, holder } => (done, holder),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn offsets_grow_even_if_the_time_does_not() {
        let offsets: Vec<_> =
            pushed_at(&[10, 10, 0, 20]).iter().map(|(offset, _)| offset.to_string()).collect();
        assert_eq!(offsets, ["10-1", "10-2", "10-3", "20-4"]);
    }

    #[test]
    fn offset_is_read_as_it_prints() {
        let offset = pushed_at(&[10, 20]).end();
        assert_eq!(offset.to_string().parse(), Ok(offset));
        assert!(["7", "7-", "-7", "a-7"].iter().all(|text| text.parse::<Offset>().is_err()));
    }

    #[test]
    fn subscriber_that_is_ahead_of_a_restored_state_gets_the_new_items() {
        let mut restored = pushed_at(&[10, 20]);
        let seen = pushed_at(&[10, 20, 30, 40]).end();
        push_at(&mut restored, &[50, 60]);
        assert_eq!((restored.end().sequence, seen.sequence), (4, 4));
        assert_eq!(items_after(&restored, seen), [50, 60]);
    }

    #[test]
    fn outbox_lacks_only_the_offsets_of_another_history() {
        let mut outbox = pushed_at(&[10, 20, 30]);
        let first = outbox.offset_after(1);
        outbox.apply(OutboxOperation::Trim { until: first }, 0);

        for own in [Offset::START, first, outbox.end().before(), outbox.end()] {
            assert!(!outbox.lacks(own), "{own}");
        }
        assert!(outbox.lacks(pushed_at(&[10, 25]).end()));
        assert!(outbox.lacks(pushed_at(&[10, 40]).end()));
    }

    #[test]
    fn outbox_that_replaces_another_continues_after_it() {
        let seen = pushed_at(&[10, 20]).end();
        let mut new = Outbox::default();
        new.push(7);
        new.end_command(30);
        assert_eq!(items_after(&new, seen), [7]);
        assert_eq!(items_after(&pushed_at(&[10, 20, 30]).map(|item| item + 1), seen), [31]);
    }

    #[test]
    fn trimming_keeps_offsets_and_counts_the_lost_items() {
        let mut outbox = pushed_at(&[10, 20, 30, 40]);
        let [first, third, end] = [1, 3, 4].map(|count| outbox.offset_after(count));
        claim(&mut outbox, "mailer");
        assert_eq!(outbox.last_before(40), third);
        for _ in 0..2 {
            outbox.apply(OutboxOperation::Trim { until: third }, 0);
            assert_eq!((items_after(&outbox, first), outbox.end()), (vec![40], end));
        }
        assert_eq!([first, third].map(|offset| outbox.lost_after(offset)), [2, 0]);
        assert_eq!(Vec::from_iter(outbox.lags()), [("mailer", 4)]);
        // A new name has lost nothing.
        assert_eq!(claim(&mut outbox, "late").0, third);
    }

    #[test]
    fn only_the_latest_holder_moves_the_cursor() {
        let mut outbox = pushed_at(&[10, 20]);
        let offset = outbox.offset_after(1);
        let name = || "mailer".to_owned();
        let [(_, first), (_, second)] = [(); 2].map(|()| claim(&mut outbox, "mailer"));
        assert_eq!(
            [first, second, second + 1].map(|holder| outbox.claim_status("mailer", holder)),
            [ClaimStatus::Displaced, ClaimStatus::Held, ClaimStatus::Unclaimed]
        );
        let refused = OutboxOperation::Done { name: name(), holder: first, offset: outbox.end() };
        assert_eq!(outbox.apply(refused, 0), OutboxResponse::Refused);
        outbox.apply(OutboxOperation::Done { name: name(), holder: second, offset }, 0);
        assert_eq!(claim(&mut outbox, "mailer").0, offset);
    }

    #[test]
    fn names_beyond_the_limit_are_refused_until_one_is_removed() {
        let mut outbox = pushed_at(&[]);
        (0..MAX_SUBSCRIBERS).for_each(|n| _ = claim(&mut outbox, &n.to_string()));
        let another = OutboxOperation::Claim { name: "another".into() };
        assert_eq!(outbox.apply(another, 0), OutboxResponse::Refused);
        claim(&mut outbox, "7");
        outbox.apply(OutboxOperation::Remove { name: "7".into() }, 0);
        claim(&mut outbox, "another");
    }
}
