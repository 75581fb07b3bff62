//! Plans which struct fields the tracer supplies, and in which order.

use std::collections::{BTreeMap, HashSet};

use super::{Plan, PositionGroup};

/// The plan for supplying the fields of a struct or variant.
#[derive(Debug, Default)]
pub(crate) struct FieldsPlan {
    /// The visitor takes sequences only.
    pub(crate) as_seq: bool,
    /// Fields that cannot be built and are left out.
    pub(super) refused: HashSet<u32>,
    /// Indices of the names that are aliases, with the true name of each.
    aliases: BTreeMap<u32, &'static str>,
    /// The field that is supplied first, to reveal its aliases.
    first: Option<u32>,
}

impl Plan {
    pub(crate) fn fields(&mut self, group: PositionGroup) -> &mut FieldsPlan {
        self.fields.entry(group).or_default()
    }

    pub(crate) fn is_alias(&self, group: PositionGroup, field: u32) -> bool {
        self.fields.get(&group).is_some_and(|fields| fields.aliases.contains_key(&field))
    }

    /// Switches to a sequence for a visitor that failed before requesting the first map key.
    pub(crate) fn feed_as_seq(&mut self, group: PositionGroup) {
        self.change(|plan| plan.fields(group).as_seq = true);
    }

    pub(crate) fn field_refused(&mut self, group: PositionGroup, field: u32) {
        self.give_up(|plan| {
            plan.fields(group).refused.insert(field);
        });
    }

    /// Handles a duplicate-field error. Either this name is an alias, or it is the true name and an
    /// earlier one was an alias, which supplying the true name first reveals.
    pub(crate) fn field_given_before(
        &mut self,
        group: PositionGroup,
        field: u32,
        (given, true_name): (&str, &'static str),
    ) {
        self.change(|plan| {
            let fields = plan.fields(group);
            if given == true_name && fields.first != Some(field) {
                fields.first = Some(field);
            } else {
                fields.aliases.insert(field, true_name);
            }
        });
    }
}

impl FieldsPlan {
    /// Returns true if no field had to be left out.
    pub(super) fn has_all(&self) -> bool {
        self.refused.is_empty()
    }

    /// Returns the index of each field, and its true name followed by its aliases.
    pub(crate) fn names(&self, names: &[&str]) -> Vec<(u32, Vec<String>)> {
        let with_aliases = |(index, name): (u32, &&str)| {
            let aliases = self.aliases.iter().filter(|(_, of)| *of == name);
            let aliases = aliases.map(|(alias, _)| names[*alias as usize]);
            (index, [*name].into_iter().chain(aliases).map(String::from).collect())
        };
        let fields = (0..).zip(names).filter(|(index, _)| !self.aliases.contains_key(index));
        fields.map(with_aliases).collect()
    }

    /// The indices of the fields to supply, out of `count`, in order.
    pub(crate) fn order(&self, count: u32) -> Vec<u32> {
        let given =
            |field: &u32| !self.aliases.contains_key(field) && !self.refused.contains(field);
        let rest = (0..count).filter(|field| self.first != Some(*field));
        self.first.into_iter().chain(rest).filter(given).collect()
    }
}
