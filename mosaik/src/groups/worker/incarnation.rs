//! The running Raft node of a member, and the views of its state.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use tokio::{
    sync::watch,
    time::{Instant, sleep},
};

use super::{
    context::WorkerContext,
    lag::{LagWatch, catch_up},
    opening::LocalInitialState,
    peers::KnownPeers,
};
use crate::{
    groups::{
        Access, GroupEvent, MemberState,
        commands::applier::{IncarnationFlags, SessionOwners},
        consensus::{
            formation::{FormationProposal, FormationView, LoggedMembership},
            raft::{MembershipConfig, RaftNode, RaftView, Role},
        },
        replica::state::Control,
        types::ids::{IncarnationId, MemberId},
    },
    id::PeerId,
    system::random::Random,
    util::backoff::Backoff,
};

/// The first pause between the early elections of a resumed member; it doubles each time.
const EARLY_ELECTION: Duration = Duration::from_millis(40);

/// The Raft node of this member's current incarnation, and the channels that report its state.
pub(super) struct ActiveIncarnation {
    node: RaftNode,
    view: watch::Receiver<RaftView>,
    flags: watch::Receiver<IncarnationFlags>,
    /// The open client sessions.
    sessions: watch::Receiver<SessionOwners>,
    failed: watch::Receiver<Option<String>>,
    start: LocalInitialState,
    /// The group's command count at the time of joining; the member applies that many before it is
    /// online.
    commands_at_join: u64,
    is_founder: bool,
    /// True once `GroupEvent::Entered` has been emitted.
    has_entered: bool,
    /// False while a member that has resumed or fallen behind catches up.
    is_current: watch::Receiver<bool>,
    lag: LagWatch,
}

impl ActiveIncarnation {
    pub(super) fn new(
        node: RaftNode,
        flags: watch::Receiver<IncarnationFlags>,
        sessions: watch::Receiver<SessionOwners>,
        start: LocalInitialState,
        commands_at_join: u64,
        is_founder: bool,
    ) -> Self {
        Self {
            view: node.view(),
            failed: node.failed(),
            node,
            flags,
            sessions,
            start,
            commands_at_join,
            is_founder,
            has_entered: false,
            is_current: watch::channel(true).1,
            lag: LagWatch::default(),
        }
    }

    pub(super) fn id(&self) -> IncarnationId {
        self.node.incarnation()
    }

    pub(super) fn node(&self) -> &RaftNode {
        &self.node
    }

    /// Borrows the Raft node's state, which blocks its updates meanwhile.
    pub(super) fn view(&self) -> watch::Ref<'_, RaftView> {
        self.view.borrow()
    }

    pub(super) fn members(&self) -> MembershipConfig {
        self.view().members.clone()
    }

    pub(super) fn flags(&self) -> IncarnationFlags {
        *self.flags.borrow()
    }

    /// Returns the peers that have a client session.
    pub(super) fn session_owners(&self) -> BTreeSet<PeerId> {
        self.sessions.borrow().values().copied().collect()
    }

    pub(super) fn is_founder(&self) -> bool {
        self.is_founder
    }

    pub(super) fn has_entered(&self) -> bool {
        self.has_entered
    }

    pub(super) fn set_entered(&mut self) {
        self.has_entered = true;
    }

    pub(super) fn is_current(&self) -> bool {
        *self.is_current.borrow()
    }

    pub(super) fn leads(&self) -> bool {
        self.view().role == Role::Leader
    }

    /// Returns true if this node leads, and has applied the first entry of its own term.
    pub(super) fn is_established_leader(&self, view: &RaftView) -> bool {
        view.role == Role::Leader && self.node.applied().cursor.term() >= view.term
    }

    /// Returns true if the group is open and this member does not lead it.
    pub(super) fn is_following(&self) -> bool {
        self.flags().open && !self.leads()
    }

    /// Returns true if this member leads a group that is not open yet, or catches up after joining.
    pub(super) fn is_about_to_open(&self, peers: &KnownPeers) -> bool {
        self.is_behind(peers) || !self.flags().open && self.is_established_leader(&self.view())
    }

    /// Returns true if this member lacks commands that the group had when it joined. Commands that
    /// the current leader lacks too were lost with an earlier leader, and do not count.
    pub(super) fn is_behind(&self, peers: &KnownPeers) -> bool {
        let applied = self.node.applied().cursor.index().0;
        applied < self.commands_at_join
            && peers.commands_of_leader(self.id()).is_some_and(|commands| applied < commands)
    }

    /// Waits until the state of the Raft node changes. Cancel safe.
    pub(super) async fn changed(&mut self) {
        tokio::select! {
            Ok(()) = self.view.changed() => {}
            Ok(()) = self.flags.changed() => {}
            Ok(()) = self.sessions.changed() => {}
            Ok(()) = self.failed.changed() => {}
            Ok(()) = self.is_current.changed() => {}
            else => std::future::pending().await,
        }
    }

    /// Marks the state as seen, so that any later change wakes the worker again. Returns the error
    /// of a Raft node that has failed.
    pub(super) fn mark_seen(&mut self) -> Option<String> {
        self.flags.mark_unchanged();
        self.view.mark_unchanged();
        self.failed.borrow_and_update().clone()
    }

    /// Takes a member that is far behind its leader offline until it has caught up. Returns the
    /// time until the next check, if one is needed.
    pub(super) fn check_lag(&mut self, cx: &WorkerContext, peers: &KnownPeers) -> Option<Duration> {
        if !self.is_current() {
            return None;
        }

        let node = self.node.clone();
        let now = Instant::now();
        let led = peers.commands_of_leader(self.id()).unwrap_or(0);
        let patience =
            if cx.core.serves(Access::Call) { node.timing().election_max } else { Duration::ZERO };
        if !self.lag.is_lagging(node.applied().cursor.index().0, led, patience, now) {
            return self.lag.due().map(|due| due - now);
        }

        let (caught_up, is_current) = watch::channel(false);
        self.is_current = is_current;
        node.tasks().clone().spawn("groups.catch-up", async move {
            caught_up.send_replace(catch_up(&node).await.is_some());
        });
        None
    }

    /// Keeps a member that has resumed from its disk offline until it has caught up.
    pub(super) fn on_resumed(&mut self, cx: &WorkerContext) {
        let (caught_up, is_current) = watch::channel(false);
        self.is_current = is_current;
        self.has_entered = true;
        cx.core.emit(GroupEvent::Entered);

        let node = self.node.clone();
        let elections = elect_early(node.clone(), cx.core.clone(), cx.random.clone());
        node.tasks().clone().spawn("groups.resume", async move {
            tokio::select! {
                Some(()) = catch_up(&node) => drop(caught_up.send_replace(true)),
                _ = elections => {}
            }
        });
    }

    pub(super) async fn propose(&self, cx: &WorkerContext, proposal: FormationProposal) {
        let control = match proposal {
            FormationProposal::Open => {
                return self.start.open(cx, self.node.clone(), self.flags().began.is_some()).await;
            }
            FormationProposal::Dissolve => Control::Dissolve,
            FormationProposal::Yield { winner } if winner == self.id() => Control::Resume,
            FormationProposal::Yield { winner } => Control::Yield { winner },
        };
        cx.propose(&self.node, &control).await;
    }

    pub(super) fn formation_view(&self) -> FormationView {
        let in_touch = self.node.is_in_touch();
        let view = self.view();
        let flags = self.flags();
        let node = &self.node;

        // Only a leader with a quorum can add members, or win against a rival.
        let leading = self.is_established_leader(&view) && in_touch;

        FormationView {
            member: node.me(),
            incarnation: node.incarnation(),
            leader: view.leader,
            leading,
            term: view.term.0,
            log_end: node.log_end_of(&view),
            last_term: node.last().term().0,
            is_stranded: match view.role {
                // Reforming would not help, and has to wait for `apply` too.
                _ if view.is_stalled => false,
                Role::Leader => !in_touch,
                _ => !view.is_healthy || view.leader.is_none(),
            },
            lineage: flags.lineage,
            logged: node.last().index().0,
            applied: node.applied().cursor.index().0,
            is_revealed: flags.is_revealed,
            is_restored: flags.is_restored,
            open: flags.open,
            dissolved: flags.dissolved,
            yielded_to: flags.yielded_to,
            membership: LoggedMembership {
                at: view.members.at,
                term: view.members.term.0,
                configs: view.members.configs.clone(),
                learners: view.members.learners.clone(),
                committed: !view.changing,
            },
            stored_by: if leading && !flags.open {
                self.stored_by(view.members.at)
            } else {
                BTreeSet::new()
            },
        }
    }

    /// Returns the members that have acknowledged the log entry at `index`.
    fn stored_by(&self, index: u64) -> BTreeSet<MemberId> {
        let others = self.node.progress().into_iter();
        let stored = others.filter(|other| other.matched >= Some(index)).map(|other| other.member);
        stored.chain([self.node.me()]).collect()
    }
}

/// Requests pre-votes after each new bond, so that a group whose members have all restarted need not
/// wait for the lease of a leader that no longer exists. Members that have a leader refuse them.
async fn elect_early(node: RaftNode, core: Arc<MemberState>, random: Random) -> Option<()> {
    let mut bonds = core.bonds().subscribe();
    loop {
        let limit = node.timing().election_min;
        for pause in Backoff::new(EARLY_ELECTION, limit).take_while(|pause| *pause < limit) {
            let term = node.current_view().term;
            sleep(random.jittered(pause, 0.5)).await;

            let view = node.current_view().clone();
            if view.role == Role::Follower && view.leader.is_none() && view.term == term {
                node.request_pre_votes().await.ok()?;
            }
        }

        bonds.changed().await.ok()?;
    }
}
