//! A share group: a set of consumers in which each item goes to exactly one.
//!
//! The group has one cursor in the ring. Each frame goes to the member with the most free window
//! and is kept until acknowledged. If that member leaves first, another gets the frame, marked as
//! redelivered.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;

use super::ring::{CursorId, FrameBatchSize, SubscriberProgress, Window};
use crate::streams::frames::FrameMark;

/// One frame of the stream, on its way to one member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ShareGroupFrame {
    /// The frame's number in the stream.
    pub(super) number: u64,
    /// The frame, including its length prefix.
    pub(super) bytes: Bytes,
    /// The length of the body, in bytes.
    pub(super) payload_bytes: usize,
    /// It was given to another member before.
    pub(super) redelivered: bool,
}

impl ShareGroupFrame {
    fn body(&self) -> Bytes {
        self.bytes.slice(self.bytes.len() - self.payload_bytes..)
    }
}

#[derive(Debug)]
struct ShareGroupMember {
    id: CursorId,
    /// The frames assigned to the member and not acknowledged.
    given: VecDeque<ShareGroupFrame>,
    given_bytes: usize,
    /// The number of frames at the end of `given` not yet handed to the transport.
    unsent: usize,
    /// The number of frames in the last batch, which may still be being written.
    writing: usize,
    /// The number of acknowledged frames.
    acknowledged: u64,
    /// True if the peer was too slow before, and this member has acknowledged nothing since.
    on_probation: bool,
}

impl ShareGroupMember {
    /// The free part of the member's window.
    fn free(&self, window: Window) -> Window {
        Window {
            frames: window.frames.saturating_sub(self.given.len()),
            bytes: window.bytes.saturating_sub(self.given_bytes),
        }
    }
}

#[derive(Debug)]
pub(super) struct ShareGroup {
    window: Window,
    members: Vec<ShareGroupMember>,
    /// Frames not assigned to a member, by number.
    pending: BTreeMap<u64, ShareGroupFrame>,
    /// The number of skipped items not yet reported to a member.
    skipped: u64,
    /// The round-robin index that breaks ties between members.
    rotation: usize,
}

impl ShareGroup {
    pub(super) fn new(window: Window) -> Self {
        Self { window, members: Vec::new(), pending: BTreeMap::new(), skipped: 0, rotation: 0 }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    pub(super) fn join(&mut self, id: CursorId) {
        let given = VecDeque::new();
        let given_bytes = 0;
        let unsent = 0;
        let writing = 0;
        let acknowledged = 0;
        let on_probation = false;
        self.members.push(ShareGroupMember {
            id,
            given,
            given_bytes,
            unsent,
            writing,
            acknowledged,
            on_probation,
        });
        self.dispatch();
    }

    /// Stops waiting for the member until it acknowledges a frame.
    pub(super) fn put_on_probation(&mut self, id: CursorId) {
        if let Some(member) = self.member(id) {
            member.on_probation = true;
        }
    }

    /// Returns true if `id` is a member that is not on probation.
    pub(super) fn is_awaited(&self, id: CursorId) -> bool {
        self.members.iter().any(|member| member.id == id && !member.on_probation)
    }

    /// Returns true if any member is not on probation.
    pub(super) fn has_awaited(&self) -> bool {
        self.members.iter().any(|member| !member.on_probation)
    }

    /// Removes a member, and reassigns its unacknowledged frames.
    pub(super) fn leave(&mut self, id: CursorId) {
        let Some(at) = self.members.iter().position(|member| member.id == id) else { return };
        let member = self.members.swap_remove(at);
        for mut frame in member.given {
            // Mark unsent frames too: they now arrive late, and unmarked frames must be in order.
            frame.redelivered = true;
            self.pending.insert(frame.number, frame);
        }
        self.dispatch();
    }

    pub(super) fn contains(&self, id: CursorId) -> bool {
        self.members.iter().any(|member| member.id == id)
    }

    fn member(&mut self, id: CursorId) -> Option<&mut ShareGroupMember> {
        self.members.iter_mut().find(|member| member.id == id)
    }

    /// The total free capacity of the members, less the pending frames.
    pub(super) fn capacity(&self) -> Window {
        let mut sum = Window { frames: 0, bytes: 0 };
        for member in &self.members {
            let free = member.free(self.window);
            if free.frames > 0 && free.bytes > 0 {
                sum.frames += free.frames;
                sum.bytes += free.bytes;
            }
        }
        sum.frames = sum.frames.saturating_sub(self.pending.len());
        sum
    }

    /// Adds frames pulled from the ring, and assigns them.
    pub(super) fn add(&mut self, frames: impl IntoIterator<Item = ShareGroupFrame>, skipped: u64) {
        self.skipped += skipped;
        self.pending.extend(frames.into_iter().map(|frame| (frame.number, frame)));
        self.dispatch();
    }

    /// Assigns each pending frame to the member with the most free window.
    fn dispatch(&mut self) {
        while !self.pending.is_empty() {
            let window = self.window;
            let rotation = self.rotation;
            let count = self.members.len();
            let available = self.members.iter_mut().enumerate().filter_map(|(i, member)| {
                let free = member.free(window);
                // Break ties round-robin.
                let order = (i + count - rotation % count.max(1)) % count.max(1);
                (free.frames > 0 && free.bytes > 0).then_some((
                    (free.frames, free.bytes, usize::MAX - order),
                    i,
                    member,
                ))
            });
            let Some((_, at, member)) = available.max_by_key(|(free, ..)| *free) else { return };
            let Some((_, frame)) = self.pending.pop_first() else { return };
            member.given_bytes += frame.bytes.len();
            member.unsent += 1;
            member.given.push_back(frame);
            self.rotation = at + 1;
        }
    }

    /// Records that a member's application has taken `count` of its frames in total.
    pub(super) fn acknowledge(&mut self, id: CursorId, count: u64) {
        let Some(member) = self.member(id) else { return };
        // Unsent frames cannot be acknowledged.
        while member.acknowledged < count && member.given.len() > member.unsent {
            let Some(frame) = member.given.pop_front() else { break };
            member.given_bytes -= frame.bytes.len();
            member.acknowledged += 1;
            member.on_probation = false;
        }
        self.dispatch();
    }

    /// Returns true if the member has frames not yet handed to the transport.
    pub(super) fn has_more(&self, id: CursorId) -> bool {
        self.members.iter().any(|member| member.id == id && member.unsent > 0)
    }

    /// Returns true if there are frames for which no member has capacity.
    pub(super) fn has_pending(&self) -> bool {
        !self.pending.is_empty()
    }

    /// Returns true if the member has unacknowledged frames.
    pub(super) fn owes(&self, id: CursorId) -> bool {
        self.members.iter().any(|member| member.id == id && !member.given.is_empty())
    }

    /// Returns true if another member has unacknowledged frames, which are reassigned if it leaves.
    pub(super) fn others_owe(&self, id: CursorId) -> bool {
        self.members.iter().any(|member| member.id != id && !member.given.is_empty())
    }

    /// Returns true if another member has frames not yet handed to the transport.
    pub(super) fn others_have_more(&self, id: CursorId) -> bool {
        self.members.iter().any(|member| member.id != id && member.unsent > 0)
    }

    /// Returns true if the group has members not on probation, and a frame before number `frames`
    /// is pending or still to be written for one of them.
    pub(super) fn has_unwritten(&self, frames: u64) -> bool {
        let before = |frame: &ShareGroupFrame| frame.number < frames;
        let of_member = |member: &ShareGroupMember| {
            let written = member.given.len().saturating_sub(member.unsent + member.writing);
            member.given.range(written..).any(before)
        };
        self.has_awaited()
            && (self.pending.keys().next().is_some_and(|first| *first < frames)
                || self.members.iter().filter(|member| !member.on_probation).any(of_member))
    }

    pub(super) fn progress(&self, id: CursorId) -> Option<SubscriberProgress> {
        let member = self.members.iter().find(|member| member.id == id)?;
        let sent = (member.given.len() - member.unsent) as u64;
        Some(SubscriberProgress {
            written: member.acknowledged + sent,
            acknowledged: member.acknowledged,
            waiting: !member.given.is_empty(),
            unsent: member.unsent > 0 || (self.has_pending() && !member.given.is_empty()),
        })
    }

    /// Marks the member's previous batch as written and takes the next.
    pub(super) fn next_batch(&mut self, id: CursorId, batch: &mut Vec<Bytes>) -> FrameBatchSize {
        let skipped = self.skipped;
        let Some(member) = self.member(id) else { return FrameBatchSize::default() };
        let first = member.given.len() - member.unsent;
        let mut taken = FrameBatchSize::default();
        if member.unsent > 0 && skipped > 0 {
            batch.push(FrameMark::Skipped(skipped).encode());
        }
        for frame in member.given.iter().skip(first) {
            if frame.redelivered {
                batch.push(FrameMark::Redelivered(1).encode());
            }
            batch.push(frame.bytes.clone());
            taken.frames += 1;
            taken.payload_bytes += frame.payload_bytes;
        }
        (member.unsent, member.writing) = (0, taken.frames);
        if taken.frames > 0 {
            self.skipped = 0;
        }
        taken
    }

    /// Ends the group, and returns the bodies of its unacknowledged frames.
    pub(super) fn into_undelivered(self) -> impl Iterator<Item = Bytes> {
        let given = self.members.into_iter().flat_map(|member| member.given);
        given.chain(self.pending.into_values()).map(|frame| frame.body())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;
    use crate::streams::frames::{DataFrame, Splitter};

    fn frame(number: u64) -> ShareGroupFrame {
        let bytes = Bytes::from(vec![1, u8::try_from(number).unwrap()]);
        ShareGroupFrame { number, bytes, payload_bytes: 1, redelivered: false }
    }

    fn group(frames: usize) -> ShareGroup {
        ShareGroup::new(Window { frames, bytes: 1 << 20 })
    }

    /// The frames sent to a member: the number of each, and whether it is marked.
    fn sent(group: &mut ShareGroup, id: CursorId) -> Vec<(u64, bool)> {
        let mut batch = Vec::new();
        let taken = group.next_batch(id, &mut batch);
        let (mut out, mut marked) = (Vec::new(), false);
        let mut splitter = Splitter::new();
        for bytes in batch {
            splitter.buffers()[0] = bytes;
            splitter.filled(1, 0);
            while let Some(item) = splitter.next().unwrap() {
                match item {
                    DataFrame::Item(body) => {
                        out.push((u64::from(body[0]), std::mem::take(&mut marked)));
                    }
                    DataFrame::Mark(FrameMark::Redelivered(1)) => marked = true,
                    DataFrame::Mark(mark) => panic!("{mark:?}"),
                }
            }
        }
        assert_eq!(out.len(), taken.frames);
        out
    }

    fn fresh(numbers: impl IntoIterator<Item = u64>) -> Vec<(u64, bool)> {
        numbers.into_iter().map(|number| (number, false)).collect()
    }

    fn ids() -> impl Iterator<Item = CursorId> {
        (0..).map(CursorId::new)
    }

    #[test]
    fn frames_go_to_the_freest_member_and_ties_rotate() {
        let mut group = group(4);
        let ids: Vec<_> = ids().take(2).collect();
        ids.iter().for_each(|id| group.join(*id));
        assert_eq!(group.capacity().frames, 8);
        group.add((0..4).map(frame), 0);
        assert_eq!(sent(&mut group, ids[0]), fresh([0, 2]));
        assert_eq!(sent(&mut group, ids[1]), fresh([1, 3]));
        group.acknowledge(ids[1], 2);
        group.add((4..6).map(frame), 0);
        assert_eq!(sent(&mut group, ids[1]), fresh([4, 5]));
        assert_eq!(sent(&mut group, ids[0]), []);
        group.add((6..12).map(frame), 0);
        assert_eq!((group.capacity().frames, group.pending.len()), (0, 2));
        sent(&mut group, ids[0]);
        group.acknowledge(ids[0], 1);
        assert_eq!(sent(&mut group, ids[0]), fresh([10]), "who has room gets what waits");
    }

    #[test]
    fn unacknowledged_frames_are_redelivered_with_a_mark() {
        let mut group = group(8);
        let ids: Vec<_> = ids().take(2).collect();
        group.join(ids[0]);
        group.add((0..4).map(frame), 0);
        assert_eq!(sent(&mut group, ids[0]), fresh(0..4));
        group.acknowledge(ids[0], 1);
        group.add([frame(4)], 0);
        group.leave(ids[0]);
        assert!(group.is_empty());
        group.join(ids[1]);
        let marked = [(1, true), (2, true), (3, true), (4, true)];
        assert_eq!(sent(&mut group, ids[1]), marked);
        group.acknowledge(ids[1], 99);
        assert_eq!(group.into_undelivered().count(), 0);
    }

    proptest! {
        /// Every frame is taken by somebody, in order among those that are not marked; and twice
        /// only if a member has left meanwhile.
        #[test]
        fn every_item_is_taken(
            window in 1usize..5,
            steps in prop::collection::vec((0u8..5, 0usize..3), 0..200),
        ) {
            let mut group = group(window);
            let mut ids = ids();
            // Each member: its id, what it has taken, the last number that was not marked.
            let mut members: Vec<(CursorId, u64, Option<u64>)> = Vec::new();
            let (mut next, mut taken, mut left) = (0, BTreeSet::new(), false);
            let mut take = |group: &mut ShareGroup,
                            member: &mut (CursorId, u64, Option<u64>),
                            left| {
                for (number, marked) in sent(group, member.0) {
                    if !marked {
                        assert!(member.2 < Some(number), "in order");
                        member.2 = Some(number);
                    }
                    assert!(taken.insert(number) || left);
                    member.1 += 1;
                }
                taken.len() as u64
            };
            for (step, which) in steps {
                let member = (!members.is_empty()).then(|| which % members.len());
                match (step, member) {
                    (0, _) if members.len() < 4 => {
                        let id = ids.next().unwrap();
                        group.join(id);
                        members.push((id, 0, None));
                    }
                    (1, Some(at)) => {
                        group.leave(members.swap_remove(at).0);
                        left = true;
                    }
                    (2, Some(at)) => { take(&mut group, &mut members[at], left); }
                    (3, Some(at)) => {
                        let (id, count, _) = members[at];
                        group.acknowledge(id, count);
                    }
                    _ if next < 200 && group.capacity().frames > 0 => {
                        group.add([frame(next)], 0);
                        next += 1;
                    }
                    _ => {}
                }
                prop_assert!(group.members.iter().all(|member| member.given.len() <= window));
            }
            let mut last = (ids.next().unwrap(), 0, None);
            for (id, ..) in members { group.leave(id) }
            group.join(last.0);
            let mut count = 0;
            for _ in 0..=next {
                count = take(&mut group, &mut last, true);
                group.acknowledge(last.0, last.1);
            }
            prop_assert_eq!(count, next);
        }
    }
}
