//! Dispatches the ring's frames to single subscribers and to the members of share groups.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::{
    OnLag,
    ring::{
        CursorId, CursorStart, FrameBatchSize, FrameRing, RingConfig, RingPosition,
        SubscriberProgress, Window,
    },
    share_group::ShareGroup,
};
use crate::id::UniqueId;

/// The most unacknowledged items of one member. Further ones go to other members, or the producer
/// waits. Each may be a packet, and the transport tolerates about 1,000 unread packets.
const MEMBER_ITEMS: usize = 512;

/// Distributes frames to individual subscribers and to share groups.
#[derive(Debug)]
pub(super) struct FrameDispatcher {
    pub(super) ring: FrameRing,
    config: RingConfig,
    groups: BTreeMap<UniqueId, (CursorId, ShareGroup)>,
    /// Bodies of the unacknowledged frames of ended groups.
    undelivered: Vec<Bytes>,
}

impl FrameDispatcher {
    pub(super) fn new(config: RingConfig) -> Self {
        Self {
            ring: FrameRing::new(config),
            config,
            groups: BTreeMap::new(),
            undelivered: Vec::new(),
        }
    }

    fn group(&mut self, member: CursorId) -> Option<(&mut FrameRing, CursorId, &mut ShareGroup)> {
        if self.groups.is_empty() {
            return None;
        }
        let (cursor, group) = self.groups.values_mut().find(|(_, group)| group.contains(member))?;
        Some((&mut self.ring, *cursor, group))
    }

    /// Adds a subscriber, and returns its cursor and start position.
    pub(super) fn join(
        &mut self,
        start: CursorStart,
        group: Option<UniqueId>,
    ) -> (CursorId, RingPosition) {
        let Some(name) = group else { return self.ring.join(start) };
        let ring = &mut self.ring;
        let Window { frames, bytes } = self.config.window;
        let window = Window { frames: frames.min(MEMBER_ITEMS), bytes };
        let (cursor, group) =
            self.groups.entry(name).or_insert_with(|| (ring.join_group(), ShareGroup::new(window)));
        let id = ring.new_id();
        ring.set_held(*cursor, false);
        group.join(id);
        update_probation(ring, *cursor, group);
        (id, ring.head())
    }

    /// Stops waiting for a subscriber until it takes a new frame. A group is not waited for while
    /// all its members are on probation.
    pub(super) fn put_on_probation(&mut self, id: CursorId) {
        let Some((ring, cursor, group)) = self.group(id) else {
            return self.ring.put_on_probation(id);
        };
        group.put_on_probation(id);
        update_probation(ring, cursor, group);
    }

    /// Returns true if the producer waits for the subscriber, or for its group on its behalf, when
    /// it lags.
    pub(super) fn is_awaited(&mut self, id: CursorId) -> bool {
        let waits = self.config.on_lag == OnLag::Block;
        match self.group(id) {
            Some((_, _, group)) => waits && group.is_awaited(id),
            None => self.ring.is_awaited(id),
        }
    }

    /// Removes the subscriber permanently. A group ends with its last member.
    pub(super) fn leave(&mut self, id: CursorId) {
        let mut groups = self.groups.iter_mut();
        let found = groups.find(|(_, (_, group))| group.contains(id));
        let Some((name, (cursor, group))) = found else { return self.ring.leave(id) };
        group.leave(id);
        update_probation(&mut self.ring, *cursor, group);
        let name = *name;
        self.end_empty_group(&name);
    }

    /// Keeps a disconnected subscriber's unacknowledged frames, or passes them to the rest of its
    /// group. Returns false if nothing is kept.
    pub(super) fn hold(&mut self, id: CursorId) -> bool {
        let Some((ring, cursor, group)) = self.group(id) else { return self.ring.hold(id) };
        group.leave(id);
        update_probation(ring, cursor, group);
        ring.set_held(cursor, group.is_empty());
        group.is_empty()
    }

    /// Ends a group unless it has members.
    pub(super) fn end_empty_group(&mut self, name: &UniqueId) {
        if self.groups.get(name).is_none_or(|(_, group)| !group.is_empty()) {
            return;
        }
        let Some((cursor, group)) = self.groups.remove(name) else { return };
        self.ring.leave(cursor);
        if self.config.recover {
            self.undelivered.extend(group.into_undelivered());
        }
    }

    /// Records an acknowledgement. Returns true if other subscribers should be woken.
    pub(super) fn acknowledge(&mut self, id: CursorId, frames: u64) -> bool {
        let Some((ring, cursor, group)) = self.group(id) else {
            self.ring.acknowledge(id, frames);
            return false;
        };
        group.acknowledge(id, frames);
        pull(ring, cursor, group);
        update_probation(ring, cursor, group);
        true
    }

    /// Takes the subscriber's next batch; `last`: nothing follows. The flag is true if it pulled
    /// new frames that other members of its group must now send. Older frames do not count: two
    /// idle members would wake each other for as long as a third cannot send.
    pub(super) fn next_batch(
        &mut self,
        id: CursorId,
        last: bool,
        batch: &mut Vec<Bytes>,
    ) -> (FrameBatchSize, bool) {
        let Some((ring, cursor, group)) = self.group(id) else {
            return (self.ring.next_batch(id, last, batch), false);
        };
        let pulled = pull(ring, cursor, group);
        (group.next_batch(id, batch), pulled && group.others_have_more(id))
    }

    /// Returns true if the subscriber has frames to send, or to pull for its group.
    pub(super) fn has_more(&mut self, id: CursorId) -> bool {
        let Some((ring, cursor, group)) = self.group(id) else { return self.ring.has_more(id) };
        group.has_more(id) || (group.capacity().frames > 0 && ring.has_more(cursor))
    }

    /// Returns true if no frame sent so far can still go to the subscriber. A group's pending
    /// frames can go to any member; with `takes_over`, so can those that another member has not
    /// acknowledged.
    pub(super) fn is_drained(&mut self, id: CursorId, takes_over: bool) -> bool {
        let Some((ring, cursor, group)) = self.group(id) else { return !self.ring.has_more(id) };
        let of_group = group.has_pending() || (takes_over && group.others_owe(id));
        !group.has_more(id) && !of_group && !ring.has_more(cursor)
    }

    /// Returns true if the subscriber has yet to acknowledge some frames; in a group, some of its
    /// share.
    pub(super) fn owes(&mut self, id: CursorId) -> bool {
        match self.group(id) {
            Some((ring, cursor, group)) => {
                group.owes(id) || group.has_pending() || ring.has_more(cursor)
            }
            None => self.ring.owes(id),
        }
    }

    pub(super) fn progress(&mut self, id: CursorId) -> Option<SubscriberProgress> {
        match self.group(id) {
            Some((_, _, group)) => group.progress(id),
            None => self.ring.progress(id),
        }
    }

    /// Returns the number of frames that the subscriber has yet to acknowledge; in a group, of
    /// those that were written to it.
    pub(super) fn lag(&mut self, id: CursorId) -> u64 {
        let Some(progress) = self.progress(id) else { return 0 };
        let end = if self.group(id).is_some() { progress.written } else { self.ring.head().frames };
        end.saturating_sub(progress.acknowledged)
    }

    /// Returns true if all frames before number `frames` are handed to the transport, or held back,
    /// for every subscriber that the producer waits for.
    pub(super) fn is_written(&self, frames: u64) -> bool {
        let waits = self.config.on_lag == OnLag::Block;
        self.ring.written() >= frames
            && !(waits && self.groups.values().any(|(_, group)| group.has_unwritten(frames)))
    }

    /// Releases all frames at the end of the stream.
    pub(super) fn close(&mut self) {
        self.ring.close();
        let groups = std::mem::take(&mut self.groups);
        if self.config.recover {
            let frames = groups.into_values().flat_map(|(_, group)| group.into_undelivered());
            self.undelivered.extend(frames);
        }
    }

    /// Takes the bodies of the frames that were released unacknowledged.
    pub(super) fn take_undelivered(&mut self) -> Vec<Bytes> {
        let mut bodies = self.ring.take_undelivered();
        bodies.append(&mut self.undelivered);
        bodies
    }
}

/// Pulls as many frames as the members have capacity for. Returns true if there were any.
fn pull(ring: &mut FrameRing, cursor: CursorId, group: &mut ShareGroup) -> bool {
    let capacity = group.capacity();
    if capacity.frames == 0 {
        return false;
    }
    let (frames, skipped) = ring.pull(cursor, capacity);
    let pulled = !frames.is_empty();
    if pulled || skipped > 0 {
        group.add(frames, skipped);
    }
    pulled
}

/// Updates a group's probation: the producer waits for it if it waits for any member. An empty
/// group keeps its state.
fn update_probation(ring: &mut FrameRing, cursor: CursorId, group: &ShareGroup) {
    if group.has_awaited() {
        ring.end_probation(cursor);
    } else if !group.is_empty() {
        ring.put_on_probation(cursor);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sending(on_lag: OnLag) -> FrameDispatcher {
        let window = Window { frames: 8, bytes: 1 << 20 };
        FrameDispatcher::new(RingConfig { window, on_lag, retain: 0, recover: false, first: 0 })
    }

    #[test]
    fn flush_waits_for_unsent_frames_of_members() {
        let mut sending = sending(OnLag::Block);
        let group = Some(UniqueId::from("a group"));
        let ids = [0; 2].map(|_| sending.join(CursorStart::Retained, group).0);
        (0..4).for_each(|body| sending.ring.push(&[body]));
        let mut batch = Vec::new();
        // One takes from the ring for both.
        assert_eq!(sending.next_batch(ids[0], false, &mut batch).0.frames, 2);
        assert!(sending.ring.written() == 4 && sending.is_written(0));
        assert!(!sending.is_written(1), "it is under way, not yet written");
        sending.next_batch(ids[0], false, &mut batch);
        assert!(sending.is_written(1) && !sending.is_written(2));
        assert_eq!(sending.next_batch(ids[1], false, &mut batch).0.frames, 2);
        assert!(!sending.is_written(4));
        sending.next_batch(ids[1], false, &mut batch);
        assert!(sending.is_written(4));
        // A departed member's frames must be written again; an empty group is not waited for.
        sending.acknowledge(ids[0], 2);
        assert!(!sending.hold(ids[1]));
        assert!(!sending.is_written(4));
        assert!(sending.hold(ids[0]) && sending.is_written(4));
    }

    #[test]
    fn members_do_not_wake_each_other_over_a_third_that_cannot_send() {
        let mut sending = sending(OnLag::Block);
        let group = Some(UniqueId::from("a group"));
        let ids = [0; 3].map(|_| sending.join(CursorStart::Retained, group).0);
        (0..3).for_each(|body| sending.ring.push(&[body]));
        let mut next = |id| {
            let (taken, others) = sending.next_batch(id, false, &mut Vec::new());
            (taken.frames, others)
        };
        assert_eq!(next(ids[0]), (1, true), "it takes for all three");
        assert_eq!(next(ids[1]), (1, false), "the third has been told");
        assert_eq!(next(ids[0]), (0, false));
        assert_eq!(next(ids[2]), (1, false));
    }

    #[test]
    fn member_is_drained_once_the_others_have_acknowledged() {
        let mut sending = sending(OnLag::Block);
        let group = Some(UniqueId::from("a group"));
        let ids = [0; 2].map(|_| sending.join(CursorStart::Retained, group).0);
        (0..4).for_each(|body| sending.ring.push(&[body]));
        for _ in 0..2 {
            for id in ids {
                sending.next_batch(id, true, &mut Vec::new());
            }
        }
        sending.acknowledge(ids[0], 2);
        assert!(!sending.is_drained(ids[0], true), "the other one may go yet");
        assert!(sending.is_drained(ids[1], true), "what it has not read is under way");
        sending.leave(ids[1]);
        assert!(sending.has_more(ids[0]) && !sending.is_drained(ids[0], true));
        assert_eq!(sending.next_batch(ids[0], true, &mut Vec::new()).0.frames, 2);
        assert!(sending.is_drained(ids[0], true), "there is nobody else");
    }

    #[test]
    fn group_on_probation_is_not_awaited_until_a_member_acknowledges() {
        let mut sending = sending(OnLag::Block);
        let group = Some(UniqueId::from("a group"));
        let suspect = sending.join(CursorStart::Retained, group).0;
        sending.put_on_probation(suspect);
        (0..20).for_each(|body| {
            assert!(sending.ring.has_capacity() && sending.is_written(20));
            if sending.ring.is_overrun() {
                assert_eq!(sending.ring.overrun(), [], "it skips");
            }
            sending.ring.push(&[body]);
        });
        assert!(!sending.is_awaited(suspect));
        // One that is no suspect is waited for, and that does not make the other one better.
        let member = sending.join(CursorStart::Retained, group).0;
        assert!(sending.is_awaited(member) && !sending.is_awaited(suspect));
        assert!(!sending.is_written(20));
        sending.next_batch(suspect, false, &mut Vec::new());
        (20..40).for_each(|body| sending.ring.push(&[body]));
        assert!(!sending.ring.has_capacity());
        assert!(!sending.hold(member) && sending.ring.has_capacity());
        sending.acknowledge(suspect, 0);
        assert!(!sending.is_awaited(suspect), "that says nothing");
        sending.acknowledge(suspect, 1);
        assert!(sending.is_awaited(suspect));
        assert!(sending.hold(suspect) && !sending.ring.has_capacity(), "what is kept stays so");
        let suspect = sending.join(CursorStart::Retained, group).0;
        sending.put_on_probation(suspect);
        assert!(sending.hold(suspect) && sending.ring.has_capacity(), "that, too");
    }

    #[test]
    fn a_flush_does_not_wait_for_groups_that_skip() {
        let mut sending = sending(OnLag::DropOldest);
        let group = Some(UniqueId::from("a group"));
        let ids = [0; 2].map(|_| sending.join(CursorStart::Retained, group).0);
        (0..4).for_each(|body| sending.ring.push(&[body]));
        sending.next_batch(ids[0], false, &mut Vec::new());
        assert!(sending.is_written(4));
    }
}
