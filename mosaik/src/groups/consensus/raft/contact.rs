//! The leases between a leader and its followers.
//!
//! Heartbeats bypass openraft, so that an idle group wakes no task. A follower that accepts a
//! heartbeat or an append from a leader with a quorum promises not to vote for one lease
//! (`election_max`). Leases decide only who is online and when elections start: neither commits nor
//! linearizable reads depend on them.

use std::{
    collections::BTreeMap,
    sync::{
        MutexGuard,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use openraft::{Instant as _, async_runtime::WatchReceiver};
use serde::{Deserialize, Serialize};
use tokio::{
    sync::Notify,
    time::{Instant, timeout},
};

use super::{
    freshness::{AwaitedCommit, Freshness},
    node::RaftNode,
    stamp::LeaseStamp,
    type_config::{Types, Vote},
    view::{RaftView, Role},
};
use crate::{groups::types::ids::MemberId, util::sync::Mutex};

/// Beyond this many followers, former members are forgotten.
const MAX_FOLLOWERS: usize = 128;

/// A leader's claim to lead.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Heartbeat {
    pub(crate) term: u64,
    /// A quorum responds to the leader. Without one, its followers may elect another.
    pub(crate) has_quorum: bool,
}

/// The last contact of a member with its leader, or with its followers.
pub(crate) struct Contact {
    me: MemberId,
    lease: Duration,
    state: Mutex<ContactState>,
    /// See [`RaftView::is_stalled`].
    is_stalled: AtomicBool,
    /// Wakes the maintenance task.
    pub(super) changed: Notify,
}

struct ContactState {
    /// The start of this member's last promise.
    leader_contact: Instant,
    /// The shared heartbeat that advances `leader_contact`.
    stamp: Option<LeaseStamp>,
    /// The leader that holds it; `None` once this member takes part in an election.
    leader: Option<MemberId>,
    /// The latest term in which this member has accepted a heartbeat.
    followed_term: u64,
    /// The term that `followers` belongs to.
    term: u64,
    followers: BTreeMap<MemberId, FollowerContact>,
    freshness: Freshness,
}

impl ContactState {
    /// Returns the freshness, with the heartbeats that this member has sent as a leader.
    fn freshness(&mut self) -> &mut Freshness {
        // A former leader was current for as long as its followers promised to stay.
        let promises =
            self.followers.values_mut().filter_map(|follower| follower.refreshed().promised);
        if let Some(at) = promises.max() {
            self.freshness.on_heartbeat(at);
        }
        &mut self.freshness
    }
}

/// A leader's contact with one member. A response counts from the time its request was sent.
#[derive(Clone, Debug, Default)]
pub(super) struct FollowerContact {
    /// The last log entry that the member has acknowledged.
    pub(super) matched: Option<u64>,
    /// The last entry of the snapshot that was last sent to the member, or is on its way.
    pub(super) snapshot: Option<u64>,
    /// The bytes of entries and snapshots that have reached the member.
    pub(super) received: u64,
    /// An append has timed out since the member last stored one.
    pub(super) has_timed_out: bool,
    pub(super) responded: Option<Instant>,
    promised: Option<Instant>,
    /// The shared heartbeat that advances `responded` and `promised`.
    stamp: Option<LeaseStamp>,
    /// The member refused the last heartbeat; openraft has to ask it for its vote.
    has_refused: bool,
    /// The time of the member's last forwarded command or read.
    pub(super) requested: Option<Instant>,
}

impl FollowerContact {
    fn refreshed(&mut self) -> &mut Self {
        let shared = self.stamp.as_ref().map(LeaseStamp::get);
        self.responded = self.responded.max(shared);
        self.promised = self.promised.max(shared);
        self
    }
}

impl Contact {
    pub(super) fn new(me: MemberId, lease: Duration) -> Self {
        let state = ContactState {
            leader_contact: Instant::now(),
            stamp: None,
            leader: None,
            followed_term: 0,
            term: 0,
            followers: BTreeMap::new(),
            freshness: Freshness::new(Instant::now()),
        };
        let state = Mutex::new(state);
        let is_stalled = AtomicBool::new(false);
        Self { me, lease, state, is_stalled, changed: Notify::new() }
    }

    pub(super) fn is_stalled(&self) -> bool {
        self.is_stalled.load(Relaxed)
    }

    /// Returns true if that is a change.
    pub(super) fn set_stalled(&self, is_stalled: bool) -> bool {
        self.is_stalled.swap(is_stalled, Relaxed) != is_stalled
    }

    fn lock(&self) -> MutexGuard<'_, ContactState> {
        let mut state = self.state.lock();
        if let Some((at, sent)) = state.stamp.as_ref().map(|stamp| (stamp.get(), stamp.sent())) {
            state.leader_contact = state.leader_contact.max(at);
            // Only a shared heartbeat reports commits. An append or a read's heartbeat says nothing of them.
            state.freshness.on_heartbeat(sent);
        }
        state
    }

    fn is_fresh(&self, since: Option<Instant>, now: Instant) -> bool {
        since.is_some_and(|since| now <= since + self.lease)
    }

    /// Records that openraft has accepted a message of this leader.
    pub(super) fn record_leader_contact(&self, leader: MemberId) {
        let mut state = self.lock();
        state.leader_contact = Instant::now();
        if state.leader.replace(leader) != Some(leader) {
            state.stamp = None;
        }
    }

    pub(super) fn has_leader_since(&self, time: Instant) -> bool {
        self.lock().leader_contact > time
    }

    /// Ends this member's promise if its leader has been silent for `silence`. Otherwise returns
    /// the time at which that timeout expires.
    pub(super) fn end_promise_after(&self, silence: Duration) -> Result<(), Instant> {
        let mut state = self.lock();
        let due = state.leader_contact + silence;
        if Instant::now() < due {
            return Err(due);
        }
        (state.leader, state.stamp) = (None, None);
        Ok(())
    }

    /// Returns false if a lease forbids a vote for `candidate`. A vote that `is_binding` ends the
    /// promise; a pre-vote does not.
    pub(super) fn admits_vote(
        &self,
        view: &RaftView,
        candidate: MemberId,
        is_binding: bool,
    ) -> bool {
        let now = Instant::now();
        if view.role == Role::Leader {
            return !self.has_quorum(view, now, |follower| follower.promised);
        }

        let mut state = self.lock();
        let is_bound = state.leader.is_some_and(|leader| leader != candidate)
            && self.is_fresh(Some(state.leader_contact), now);
        // The leader's own request may arrive after its election.
        if is_binding && !is_bound && state.leader != Some(candidate) {
            (state.leader, state.stamp) = (None, None);
        }
        !is_bound
    }

    pub(super) fn follower(&self, term: u64, member: &MemberId) -> FollowerContact {
        let mut state = self.lock();
        let is_current = state.term == term;
        match state.followers.get_mut(member) {
            Some(follower) if is_current => follower.refreshed().clone(),
            _ => FollowerContact::default(),
        }
    }

    pub(super) fn update(
        &self,
        term: u64,
        member: MemberId,
        change: impl FnOnce(&mut FollowerContact),
    ) {
        let mut state = self.lock();
        if term > state.term {
            state.term = term;
            state.followers = BTreeMap::new();
        }
        if term == state.term {
            change(state.followers.entry(member).or_default().refreshed());
        }
    }

    /// Records the response to a heartbeat; `accepted` is the time of sending, or `None` for a
    /// refusal.
    pub(crate) fn answered(
        &self,
        member: MemberId,
        heartbeat: Heartbeat,
        accepted: Option<Instant>,
    ) {
        self.update(heartbeat.term, member, |follower| {
            follower.has_refused = accepted.is_none();
            if follower.has_refused {
                follower.stamp = None;
            }
            follower.responded = follower.responded.max(accepted);
            if heartbeat.has_quorum {
                follower.promised = follower.promised.max(accepted);
            }
        });
        if accepted.is_none() {
            self.changed.notify_one();
        }
    }

    /// Records that a member has stored the log up to `index`, by an append or a snapshot.
    pub(super) fn stored(&self, term: u64, member: MemberId, index: u64, sent: Option<Instant>) {
        self.update(term, member, |follower| {
            follower.matched = follower.matched.max(Some(index));
            follower.has_timed_out = false;
            follower.responded = follower.responded.max(sent);
            follower.promised = follower.promised.max(sent);
        });
    }

    /// Returns true if the member accepts this leader's heartbeats.
    pub(super) fn is_following(&self, term: u64, member: &MemberId) -> bool {
        let follower = self.follower(term, member);
        !follower.has_refused && self.is_fresh(follower.responded, Instant::now())
    }

    pub(super) fn has_refusals(&self, view: &RaftView) -> bool {
        view.members.iter().any(|member| self.follower(view.term.0, member).has_refused)
    }

    pub(super) fn forget_former_members(&self, view: &RaftView) {
        let followers = &mut self.lock().followers;
        if followers.len() > MAX_FOLLOWERS {
            followers.retain(|member, _| view.members.contains(member));
        }
    }

    /// Returns true if `time` is within a lease for a quorum. The election counts as the first
    /// contact. A stalled leader has no quorum, so that its followers elect another.
    fn has_quorum(
        &self,
        view: &RaftView,
        now: Instant,
        time: fn(FollowerContact) -> Option<Instant>,
    ) -> bool {
        let is_fresh = |member: &MemberId| {
            *member == self.me || self.is_fresh(time(self.follower(view.term.0, member)), now)
        };
        !self.is_stalled()
            && (self.is_fresh(view.led_since, now) || view.members.is_quorum(is_fresh))
    }

    pub(super) fn heartbeat(&self, view: &RaftView, now: Instant) -> Heartbeat {
        Heartbeat {
            term: view.term.0,
            has_quorum: self.has_quorum(view, now, |follower| follower.responded),
        }
    }

    /// See [`RaftView::is_healthy`].
    pub(super) fn is_healthy(&self, view: &RaftView, now: Instant) -> bool {
        let has_promised = |member: &MemberId| {
            *member == self.me || self.is_fresh(self.follower(view.term.0, member).promised, now)
        };
        match view.role {
            Role::Leader => !self.is_stalled() && view.members.iter().all(has_promised),
            Role::Follower | Role::Learner => self.is_fresh(Some(self.lock().leader_contact), now),
            Role::Candidate | Role::Stopped => false,
        }
    }
}

impl RaftNode {
    /// Returns true if this member leads with a quorum, or is in contact with a leader that does.
    pub(crate) fn is_in_touch(&self) -> bool {
        let view = self.current_view();
        let contact = self.contact();
        match view.role {
            Role::Leader => contact.has_quorum(&view, Instant::now(), |follower| follower.promised),
            Role::Follower | Role::Learner => {
                contact.lock().leader_contact.elapsed() <= contact.lease * 2
            }
            Role::Candidate | Role::Stopped => false,
        }
    }

    /// Returns the latest time at which this member is known to have had all committed entries.
    pub(crate) fn current_at(&self) -> Option<Instant> {
        let now = Instant::now();
        match self.current_view().role {
            Role::Leader if self.is_in_touch() => {
                Some(self.first_awaited().map_or(now, |commit| commit.current_at))
            }
            Role::Leader => now.checked_sub(self.contact().lease),
            Role::Follower | Role::Learner | Role::Candidate => {
                let applied = self.applied().entry;
                Some(self.contact().lock().freshness().current_at(applied))
            }
            Role::Stopped => None,
        }
    }

    /// Returns the time for which this member has known of a commit without applying it.
    pub(crate) fn lag(&self) -> Duration {
        self.first_awaited().map_or(Duration::ZERO, |commit| commit.reported_at.elapsed())
    }

    fn first_awaited(&self) -> Option<AwaitedCommit> {
        let applied = self.applied().entry;
        self.contact().lock().freshness.first_awaited(applied)
    }

    /// Returns true if this member expects heartbeats or responses from `member`, and they have
    /// stopped. Only a leader and its followers exchange them.
    pub(crate) fn is_silent(&self, member: &MemberId) -> bool {
        let view = self.current_view();
        let contact = self.contact();
        if view.role == Role::Leader {
            let last = contact.follower(view.term.0, member).responded.max(view.led_since);
            return !contact.is_fresh(last, Instant::now());
        }
        view.leader == Some(*member) && contact.lock().leader_contact.elapsed() > contact.lease * 2
    }

    /// Checks the leases; a leader calls `send` for each other member. Must run in each heartbeat
    /// interval, unless the group is unchanged and its [stamps](Self::stamps) are fresh.
    pub(crate) fn tick(&self, now: Instant, send: &mut dyn FnMut(MemberId, Heartbeat)) {
        let view = self.current_view();
        let contact = self.contact();
        if view.is_healthy != contact.is_healthy(&view, now) {
            contact.changed.notify_one();
        }

        if view.role == Role::Leader {
            let heartbeat = contact.heartbeat(&view, now);
            let others = view.members.iter().filter(|member| **member != contact.me);
            others.for_each(|member| send(*member, heartbeat));
        }
    }

    /// Returns true if this member's stored vote is that of the heartbeat, and renews its promise.
    pub(crate) fn accept_heartbeat(
        &self,
        from: MemberId,
        heartbeat: Heartbeat,
        now: Instant,
    ) -> bool {
        let follows = self.log().vote() == Some(Vote::new_committed(heartbeat.term, from))
            && !self.tasks().token().is_cancelled();
        if !follows || !heartbeat.has_quorum {
            return follows;
        }

        let mut state = self.contact().lock();
        // A new leader cannot wait for its first append, which may take longer to sync than a lease.
        if std::mem::replace(&mut state.followed_term, heartbeat.term) < heartbeat.term {
            (state.leader, state.stamp) = (Some(from), None);
        }

        let is_promised = state.leader == Some(from);
        if is_promised {
            state.leader_contact = state.leader_contact.max(now);
        }
        is_promised
    }

    /// Returns the commit index for a heartbeat, if it is after `known`.
    pub(crate) fn report_commit(&self, known: u64) -> Option<u64> {
        let index = self.log().commit_index().filter(|index| *index > known)?;
        // A leader may apply more slowly than its followers, which respond to their own callers.
        self.on_leader_commit(self.me(), index);
        Some(index)
    }

    /// Records the commit index in a heartbeat, before that is accepted.
    pub(crate) fn on_leader_commit(&self, from: MemberId, index: u64) {
        // Any other member may be in another incarnation. Its heartbeat is refused, so it repeats the index.
        if self.log().vote().is_some_and(|vote| vote.leader_id.voted_for == from) {
            let applied = self.applied().entry;
            self.contact().lock().freshness().on_commit(index, applied, Instant::now());
        }
    }

    /// As [`Self::accept_heartbeat`]. From then on `stamp` renews the promise, until a refusal.
    pub(crate) fn accept_shared(
        &self,
        from: MemberId,
        heartbeat: Heartbeat,
        stamp: &LeaseStamp,
    ) -> bool {
        let is_accepted = self.accept_heartbeat(from, heartbeat, Instant::now());
        let mut state = self.contact().lock();
        if state.leader.is_some_and(|leader| leader.is_same_peer(&from)) {
            state.stamp = (is_accepted && heartbeat.has_quorum).then(|| stamp.clone());
        }
        is_accepted
    }

    /// Records a member's response to a shared heartbeat, `None` for a refusal. From then on the stamp
    /// renews the lease, until a refusal.
    pub(crate) fn shared_answered(
        &self,
        member: MemberId,
        heartbeat: Heartbeat,
        accepted: Option<&LeaseStamp>,
    ) {
        self.contact().answered(member, heartbeat, accepted.map(LeaseStamp::get));

        let Some(stamp) = accepted else { return };
        if !heartbeat.has_quorum {
            return;
        }
        self.contact().update(heartbeat.term, member, |follower| {
            // Responses may overtake each other.
            if follower.stamp.as_ref().is_none_or(|known| known.get() <= stamp.get()) {
                follower.stamp = Some(stamp.clone());
            }
        });
    }

    /// Returns the stamps that keep this member healthy, or `None` if it needs [`Self::tick`].
    pub(crate) fn stamps(&self) -> Option<Vec<LeaseStamp>> {
        let view = self.current_view();
        let contact = self.contact();
        let others = view.members.iter().filter(|member| **member != contact.me);
        match view.role {
            _ if !view.is_healthy => None,
            Role::Leader => {
                others.map(|member| contact.follower(view.term.0, member).stamp).collect()
            }
            _ => contact.lock().stamp.clone().map(|stamp| vec![stamp]),
        }
    }

    /// Records that a member waits for commits: it has forwarded commands, or reads.
    pub(crate) fn requested_by(&self, member: MemberId) {
        let view = self.current_view();
        if view.members.contains(&member) {
            self.contact()
                .update(view.term.0, member, |follower| follower.requested = Some(Instant::now()));
        }
    }

    /// Renews openraft's own lease after a pause, since it takes no write without one. Its
    /// heartbeats are answered from the [`Contact`], so this costs no round trip.
    pub(super) async fn renew_lease(&self) {
        let mut metrics = self.raft().metrics();
        let half = self.contact().lease / 2;
        let is_stale = |metrics: &openraft::RaftMetrics<Types>| {
            metrics.last_quorum_acked.is_some_and(|at| at.into_inner().elapsed() > half)
        };
        let is_needed = is_stale(&metrics.borrow_watched());
        if !is_needed || self.current_view().members.voters.len() == 1 || !self.is_in_touch() {
            return;
        }

        let renewed = async {
            self.call_infallible(self.raft().trigger().heartbeat()).await.ok()?;
            while is_stale(&metrics.borrow_watched()) {
                metrics.changed().await.ok()?;
            }
            Some(())
        };
        // Without the lease, openraft refuses the write, and the caller tries again.
        let _ = timeout(self.timing().heartbeat, Box::pin(renewed)).await;
    }
}
