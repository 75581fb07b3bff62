//! The builder that configures and joins a group.

use std::{
    any::{Any, TypeId},
    borrow::Cow,
    sync::Arc,
};

use super::{family::GroupInstance, group::Group, options::GroupOptions, reader::GroupReader};
use crate::{
    groups::{
        Client, Groups,
        health::status::FailureCause,
        replica::{
            config::{GroupConfig, GroupProfile, Multiplicity, Title},
            format::{DeclaredFormats, Format},
            machine::{NoOp, StateMachine, machine_formats},
        },
        services::clients::ClientHandle,
        types::{
            config::{
                ConsensusConfig, ConsensusConfigBuilderError, DEFAULT_MAX_VOTERS, OnRivals, Quorum,
                Storage, Upgrade,
            },
            key::GroupKey,
            preference::LeadershipPreference,
        },
    },
    id::{GroupId, UniqueId},
    schema::{Schema, checked_schema_of, schema_of, sealed::ZoneLabel},
    tickets::{self, TicketValidator, ZoneRef},
};

/// The upper limit of `max_voters`, since each command waits for a majority of the voters. Beyond
/// it, joining fails with [`JoinError::MaxVoters`].
const MOST_VOTERS: usize = 31;

/// Collects the options for joining a group. Created by [`Groups::with_key`].
///
/// Members need the same quorum and ticket validators, and all but readers the same storage. They refuse a
/// node that differs. If nodes with different settings start together, the group takes the more common ones.
///
/// ```
/// # async fn example(network: mosaik::Network) {
/// use mosaik::groups::{GroupKey, Quorum};
///
/// // Nothing but a leader: no state, no commands.
/// let group = network.groups().with_key(GroupKey::from_secret("who leads"));
/// let group = group.with_quorum(Quorum::Strict(3)).join();
/// let leader = group.when().leader_elected().await;
/// # }
/// ```
#[derive(derive_more::Debug)]
#[debug("GroupBuilder {{ key: {key:?}, quorum: {:?}, .. }}", options.quorum.unwrap_or_default())]
#[must_use = "a builder does nothing until `join` is called"]
pub struct GroupBuilder<'g, M = ()> {
    groups: &'g Groups,
    key: GroupKey,
    options: GroupOptions,
    machine: M,
}

/// Sets the options of a `#[group_state]`.
pub(super) type SetGroupOptions = fn(GroupBuilder<'_>) -> GroupBuilder<'_>;

/// What a state machine's type says about its group. With this, the code that builds a configuration is
/// compiled once, and not for each machine.
struct MachineDeclaration {
    name: Option<&'static str>,
    options: Option<Box<dyn Any>>,
    zone: fn() -> Option<ZoneRef>,
    has_outbox: bool,
    schemas: fn() -> Vec<(&'static str, Arc<Schema>)>,
    formats: fn(u32, UniqueId, Option<&'static ZoneLabel>) -> DeclaredFormats,
}

impl MachineDeclaration {
    fn of<M: StateMachine>() -> Self {
        Self {
            name: M::__name(),
            options: M::__options(),
            zone: M::__zone,
            has_outbox: !M::__outboxes().is_empty(),
            schemas: || {
                named_schemas(
                    checked_schema_of::<M::Command>(),
                    checked_schema_of::<M::Response>(),
                    M::__state_schema(),
                )
            },
            formats: machine_formats::<M>,
        }
    }
}

fn named_schemas(
    command: Arc<Schema>,
    response: Arc<Schema>,
    state: Option<Arc<Schema>>,
) -> Vec<(&'static str, Arc<Schema>)> {
    let mut schemas = vec![("command", command), ("response", response)];
    schemas.extend(state.map(|schema| ("state", schema)));
    schemas
}

/// An error from joining a group. Nothing was started.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum JoinError {
    /// The state machine is written by hand, and its builder names no quorum.
    #[error(
        "say who must agree: `with_quorum(Quorum::Strict(3))` makes every result final, `Quorum::Majority` also starts with one member, and `Quorum::Elastic` also goes on without a majority"
    )]
    NoQuorum,
    /// The strict quorum is even or zero, so two halves could each have enough founders.
    #[error("the quorum of a strict group is an odd number of founders, not {0}")]
    EvenQuorum(usize),
    /// The strict quorum is larger than `max_voters`.
    #[error("{founders} founders cannot all vote where at most {max_voters} do; raise max_voters")]
    TooManyFounders {
        /// The requested quorum.
        founders: usize,
        /// The maximum number of voters.
        max_voters: usize,
    },
    /// `max_voters` is not between 1 and 31.
    #[error("max_voters must be between 1 and 31, not {0}")]
    MaxVoters(usize),
    /// `expected_founders` does not fit the other settings. The text says what it requires.
    #[error("expected_founders {0}")]
    ExpectedFounders(&'static str),
    /// The consensus timing is invalid. It was set without the builder, which validates it.
    #[error("the times of consensus: {0}")]
    Consensus(#[from] ConsensusConfigBuilderError),
    /// This node has already joined the group with a different value of a setting that all members
    /// must agree on, or without a validator of clients that this call names.
    #[error("this node is in the group already, with another {field}: {running}, not {asked}")]
    ConfigMismatch {
        /// The setting's name, as in
        /// [`GroupEvent::ConfigMismatch`](crate::groups::GroupEvent::ConfigMismatch).
        field: &'static str,
        /// The value that the running member uses.
        running: String,
        /// The value requested by this call.
        asked: String,
    },
    /// This node is in the group already, with a state machine of another type and the same name.
    #[error("this node is in group {0} already, with another type of state machine")]
    TypeMismatch(GroupId),
    /// This node has opened a [reader](crate::groups::GroupReader) of the group with another initial state.
    #[error(
        "this node reads the group already, with another initial state: join it before opening the reader"
    )]
    ReaderFirst,
    /// The node's peer record is too full to announce the group.
    #[error("the group cannot be announced: {0}")]
    NotAnnounced(String),
    /// The network has shut down.
    #[error("the network is gone")]
    NetworkGone,
    /// A command, response or state type does not decode to the value that was encoded. The text
    /// names the type and the fix.
    #[error("{0}")]
    Unreadable(String),
    /// A migration does not lead to a higher `version`.
    #[error(
        "a migration must lead to a higher version: raise `version` above that of the previous machine"
    )]
    Migration,
    /// The state machine has an outbox, and the group is not strict.
    #[error(
        "an outbox needs a strict group, since a replay would renumber its items: set a strict quorum"
    )]
    ElasticOutbox,
    /// The group admits clients by their tickets, and requires none of its members.
    #[error(
        "any peer could pose as a member to the clients that it admits by ticket: add `require_ticket` \
         for the members, in a running group first with a `DryRun`"
    )]
    UncheckedMembers,
    /// The type has `shards`, and so is no single group.
    #[error("its type has `shards`, and is no single group: open it with `Network::host`")]
    NotSingle,
    /// The group cannot be kept on disk, or its stored state does not fit the state machine.
    #[error(transparent)]
    Storage(#[from] crate::groups::StorageError),
}

impl From<JoinError> for FailureCause {
    fn from(error: JoinError) -> Self {
        match error {
            JoinError::Storage(error) => Self::Storage(error),
            JoinError::NetworkGone => Self::Stopped,
            error => Self::Declaration(error.to_string()),
        }
    }
}

impl<'g> GroupBuilder<'g> {
    pub(crate) fn new(groups: &'g Groups, key: GroupKey) -> Self {
        Self { groups, key, options: GroupOptions::default(), machine: () }
    }

    /// Marks the options as those of the state's attribute.
    #[doc(hidden)]
    pub const fn __declared(mut self) -> Self {
        self.options.is_declared = true;
        self
    }

    /// Marks the type as one that has only instances.
    #[doc(hidden)]
    pub const fn __family(mut self) -> Self {
        self.options.is_family = true;
        self
    }

    /// Marks the type as one whose attribute has no name, and so has this one.
    #[doc(hidden)]
    pub const fn __default_name(mut self, name: &'static str) -> Self {
        self.options.default_name = Some(name);
        self
    }

    /// Chooses one group of a family.
    pub(crate) fn instance(mut self, instance: GroupInstance) -> Self {
        self.options.instance = Some(instance);
        self
    }

    /// Returns the settings that the groups of a family share, under the family's name and this id.
    pub(crate) fn family_config(self, id: GroupId, name: &str) -> GroupConfig {
        let none = UniqueId::zero();
        let builder =
            self.instance(GroupInstance { id, family: name.into(), backup: None }).with_name(name);
        builder.into_config::<NoOp>(none, 0, none, LeadershipPreference::Normal)
    }

    /// Sets the replicated state machine and its initial state. The founder's initial state wins: a
    /// member that joined with a different one adopts it and emits
    /// [`GroupEvent::StartReplaced`](crate::groups::GroupEvent::StartReplaced).
    ///
    /// The tickets that a `#[group_state]` requires hold beside those of this builder, and its other
    /// options are the builder's defaults. A machine that is written by hand needs
    /// [`with_quorum`](Self::with_quorum).
    ///
    /// ```no_run
    /// use mosaik::groups::{GroupKey, Quorum};
    ///
    /// # async fn example<M: mosaik::groups::StateMachine>(network: mosaik::Network, machine: M) -> anyhow::Result<()> {
    /// let builder = network.groups().with_key(GroupKey::from_file("ledger.key")?);
    /// let group = builder.with_state_machine(machine).with_quorum(Quorum::Strict(3)).try_join()?;
    /// # Ok(()) }
    /// ```
    pub fn with_state_machine<SM: StateMachine>(self, machine: SM) -> GroupBuilder<'g, SM> {
        let Self { groups, key, options, .. } = self;
        GroupBuilder { groups, key, options, machine }
    }

    /// Returns a client for a machine of which there is no value. `schema` is `None` for the default one.
    /// With `ticketed`, the client lacks the key of that group.
    pub(crate) fn connect<M: StateMachine>(
        self,
        signature: UniqueId,
        version: u32,
        schema: Option<UniqueId>,
        ticketed: Option<GroupId>,
    ) -> Client<M> {
        let schema =
            schema.unwrap_or_else(|| schema_of::<(M::Command, M::Response)>().fingerprint());
        let groups = self.groups;

        // A client stores nothing.
        let builder = self.with_storage(Storage::Memory);
        let config =
            builder.into_config::<M>(signature, version, schema, LeadershipPreference::Normal);
        let key = ticketed.is_none().then_some(config.key);
        Client::new(groups.client(GroupConfig { id: ticketed.unwrap_or(config.id), ..config }, key))
    }

    /// Starts a client of a group whose types this program lacks. Its calls are in this format.
    pub(super) fn connect_untyped(self, id: GroupId, format: Arc<Format>) -> Arc<ClientHandle> {
        let groups = self.groups;
        let none = UniqueId::zero();
        let config = self.into_config::<NoOp>(none, 0, none, LeadershipPreference::Normal);
        let title = Title { name: format!("group {}", id.fmt_short()).into(), ..config.title };
        let formats = Arc::new(DeclaredFormats { own: format, ..DeclaredFormats::unknown() });
        groups.client(GroupConfig { id, title, formats, ..config }, Some(config.key))
    }

    fn into_config<M: StateMachine>(
        self,
        signature: UniqueId,
        version: u32,
        schema: UniqueId,
        preference: LeadershipPreference,
    ) -> GroupConfig {
        self.config_for(MachineDeclaration::of::<M>(), signature, version, schema, preference)
    }

    fn config_for(
        self,
        machine: MachineDeclaration,
        signature: UniqueId,
        version: u32,
        schema: UniqueId,
        preference: LeadershipPreference,
    ) -> GroupConfig {
        let Self { groups, mut key, mut options, .. } = self;
        let name = machine.name.map_or_else(|| signature.name(), Cow::Borrowed);
        let declared =
            machine.options.and_then(|options| options.downcast::<SetGroupOptions>().ok());
        if !options.is_declared
            && let Some(declare) = declared
        {
            options.add_declared(declare(Self::new(groups, key)).options);
        }

        let operator_key = key;
        let zone = options.zone.or_else(machine.zone).map(|zone| groups.zones().enter(&zone));
        if let Some(zone) = &zone {
            key = key.in_zone(&zone.digest());
            options.validators.extend(zone.validators());
            options.client_tickets.enter(zone);
        }
        let operators = zone.as_ref().and_then(|zone| zone.operator_validator());
        let zone = zone.map(|zone| zone.label());

        let mut formats = (machine.formats)(version, schema, zone);
        let awaited_backup = options.instance.as_ref().and_then(|instance| instance.backup.clone());
        if options.instance.is_some() && awaited_backup.is_none() {
            formats.earlier.clear();
        }

        let (id, of_type, multiplicity) = match options.instance {
            Some(GroupInstance { id, family, .. }) => (id, Some(family), Multiplicity::Instance),
            None => {
                let multiplicity =
                    if options.is_family { Multiplicity::Family } else { Multiplicity::Single };
                (key.group_id(&signature), signature.intent_in(&name), multiplicity)
            }
        };
        groups.named().with_keyring(GroupConfig {
            keyring: Default::default(),
            title: Title {
                name: format!("group {}", options.name.as_deref().unwrap_or(&name)).into(),
                intent: options.name.or_else(|| signature.intent_in(&name)),
                of_type,
                voters: "voters",
            },
            default_name: options.default_name,
            profile: GroupProfile {
                kind: "group".into(),
                operators,
                operator_key,
                columns: Arc::default(),
                schemas: machine.schemas,
            },
            id,
            key,
            consensus: options.consensus.unwrap_or_default(),
            quorum: options.quorum.unwrap_or_default(),
            on_rivals: options.on_rivals.unwrap_or_default(),
            storage: groups.storage_of(
                options.storage,
                zone.is_some() && preference == LeadershipPreference::Observer,
            ),
            max_voters: options.max_voters.unwrap_or(DEFAULT_MAX_VOTERS),
            expected_founders: options.expected_founders,
            joins_only: options.joins_only,
            multiplicity,
            awaited_backup,
            snapshot_every: options.snapshot_every,
            has_outbox: machine.has_outbox,
            validators: options.validators,
            inherited_validators: options.inherited_validators,
            client_tickets: options.client_tickets,
            preference,
            schema,
            formats: Arc::new(formats),
            upgrade: options.upgrade.unwrap_or(groups.config().upgrade),
            holds_readiness: options.holds_readiness.unwrap_or(true),
            zone,
        })
    }

    /// Joins a group that only elects a leader.
    ///
    /// See [`GroupBuilder::join`] of a group with a state machine.
    #[must_use]
    pub fn join(self) -> Group<NoOp> {
        self.with_state_machine(NoOp).join()
    }

    /// Like [`GroupBuilder::join`], but returns an error if the group cannot be joined.
    ///
    /// # Errors
    /// See [`JoinError`].
    pub fn try_join(self) -> Result<Group<NoOp>, JoinError> {
        self.with_state_machine(NoOp).try_join()
    }
}

impl<M> GroupBuilder<'_, M> {
    /// Names this group among several of its type. Logs, metrics and the `mosaik` command then use that
    /// name, so give all nodes the same. Flags such as `--await-restore` take it, or the type's name for all
    /// its groups. The id does not depend on it.
    pub fn with_name(mut self, name: impl Into<Arc<str>>) -> Self {
        self.options.name = Some(name.into());
        self
    }

    /// Sets the consensus timing. Default: [`ConsensusConfig::default`].
    ///
    /// ```no_run
    /// use mosaik::groups::ConsensusConfig;
    ///
    /// # async fn example(builder: mosaik::groups::GroupBuilder<'_>) -> anyhow::Result<()> {
    /// let config = ConsensusConfig::builder().with_state_limit(16 << 30).build()?;
    /// let builder = builder.with_consensus_config(config);
    /// # Ok(()) }
    /// ```
    pub const fn with_consensus_config(mut self, consensus: ConsensusConfig) -> Self {
        self.options.consensus = Some(consensus);
        self
    }

    /// Sets the quorum mode, which must be the same on all members except while it
    /// [changes](crate::guide::operating#changing-the-quorum). Default: that of the
    /// `#[group_state]`, or [`Quorum::Majority`] for a group that only elects a leader. A machine that is
    /// written by hand has none, and fails with [`JoinError::NoQuorum`].
    pub fn with_quorum(mut self, quorum: Quorum) -> Self {
        self.options.quorum = Some(quorum);
        self
    }

    /// Sets the rule for two incarnations that discover each other. Default: that of the
    /// `#[group_state]`, or else [`OnRivals::KeepWinner`].
    pub fn on_rivals(mut self, rule: OnRivals) -> Self {
        self.options.on_rivals = Some(rule);
        self
    }

    /// Sets the storage for the log and snapshots, which must be the same on all but readers. Default:
    /// that of the `#[group_state]`, or else of the [node](crate::network::NetworkBuilder::with_storage).
    ///
    /// ```no_run
    /// use mosaik::groups::Storage;
    ///
    /// # async fn example(builder: mosaik::groups::GroupBuilder<'_>) -> anyhow::Result<()> {
    /// // The node needs a data directory.
    /// let builder = builder.with_storage(Storage::Disk);
    /// # Ok(()) }
    /// ```
    pub fn with_storage(mut self, storage: Storage) -> Self {
        self.options.storage = Some(storage);
        self
    }

    /// Sets the maximum number of voters, from 1 to 31. Default 5. With three or more, the number
    /// of voters is kept odd. The other members are learners: they stay up to date and replace
    /// voters that leave.
    pub fn with_max_voters(mut self, voters: usize) -> Self {
        self.options.max_voters = Some(voters);
        self
    }

    /// Sets the most nodes that can take part in founding a strict group, observers aside. It is
    /// then founded by a majority of that many; more may join later. Without it, a `Strict(n)` group
    /// is founded only among at most `2n - 1` nodes.
    ///
    /// From `n` to 64. Give all nodes the same value: only those that need the same majority found
    /// together, and the others join afterwards.
    pub const fn with_expected_founders(mut self, founders: usize) -> Self {
        self.options.expected_founders = Some(founders);
        self
    }

    /// Never founds the group, and waits until it finds one. Use it on a node that is added or replaces
    /// another: while all members are down, such nodes would otherwise found an empty copy. A node that
    /// [awaits a restore](crate::network::NetworkBuilder::await_restore) founds the group all the same.
    pub const fn join_only(mut self) -> Self {
        self.options.joins_only = true;
        self
    }

    /// Sets the number of commands after which a snapshot is taken and the log before it is
    /// dropped. A snapshot is taken earlier if the log reaches [4 to 64 MiB](crate::guide::groups#catching-up),
    /// or this number of entries of any kind. At least 1; default 20,000.
    ///
    /// Without this setting, or with an outbox, a snapshot also waits until the log has half the size of
    /// the previous one.
    ///
    /// Many keys of `once` also space snapshots out. Members take turns to write a large one, so that a
    /// majority stays quick. While a new member downloads one, the leader keeps newer commands for it,
    /// in up to four times the snapshot's size of memory.
    pub fn snapshot_every(mut self, commands: u64) -> Self {
        self.options.snapshot_every = Some(commands.max(1));
        self
    }

    /// Sets whether the node's [readiness](crate::network::Readiness) depends on this group. Default:
    /// true.
    pub const fn with_readiness(mut self, counts: bool) -> Self {
        self.options.holds_readiness = Some(counts);
        self
    }

    /// Sets the moment at which the group switches to newer types. Default: that of the
    /// [node](crate::groups::Config::upgrade).
    ///
    /// ```no_run
    /// use mosaik::groups::Upgrade;
    ///
    /// # async fn example(builder: mosaik::groups::GroupBuilder<'_>) -> anyhow::Result<()> {
    /// // The group keeps its types until `Group::upgrade` is called, so a rollback stays possible.
    /// let builder = builder.with_upgrade(Upgrade::ByHand);
    /// # Ok(()) }
    /// ```
    pub const fn with_upgrade(mut self, upgrade: Upgrade) -> Self {
        self.options.upgrade = Some(upgrade);
        self
    }

    /// Admits only members with a ticket that this validator accepts. With several validators, a
    /// member must pass each. All members must require the same validators in the same order. The
    /// leader removes members whose tickets are no longer valid.
    ///
    /// The group checks the tickets every 30 s. When one expires within 30 s, or the group is in a
    /// trust zone, it checks four times a second.
    ///
    /// ```no_run
    /// use mosaik::tickets::SharedKey;
    ///
    /// # async fn example(builder: mosaik::groups::GroupBuilder<'_>, secret: &str) -> anyhow::Result<()> {
    /// let builder = builder.require_ticket(SharedKey::new(secret));
    /// # Ok(()) }
    /// ```
    pub fn require_ticket(mut self, validator: impl TicketValidator) -> Self {
        self.options.validators.push(tickets::required(validator));
        self
    }

    /// Admits [clients](Client) without the key, if they have a ticket that this validator accepts. With
    /// several validators, they must pass each, and those of the group's trust zone.
    ///
    /// Such clients recognize members only by their tickets. So without
    /// [`require_ticket`](Self::require_ticket) or a zone, joining fails with [`JoinError::UncheckedMembers`].
    pub fn admit_clients(mut self, validator: impl TicketValidator) -> Self {
        self.options.client_tickets.admission.push(tickets::required(validator));
        self
    }

    /// Lets a [client](Client) take, move or remove the cursor of an outbox's subscriber only with a
    /// ticket that this validator accepts. Others get
    /// [`OutboxError::NotAllowed`](crate::groups::OutboxError::NotAllowed), and can still read without a
    /// name. The leader's validators apply. Default: every client may.
    pub fn require_cursor_ticket(mut self, validator: impl TicketValidator) -> Self {
        self.options.client_tickets.cursors.push(tickets::required(validator));
        self
    }

    /// Puts the group into a trust zone: a [`TrustZone`](crate::tickets::TrustZone), or the name of
    /// a [defined](crate::Network::zones) one. The group is then separate from groups with the same
    /// key outside the zone, and admits only members that pass the zone's validators.
    pub fn zone(mut self, zone: impl Into<ZoneRef>) -> Self {
        self.options.zone = Some(zone.into());
        self
    }
}

impl<M: StateMachine> GroupBuilder<'_, M> {
    /// Joins the group, or founds it if it does not exist. Returns at once and continues in the
    /// background.
    ///
    /// If this node is already in the group, returns another handle to the same member. The
    /// settings that all members must agree on must then match. The others (timing, `max_voters`,
    /// `snapshot_every`, the initial state) keep the values of the first join. A member that [is
    /// leaving](Group::leave) is not reused: the node joins as a new member once the old one has
    /// stopped.
    ///
    /// If the group cannot be joined, the error is logged and every call on the handle fails with
    /// `GroupTerminated`, except [`Group::read`], which shows the initial state. [`Group::failure`]
    /// has the cause, and the node is not ready while it holds the handle.
    /// [`GroupBuilder::try_join`] returns the error instead.
    #[must_use]
    pub fn join(self) -> Group<M> {
        let preference = self.machine.leadership_preference();
        self.join_as(preference)
    }

    /// Like [`join`](Self::join), as a [reader](GroupReader). Give it the quorum, storage, tickets and zone
    /// that the members have. On a node that is a member too, both share one state.
    #[must_use]
    pub fn reader(self) -> GroupReader<M> {
        GroupReader::new(self.join_as(LeadershipPreference::Observer))
    }

    fn join_as(self, preference: LeadershipPreference) -> Group<M> {
        let has_quorum = self.check_quorum();
        let (groups, config, machine) = self.into_parts(preference);
        match has_quorum.and_then(|()| groups.join(config.clone(), machine.clone())) {
            Ok(group) => group,
            Err(error) => {
                log_failed_join(&config, &error);
                groups.0.ended(config, error.into(), machine)
            }
        }
    }

    /// Like [`GroupBuilder::join`], but returns an error if the group cannot be joined.
    ///
    /// # Errors
    /// See [`JoinError`].
    pub fn try_join(self) -> Result<Group<M>, JoinError> {
        self.check_quorum()?;
        let preference = self.machine.leadership_preference();
        let (groups, config, machine) = self.into_parts(preference);
        groups.join(config, machine)
    }

    /// Refuses a state for which neither the builder nor an attribute names a quorum.
    fn check_quorum(&self) -> Result<(), JoinError> {
        let has_state = TypeId::of::<M>() != TypeId::of::<NoOp>();
        if has_state && self.options.quorum.is_none() && M::__options().is_none() {
            return Err(JoinError::NoQuorum);
        }
        Ok(())
    }

    /// Returns a [client](Client) of the group instead of joining it. The state machine only names the
    /// group and its types. Give the client the quorum, tickets and zone that the members have.
    #[must_use]
    pub fn client(self) -> Client<M> {
        self.into_client(None)
    }

    /// Like [`client`](Self::client) for the group with this id, which must
    /// [admit clients](Self::admit_clients) by their tickets. The builder's key is not used, so give it the
    /// members' [`require_ticket`](Self::require_ticket) or zone: without either, the client calls nobody.
    #[must_use]
    pub fn client_by_ticket(self, group: GroupId) -> Client<M> {
        self.into_client(Some(group))
    }

    fn into_client(self, ticketed: Option<GroupId>) -> Client<M> {
        let Self { groups, key, options, machine } = self;
        let builder = GroupBuilder { groups, key, options, machine: () };
        builder.connect(machine.signature(), machine.version(), Some(machine.schema()), ticketed)
    }

    fn into_parts<'g>(self, preference: LeadershipPreference) -> (&'g Groups, GroupConfig, M)
    where
        Self: 'g,
    {
        let Self { groups, key, options, machine } = self;
        let signature = machine.signature();
        let builder = GroupBuilder { groups, key, options, machine: () };
        let config =
            builder.into_config::<M>(signature, machine.version(), machine.schema(), preference);
        (groups, config, machine)
    }
}

pub(super) fn log_failed_join(config: &GroupConfig, error: &dyn std::error::Error) {
    let group = config.id.fmt_short();
    let name = &config.title.name;
    tracing::error!(%group, %error, "cannot join the {name}; fix the cause, and join again");
}

pub(crate) fn check(config: &GroupConfig) -> Result<(), JoinError> {
    config.consensus.check()?;
    if config.multiplicity == Multiplicity::Family {
        return Err(JoinError::NotSingle);
    }
    if config.validators.is_empty() && !config.client_tickets.admission.is_empty() {
        return Err(JoinError::UncheckedMembers);
    }
    if !config.formats.has_rising_versions() {
        return Err(JoinError::Migration);
    }

    let max_voters = config.max_voters;
    if !(1..=MOST_VOTERS).contains(&max_voters) {
        return Err(JoinError::MaxVoters(max_voters));
    }
    if let Some(expected) = config.expected_founders {
        check_expected_founders(config, expected).map_err(JoinError::ExpectedFounders)?;
    }

    match config.quorum {
        Quorum::Strict(founders) if founders % 2 == 0 => Err(JoinError::EvenQuorum(founders)),
        Quorum::Strict(founders) if founders > max_voters => {
            Err(JoinError::TooManyFounders { founders, max_voters })
        }
        Quorum::Strict(_) | Quorum::Elastic | Quorum::Majority => Ok(()),
    }
}

fn check_expected_founders(config: &GroupConfig, expected: usize) -> Result<(), &'static str> {
    match config.quorum {
        Quorum::Elastic | Quorum::Majority => {
            Err("needs a strict quorum: any number of nodes can found any other group")
        }
        Quorum::Strict(n)
            if !(n..=crate::groups::types::config::MAX_MEMBERS).contains(&expected) =>
        {
            Err("must be at least the quorum, and at most 64")
        }
        Quorum::Strict(_) if expected > 1 && config.max_voters == 1 => {
            Err("needs max_voters of at least 2")
        }
        Quorum::Strict(_) => Ok(()),
    }
}

/// Checks that the command, response and state types decode to the values that were encoded, and that
/// the quorum suits the machine.
pub(super) fn check_types(config: &GroupConfig) -> Result<(), JoinError> {
    if !config.quorum.is_strict() && config.has_outbox {
        return Err(JoinError::ElasticOutbox);
    }

    let schemas = (config.profile.schemas)();
    match schemas.iter().find_map(|(_, schema)| schema.fault().map(Into::into)) {
        Some(fault) => Err(JoinError::Unreadable(fault)),
        None => Ok(()),
    }
}
