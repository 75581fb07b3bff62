//! Opens a store: derives its group id and the configuration to join with.

use std::{
    any::TypeId,
    collections::HashMap,
    sync::{Arc, atomic::AtomicU64},
};

use super::{
    config::CollectionConfig,
    content::StoreRows,
    contention::AttemptQueues,
    expiry::Owner,
    expiry_task::ExpiryTask,
    format::{declared_formats, fingerprint},
    kind::FieldServices,
    machine::StoreMachine,
    member::{Store, StoreOwner},
    meter::StoreMeter,
    migration::StoreMigration,
    spec::{FieldKind, FieldSpec},
    when::When,
};
use crate::{
    groups::{
        FailureCause, GroupCaller, GroupConfig, GroupKey, GroupProfile, Groups,
        LeadershipPreference, MachineFactory, NewMemberParts, Quorum, Title,
        replica::format::DeclaredFormats, services::timers::run_on_leader,
    },
    id::UniqueId,
    network::Network,
    schema::sealed::ZoneLabel,
    system::clock,
    telemetry::Metered,
};

const KEY_CONTEXT: &str = "mosaik 2026 collection";
/// The quorum of a stand-alone collection of a strict kind, unless it is set.
const STRICT: Quorum = Quorum::Strict(3);

/// The way in which a node takes part in a store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StoreRole {
    /// A member that may vote.
    Writer,
    /// A member that only follows the log.
    Reader,
    /// No member: it asks one.
    Client,
}

/// The identity and fields of a store.
pub(crate) struct StoreSpec<'a> {
    /// The name of a collection kind, or that for a replicated struct. Part of the group id.
    pub(crate) kind: &'a str,
    pub(crate) id: UniqueId,
    pub(crate) version: u32,
    pub(crate) fields: &'a [FieldSpec],
    /// Oldest first.
    pub(crate) migrations: &'a [StoreMigration],
}

impl StoreSpec<'_> {
    fn key(&self) -> GroupKey {
        GroupKey::new(self.id.derive(KEY_CONTEXT))
    }

    pub(crate) fn formats(&self, zone: Option<&'static ZoneLabel>) -> DeclaredFormats {
        let earlier = self.migrations.iter().map(|step| step.erase(zone)).collect();
        DeclaredFormats { earlier, ..declared_formats(self.version, self.fields) }
    }

    fn quorum(&self, config: &CollectionConfig) -> Quorum {
        let is_strict = matches!(self.fields, [FieldSpec { name: "", kind }] if kind.is_strict);
        config.quorum.unwrap_or(if is_strict { STRICT } else { Quorum::Majority })
    }

    fn topics(&self) -> impl Iterator<Item = &FieldSpec> {
        self.fields.iter().filter(|field| (field.kind.name)() == "topic")
    }

    /// Checks that the options suit the kinds of the fields.
    fn check_options(&self, config: &CollectionConfig) -> Result<(), String> {
        if let Some(field) = self.fields.iter().find(|field| field.kind.is_strict)
            && !self.quorum(config).is_strict()
        {
            let kind = (field.kind.name)();
            return Err(format!(
                "the kind `{kind}` needs a strict quorum, such as `Quorum::Strict(3)`"
            ));
        }

        if !config.keep.iter().all(|(name, _)| self.topics().any(|field| field.name == *name)) {
            return Err("`keep` is only for a topic; remove it".into());
        }

        config.check()
    }

    /// Checks the migrations, and that the element types decode to what was encoded. A fault is an
    /// error for a writer. An observer only logs a warning, since the writers may use another type
    /// without the fault.
    fn check(&self, observer: bool) -> Result<(), String> {
        StoreMigration::check(self.migrations, self.version, self.fields)?;

        let mut schemas = self.fields.iter().flat_map(|field| (field.kind.schemas)());
        match schemas.find_map(|schema| schema.fault().map(ToOwned::to_owned)) {
            Some(fault) if observer => {
                tracing::warn!(id = %self.id.masked(), %fault, "this node must not write the collection: an element type does not decode as it is encoded; \
                    fix its serde attributes before you open the collection as a writer");
                Ok(())
            }
            Some(fault) => Err(fault),
            None => Ok(()),
        }
    }

    fn field_kinds(&self) -> Vec<FieldKind> {
        self.fields.iter().map(|field| field.kind).collect()
    }

    fn kinds(&self) -> Vec<TypeId> {
        self.fields.iter().map(|field| (field.kind.kind)()).collect()
    }

    /// Returns the names used in logs and metrics, such as `map game.scores`.
    fn title(&self, config: &CollectionConfig) -> Title {
        // The id opens the collection, and every peer can read these names.
        let digits = self.id.to_string();
        let intent = config.name.clone().or_else(|| self.id.recent_text().map(Arc::from));
        let intent = intent.filter(|name| !name.to_ascii_lowercase().contains(&digits));

        let name = intent.clone().unwrap_or_else(|| self.id.masked().into());
        Title {
            name: format!("{} {name}", self.kind).into(),
            intent,
            of_type: None,
            voters: "writers",
        }
    }

    fn config(&self, config: &CollectionConfig, groups: &Groups, observer: bool) -> GroupConfig {
        let signature = UniqueId::hash_str("mosaik collection").derive(self.kind);
        let mut key = self.key();
        let mut validators = config.validators.clone();
        let mut client_tickets = config.client_tickets.clone();

        let zone = config.zone.as_ref().map(|zone| groups.zones().enter(zone));
        if let Some(zone) = &zone {
            key = key.in_zone(&zone.digest());
            validators.extend(zone.validators());
            client_tickets.enter(zone);
        }
        let operators = zone.as_ref().and_then(|zone| zone.operator_validator());
        let zone = zone.map(|zone| zone.label());

        let preference = match observer {
            true => LeadershipPreference::Observer,
            false => LeadershipPreference::Normal,
        };
        groups.named().with_keyring(GroupConfig {
            id: key.group_id(&signature),
            key,
            keyring: Default::default(),
            consensus: config.consensus.clone(),
            quorum: self.quorum(config),
            on_rivals: config.on_rivals,
            storage: groups.storage_of(config.storage, zone.is_some() && observer),
            max_voters: config.max_voters,
            expected_founders: config.expected_founders,
            joins_only: config.joins_only,
            multiplicity: Default::default(),
            awaited_backup: None,
            snapshot_every: config.snapshot_every,
            has_outbox: self.topics().next().is_some(),
            validators,
            inherited_validators: Vec::new(),
            client_tickets,
            zone,
            preference,
            schema: fingerprint(self.fields),
            formats: Arc::new(self.formats(zone).for_reader(observer)),
            upgrade: config.upgrade.unwrap_or(groups.config().upgrade),
            holds_readiness: config.holds_readiness,
            title: self.title(config),
            default_name: config.default_name,
            profile: GroupProfile {
                kind: if self.kind == "replicated" { "struct" } else { self.kind }.into(),
                operator_key: GroupKey::new(self.id),
                operators,
                schemas: Vec::new,
                columns: self.fields.iter().flat_map(FieldSpec::columns).collect(),
            },
        })
    }
}

/// Returns this node's start time by its own clock. Peers read it from the node's record.
fn life(network: &Network) -> u64 {
    clock::micros(network.discovery().me().started_at())
}

impl Store {
    /// Joins a collection's group, or returns another handle to this node's existing member or client.
    /// If the node cannot join, logs the error and returns a store that has already ended.
    pub(crate) fn open(
        network: &Network,
        spec: &StoreSpec<'_>,
        options: &CollectionConfig,
        role: StoreRole,
    ) -> Arc<Self> {
        let observer = role == StoreRole::Reader;
        let life = life(network);
        let config = spec.config(options, network.groups(), observer);

        if role == StoreRole::Client {
            let key = config.key;
            let client = network.groups().client(config, Some(key));
            let core = client.connection.core.clone();
            return Arc::new(Self::new(spec, options, life, core, StoreOwner::Client(client)));
        }

        let create = |parts: NewMemberParts| Self::create(spec, options, life, parts);
        let checked = spec.check_options(options).and_then(|()| spec.check(observer));
        let joined = checked
            .map_err(FailureCause::Declaration)
            .and_then(|()| Ok(network.groups().join_with(config.clone(), create)?));

        if let (Ok(store), Some(limit)) = (&joined, options.max_staleness) {
            store.member().limit_staleness(limit);
        }

        let refused = match joined {
            Ok(store) if !store.published.is_of(&spec.kinds()) => FailureCause::Declaration(
                "this node has opened it before with other element types".to_owned(),
            ),
            Ok(store) if observer => return store,
            // The limits of the first would trim what this writer is to keep.
            Ok(store) if !options.keep.is_empty() && store.keep != options.keep => FailureCause::Declaration(
                "this node has opened it before with another `keep`; give its readers the same".to_owned(),
            ),
            Ok(store) if store.core.config().formats.become_writer() => {
                store.member().enlist();
                return store;
            }
            Ok(_) => FailureCause::Declaration(
                "it has switched to newer types, so this program can only read it; run the newer types here to write".to_owned(),
            ),
            Err(refused) => refused,
        };

        let group = config.group_id();
        let name = &config.title.name;
        tracing::error!(group = %group.fmt_short(), error = %refused, "{name} is not opened; \
            every write to it fails, so fix the cause and open it again");
        network.groups().ended_with(config, refused, |parts| create(parts).0)
    }

    fn create(
        spec: &StoreSpec<'_>,
        options: &CollectionConfig,
        life: u64,
        parts: NewMemberParts,
    ) -> (Self, MachineFactory) {
        let NewMemberParts { core, leave, clients } = parts;
        let store = Self::new(
            spec,
            options,
            life,
            core.caller(),
            StoreOwner::Member { member: core.clone(), _leave: Arc::new(leave) },
        );

        let kinds = spec.field_kinds();
        let published = store.published.clone();
        let names: Vec<_> = spec.fields.iter().map(|field| field.name).collect();
        let visible = published.clone();
        let zone = core.config().zone;
        let tasks = core.tasks().clone();
        let factory: MachineFactory = Box::new(move || {
            let machine = StoreMachine::new(&kinds, visible.clone(), tasks.clone());
            Box::new(machine.in_zone(zone).with_names(names.clone()).hide())
        });

        let expiry_task = ExpiryTask {
            core: core.clone(),
            published: published.clone(),
            me: Owner { peer: core.local(), life },
            fields: spec.fields.len() as u64,
            member_timeout: options.member_timeout,
            last_seen: HashMap::new(),
            inherited: None,
        };
        run_on_leader(&core, "collections.keeper", move || expiry_task.clone());

        let group = *core.config().group_id();
        let meter = StoreMeter::new(group, published.clone(), spec.fields);
        core.counts().services.add(move |_, sample| Metered::sample(&meter, sample));
        core.set_collection(Arc::new(StoreRows {
            fields: spec.fields.to_vec(),
            keep: options.keep.clone(),
            published: published.clone(),
        }));
        if let Some(access) = &clients
            && store.has_topic
        {
            super::full::serve(&core, access);
        }

        for (number, FieldSpec { name, kind }) in (0..).zip(spec.fields) {
            let Some(access) = &clients else { break };
            let keep =
                options.keep.iter().filter(|(of, _)| of == name).map(|(_, limit)| *limit).collect();
            (kind.start)(
                FieldServices { core: &core, access, name, number, fields: store.fields, keep },
                &published,
            );
        }

        (store, factory)
    }

    fn new(
        spec: &StoreSpec<'_>,
        options: &CollectionConfig,
        life: u64,
        core: Arc<GroupCaller>,
        owner: StoreOwner,
    ) -> Self {
        let published = Arc::new(FieldKind::publish(&spec.field_kinds()));
        let when = When::new(core.clone(), published.clone());
        let fields = spec.fields.len() as u64;
        // Start from the current time, so that numbers exceed those of an earlier handle on this
        // node.
        let next_assignment = AtomicU64::new(owner.now_us());
        let has_taken = spec.fields.iter().map(|_| Default::default()).collect();
        let shared = spec.fields.iter().map(|_| Default::default()).collect();
        Self {
            core,
            published,
            when,
            fields,
            names: spec.fields.iter().map(|field| field.name).collect(),
            member_timeout: options.member_timeout,
            has_topic: spec.topics().next().is_some(),
            keep: options.keep.clone(),
            life,
            next_assignment,
            has_taken,
            shared,
            attempt_queues: AttemptQueues::default(),
            owner,
        }
    }
}
