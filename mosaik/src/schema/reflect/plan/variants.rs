//! Plans which enum variant the tracer supplies next.

use std::collections::HashSet;

use super::{Form, Plan, PositionGroup, PositionId, RequestedShape, TypeId};

#[derive(Debug, Default)]
pub(crate) struct VariantPlan {
    pub(crate) requested: Option<RequestedVariant>,
    pub(crate) state: VariantState,
    /// True if revisiting the variant to explore its content made no progress.
    stuck: bool,
}

impl VariantPlan {
    /// Returns true if the variant was built or does not exist.
    pub(super) fn is_resolved(&self) -> bool {
        matches!(self.state, VariantState::Built | VariantState::Absent)
    }

    /// Allows the variant to be revisited.
    pub(super) fn allow_retry(&mut self) {
        self.stuck = false;
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum VariantState {
    #[default]
    Untried,
    Built,
    /// No sample built a value. The variant is retried when some enum gets its base variant.
    Failed,
    /// The type has no variant of this number: serde lists aliases among the names.
    Absent,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RequestedVariant {
    Unit,
    Newtype,
    Tuple(u32),
    Struct(&'static [&'static str]),
}

impl Plan {
    /// Chooses the variant to supply. When exploring, prefers an untried variant, then one that
    /// leads to an untried variant or to a position still to be varied. Otherwise chooses the base
    /// variant, which is known to work.
    pub(crate) fn choose_variant(&mut self, ty: TypeId, explore: bool) -> Option<u32> {
        if self.types[ty].variants.is_empty() {
            return None;
        }
        if let Some(probe) = &self.probe {
            return self.probed_variant(probe, ty, explore);
        }

        let variants = &self.types[ty].variants;
        if explore {
            let untried =
                variants.iter().position(|variant| variant.state == VariantState::Untried);
            if let Some(variant) = untried {
                return Some(variant as u32);
            }

            let leading = (0..variants.len() as u32).find(|&variant| {
                !variants[variant as usize].stuck
                    && (!self.varies || variants[variant as usize].state == VariantState::Built)
                    && self
                        .leads_to_untried(PositionGroup::Variant(ty, variant), &mut HashSet::new())
            });
            if let Some(variant) = leading {
                self.revisited.push((ty, variant));
                return Some(variant);
            }
        }
        self.types[ty].base
    }

    /// Returns true if the group leads to an untried variant or to a position still to be varied.
    fn leads_to_untried(&self, group: PositionGroup, seen: &mut HashSet<TypeId>) -> bool {
        self.positions_of(group).any(|position| match self.positions[position].requested {
            Some(RequestedShape::Named(ty)) => {
                self.types[ty].explored_in != self.pass
                    && seen.insert(ty)
                    && self.type_leads_to_untried(ty, seen)
            }
            Some(
                RequestedShape::Option
                | RequestedShape::Seq
                | RequestedShape::Map
                | RequestedShape::Tuple(_),
            ) => {
                !self.positions[position].left_empty
                    && (self.is_to_vary(position)
                        || self.leads_to_untried(PositionGroup::Inside(position), seen))
            }
            Some(RequestedShape::Leaf(_)) => self.is_to_vary(position),
            Some(RequestedShape::Dynamic) | None => false,
        })
    }

    fn type_leads_to_untried(&self, ty: TypeId, seen: &mut HashSet<TypeId>) -> bool {
        let variants = &self.types[ty].variants;
        variants.iter().any(|variant| variant.state == VariantState::Untried)
            || self.leads_to_untried(PositionGroup::Type(ty), seen)
            || (0..variants.len() as u32)
                .any(|variant| self.leads_to_untried(PositionGroup::Variant(ty, variant), seen))
    }

    /// The group's known positions, in order. Fields that were left out leave gaps.
    fn positions_of(&self, group: PositionGroup) -> impl Iterator<Item = PositionId> {
        (0..self.group_len(group)).filter_map(move |index| self.find_position(group, index))
    }

    fn group_len(&self, group: PositionGroup) -> u32 {
        let of_fields = |names: &[&str]| names.len() as u32;
        match group {
            PositionGroup::Root => 1,
            PositionGroup::Inside(position) => match self.positions[position].requested {
                Some(RequestedShape::Tuple(len)) => len,
                _ => 2,
            },
            PositionGroup::Type(ty) => match self.types[ty].key.form {
                Form::Newtype => 1,
                Form::Tuple(len) => len,
                Form::Struct(names) => of_fields(names),
                Form::Enum(_) => 0,
            },
            PositionGroup::Variant(ty, variant) => {
                match self.types[ty].variants[variant as usize].requested {
                    Some(RequestedVariant::Newtype) => 1,
                    Some(RequestedVariant::Tuple(len)) => len,
                    Some(RequestedVariant::Struct(names)) => of_fields(names),
                    Some(RequestedVariant::Unit) | None => 0,
                }
            }
        }
    }

    /// Records that revisiting the variant made no progress.
    pub(super) fn variant_stuck(&mut self, ty: TypeId, variant: u32) {
        self.types[ty].variants[variant as usize].stuck = true;
    }

    pub(crate) fn note_variant(&mut self, ty: TypeId, variant: u32, requested: RequestedVariant) {
        let known = &mut self.types[ty].variants[variant as usize].requested;
        if known.is_none() {
            *known = Some(requested);
            self.progress = true;
        }
    }

    pub(crate) fn variant_absent(&mut self, ty: TypeId, variant: u32) {
        self.change(|plan| {
            plan.types[ty].variants[variant as usize].state = VariantState::Absent;
        });
    }

    pub(crate) fn variant_built(&mut self, ty: TypeId, variant: u32) {
        let plan = &mut self.types[ty].variants[variant as usize];
        if plan.state != VariantState::Built {
            plan.state = VariantState::Built;
            self.progress = true;
        }

        if self.types[ty].base.is_none() {
            self.types[ty].base = Some(variant);
            self.retry_all();
        }
    }

    pub(crate) fn variant_failed(&mut self, ty: TypeId, variant: u32) {
        if self.types[ty].variants[variant as usize].state == VariantState::Untried {
            self.give_up(|plan| {
                plan.types[ty].variants[variant as usize].state = VariantState::Failed;
            });
        }
    }

    /// Retries everything that failed, after an enum has got its first value.
    fn retry_all(&mut self) {
        for variant in self.types.iter_mut().flat_map(|ty| &mut ty.variants) {
            if variant.state == VariantState::Failed {
                variant.state = VariantState::Untried;
            }
        }
        self.positions.iter_mut().for_each(|position| position.left_empty = false);
        self.fields.values_mut().for_each(|fields| fields.refused.clear());
        self.progress = true;
    }
}
