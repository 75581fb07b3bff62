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

/// The effect of one subscriber's lag.
#[derive(Clone, Copy, Debug)]
pub(super) struct LagImpact {
    /// A send or a flush waits for it, or for its group.
    pub(super) blocks_senders: bool,
    /// Because of that, another consumer or group has nothing to read.
    pub(super) starves_others: bool,
    /// It has frames that another member of its group would read sooner.
    pub(super) is_overtaken: bool,
}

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
        update_cursor(ring, *cursor, group);
        (id, ring.position(*cursor))
    }

    /// Stops waiting for a subscriber until it takes a new frame. A group is not waited for while
    /// all its members are on probation.
    pub(super) fn put_on_probation(&mut self, id: CursorId) {
        let Some((ring, cursor, group)) = self.group(id) else {
            return self.ring.put_on_probation(id);
        };
        group.put_on_probation(id);
        update_cursor(ring, cursor, group);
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

    /// Removes the subscriber permanently. A group ends with its last member. Returns the number
    /// of frames that are given up; `None` if its group goes on, or it had left before.
    pub(super) fn leave(&mut self, id: CursorId) -> Option<u64> {
        let mut groups = self.groups.iter_mut();
        let found = groups.find(|(_, (_, group))| group.contains(id));
        let Some((name, (cursor, group))) = found else { return self.ring.leave(id) };

        group.leave(id);
        update_cursor(&mut self.ring, *cursor, group);

        let name = *name;
        self.end_empty_group(&name)
    }

    /// Keeps a disconnected subscriber's unacknowledged frames, or passes them to the rest of its
    /// group. Returns false if nothing is kept.
    pub(super) fn hold(&mut self, id: CursorId) -> bool {
        let Some((ring, cursor, group)) = self.group(id) else { return self.ring.hold(id) };
        group.leave(id);
        update_cursor(ring, cursor, group);
        ring.set_held(cursor, group.is_empty());
        group.is_empty()
    }

    /// Ends a group unless it has members. Returns the number of frames that are given up.
    pub(super) fn end_empty_group(&mut self, name: &UniqueId) -> Option<u64> {
        let (_, group) = self.groups.get(name)?;
        if !group.is_empty() {
            return None;
        }

        let (cursor, group) = self.groups.remove(name)?;
        let unread = self.ring.leave(cursor).unwrap_or(0) + group.unread();
        if self.config.recover {
            self.undelivered.extend(group.into_undelivered());
        }
        Some(unread)
    }

    /// Returns a group and its cursor in the ring.
    pub(super) fn named_group(&self, name: &UniqueId) -> Option<&(CursorId, ShareGroup)> {
        self.groups.get(name)
    }

    /// Returns the number of groups that have no member.
    pub(super) fn empty_groups(&self) -> usize {
        self.groups.values().filter(|(_, group)| group.is_empty()).count()
    }

    /// The group of a member, for what does not assign frames.
    pub(super) fn group_of(&mut self, member: CursorId) -> Option<&mut ShareGroup> {
        self.group(member).map(|(_, _, group)| group)
    }

    /// Changes a member's group, and fills the capacity that this frees. The caller must wake the
    /// members. Returns `None` for a subscriber without a group.
    pub(super) fn change_group<R>(
        &mut self,
        member: CursorId,
        change: impl FnOnce(&mut ShareGroup) -> R,
    ) -> Option<R> {
        let (ring, cursor, group) = self.group(member)?;
        let result = change(group);
        pull(ring, cursor, group);
        update_cursor(ring, cursor, group);
        Some(result)
    }

    /// Records an acknowledgement. Returns true if other subscribers should be woken.
    pub(super) fn acknowledge(&mut self, id: CursorId, frames: u64) -> bool {
        let is_member = self.change_group(id, |group| group.acknowledge(id, frames)).is_some();
        if !is_member {
            self.ring.acknowledge(id, frames);
        }
        is_member
    }

    /// Sets whether the subscriber's node has stopped responding.
    pub(super) fn set_silent(&mut self, id: CursorId, silent: bool) {
        let Some((ring, cursor, group)) = self.group(id) else {
            return self.ring.set_silent(id, silent);
        };
        group.set_silent(id, silent);
        update_cursor(ring, cursor, group);
    }

    /// Lets a member's group take all its frames, which would end with the node otherwise.
    pub(super) fn widen_group(&mut self, member: CursorId) {
        if let Some((ring, _, group)) = self.group(member) {
            group.widen(ring.largest_window());
        }
    }

    pub(super) fn impact(&mut self, id: CursorId, is_flushing: bool) -> LagImpact {
        let flush_waits = is_flushing && self.config.on_lag == OnLag::Block;
        let (own, blocks_flush, is_overtaken) = match self.group(id) {
            Some((_, cursor, group)) => {
                let blocks_flush = flush_waits && group.has_unwritten(u64::MAX);
                (cursor, blocks_flush, group.is_overtaken(id))
            }
            None => (id, false, false),
        };

        let blocks_senders = blocks_flush || self.ring.blocks_senders(own, is_flushing);
        let wants_more = |other| {
            self.groups.values().all(|(cursor, group)| *cursor != other || group.wants_more())
        };
        let starves_others =
            blocks_senders && self.ring.caught_up().any(|other| other != own && wants_more(other));
        LagImpact { blocks_senders, starves_others, is_overtaken }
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
    /// acknowledged. A member that is found drained gets no more frames.
    pub(super) fn is_drained(&mut self, id: CursorId, takes_over: bool) -> bool {
        let Some((ring, cursor, group)) = self.group(id) else { return !self.ring.has_more(id) };
        let of_group = group.has_pending() || (takes_over && group.others_owe(id));
        let of_member = group.has_more(id) || group.may_return(id, takes_over);
        let is_drained = !of_member && !of_group && !ring.has_more(cursor);
        if is_drained {
            group.finish(id);
        }
        is_drained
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
            Some((ring, cursor, group)) => group.progress(id, ring.has_more(cursor)),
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

    /// Returns true if the subscribers that a flush waits for lack less than one batch.
    pub(super) fn is_nearly_written(&self) -> bool {
        // The ring does not know what the members of a group have written.
        self.groups.is_empty() && self.ring.is_nearly_written()
    }

    /// Releases all frames at the end of the stream. Returns the number that are given up.
    pub(super) fn close(&mut self) -> u64 {
        let mut unread = self.ring.close();
        for (_, group) in std::mem::take(&mut self.groups).into_values() {
            unread += group.unread();
            if self.config.recover {
                self.undelivered.extend(group.into_undelivered());
            }
        }
        unread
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

/// Makes a group's cursor silent, or puts it on probation, if that is true of all members. An
/// empty group keeps its probation.
fn update_cursor(ring: &mut FrameRing, cursor: CursorId, group: &ShareGroup) {
    ring.set_silent(cursor, group.is_silent());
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

    /// Pushes up to 100 frames, which `reader` takes. Returns the number that fitted.
    fn fill(sending: &mut FrameDispatcher, reader: CursorId) -> usize {
        for pushed in 0..100 {
            if !sending.ring.has_capacity() {
                return pushed;
            }
            sending.ring.push(&[0]);
            while sending.next_batch(reader, false, &mut Vec::new()).0.frames > 0 {}
            sending.acknowledge(reader, u64::MAX);
        }
        100
    }

    #[test]
    fn group_on_probation_holds_up_no_other_until_a_member_acknowledges() {
        let mut sending = sending(OnLag::Block);
        let group = Some(UniqueId::from("a group"));
        let other = sending.join(CursorStart::Retained, None).0;
        let suspect = sending.join(CursorStart::Retained, group).0;
        sending.put_on_probation(suspect);
        assert_eq!(fill(&mut sending, other), 100);
        assert!(sending.is_written(100) && !sending.ring.is_overrun(), "its frames are kept");

        // One that is no suspect is waited for, and that does not make the other one better.
        let member = sending.join(CursorStart::Retained, group).0;
        assert!(sending.is_awaited(member) && !sending.is_awaited(suspect));
        assert!(!sending.is_written(100));
        assert_eq!(fill(&mut sending, other), 8, "one window beyond the backlog");
        assert!(!sending.hold(member) && sending.ring.has_capacity());

        sending.next_batch(suspect, false, &mut Vec::new());
        sending.acknowledge(suspect, 0);
        assert!(!sending.is_awaited(suspect), "that says nothing");
        sending.acknowledge(suspect, 1);
        assert!(sending.is_awaited(suspect));
    }

    #[test]
    fn window_of_a_resumed_subscriber_shrinks_as_it_catches_up() {
        let mut sending = sending(OnLag::Block);
        let [away, other] = [0; 2].map(|_| sending.join(CursorStart::Retained, None).0);
        assert!(sending.hold(away));
        assert_eq!(fill(&mut sending, other), 100);

        let back = sending.join(CursorStart::At(0), None).0;
        assert_eq!(sending.leave(away), Some(100));
        assert_eq!(fill(&mut sending, other), 8);
        while sending.next_batch(back, false, &mut Vec::new()).0.frames > 0 {}
        assert_eq!(fill(&mut sending, other), 8);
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
