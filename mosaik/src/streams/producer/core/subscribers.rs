//! The subscribers' side of a producer's state: they join, report their progress, and leave.

use std::sync::{Arc, MutexGuard};

use tokio::time::Instant;

use super::{
    ProducerState,
    state::{ProducerPhase, SendState},
};
use crate::{
    id::{PeerId, UniqueId},
    streams::producer::{
        OnLag,
        dispatcher::LagImpact,
        losses::{LossCause, Recipient},
        outlet::{NodeState, ReadingState, SubscriberOutlet},
        ring::{CursorId, CursorStart, RingPosition, SubscriberProgress},
        share_group::ShareGroup,
    },
};

impl ProducerState {
    /// Adds a subscriber. From the returned position on it gets every frame, or its share in a
    /// group. A `suspect` is not waited for until it has taken something.
    pub(in crate::streams::producer) fn join(
        &self,
        start: CursorStart,
        recipient: Recipient,
        suspect: bool,
        outlet: impl FnOnce(CursorId) -> Arc<SubscriberOutlet>,
    ) -> RingPosition {
        let mut state = self.state.lock();
        let (cursor, from) = match recipient {
            Recipient::Consumer(_) => state.sending.join(start, None),
            Recipient::Group(group) => state.sending.join(start, Some(group)),
        };

        let missed = self.losses.on_joined(recipient, from.frames);
        // A member has no position from which it could see a gap.
        if missed > 0
            && let Some(group) = state.sending.group_of(cursor)
        {
            group.add([], missed);
        }

        if suspect {
            state.sending.put_on_probation(cursor);
        }
        state.outlets.add(outlet(cursor));

        // A suspect that is the only member of a kept group unblocks the producer.
        self.after_progress(state);
        from
    }

    /// Returns true if the producer waits for the subscriber when it lags.
    pub(in crate::streams::producer) fn is_awaited(&self, cursor: CursorId) -> bool {
        self.state.lock().sending.is_awaited(cursor)
    }

    /// Removes the subscriber permanently. Its unread frames are lost, unless its group goes on.
    pub(in crate::streams::producer) fn leave(
        &self,
        cursor: CursorId,
        recipient: Recipient,
        cause: LossCause,
    ) {
        let mut state = self.state.lock();
        if let Some(unread) = state.sending.leave(cursor) {
            self.losses.on_dropped(recipient, cause, unread, state.sending.ring.head().frames);
        }
        self.after_leaving(state, cursor);
    }

    /// Removes the cursor of a subscriber that has joined again, or that counts its losses itself.
    pub(in crate::streams::producer) fn remove_without_loss(&self, cursor: CursorId) {
        let mut state = self.state.lock();
        state.sending.leave(cursor);
        self.after_leaving(state, cursor);
    }

    /// Keeps a disconnected subscriber's unacknowledged frames, or passes them to the rest of its
    /// group. Returns false if nothing is kept.
    pub(in crate::streams::producer) fn hold(&self, cursor: CursorId) -> bool {
        let mut state = self.state.lock();
        let held = state.sending.hold(cursor);
        self.after_leaving(state, cursor);
        held
    }

    fn after_leaving(&self, mut state: MutexGuard<'_, SendState>, cursor: CursorId) {
        state.outlets.remove(cursor);
        let outlets = state.outlets.clone();
        self.after_progress(state);
        // Other members of a group take over the frames left behind.
        outlets.wake();
    }

    /// Returns true if a share group has a member on another node.
    pub(in crate::streams) fn has_remote_member(&self, group: &UniqueId) -> bool {
        let state = self.state.lock();
        let Some((_, group)) = state.sending.named_group(group) else { return false };

        let mut members = state.outlets.iter().filter(|outlet| group.contains(outlet.cursor()));
        members.any(|outlet| outlet.channel().consumer != outlet.channel().producer)
    }

    /// Returns true if an absent recipient's items are kept beyond the resume window.
    fn keeps_overdue(&self) -> bool {
        self.config.on_lag == OnLag::Block
            && self.undelivered.is_none()
            && !self.config.successor_window.is_zero()
    }

    /// Keeps a disconnected subscriber's frames beyond the resume window, without holding up any sender.
    /// Returns false if they are not kept, or have ceased to fit.
    pub(in crate::streams::producer) fn keep_overdue(&self, cursor: CursorId) -> bool {
        if !self.keeps_overdue() {
            return false;
        }

        let mut state = self.state.lock();
        let is_kept = state.sending.ring.set_overdue(cursor);
        self.after_progress(state);
        is_kept
    }

    /// Returns true if the items of a group without members would be lost, and hold up no sender.
    pub(in crate::streams::producer) fn may_keep_group(&self, group: &UniqueId) -> bool {
        if !self.keeps_overdue() {
            return false;
        }

        let state = self.state.lock();
        let Some((cursor, _)) = state.sending.named_group(group) else { return false };
        state.phase == ProducerPhase::Offline || !state.sending.ring.blocks_senders(*cursor, false)
    }

    pub(in crate::streams::producer) fn empty_groups(&self) -> usize {
        self.state.lock().sending.empty_groups()
    }

    /// Returns the nodes of the consumers for which senders have waited for long.
    pub(in crate::streams::producer) fn stalled_consumers(&self) -> Vec<PeerId> {
        let state = self.state.lock();
        let stalled = state
            .outlets
            .iter()
            .filter(|outlet| outlet.consumer().reading == ReadingState::Stalled);
        stalled.map(|outlet| outlet.channel().consumer).collect()
    }

    /// Ends a share group unless it has members again.
    pub(in crate::streams::producer) fn end_empty_group(&self, group: &UniqueId) {
        let mut state = self.state.lock();
        if let Some(unread) = state.sending.end_empty_group(group) {
            let head = state.sending.ring.head().frames;
            self.losses.on_dropped(Recipient::Group(*group), LossCause::NoMember, unread, head);
        }
        self.after_progress(state);
    }

    /// Records that the subscriber's application has taken `frames` frames of the stream; in a
    /// group, of its share. It `is_idle` if it has found no further one.
    pub(in crate::streams::producer) fn acknowledge(
        &self,
        cursor: CursorId,
        frames: u64,
        is_idle: bool,
    ) {
        let mut state = self.state.lock();
        if let Some(group) = state.sending.group_of(cursor) {
            group.set_idle(cursor, is_idle);
        }

        let others = state.sending.acknowledge(cursor, frames).then(|| state.outlets.clone());
        self.after_progress(state);
        if let Some(others) = others {
            others.wake();
        }
    }

    pub(in crate::streams::producer) fn progress(
        &self,
        cursor: CursorId,
    ) -> Option<SubscriberProgress> {
        self.state.lock().sending.progress(cursor)
    }

    /// Changes a member's group, and wakes the members. `None` for a subscriber without a group.
    pub(in crate::streams::producer) fn change_group<R>(
        &self,
        member: CursorId,
        change: impl FnOnce(&mut ShareGroup) -> R,
    ) -> Option<R> {
        let mut state = self.state.lock();
        let result = state.sending.change_group(member, change)?;
        let outlets = state.outlets.clone();
        self.after_progress(state);
        outlets.wake();
        Some(result)
    }

    /// Returns true if the member's waiting frames should move to an idle member.
    pub(in crate::streams::producer) fn is_recall_due(
        &self,
        member: CursorId,
        now: Instant,
    ) -> bool {
        self.state
            .lock()
            .sending
            .group_of(member)
            .is_some_and(|group| group.is_recall_due(member, now))
    }

    /// Records the response to a probe.
    pub(in crate::streams::producer) fn on_alive(&self, outlet: &SubscriberOutlet) {
        let mut state = self.state.lock();
        outlet.set_node(NodeState::Responsive);
        state.sending.set_silent(outlet.cursor(), false);
        self.after_progress(state);
    }

    /// Lets the others go on without a subscriber, unless it has responded to its probe.
    pub(in crate::streams::producer) fn on_probe_timeout(&self, outlet: &SubscriberOutlet) {
        let mut state = self.state.lock();
        state.sending.set_silent(outlet.cursor(), outlet.consumer().node == NodeState::Probed);
        self.after_progress(state);
    }

    pub(in crate::streams::producer) fn impact(&self, cursor: CursorId) -> LagImpact {
        let mut state = self.state.lock();
        let is_flushing = state.is_flushing();
        state.sending.impact(cursor, is_flushing)
    }

    /// Resolves when a send or a flush may be waiting for a subscriber. Cancel safe.
    pub(in crate::streams::producer) async fn blocked(&self) {
        let notified = self.blocked.notified();
        if !self.state.lock().is_blocked() {
            notified.await;
        }
    }
}
