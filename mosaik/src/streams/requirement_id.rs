//! Compares what two handles of one producer require of consumers.

use std::{any::TypeId, panic::Location};

use crate::{id::UniqueId, tickets::TicketValidator};

/// Identifies a predicate or a validator within this program.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RequirementId {
    Predicate(TypeId, Option<&'static Location<'static>>),
    Ticket(UniqueId),
}

/// The requirements of one handle.
#[derive(Clone, Debug, Default)]
pub(super) struct RequirementIds {
    /// They hold however the stream is opened, so an existing producer must have them.
    pub(super) declared: Vec<RequirementId>,
    /// Those of a builder, which count only if it is the first.
    pub(super) added: Vec<RequirementId>,
}

impl RequirementIds {
    pub(super) fn all(&self) -> impl Iterator<Item = RequirementId> {
        self.declared.iter().chain(&self.added).copied()
    }
}

impl RequirementId {
    /// Captured values cannot be compared, so the line that adds the predicate stands for them.
    #[track_caller]
    pub(super) fn of_predicate<F: 'static>() -> Self {
        Self::Predicate(TypeId::of::<F>(), (size_of::<F>() > 0).then_some(Location::caller()))
    }

    /// Returns `None` for a dry run, which refuses nobody.
    pub(super) fn of_validator(validator: &dyn TicketValidator) -> Option<Self> {
        (!validator.__is_dry_run()).then(|| Self::Ticket(validator.signature()))
    }

    /// Returns the name of the option that adds it.
    pub(super) const fn option(&self) -> &'static str {
        match self {
            Self::Predicate(..) => "require",
            Self::Ticket(_) => "require_ticket",
        }
    }
}
