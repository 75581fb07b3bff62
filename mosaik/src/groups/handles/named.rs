//! The settings that a node's operator gives to single groups, by their names.

use std::{collections::BTreeMap, sync::Arc};

use crate::{
    groups::{Access, member::state::MemberState, replica::config::GroupConfig},
    id::UniqueId,
    lifecycle::{Readiness, ReadinessGuard},
    transport::{Keyring, RotationReport},
    util::hex::array_from_hex,
};

/// The fewest digits that name a group by its id: as many as the command shows.
const MIN_DIGITS: usize = 10;

#[derive(Debug)]
pub(crate) struct NamedSettings {
    keyrings: BTreeMap<String, Keyring>,
    /// The groups that await a restore. Each guard holds the node until it opens that group.
    restores: BTreeMap<String, ReadinessGuard>,
}

impl NamedSettings {
    pub(crate) fn new(
        keyrings: BTreeMap<String, Keyring>,
        restores: &[String],
        readiness: &Readiness,
    ) -> Self {
        let hold = |name: &String| {
            let reason = format!("{} is to be restored, and is not opened", published(name));
            (name.clone(), readiness.hold(reason))
        };
        Self { restores: restores.iter().map(hold).collect(), keyrings }
    }

    /// Gives a group its rotated keys: those for its id, or else for its name, or else for its type.
    pub(crate) fn with_keyring(&self, config: GroupConfig) -> GroupConfig {
        let named = self.keyrings.iter().filter(|(name, _)| is_name(name, &config));
        let rank =
            |name: &str| (is_id(name, &config), config.title.intent.as_deref() == Some(name));
        let Some((_, keyring)) = named.max_by_key(|(name, _)| rank(name)) else {
            return config;
        };
        GroupConfig { keyring: keyring.bound_to(*config.profile.operator_key.secret()), ..config }
    }

    /// Keeps the node unready, and the member's log free of commands, until a named group has a state.
    pub(super) fn await_restore(&self, core: &Arc<MemberState>, readiness: &Readiness) {
        let config = core.config();
        let is_named = self.restore_guards(config).next().is_some() && !config.is_instance();
        if !is_named && config.awaited_backup.is_none() {
            return;
        }
        core.await_restore();
        let empty = readiness.guard();
        empty.set(core.refusal(Access::WeakRead));
        self.on_opened(config);

        let member = core.clone();
        core.tasks().spawn("groups.restore", async move {
            member.until_served(Access::WeakRead).await;
            drop(empty);
        });
    }

    /// Returns true if the group is to be restored. A client counts too: it has nothing to restore, and may share
    /// the members' settings.
    pub(super) fn on_opened(&self, config: &GroupConfig) -> bool {
        self.restore_guards(config).for_each(|unopened| unopened.set(None));
        self.restore_guards(config).next().is_some()
    }

    fn restore_guards(&self, config: &GroupConfig) -> impl Iterator<Item = &ReadinessGuard> {
        self.restores.iter().filter_map(|(name, guard)| is_name(name, config).then_some(guard))
    }

    pub(crate) fn rotations(&self) -> impl Iterator<Item = RotationReport> {
        self.keyrings.iter().filter_map(|(name, keyring)| keyring.report(Some(&published(name))))
    }
}

/// Returns an operator's name for a group as peers may see it: 64 digits may be a collection's secret id.
fn published(name: &str) -> String {
    match array_from_hex(name.as_bytes()) {
        Some(id) => UniqueId::from_bytes(id).masked(),
        None => name.to_owned(),
    }
}

fn is_id(name: &str, config: &GroupConfig) -> bool {
    name.len() >= MIN_DIGITS && config.id.to_string().starts_with(&name.to_ascii_lowercase())
}

/// A program may know only the id that a collection's name gives.
fn is_name(name: &str, config: &GroupConfig) -> bool {
    [&config.title.intent, &config.title.of_type].iter().any(|own| own.as_deref() == Some(name))
        || is_id(name, config)
        || config.is_collection()
            && *config.profile.operator_key.secret() == UniqueId::from_hex_or_hash(name)
}
