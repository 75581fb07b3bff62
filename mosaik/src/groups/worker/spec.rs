//! Derives the settings of formation, autopilot, Raft and bonds from the group's configuration.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures::FutureExt;

use crate::{
    discovery::{Discovery, credential::Verdict},
    groups::{
        consensus::{
            autopilot,
            bonds::{Agreement, BondTicketCheck, GroupSpec, RequestHandler},
            formation,
            raft::{RaftLimits, Timing},
        },
        member::{caller::GroupCaller, state::MemberState},
        replica::config::GroupConfig,
        types::{
            config::{Quorum, Storage},
            preference::LeadershipPreference,
        },
    },
    id::PeerId,
    system::clock::{self, Clock},
    tickets::{self, TicketValidator},
};

pub(super) fn strict(config: &GroupConfig) -> Option<usize> {
    match config.quorum() {
        Quorum::Strict(founders) => Some(founders),
        Quorum::Elastic | Quorum::Majority => None,
    }
}

pub(super) fn is_on_disk(config: &GroupConfig) -> bool {
    config.storage() == Storage::Disk
}

pub(super) fn formation(core: &MemberState, clock: &Clock) -> formation::Config {
    let config = core.config();
    let consensus = config.consensus();
    let mut formation = formation::Config::new(strict(config), config.max_voters());
    formation.needs_majority = config.quorum() == Quorum::Majority;
    formation.expected_founders = config.expected_founders();
    formation.observer = core.is_observer();
    formation.reluctant = is_reluctant(config);
    formation.awaits_restore = core.awaits_restore();
    formation.joins_only = config.joins_only;
    formation.founds_once = config.is_instance();
    formation.group = config.id;
    formation.is_on_disk = is_on_disk(config);
    formation.replays = config.replays();
    formation.timing = timing(config);
    formation.bootstrap_delay = consensus.bootstrap_delay;
    formation.date_us = clock::micros(clock.now());

    // A lease is a few round trips.
    let lease = consensus.lease();
    formation.gather_for = formation.gather_for.max(lease * 2);
    formation.reform_after = consensus.reform_after.max(lease * 4);
    formation.stagger = formation.stagger.max(lease / 2);
    formation.retry = formation.retry.max(lease);
    formation.abandon_after = formation.abandon_after.max(lease * 4);
    formation.dissolve_after = formation.dissolve_after.max(lease * 8);
    formation
}

pub(super) fn is_reluctant(config: &GroupConfig) -> bool {
    matches!(config.preference, LeadershipPreference::Reluctant { .. })
}

pub(crate) fn autopilot(config: &GroupConfig) -> autopilot::Settings {
    let consensus = config.consensus();
    let mut settings = autopilot::Settings::new(strict(config), config.max_voters());
    settings.replace_after = is_on_disk(config).then_some(consensus.replace_after);
    settings.fresh = fresh(&timing(config));
    settings.evict_after = consensus.evict_after;
    settings.stabilization = consensus.stabilization;
    settings.hands_back = !config.is_instance();
    settings
}

/// Returns the time for which a member counts as healthy after an acknowledgement.
pub(super) fn fresh(timing: &Timing) -> Duration {
    timing.heartbeat.saturating_mul(4).max(timing.election_max)
}

/// Returns the Raft timing of an incarnation that this member founds.
pub(super) fn timing(config: &GroupConfig) -> Timing {
    let consensus = config.consensus();
    Timing {
        heartbeat: consensus.heartbeat_interval,
        election_min: consensus.election_timeout,
        election_max: consensus.lease(),
    }
}

/// Returns the number of election timeouts that this member waits before it becomes a candidate.
pub(super) fn patience(config: &GroupConfig) -> u32 {
    match config.preference {
        LeadershipPreference::Reluctant { factor } => factor.max(1),
        _ => 1,
    }
}

pub(super) fn limits(config: &GroupConfig) -> RaftLimits {
    RaftLimits {
        snapshot_every: config.snapshot_every(),
        spaces_snapshots: config.has_outbox || config.snapshot_every.is_none(),
        sent_snapshot: config.consensus().transfer_limit(),
        query_wait: config.consensus().query_timeout.saturating_mul(5),
        ..RaftLimits::default()
    }
}

pub(super) fn bonds(
    core: &Arc<GroupCaller>,
    discovery: &Discovery,
    session: u64,
    status: Bytes,
    handler: RequestHandler,
) -> GroupSpec {
    let config = core.config();
    GroupSpec {
        id: *config.group_id(),
        secret: *config.key().secret(),
        keyring: config.keyring.clone(),
        agreement: agreement(config),
        dry_runs: optional_validators(config),
        types: Box::new({
            let core = core.clone();
            move || core.config().types()
        }),
        formats: Some(core.formats().clone()),
        session,
        observer: core.reader.is_observer(),
        status,
        handler,
        witness: None,
        check_tickets: ticket_check(config.auth().to_vec().into(), discovery.clone()),
    }
}

/// Returns the settings that must be equal on all members.
pub(crate) fn agreement(config: &GroupConfig) -> Agreement {
    Agreement {
        quorum: config.agreed_quorum_text(),
        validators: signatures(&config.dry_runs_and_required().1),
        machine_version: config.format().version,
        schema: config.schema,
        storage: config.storage().to_string(),
    }
}

/// Returns the validators that another member may require or lack.
fn optional_validators(config: &GroupConfig) -> Vec<String> {
    let (mut optional, _required) = config.dry_runs_and_required();
    optional.extend(config.inherited_validators.iter().map(AsRef::as_ref));
    signatures(&optional)
}

fn signatures(validators: &[&dyn TicketValidator]) -> Vec<String> {
    validators.iter().map(|validator| validator.signature().to_string()).collect()
}

/// Builds the ticket check for handshakes, which fetches missing tickets.
fn ticket_check(
    validators: Arc<[Arc<dyn TicketValidator>]>,
    discovery: Discovery,
) -> BondTicketCheck {
    Arc::new(move |peer| {
        let validators = validators.clone();
        let discovery = discovery.clone();
        async move {
            let mut catalog = discovery.catalog_watch();
            loop {
                match verdict(&validators, &discovery, &peer) {
                    Some(Verdict::Valid(_)) => return true,
                    Some(Verdict::Invalid) => return false,
                    Some(Verdict::Pending) => discovery.want_tickets(peer),
                    // The peer has connected before its record arrived.
                    None => {}
                }
                if catalog.changed().await.is_err() {
                    return false;
                }
            }
        }
        .boxed()
    })
}

/// Validates a peer's tickets at the current time; `None` if the peer is not in the catalog.
pub(super) fn verdict(
    validators: &[Arc<dyn TicketValidator>],
    discovery: &Discovery,
    peer: &PeerId,
) -> Option<Verdict> {
    if validators.is_empty() {
        return Some(Verdict::Valid(crate::discovery::credential::Expiration::Never));
    }

    let catalog = discovery.catalog();
    // A dry run does not wait for tickets, so no caller fetches them.
    if validators.iter().any(|validator| validator.__is_dry_run())
        && tickets::are_lacking(validators, catalog.get(peer)?)
    {
        discovery.want_tickets(*peer);
    }

    Some(tickets::check_peer(
        validators,
        catalog.get(peer)?,
        discovery.date(),
        discovery.ticket_refusals(),
    ))
}

/// Returns true if a peer's tickets are invalid, and were so when it signed its record. Ones that have expired
/// since may have been renewed behind a partition.
pub(super) fn has_run_without_ticket(
    validators: &[Arc<dyn TicketValidator>],
    discovery: &Discovery,
    peer: &PeerId,
) -> bool {
    let catalog = discovery.catalog();
    let Some(record) = catalog.get(peer) else { return false };

    let dates = [discovery.date(), record.updated_at()];
    dates.into_iter().all(|date| tickets::verdict_at(validators, record, date) == Verdict::Invalid)
}

/// Like [`verdict`], with leeway for clock drift so that members are not removed too early. The
/// leeway extends the end of a ticket's validity and does not move its start.
pub(super) fn verdict_with_leeway(
    validators: &[Arc<dyn TicketValidator>],
    discovery: &Discovery,
    peer: &PeerId,
) -> Option<Verdict> {
    match verdict(validators, discovery, peer)? {
        Verdict::Invalid => {
            let catalog = discovery.catalog();
            let date = discovery.date().checked_sub(discovery.max_time_drift());
            let date = date.unwrap_or(jiff::Timestamp::MIN);
            Some(tickets::verdict_at(validators, catalog.get(peer)?, date))
        }
        verdict => Some(verdict),
    }
}
