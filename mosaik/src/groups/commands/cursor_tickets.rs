//! Checks a client's tickets for the commands on subscribers' cursors.

use super::{
    method_tickets::{has_tickets, log_for_run},
    request_error::GroupRequestError,
};
use crate::{
    groups::{
        GroupCaller, MemberState,
        replica::{
            encoding::run::EncodedRun, format::FormatBinding, outbox::command::OutboxCommand,
        },
    },
    id::PeerId,
    schema::evolution::Fidelity,
};

/// Returns true if a client passes `require_cursor_ticket`.
pub(crate) fn may_change_cursors(
    core: &GroupCaller,
    client: PeerId,
) -> Result<bool, GroupRequestError> {
    let validators = &core.config().client_tickets.cursors;
    Ok(validators.is_empty() || has_tickets(core.discovery(), client, validators)?)
}

/// Returns true if a run has a command on a cursor, and its client lacks the ticket for that.
pub(super) fn forbids_cursors(
    core: &MemberState,
    client: PeerId,
    run: &EncodedRun,
) -> Result<bool, GroupRequestError> {
    if core.config().client_tickets.cursors.is_empty() {
        return Ok(false);
    }

    let Some(run) = run.view() else { return Ok(false) };
    let log = log_for_run(core, run.generation)?;

    let is_needed = run.calls.flatten().any(|command| changes_cursor(core, &log.binding, command));
    Ok(is_needed && !may_change_cursors(core, client)?)
}

/// Returns true if a command, in the log's format, takes, moves or removes a cursor, or trims items.
pub(super) fn changes_cursor(core: &MemberState, binding: &FormatBinding, command: &[u8]) -> bool {
    let Some(collection) = core.collection() else {
        return OutboxCommand::decode(command).is_some();
    };

    let own = binding.up.as_ref().and_then(|up| up.commands([command], Fidelity::Lossy).ok());
    collection.changes_cursor(own.as_ref().map_or(command, |own| &own[0]))
}
