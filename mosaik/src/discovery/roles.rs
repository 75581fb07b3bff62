//! The roles that a program declares, and those that one of its nodes runs.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::id::Tag;

/// The most roles of a program, and the most bytes in the name of one.
pub(crate) const MAX_ROLES: usize = 64;
const MAX_NAME: usize = 48;

/// The [roles](crate::guide::roles) of a program, and those that this node runs.
///
/// `#[mosaik::main]` fills it from `roles(…)` and `--role`. A program that builds its node itself passes
/// it to [`with_roles`](crate::network::NetworkBuilder::with_roles).
///
/// ```
/// use mosaik::network::Roles;
///
/// let roles = Roles::new([("api", 2), ("server", 3)])?.run("api")?;
/// assert_eq!(Vec::from_iter(roles.own()), ["api"]);
/// # Ok::<(), mosaik::network::RoleError>(())
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Roles {
    declared: Vec<RoleReport>,
    index: u16,
}

/// One role of a node's program.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct RoleReport {
    /// Its name, which is also a tag of the nodes that run it.
    pub name: String,
    /// The number of nodes that should run it; 0 if it is optional.
    pub wanted: u16,
    /// True if this node runs it.
    pub is_own: bool,
}

/// An error in the declaration or the choice of [`Roles`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RoleError {
    /// The program declares no role of this name.
    #[error("there is no role `{}`; the roles are: {}", name.escape_debug(), declared.join(", "))]
    Unknown {
        /// The name that was given.
        name: String,
        /// The names of the program's roles.
        declared: Vec<String>,
    },
    /// A name is invalid, or is declared twice.
    #[error("the role `{0}` needs a name of its own, of 1 to {MAX_NAME} letters, digits and `_`")]
    Name(String),
    /// There are more than 64 roles.
    #[error("a program has at most {MAX_ROLES} roles")]
    TooMany,
}

impl Roles {
    /// Declares roles, each with the number of nodes that should run it. The node runs none of them yet.
    ///
    /// # Errors
    /// [`RoleError::Name`] and [`RoleError::TooMany`].
    pub fn new<'a>(roles: impl IntoIterator<Item = (&'a str, u16)>) -> Result<Self, RoleError> {
        let mut declared = Vec::<RoleReport>::new();
        for (name, wanted) in roles {
            let role = RoleReport { name: name.to_owned(), wanted, is_own: false };
            if !role.has_valid_name() || declared.iter().any(|other| other.name == name) {
                return Err(RoleError::Name(role.name));
            }
            if declared.len() == MAX_ROLES {
                return Err(RoleError::TooMany);
            }
            declared.push(role);
        }
        Ok(Self { declared, index: 0 })
    }

    /// Adds a role to those that the node runs. A `-` in the name stands for `_`.
    ///
    /// # Errors
    /// [`RoleError::Unknown`].
    pub fn run(mut self, name: &str) -> Result<Self, RoleError> {
        let identifier = name.replace('-', "_");
        let Some(role) = self.declared.iter_mut().find(|role| role.name == identifier) else {
            return Err(RoleError::Unknown { name: name.to_owned(), declared: self.names() });
        };

        role.is_own = true;
        Ok(self)
    }

    /// Sets the [index](Self::index).
    #[must_use]
    pub fn with_index(self, index: u16) -> Self {
        Self { index, ..self }
    }

    /// Returns the names of the roles that the node runs.
    pub fn own(&self) -> impl Iterator<Item = &str> {
        self.declared.iter().filter(|role| role.is_own).map(|role| role.name.as_str())
    }

    /// Returns the node's number among those of its role on this machine, from 0. Add it to a port.
    ///
    /// `--local-cluster` and `MOSAIK_ROLE_INDEX` set it. Default 0.
    #[must_use]
    pub fn index(&self) -> u16 {
        self.index
    }

    /// Returns all roles, in the order of their declaration.
    #[must_use]
    pub fn declared(&self) -> &[RoleReport] {
        &self.declared
    }

    pub(crate) fn names(&self) -> Vec<String> {
        self.declared.iter().map(|role| role.name.clone()).collect()
    }

    /// Returns the tags of the roles that the node runs.
    pub(crate) fn tags(&self) -> Vec<Tag> {
        self.own().map(Tag::from).collect()
    }

    /// Returns true if the nodes with these tags run the same roles, as all do in a program without any.
    pub(crate) fn are_equal(&self, first: &BTreeSet<Tag>, second: &BTreeSet<Tag>) -> bool {
        let mut tags = self.declared.iter().map(RoleReport::tag);
        tags.all(|tag| first.contains(&tag) == second.contains(&tag))
    }
}

impl RoleReport {
    pub(crate) fn tag(&self) -> Tag {
        Tag::from(self.name.as_str())
    }

    pub(crate) fn has_valid_name(&self) -> bool {
        (1..=MAX_NAME).contains(&self.name.len())
            && self.name.chars().all(|letter| letter.is_alphanumeric() || letter == '_')
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_role_is_refused_with_the_declared_ones() {
        let roles = Roles::new([("api", 2), ("read_replica", 0)]).unwrap();
        let error = roles.clone().run("apii").unwrap_err();
        assert_eq!(error.to_string(), "there is no role `apii`; the roles are: api, read_replica");
        assert!(roles.run("read-replica").unwrap().own().eq(["read_replica"]));
    }

    #[test]
    fn invalid_declarations_are_refused() {
        for name in ["", "a+b", "no role", "api", &"a".repeat(MAX_NAME + 1)] {
            assert_eq!(Roles::new([("api", 1), (name, 1)]), Err(RoleError::Name(name.into())));
        }

        let names = Vec::from_iter((0..=MAX_ROLES).map(|number| format!("role_{number}")));
        assert_eq!(Roles::new(names.iter().map(|name| (&**name, 1))), Err(RoleError::TooMany));
    }
}
