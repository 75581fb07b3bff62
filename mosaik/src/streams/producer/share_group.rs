//! A share group: a set of consumers in which each item goes to exactly one.
//!
//! The group has one cursor in the ring. Each frame goes to the member with the most free window
//! and is kept until acknowledged. If that member leaves first, another gets the frame, marked as
//! redelivered.

mod recall;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;

use self::recall::RecallTimer;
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

/// Only an active member is assigned frames.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ShareMemberPhase {
    Active,
    /// The response to a recall is outstanding.
    Recalled,
    /// It has returned its frames, and its application has not wanted another since.
    Busy,
    /// Its data stream has ended.
    Finished,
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
    phase: ShareMemberPhase,
    /// `None` for a member that can neither return frames nor report that it is idle.
    recall: Option<RecallTimer>,
    /// True if its application waited for an item at its last report.
    reported_idle: bool,
    /// True if another member has made progress while this one made none on its frames.
    overtaken: bool,
    /// True while its node does not respond.
    silent: bool,
}

impl ShareGroupMember {
    fn is_idle(&self) -> bool {
        let waits = match &self.recall {
            Some(timer) => self.reported_idle && !timer.only_polls(),
            None => self.given.is_empty(),
        };
        waits && self.phase == ShareMemberPhase::Active
    }

    /// Moves the frames of `given` from index `first` on to `pending`.
    fn unassign(&mut self, first: usize, pending: &mut BTreeMap<u64, ShareGroupFrame>) {
        for mut frame in self.given.drain(first..) {
            self.given_bytes -= frame.bytes.len();
            // Mark unsent frames too: they now arrive late, and unmarked frames must be in order.
            frame.redelivered = true;
            pending.insert(frame.number, frame);
        }
    }

    /// The free part of the member's window.
    fn free(&self, window: Window) -> Window {
        if self.phase != ShareMemberPhase::Active {
            return Window { frames: 0, bytes: 0 };
        }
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
    /// The most frames of one member while returned frames are pending, so that they are spread
    /// instead of piling up at the first idle member.
    fair_share: Option<usize>,
}

impl ShareGroup {
    pub(super) fn new(window: Window) -> Self {
        Self {
            window,
            members: Vec::new(),
            pending: BTreeMap::new(),
            skipped: 0,
            rotation: 0,
            fair_share: None,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    pub(super) fn join(&mut self, id: CursorId) {
        self.members.push(ShareGroupMember {
            id,
            given: VecDeque::new(),
            given_bytes: 0,
            unsent: 0,
            writing: 0,
            acknowledged: 0,
            on_probation: false,
            phase: ShareMemberPhase::Active,
            recall: None,
            reported_idle: false,
            overtaken: false,
            silent: false,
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
        self.members.swap_remove(at).unassign(0, &mut self.pending);
        self.members.iter_mut().for_each(|member| member.overtaken = false);
        self.dispatch();
    }

    pub(super) fn set_silent(&mut self, id: CursorId, silent: bool) {
        if let Some(member) = self.member(id) {
            member.silent = silent;
        }
    }

    /// Returns true if no member's node responds.
    pub(super) fn is_silent(&self) -> bool {
        self.members.iter().all(|member| member.silent)
    }

    /// Returns true if some member has read all its frames, and could take more.
    pub(super) fn wants_more(&self) -> bool {
        let mut members = self.members.iter();
        members.any(|member| member.phase == ShareMemberPhase::Active && member.given.is_empty())
    }

    /// Assigns no more frames to a member whose data stream ends.
    pub(super) fn finish(&mut self, id: CursorId) {
        if let Some(member) = self.member(id) {
            member.phase = ShareMemberPhase::Finished;
        }
    }

    /// Lets every member have `window`, even a busy one.
    pub(super) fn widen(&mut self, window: Window) {
        self.window = window;
        self.fair_share = None;
        for member in &mut self.members {
            if member.phase == ShareMemberPhase::Busy {
                member.phase = ShareMemberPhase::Active;
            }
        }
        self.dispatch();
    }

    fn member_window(&self) -> Window {
        Window {
            frames: self.window.frames.min(self.fair_share.unwrap_or(usize::MAX)),
            ..self.window
        }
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
            let free = member.free(self.member_window());
            if free.frames > 0 && free.bytes > 0 {
                sum.frames = sum.frames.saturating_add(free.frames);
                sum.bytes = sum.bytes.saturating_add(free.bytes);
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
            let window = self.member_window();
            let rotation = self.rotation;
            let count = self.members.len();
            let available = self.members.iter_mut().enumerate().filter_map(|(i, member)| {
                let free = member.free(window);
                if free.frames == 0 || free.bytes == 0 {
                    return None;
                }
                // Break ties in favour of an idle member, then round-robin.
                let order = (i + count - rotation % count.max(1)) % count.max(1);
                let priority = (free.frames, member.is_idle(), free.bytes, usize::MAX - order);
                Some((priority, i, member))
            });
            let Some((_, at, member)) = available.max_by_key(|(priority, ..)| *priority) else {
                return;
            };

            let Some((_, frame)) = self.pending.pop_first() else { return };
            member.given_bytes += frame.bytes.len();
            member.unsent += 1;
            member.given.push_back(frame);
            self.rotation = at + 1;
        }

        self.fair_share = None;
    }

    /// Records that a member's application has taken `count` of its frames in total.
    pub(super) fn acknowledge(&mut self, id: CursorId, count: u64) {
        let Some(member) = self.member(id) else { return };
        let before = member.acknowledged;
        // Unsent frames cannot be acknowledged.
        while member.acknowledged < count && member.given.len() > member.unsent {
            let Some(frame) = member.given.pop_front() else { break };
            member.given_bytes -= frame.bytes.len();
            member.acknowledged += 1;
        }

        if member.acknowledged > before {
            member.on_probation = false;
            if let Some(timer) = &mut member.recall {
                timer.on_progress();
            }
            for member in &mut self.members {
                member.overtaken = member.id != id && !member.given.is_empty();
            }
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
        if !self.has_awaited() || self.is_silent() {
            return false;
        }
        if self.pending.keys().next().is_some_and(|first| *first < frames) {
            return true;
        }

        let mut awaited =
            self.members.iter().filter(|member| !member.on_probation && !member.silent);
        awaited.any(|member| {
            let written = member.given.len().saturating_sub(member.unsent + member.writing);
            member.given.range(written..).any(|frame| frame.number < frames)
        })
    }

    /// `in_ring` is true if the ring has frames that the group has not pulled.
    pub(super) fn progress(&self, id: CursorId, in_ring: bool) -> Option<SubscriberProgress> {
        let member = self.members.iter().find(|member| member.id == id)?;
        let sent = (member.given.len() - member.unsent) as u64;
        let is_occupied = !member.given.is_empty() || member.phase != ShareMemberPhase::Active;
        let has_backlog = is_occupied && (in_ring || self.has_pending());

        Some(SubscriberProgress {
            written: member.acknowledged + sent,
            acknowledged: member.acknowledged,
            waiting: !member.given.is_empty()
                || has_backlog
                || member.phase == ShareMemberPhase::Recalled,
            unsent: member.unsent > 0 || (is_occupied && self.has_pending()),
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

        member.unsent = 0;
        member.writing = taken.frames;
        if taken.frames > 0 {
            self.skipped = 0;
        }
        taken
    }

    /// The number of frames that the group has pulled, and no member has acknowledged.
    pub(super) fn unread(&self) -> u64 {
        let given: usize = self.members.iter().map(|member| member.given.len()).sum();
        (given + self.pending.len()) as u64
    }

    /// Ends the group, and returns the bodies of its unacknowledged frames.
    pub(super) fn into_undelivered(self) -> impl Iterator<Item = Bytes> {
        let given = self.members.into_iter().flat_map(|member| member.given);
        given.chain(self.pending.into_values()).map(|frame| frame.body())
    }
}
