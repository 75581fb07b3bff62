//! At a leader: checks a caller's tickets for the methods with `#[require_ticket]`.

use std::{
    collections::BTreeSet,
    sync::{Arc, OnceLock},
};

use super::request_error::GroupRequestError;
use crate::{
    discovery::{Discovery, credential::Verdict},
    groups::{
        GroupCaller,
        replica::{
            encoding::run::EncodedRun,
            format::{Format, LogFormats},
        },
    },
    id::PeerId,
    schema,
    tickets::{self, TicketValidator},
};

const PENDING: GroupRequestError =
    GroupRequestError::Unavailable("the caller's tickets cannot be checked yet");

/// The validators of each variant of this program's commands; unset if none has any.
#[derive(Default)]
pub(crate) struct MethodTickets(OnceLock<Vec<Vec<Arc<dyn TicketValidator>>>>);

impl MethodTickets {
    pub(crate) fn set(&self, validators: Vec<Vec<Arc<dyn TicketValidator>>>) {
        if !validators.is_empty() {
            self.0.get_or_init(|| validators);
        }
    }

    /// Returns the variants among a run's commands that the caller lacks a ticket for.
    pub(super) fn forbidden(
        &self,
        core: &GroupCaller,
        caller: PeerId,
        run: &EncodedRun,
    ) -> Result<Vec<u32>, GroupRequestError> {
        let Some(methods) = self.0.get() else { return Ok(Vec::new()) };
        let Some(run) = run.view() else { return Ok(Vec::new()) };
        let log = log_for_run(core, run.generation)?;

        // Before a switch the numbers may differ.
        let names = (!core.formats().is_upgraded()).then(|| MethodNames {
            ours: variant_names(&core.config().formats.own),
            agreed: variant_names(&log.binding.agreed),
        });
        let is_same = |own: usize, logged: usize| match &names {
            Some(names) => names.is_same(own, logged),
            None => own == logged,
        };

        let commands = run.calls.flatten();
        let variants: BTreeSet<u32> = commands
            .filter_map(|command| schema::take::<u32>(command).ok())
            .map(|(variant, _)| variant)
            .collect();

        let mut forbidden = Vec::new();
        for variant in variants {
            for (own, validators) in methods.iter().enumerate() {
                let is_guarded = !validators.is_empty() && is_same(own, variant as usize);
                if is_guarded && !has_tickets(core.discovery(), caller, validators)? {
                    forbidden.push(variant);
                }
            }
        }
        Ok(forbidden)
    }
}

/// The names of each variant of the commands, in this program and in the agreed format.
struct MethodNames {
    ours: Vec<Vec<String>>,
    agreed: Vec<Vec<String>>,
}

impl MethodNames {
    /// A method that this program lacks matches each of its own, and so needs the tickets of all.
    fn is_same(&self, own: usize, logged: usize) -> bool {
        let Some(logged) = self.agreed.get(logged) else { return self.agreed.is_empty() };
        self.ours
            .iter()
            .position(|names| names.iter().any(|name| logged.contains(name)))
            .is_none_or(|position| position == own)
    }
}

/// Returns the formats by which a run of this generation is checked.
pub(super) fn log_for_run(
    core: &GroupCaller,
    generation: u8,
) -> Result<LogFormats, GroupRequestError> {
    // A run of a later generation would be logged unchecked, and applied if its switch came first.
    core.formats().log().filter(|log| log.generation.wrapping_sub(generation) < 128).ok_or(PENDING)
}

/// Returns true if a caller passes all validators. Fails while its tickets are on their way.
pub(super) fn has_tickets(
    discovery: &Discovery,
    caller: PeerId,
    validators: &[Arc<dyn TicketValidator>],
) -> Result<bool, GroupRequestError> {
    let catalog = discovery.catalog();
    let peer = catalog.get(&caller).ok_or(PENDING)?;
    if tickets::are_lacking(validators, peer) {
        discovery.want_tickets(caller);
    }

    match tickets::check_peer(validators, peer, discovery.date(), discovery.ticket_refusals()) {
        Verdict::Valid(_) => Ok(true),
        Verdict::Invalid => Ok(false),
        Verdict::Pending => Err(PENDING),
    }
}

fn variant_names(format: &Format) -> Vec<Vec<String>> {
    let commands = format.parts.first().and_then(|part| part.layouts.first());
    commands.map(|layout| layout.variant_names()).unwrap_or_default()
}
