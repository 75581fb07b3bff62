//! The options of a group's builder, and their union with those of `#[group_state]`.

use std::sync::Arc;

use super::family::GroupInstance;
use crate::{
    groups::types::{
        client_tickets::ClientTickets,
        config::{ConsensusConfig, OnRivals, Quorum, Storage, Upgrade},
    },
    tickets::{TicketValidator, ZoneRef},
};

/// `None` stands for the default.
#[derive(Clone, Default)]
pub(super) struct GroupOptions {
    pub(super) name: Option<Arc<str>>,
    pub(super) consensus: Option<ConsensusConfig>,
    pub(super) quorum: Option<Quorum>,
    pub(super) on_rivals: Option<OnRivals>,
    pub(super) storage: Option<Storage>,
    pub(super) max_voters: Option<usize>,
    pub(super) expected_founders: Option<usize>,
    pub(super) joins_only: bool,
    /// True if the type has only instances.
    pub(super) is_family: bool,
    pub(super) default_name: Option<&'static str>,
    pub(super) instance: Option<GroupInstance>,
    pub(super) snapshot_every: Option<u64>,
    pub(super) validators: Vec<Arc<dyn TicketValidator>>,
    /// Those of the validators that only the attribute names.
    pub(super) inherited_validators: Vec<Arc<dyn TicketValidator>>,
    pub(super) client_tickets: ClientTickets,
    pub(super) zone: Option<ZoneRef>,
    pub(super) holds_readiness: Option<bool>,
    pub(super) upgrade: Option<Upgrade>,
    /// True if these are the attribute's options, whose expressions need not run again.
    pub(super) is_declared: bool,
}

impl GroupOptions {
    /// Adds the attribute's requirements, and its values where these have none.
    pub(super) fn add_declared(&mut self, declared: Self) {
        self.inherited_validators = declared.validators.clone();
        self.inherited_validators.retain(|inherited| {
            self.validators.iter().all(|own| own.signature() != inherited.signature())
        });

        add_validators(&mut self.validators, declared.validators);
        add_validators(&mut self.client_tickets.cursors, declared.client_tickets.cursors);

        // These replace the key. Added to the builder's, they would shut its clients out.
        if self.client_tickets.admission.is_empty() {
            self.client_tickets.admission = declared.client_tickets.admission;
        }

        self.quorum = self.quorum.or(declared.quorum);
        if self.quorum.is_some_and(Quorum::is_strict) {
            self.expected_founders = self.expected_founders.or(declared.expected_founders);
        }

        self.is_family |= declared.is_family;
        self.on_rivals = self.on_rivals.or(declared.on_rivals);
        self.storage = self.storage.or(declared.storage);
        self.max_voters = self.max_voters.or(declared.max_voters);
        self.default_name = declared.default_name;
        self.consensus = self.consensus.take().or(declared.consensus);
        self.snapshot_every = self.snapshot_every.or(declared.snapshot_every);
        self.holds_readiness = self.holds_readiness.or(declared.holds_readiness);
        self.upgrade = self.upgrade.or(declared.upgrade);
    }
}

/// Members compare their validators in order, so one that the builder repeats keeps its position.
fn add_validators(
    own: &mut Vec<Arc<dyn TicketValidator>>,
    declared: Vec<Arc<dyn TicketValidator>>,
) {
    for (position, validator) in declared.into_iter().enumerate() {
        match own.iter_mut().find(|other| other.signature() == validator.signature()) {
            Some(repeated) if repeated.__is_dry_run() => *repeated = validator,
            Some(_) => {}
            None => own.insert(position.min(own.len()), validator),
        }
    }
}
