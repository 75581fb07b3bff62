//! Resumes a member from its disk, and suspends it while the disk fails.

use std::{sync::Arc, time::Duration};

use tokio::{sync::watch, time::sleep};

use super::{Worker, lag::catch_up, node::LogStart, spec, views};
use crate::{
    groups::{
        GroupEvent, MemberState,
        member::IncarnationId,
        raft::{RaftNode, Role, Timing},
        state::Control,
        storage::{StorageError, StoredChange, StoredLog, StoredMember},
    },
    system::random::Random,
};

/// The first pause between the early elections of a resumed member; it doubles each time.
const EARLY_ELECTION: Duration = Duration::from_millis(40);

/// Returns the Raft timing of a stored member.
pub(super) fn timing(core: &MemberState, member: &StoredMember) -> Timing {
    match member.timing {
        Some([heartbeat, election_min, election_max]) => {
            Timing { heartbeat, election_min, election_max }
        }
        None => spec::timing(core.config()),
    }
}

impl Worker {
    /// Stores a new member, which takes the snapshot of `start`, if the group is on disk.
    pub(super) async fn create_log(
        &self,
        incarnation: IncarnationId,
        timing: Timing,
        start: &mut LogStart,
    ) -> Result<Option<StoredLog>, StorageError> {
        let (Some(store), config) = (&self.store, self.core.config()) else { return Ok(None) };
        let mut member = StoredMember::new(self.formation.me(), incarnation, config.format());
        member.timing = (timing != spec::timing(config)).then_some([
            timing.heartbeat,
            timing.election_min,
            timing.election_max,
        ]);
        if let Some(initial) = start.take_snapshot() {
            initial.store(store, &mut member).await?;
        }
        let group = *config.group_id();
        let is_retaining = matches!(start, LogStart::Joined) && self.retained.is_some();
        if is_retaining {
            store.reserve(group).await;
        }
        let stored = store.start(group, Some(member)).await?;
        if !is_retaining {
            store.drop_reserve(group).await;
        }
        Ok(Some(stored))
    }

    /// Starts the Raft node of the stored member, if the formation has resumed one.
    pub(super) async fn resume(&mut self) -> Result<(), StorageError> {
        let (Some(store), Some(incarnation)) = (&self.store, self.formation.resumed()) else {
            return Ok(());
        };
        let stored = store.start(*self.core.config().group_id(), None).await?;
        let node = self
            .start_node(
                incarnation,
                timing(&self.core, &stored.member),
                Some(stored),
                LogStart::Resumed,
            )
            .await?;
        let (caught_up, is_current) = watch::channel(false);
        if let Some(running) = &mut self.running {
            (running.is_current, running.entered) = (is_current, true);
        }
        self.core.tell(GroupEvent::Entered);
        let elections = elect_early(node.clone(), self.core.clone(), self.random.clone());
        node.tasks().clone().spawn("groups.resume", async move {
            tokio::select! {
                Some(()) = catch_up(&node) => drop(caught_up.send_replace(true)),
                _ = elections => {}
            }
        });
        Ok(())
    }

    /// At the leader: logs the migration of an outdated state. At each member: stores the new format
    /// once the state has it.
    pub(super) async fn migrate(&self) {
        let (Some(running), format) = (&self.running, self.core.config().format()) else { return };
        let (flags, is_online) = (*running.flags.borrow(), self.core.seen().borrow().online);
        let is_idle = running.node.applied().entry == running.node.log_end();
        if flags.open
            && flags.outdated
            && is_idle
            && views::is_leading(running, &running.view.borrow())
        {
            self.log(&running.node, &Control::Migrate { version: format.version }).await;
        }
        if let Some(disk) = self.disk.as_ref().filter(|_| is_online)
            && disk.read(|member| member.machine) != Some(format)
        {
            // Fails only if the member stops.
            let _ = disk.write(StoredChange::Machine(format)).await;
        }
    }

    /// Waits until the member's changes are on disk, and then deletes it if it `is_removed`.
    pub(super) async fn close_log(&mut self, is_removed: bool) {
        let is_stored =
            self.disk.take().inspect(|disk| disk.close()).is_some() || self.retained.is_some();
        if let Some(store) = self.store.as_ref().filter(|_| is_stored) {
            if is_removed {
                store.drop_reserve(*self.core.config().group_id()).await;
            }
            let changes = Vec::from_iter(is_removed.then_some(StoredChange::Remove));
            store.write(*self.core.config().group_id(), changes).await;
        }
    }

    /// Stops the member as a crash would, so that the others go on without it.
    pub(super) async fn suspend(&mut self) {
        self.stop_node().await;
        self.core.set_bonds(Vec::new());
        self.members.statuses.keys().for_each(|peer| self.core.tell(GroupEvent::Unbonded(*peer)));
    }
}

/// Asks for pre-votes after each new bond, so that a group whose members have all restarted need not
/// wait for the lease of a leader that no longer exists. Members that have a leader refuse them.
async fn elect_early(node: RaftNode, core: Arc<MemberState>, random: Random) -> Option<()> {
    let mut bonds = core.bonds().subscribe();
    loop {
        let mut pause = EARLY_ELECTION;
        while pause < node.timing().election_min {
            let term = node.current_view().term;
            sleep(random.jittered(pause, 0.5)).await;
            let view = node.current_view().clone();
            if view.role == Role::Follower && view.leader.is_none() && view.term == term {
                node.ask_for_pre_votes().await.ok()?;
            }
            pause *= 2;
        }
        bonds.changed().await.ok()?;
    }
}
