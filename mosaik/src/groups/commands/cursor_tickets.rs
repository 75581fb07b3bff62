//! Checks a client's tickets for the commands on subscribers' cursors.

use super::{
    method_tickets::{PENDING, has_tickets},
    request_error::GroupRequestError,
};
use crate::{
    groups::{
        member::state::MemberState,
        replica::{
            encoding::run::EncodedRun, format::FormatBinding, outbox::command::OutboxCommand,
        },
    },
    id::PeerId,
    schema::evolution::Fidelity,
};

/// Returns true if a client passes `require_cursor_ticket`.
pub(crate) fn may_change_cursors(
    core: &MemberState,
    client: PeerId,
) -> Result<bool, GroupRequestError> {
    let validators = &core.config().client_tickets.cursors;
    Ok(validators.is_empty() || has_tickets(core, client, validators)?)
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
    // A run of a later generation would be logged unchecked, and applied if its switch came first.
    let log = core.formats().log().filter(|log| log.generation.wrapping_sub(run.generation) < 128);
    let log = log.ok_or(PENDING)?;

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
