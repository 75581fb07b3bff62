//! The settings that a node's operator gives to single groups, by their names.

use std::collections::BTreeMap;

use crate::{
    groups::replica::config::GroupConfig,
    id::UniqueId,
    transport::{Keyring, RotatedKeys, RotationReport},
};

/// The fewest digits that name a group by its id: as many as the command shows.
const MIN_DIGITS: usize = 10;

#[derive(Debug)]
pub(crate) struct NamedSettings {
    keyrings: BTreeMap<String, Keyring>,
}

impl NamedSettings {
    pub(crate) fn new(keys: &BTreeMap<String, RotatedKeys>) -> Self {
        Self {
            keyrings: keys
                .iter()
                .map(|(name, keys)| (name.clone(), Keyring::new(Some(*keys))))
                .collect(),
        }
    }

    /// Gives a group its rotated keys: those for its id, or else those for its name.
    pub(crate) fn with_keyring(&self, config: GroupConfig) -> GroupConfig {
        let named = self.keyrings.iter().filter(|(name, _)| is_name(name, &config));
        let Some((_, keyring)) = named.max_by_key(|(name, _)| is_id(name, &config)) else {
            return config;
        };
        GroupConfig { keyring: keyring.bound_to(*config.profile.operator_key.secret()), ..config }
    }

    pub(crate) fn rotations(&self) -> impl Iterator<Item = RotationReport> {
        self.keyrings.iter().filter_map(|(name, keyring)| keyring.report(Some(name)))
    }
}

fn is_id(name: &str, config: &GroupConfig) -> bool {
    name.len() >= MIN_DIGITS && config.id.to_string().starts_with(&name.to_ascii_lowercase())
}

/// A program may know only the id that a collection's name gives.
fn is_name(name: &str, config: &GroupConfig) -> bool {
    config.title.intent.as_deref() == Some(name)
        || is_id(name, config)
        || config.is_collection()
            && *config.profile.operator_key.secret() == UniqueId::from_hex_or_hash(name)
}
