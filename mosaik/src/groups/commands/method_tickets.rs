//! At a leader: checks a caller's tickets for the methods with `#[require_ticket]`.

use std::{
    collections::BTreeSet,
    sync::{Arc, OnceLock},
};

use super::request_error::GroupRequestError;
use crate::{
    discovery::credential::Verdict,
    groups::{
        member::state::MemberState,
        replica::{encoding::run::EncodedRun, format::Format},
    },
    id::PeerId,
    schema,
    tickets::{self, TicketValidator},
};

pub(super) const PENDING: GroupRequestError =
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
        core: &MemberState,
        caller: PeerId,
        run: &EncodedRun,
    ) -> Result<Vec<u32>, GroupRequestError> {
        let Some((methods, run)) = self.0.get().and_then(|it| Some((it, run.view()?))) else {
            return Ok(Vec::new());
        };
        // A run of a later generation would be logged unchecked, and applied if its switch came first.
        let log = core
            .formats()
            .log()
            .filter(|log| log.generation.wrapping_sub(run.generation) < 128)
            .ok_or(PENDING)?;
        let names = [&core.config().formats.own, &log.binding.agreed];
        let names = (!core.formats().is_upgraded()).then(|| names.map(|it| variant_names(it)));
        // Before a switch the numbers may differ. A method that this program lacks needs the tickets of all.
        let is_same = |own: usize, logged: usize| {
            let Some([ours, agreed]) = &names else { return own == logged };
            let Some(logged) = agreed.get(logged) else { return agreed.is_empty() };
            ours.iter()
                .position(|names| names.iter().any(|it| logged.contains(it)))
                .is_none_or(|it| it == own)
        };
        let variants: BTreeSet<u32> =
            run.calls.flatten().filter_map(|it| Some(schema::take(it).ok()?.0)).collect();
        let mut forbidden = Vec::new();
        for variant in variants {
            for (_, validators) in methods
                .iter()
                .enumerate()
                .filter(|(own, it)| !it.is_empty() && is_same(*own, variant as usize))
            {
                if !has_tickets(core, caller, validators)? {
                    forbidden.push(variant);
                }
            }
        }
        Ok(forbidden)
    }
}

/// Returns true if a caller passes all validators. Fails while its tickets are on their way.
pub(super) fn has_tickets(
    core: &MemberState,
    caller: PeerId,
    validators: &[Arc<dyn TicketValidator>],
) -> Result<bool, GroupRequestError> {
    let discovery = core.discovery();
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
    commands.map(|it| it.variant_names()).unwrap_or_default()
}
