//! At a leader: decides which commands the group accepts, before they are logged.
//!
//! Members may have stricter or laxer types than their leader. With its verdict in the log, none of them
//! applies a rejected command, and none skips an accepted one.

use tokio::time::Instant;

use super::{
    cursor_tickets::{changes_cursor, forbids_cursors},
    method_tickets::MethodTickets,
    request_error::GroupRequestError,
};
use crate::{
    groups::{
        MemberState,
        compat::Feature,
        health::size::StateSize,
        member::{calls::PanicBreaker, content::GrowthCheck, upkeep::MemberUpkeep},
        replica::{
            encoding::{
                run::EncodedRun,
                verdict::{CommandRefusal, CommandVerdict},
            },
            state::LogPayload,
        },
    },
    id::PeerId,
    schema,
    schema::{evolution::Fidelity, sealed},
    util::fmt::shown,
};

/// The most bytes that one byte of a command adds to a collection, as an empty job or item does.
const MAX_GROWTH: u64 = 16;

#[derive(Debug)]
pub(crate) struct CheckedRun {
    pub(crate) payload: LogPayload,
    /// True if a command was refused. The callers of `feed` must then wait for their outcomes.
    pub(crate) has_refusal: bool,
}

pub(crate) fn accept_run(
    core: &MemberState,
    caller: PeerId,
    run: &EncodedRun,
) -> Result<CheckedRun, GroupRequestError> {
    check_run(core, caller, run, false)
}

/// Like [`accept_run`], for a client, which may need a ticket to change cursors.
pub(crate) fn accept_client_run(
    core: &MemberState,
    client: PeerId,
    run: &EncodedRun,
) -> Result<CheckedRun, GroupRequestError> {
    check_run(core, client, run, forbids_cursors(core, client, run)?)
}

fn check_run(
    core: &MemberState,
    caller: PeerId,
    run: &EncodedRun,
    are_cursors_forbidden: bool,
) -> Result<CheckedRun, GroupRequestError> {
    if core.service::<MemberUpkeep>().awaits_restore() {
        return Err(GroupRequestError::Unavailable("the group waits for its restore"));
    }
    let forbidden = &core.service::<MethodTickets>().forbidden(core, caller, run)?;
    let time_us = core.now_us();
    let config = core.config();
    let mut refusal = None;
    let log = core.formats().log().filter(|log| Some(log.generation) == run.generation());
    let first = &mut refusal;
    let mut growth = growth_check(core, time_us, run);
    let panicking = panicking_methods(core, run);
    if !panicking.is_empty() && core.health().should_log_rejection("panics") {
        tracing::warn!(group = %config.id.fmt_short(), "{} refuses a node's calls of a method that keeps panicking", config.title.name);
    }
    let check = log.map(|log| {
        move |command: &[u8]| {
            if !forbidden.is_empty()
                && schema::take(command).is_ok_and(|(variant, _)| forbidden.contains(&variant))
                || are_cursors_forbidden && changes_cursor(core, &log.binding, command)
            {
                return match may_refuse(core) {
                    true => CommandVerdict::Refused(CommandRefusal::NotAllowed),
                    false => CommandVerdict::Rejected,
                };
            }
            if let Err(error) = config.formats.check_command(&log.binding, command) {
                first.get_or_insert(error);
                return CommandVerdict::Rejected;
            }
            if command.first().is_some_and(|method| panicking.contains(method)) {
                return CommandVerdict::Refused(CommandRefusal::KeepsPanicking);
            }
            let Some(fits) = &mut growth else { return CommandVerdict::Accepted };
            let own =
                log.binding.up.as_ref().and_then(|up| up.commands([command], Fidelity::Lossy).ok());
            match fits(own.as_ref().map_or(command, |own| &own[0])) {
                true => CommandVerdict::Accepted,
                false => CommandVerdict::Refused(CommandRefusal::Full),
            }
        }
    });
    let mut has_refusal = !forbidden.is_empty();
    let check = check.map(|mut check| {
        let has_refusal = &mut has_refusal;
        move |command: &[u8]| {
            let verdict = check(command);
            *has_refusal |= matches!(verdict, CommandVerdict::Refused(_));
            verdict
        }
    });
    let payload = sealed::within(config.zone, || LogPayload::of_checked_run(time_us, run, check));
    if let Some(error) = refusal.filter(|_| core.health().should_log_rejection("types")) {
        let group = config.id.fmt_short();
        let name = &config.title.name;
        tracing::warn!(%group, error = %shown(error), "{name} rejects a write that its leader's types cannot read");
    }
    Ok(CheckedRun { payload, has_refusal })
}

fn may_refuse(core: &MemberState) -> bool {
    core.formats().levels.check(Feature::Refusals).is_ok()
}

/// Returns `None` unless the run may take a collection beyond its limit, and all members know that refusal.
fn growth_check(core: &MemberState, time_us: u64, run: &EncodedRun) -> Option<GrowthCheck> {
    let content = core.collection()?;
    let bytes = content.bytes();
    core.service::<StateSize>().set_bytes(core.config(), bytes);
    let is_near =
        bytes + run.bytes().len() as u64 * MAX_GROWTH > core.config().consensus().state_limit;
    (is_near && may_refuse(core)).then(|| content.growth_check(core, time_us))
}

/// Returns the first bytes of the commands that are refused to the caller of this run.
fn panicking_methods(core: &MemberState, run: &EncodedRun) -> Vec<u8> {
    let applies_to =
        |session| run.view().is_some_and(|run| run.session == session) && may_refuse(core);
    let refused = core.service::<PanicBreaker>().refused(Instant::now()).into_iter();
    refused.filter(|(session, _)| applies_to(*session)).map(|(_, method)| method).collect()
}
