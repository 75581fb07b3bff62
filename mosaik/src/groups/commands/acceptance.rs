//! At a leader: decides which commands the group accepts, and logs them.
//!
//! Members may have stricter or laxer types than their leader. With its verdict in the log, none of them
//! applies a rejected command, and none skips an accepted one.

use tokio::time::Instant;

use super::{
    cursor_tickets::{changes_cursor, forbids_cursors},
    key_limits::prepare_for_keys,
    method_tickets::MethodTickets,
    request_error::GroupRequestError,
};
use crate::{
    groups::{
        Access, MemberState,
        consensus::raft::{ProposalHandle, RaftNode},
        member::content::GrowthCheck,
        replica::{
            encoding::{
                run::EncodedRun,
                verdict::{CommandRefusal, CommandVerdict},
            },
            format::FormatBinding,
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

/// The node in whose name a run is logged.
#[derive(Clone, Copy, Debug)]
pub(crate) enum RunCaller {
    Member(PeerId),
    /// It may need a ticket to change cursors.
    Client(PeerId),
}

#[derive(Debug)]
pub(crate) struct LoggedRun {
    pub(crate) proposal: ProposalHandle,
    /// True if a command was refused. The callers of `feed` must then wait for their outcomes.
    pub(crate) has_refusal: bool,
}

/// Logs a run with the verdicts on its commands. Only a merge's replay has commands without them.
pub(crate) async fn log_run(
    core: &MemberState,
    node: &RaftNode,
    caller: RunCaller,
    run: &EncodedRun,
    guard: impl Send + 'static,
) -> Result<LoggedRun, GroupRequestError> {
    if run.has_keys() {
        Box::pin(prepare_for_keys(core, node)).await?;
    }

    let (payload, has_refusal) = check_run(core, caller, run)?;
    let proposal = log_entry(core, node, Access::LogCommands, payload, guard).await?;
    Ok(LoggedRun { proposal, has_refusal })
}

/// Proposes an entry if the member serves that access. `guard` is dropped when it is applied or refused.
pub(crate) async fn log_entry(
    core: &MemberState,
    node: &RaftNode,
    access: Access,
    payload: LogPayload,
    guard: impl Send + 'static,
) -> Result<ProposalHandle, GroupRequestError> {
    core.condition().check(access)?;
    Ok(node.propose_holding(payload, guard).await?)
}

/// Returns the entry of a run, and true if one of its commands is refused.
fn check_run(
    core: &MemberState,
    caller: RunCaller,
    run: &EncodedRun,
) -> Result<(LogPayload, bool), GroupRequestError> {
    let (caller, are_cursors_forbidden) = match caller {
        RunCaller::Member(member) => (member, false),
        RunCaller::Client(client) => (client, forbids_cursors(core, client, run)?),
    };

    let forbidden = core.service::<MethodTickets>().forbidden(core, caller, run)?;
    let time_us = core.now_us();
    let config = core.config();
    let log = core.formats().log().filter(|log| Some(log.generation) == run.generation());
    let growth = growth_check(core, time_us, run);
    let panicking = panicking_methods(core, run);
    if !panicking.is_empty() && core.health().should_log_rejection("panics") {
        tracing::warn!(group = %config.id.fmt_short(), "{} refuses a node's calls of a method that keeps panicking; \
            fix the panic, or stop those calls", config.title.name);
    }

    let mut checker = CommandChecker {
        core,
        has_refusal: !forbidden.is_empty(),
        forbidden,
        are_cursors_forbidden,
        panicking,
        growth,
        first_rejection: None,
    };
    let check = log.map(|log| {
        let checker = &mut checker;
        move |command: &[u8]| checker.check(&log.binding, command)
    });
    let payload = sealed::within(config.zone, || LogPayload::of_checked_run(time_us, run, check));

    let CommandChecker { has_refusal, first_rejection, .. } = checker;
    if let Some(error) = first_rejection
        && core.health().should_log_rejection("types")
    {
        let group = config.id.fmt_short();
        let name = &config.title.name;
        tracing::warn!(%group, error = %shown(error), "{name} rejects a write that its leader's types cannot read; \
            make the caller write values that they can decode");
    }
    Ok((payload, has_refusal))
}

/// Decides on the commands of one run, in their order.
struct CommandChecker<'a> {
    core: &'a MemberState,
    /// The variants that the caller lacks a ticket for.
    forbidden: Vec<u32>,
    are_cursors_forbidden: bool,
    /// The first bytes of the caller's commands that keep panicking.
    panicking: Vec<u8>,
    growth: Option<GrowthCheck>,
    has_refusal: bool,
    /// The reason why the leader's types cannot read a command.
    first_rejection: Option<String>,
}

impl CommandChecker<'_> {
    fn check(&mut self, binding: &FormatBinding, command: &[u8]) -> CommandVerdict {
        let verdict = self.verdict(binding, command);
        self.has_refusal |= matches!(verdict, CommandVerdict::Refused(_));
        verdict
    }

    fn verdict(&mut self, binding: &FormatBinding, command: &[u8]) -> CommandVerdict {
        if self.is_forbidden(binding, command) {
            return CommandVerdict::Refused(CommandRefusal::NotAllowed);
        }
        if let Err(error) = self.core.config().formats.check_command(binding, command) {
            self.first_rejection.get_or_insert(error);
            return CommandVerdict::Rejected;
        }
        if command.first().is_some_and(|method| self.panicking.contains(method)) {
            return CommandVerdict::Refused(CommandRefusal::KeepsPanicking);
        }

        let Some(fits) = &mut self.growth else { return CommandVerdict::Accepted };
        let own = binding.up.as_ref().and_then(|up| up.commands([command], Fidelity::Lossy).ok());
        match fits(own.as_ref().map_or(command, |own| &own[0])) {
            true => CommandVerdict::Accepted,
            false => CommandVerdict::Refused(CommandRefusal::Full),
        }
    }

    fn is_forbidden(&self, binding: &FormatBinding, command: &[u8]) -> bool {
        let is_method_forbidden = !self.forbidden.is_empty()
            && schema::take(command).is_ok_and(|(variant, _)| self.forbidden.contains(&variant));
        is_method_forbidden
            || self.are_cursors_forbidden && changes_cursor(self.core, binding, command)
    }
}

/// Returns `None` unless the run may take a collection beyond its limit, or one of its topics is full.
fn growth_check(core: &MemberState, time_us: u64, run: &EncodedRun) -> Option<GrowthCheck> {
    let content = core.collection()?;
    let bytes = content.bytes();
    core.monitors().size.set_bytes(core.config(), bytes);

    let cause = content.full_cause();
    let has_full_topic = !cause.cursors.is_empty();
    if has_full_topic && core.health().should_log_rejection("full") {
        let config = core.config();
        tracing::warn!(group = %config.id.fmt_short(), "{} refuses pushes: {cause}", config.title.name);
    }

    let is_near =
        bytes + run.bytes().len() as u64 * MAX_GROWTH > core.config().consensus().state_limit;
    (is_near || has_full_topic).then(|| content.growth_check(core, time_us))
}

/// Returns the first bytes of the commands that are refused to the caller of this run.
fn panicking_methods(core: &MemberState, run: &EncodedRun) -> Vec<u8> {
    let applies_to = |session| run.view().is_some_and(|run| run.session == session);
    let refused = core.monitors().panics.refused(Instant::now()).into_iter();
    refused.filter(|(session, _)| applies_to(*session)).map(|(_, method)| method).collect()
}
