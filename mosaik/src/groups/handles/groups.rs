//! The entry point to a node's groups.

use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering::Relaxed},
};

use futures::{FutureExt, StreamExt, stream::FuturesUnordered};

use super::{
    builder::{self, GroupBuilder, JoinError},
    group::Group,
    named::NamedSettings,
    registry::{GroupsParts, MachineFactory, NewMemberParts, Registry},
    report::{ClientReport, MemberReport, report},
};
use crate::{
    discovery::Roles,
    groups::{
        health::status::{FailureCause, GroupFailure},
        member::state::MemberState,
        replica::{
            config::GroupConfig,
            machine::{CallRecorder, StateMachine},
        },
        services::clients,
        types::{
            config::{Config, Storage},
            key::GroupKey,
        },
    },
    id::{GroupId, PeerId},
    lifecycle::Readiness,
    schema::declaration::Declarations,
    tickets::Zones,
};

/// The most stored groups that a node reports as not opened.
const MAX_UNOPENED: usize = 64;

/// The entry point for joining groups on a node. Cheap to clone.
///
/// It is handed out by the network.
#[derive(Clone, Debug)]
pub struct Groups(pub(crate) Arc<Registry>);

impl Groups {
    /// Starts accepting bonds from other members.
    pub(crate) fn start(parts: GroupsParts) -> Self {
        Self(Arc::new(Registry::start(parts)))
    }

    /// Returns a builder for joining the group with this key.
    pub fn with_key(&self, key: impl Into<GroupKey>) -> GroupBuilder<'_> {
        GroupBuilder::new(self, key.into())
    }

    /// Returns the settings shared by all groups of this node.
    #[must_use]
    pub fn config(&self) -> &Config {
        &self.0.node.config
    }

    /// Returns the storage that a group names, or else that of the node. A reader in a zone does not need the
    /// disk that it may not use.
    pub(crate) fn storage_of(&self, named: Option<Storage>, reads_in_zone: bool) -> Storage {
        let is_barred = reads_in_zone && !self.encryption().is_confidential;
        named.unwrap_or(if is_barred { Storage::Memory } else { self.0.node.storage })
    }

    pub(crate) fn encryption(&self) -> &crate::groups::Encryption {
        &self.0.node.encryption
    }

    /// The zones that groups can be in.
    pub(crate) fn zones(&self) -> &Zones {
        &self.0.node.zones
    }

    /// Makes all state machines record their calls. Returns false if one runs already, or a recorder
    /// is set.
    pub(crate) fn set_recorder(&self, recorder: CallRecorder) -> bool {
        self.0.members().iter().all(|member| member.config().is_collection())
            && self.0.recorder.set(recorder).is_ok()
    }

    pub(crate) fn recorder(&self) -> Option<CallRecorder> {
        self.0.recorder.get().cloned()
    }

    pub(crate) fn named(&self) -> &NamedSettings {
        &self.0.node.named
    }

    pub(crate) fn readiness(&self) -> &Readiness {
        &self.0.node.readiness
    }

    pub(crate) fn roles(&self) -> &Roles {
        &self.0.node.roles
    }

    /// Runs the node's start-up to its end. `may_find_peers_late` is true if a node without peers after
    /// its first second need not be alone.
    pub(crate) async fn run_startup(&self, may_find_peers_late: bool) {
        let expected = |has_opened_all| self.0.expected(has_opened_all, may_find_peers_late);
        self.0.node.readiness.run_startup(expected).await;
    }

    /// Waits until one of the present members has failed. Returns `None` if all have stopped without that.
    pub(crate) async fn first_failure(&self) -> Option<GroupFailure> {
        // Weak, so that a member which leaves is freed. The handle of one that fails keeps it.
        let ends = self.0.members().into_iter().chain(self.0.unopened.open()).map(|member| {
            let ended = member.tasks().token().clone().cancelled_owned();
            let member = Arc::downgrade(&member);
            ended.map(move |()| member.upgrade()?.failure())
        });
        FuturesUnordered::from_iter(ends).filter_map(std::future::ready).next().await
    }

    /// Returns the known leader of each group that this node is in.
    pub(crate) fn leaders(&self) -> BTreeMap<GroupId, PeerId> {
        self.0.leaders()
    }

    /// Leaves all groups gracefully, and sends the clients' last calls.
    /// A member gives up at `Shutdown::leave_by`, unless its disk hangs.
    pub(crate) async fn depart(&self) {
        self.0.depart().await;
    }

    pub(crate) fn join<M: StateMachine>(
        &self,
        config: GroupConfig,
        machine: M,
    ) -> Result<Group<M>, JoinError> {
        builder::check(&config)?;
        builder::check_types(&config)?;
        self.0.join(config, machine)
    }

    /// Joins with the handle and the state machine factory that `begin` creates.
    pub(crate) fn join_with<H: Send + Sync + 'static>(
        &self,
        config: GroupConfig,
        begin: impl FnOnce(NewMemberParts) -> (H, MachineFactory),
    ) -> Result<Arc<H>, JoinError> {
        builder::check(&config)?;
        self.0.join_with(config, begin)
    }

    /// Returns this node's client of a group. Without a key, it relies on its tickets.
    pub(crate) fn client(
        &self,
        config: GroupConfig,
        key: Option<GroupKey>,
    ) -> Arc<clients::ClientHandle> {
        self.0.client(config, key)
    }

    /// Creates a handle, by `begin`, to an already terminated member. Used when joining fails.
    pub(crate) fn ended_with<H>(
        &self,
        config: GroupConfig,
        cause: FailureCause,
        begin: impl FnOnce(NewMemberParts) -> H,
    ) -> Arc<H> {
        Arc::new(begin(self.0.ended_member(config, cause)))
    }

    pub(crate) fn member_reports(&self, declarations: &mut Declarations) -> Vec<MemberReport> {
        let mut members = self.0.members();
        members.sort_by_key(|member| member.config().id);
        members.iter().map(|member| report(member, declarations)).collect()
    }

    /// Returns the counts of this node's clients, by their groups.
    pub(crate) fn client_reports(&self) -> BTreeMap<GroupId, ClientReport> {
        let mut reports = BTreeMap::<GroupId, ClientReport>::new();
        for client in self.0.clients() {
            let connection = &client.connection;
            let counts = connection.health.counts();
            let (commands, _) = connection.core.queue().counts();

            let report = reports.entry(connection.core.config().id).or_default();
            report.calls += commands + counts.reads.load(Relaxed);
            report.items += counts.items.load(Relaxed);
        }
        reports
    }

    pub(crate) fn client_outages(&self) -> BTreeMap<GroupId, String> {
        let clients = self.0.clients();
        let connections = clients.iter().map(|client| &client.connection);
        connections
            .filter_map(|connection| {
                Some((connection.core.config().id, connection.health.outage()?))
            })
            .collect()
    }

    /// Returns the stored groups that the program has not opened on disk, with their titles.
    pub(crate) fn unopened(&self) -> BTreeMap<GroupId, Option<String>> {
        let Some(store) = &self.0.node.store else { return BTreeMap::new() };
        let mut stored = store.held_groups();
        for member in self.0.members() {
            if member.config().storage == Storage::Disk {
                stored.remove(&member.config().id);
            }
        }

        // The owner of a family opens and deletes its groups.
        let instances = self.0.instances.lock();
        let unopened = stored.difference(&instances).take(MAX_UNOPENED);
        unopened.map(|group| (*group, store.name_of(group))).collect()
    }

    /// Returns this node's member of a group, without keeping it in the group.
    pub(crate) fn member(&self, group: &GroupId) -> Option<Arc<MemberState>> {
        self.0.members().into_iter().find(|member| member.config().id == *group)
    }
}
