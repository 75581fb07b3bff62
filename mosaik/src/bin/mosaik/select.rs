//! Turns the names and values of the command line into ids and values.

use std::collections::BTreeSet;

use anyhow::{Context, anyhow, bail, ensure};
use futures::future::join_all;
use mosaik::{
    PeerId, UniqueId,
    inspect::{
        DynamicValue, GroupOverview, InspectError, MemberReport, MemberRole, MemberStatus,
        Overview, ShardedOverview, Survey,
    },
    primitives::ShortFmtExt,
};
use tokio::time::timeout;

use crate::{observer::Observer, output::list};

/// The most names that an error lists.
const MAX_LISTED: usize = 20;

/// The fewest digits that select by id. A short word is more likely a name that is gone.
const MIN_DIGITS: usize = 4;

/// Returns an intent, or else the first digits of the id.
pub fn name(id: &UniqueId, name: &Option<String>) -> String {
    name.clone().unwrap_or_else(|| id.short().to_string())
}

/// Returns the one item that has this name, or else an id that begins with it.
pub fn one<T>(
    kind: &str,
    wanted: &str,
    all: impl IntoIterator<Item = T>,
    id_and_name: impl Fn(&T) -> (String, Option<String>),
) -> anyhow::Result<T> {
    let all: Vec<_> = all.into_iter().map(|item| (id_and_name(&item), item)).collect();
    let is_name = |wanted| all.iter().any(|((_, name), _)| name.as_deref() == Some(wanted));
    let wanted =
        if is_name(wanted) { wanted } else { mosaik::private::command::text::clean(wanted) };
    let is_name = is_name(wanted);

    // A node that was given only the id reports no name.
    let digits = wanted.to_ascii_lowercase();
    let hashed = UniqueId::from(wanted).to_string();
    let (mut found, others): (Vec<_>, Vec<_>) =
        all.into_iter().partition(|((id, name), _)| match is_name {
            true => name.as_deref() == Some(wanted),
            false => *id == hashed || (digits.len() >= MIN_DIGITS && id.starts_with(&digits)),
        });

    let short = |id: &str| id.chars().take(10).collect::<String>();
    match found.len() {
        1 => Ok(found.remove(0).1),
        0 if others.is_empty() => bail!("there is no {kind} `{wanted}`; the network has none"),
        0 => {
            let names = others.iter().map(|((id, name), _)| name.clone().unwrap_or(short(id)));
            bail!("there is no {kind} `{wanted}`; there are: {}", list(names.take(MAX_LISTED)))
        }
        _ => {
            let ids = list(found.iter().map(|((id, _), _)| short(id)).take(MAX_LISTED));
            bail!("`{wanted}` fits more than one {kind}; choose one of the ids {ids}")
        }
    }
}

/// Finds a peer among these, by its id or its label `name`. A killed node stays in the catalog for a
/// while, so of several with that name, only those that respond count.
pub async fn peer_among(
    observer: &Observer,
    kind: &str,
    wanted: &str,
    peers: Vec<PeerId>,
) -> anyhow::Result<PeerId> {
    let catalog = observer.network.discovery().catalog();
    let has_name =
        |peer: &PeerId| catalog.get(peer).and_then(|record| record.label("name")) == Some(wanted);
    let namesakes = Vec::from_iter(peers.iter().copied().filter(has_name));

    let mut running = Vec::new();
    if namesakes.len() > 1 {
        let ping = |peer: &PeerId| timeout(observer.timeout, observer.inspector().ping(*peer));
        let pongs = join_all(namesakes.iter().map(ping)).await;
        for (peer, pong) in namesakes.into_iter().zip(pongs) {
            // A node that refuses is running too.
            match pong.unwrap_or(Err(InspectError::Timeout)) {
                Err(
                    InspectError::Unreachable(_)
                    | InspectError::Timeout
                    | InspectError::Interrupted(_),
                ) => {}
                _ => running.push(peer),
            }
        }
    }

    let peers = if running.is_empty() { peers } else { running };
    member_among(observer, &Survey::default(), kind, wanted, peers)
}

pub async fn peer(observer: &Observer, wanted: &str) -> anyhow::Result<PeerId> {
    peer_among(observer, "peer", wanted, observer.peers()).await
}

pub fn collection<'a>(overview: &'a Overview, wanted: &str) -> anyhow::Result<&'a GroupOverview> {
    let collections = overview.groups.iter().filter(|group| group.is_collection);
    if let Some(group) = collections.clone().find(|group| group.title == wanted) {
        return Ok(group);
    }

    one("collection", wanted, collections, |group| (group.id.to_string(), group.name.clone()))
        .map_err(|error| mention_unreported(overview, error))
}

/// Returns true if at least one group fits.
pub fn has_group(overview: &Overview, wanted: &str) -> bool {
    overview.groups.iter().any(|group| group.name.as_deref() == Some(wanted))
        || group(overview, wanted).is_ok()
}

/// Hosts that wait for the backup of a group do not hide that group.
pub fn has_service(overview: &Overview, wanted: &str) -> bool {
    let is_group = overview.groups.iter().any(|group| group.name.as_deref() == Some(wanted));
    let mut services = overview.sharded.iter().filter(|service| service.name == wanted);
    services
        .any(|service| !is_group || service.hosts.iter().any(|host| host.report.founding.is_ok()))
}

pub fn ensure_one_founding(service: &ShardedOverview) -> anyhow::Result<()> {
    let name = &service.name;
    let foundings = service.hosts.iter().flat_map(|host| &host.report.founding);
    match BTreeSet::from_iter(foundings).len() {
        1 => Ok(()),
        0 => bail!("{name} is not founded or restored yet; see `mosaik status`"),
        _ => bail!("{name} has been founded more than once; see `mosaik status`"),
    }
}

pub fn group<'a>(overview: &'a Overview, wanted: &str) -> anyhow::Result<&'a GroupOverview> {
    let is_distinguished = |group: &&GroupOverview| {
        wanted == format!("{}@{}", name(&group.id, &group.name), group.id.short())
    };
    if let Some(group) = overview.groups.iter().find(is_distinguished) {
        return Ok(group);
    }
    let is_group = overview.groups.iter().any(|group| group.name.as_deref() == Some(wanted));
    ensure!(
        is_group || !has_service(overview, wanted),
        "{wanted} has shards; name one, such as {wanted}/0"
    );

    one("group", wanted, &overview.groups, |group| (group.id.to_string(), group.name.clone()))
        .map_err(|error| mention_unreported(overview, error))
}

/// The name and the kind of a group are known only from a member's report.
fn mention_unreported(overview: &Overview, error: anyhow::Error) -> anyhow::Error {
    if overview.groups.iter().all(|group| group.reported_by.is_some()) {
        return error;
    }
    anyhow!("{error}. It may be a group whose members have not reported: see `mosaik doctor`")
}

/// Returns the name of a group's outbox or topic. `field` may be missing if it has only one.
pub fn outbox<'a>(group: &'a GroupOverview, field: Option<&'a str>) -> anyhow::Result<&'a str> {
    let name = &group.title;
    let outboxes = group.services.iter().flat_map(|services| &services.outboxes);
    let outboxes = Vec::from_iter(outboxes.map(|outbox| outbox.name.as_str()));
    match (field, &outboxes[..]) {
        (_, []) => bail!("{name} has no outbox and no topic"),
        (None, [only]) => Ok(only),
        (Some(_), [""]) => bail!("{name} has no fields; leave --field out"),
        (Some(field), _) if outboxes.contains(&field) => Ok(field),
        _ => bail!("name one of the fields {} with --field", list(&outboxes)),
    }
}

/// Finds a member that may have stopped, by its id or the label `name` that it has or had.
pub fn member_among(
    observer: &Observer,
    survey: &Survey,
    kind: &str,
    wanted: &str,
    peers: impl IntoIterator<Item = PeerId>,
) -> anyhow::Result<PeerId> {
    let catalog = observer.network.discovery().catalog();
    let label = |peer: &PeerId| match catalog.get(peer) {
        Some(record) => record.label("name").map(Into::into),
        None => survey.reports().find_map(|(_, report)| report.departed.get(peer).cloned()),
    };
    let peers = Vec::from_iter(peers);
    let error = match one(kind, wanted, &peers, |peer| (peer.to_string(), label(peer))) {
        Ok(peer) => return Ok(*peer),
        Err(error) => error,
    };

    let namesakes = peers.iter().filter(|peer| label(peer).as_deref() == Some(wanted));
    let (running, silent): (Vec<&PeerId>, Vec<_>) =
        namesakes.partition(|peer| matches!(survey.response(peer), Some(Ok(_))));
    if running.is_empty() || silent.is_empty() {
        return Err(error);
    }
    bail!("{error}. The one that has stopped is probably {}", observer.titles(silent))
}

/// Finds a peer in the catalog, or one that only groups still count as a member.
pub fn peer_or_member(
    observer: &Observer,
    survey: &Survey,
    wanted: &str,
) -> anyhow::Result<PeerId> {
    let members = observer
        .overview(survey)
        .groups
        .into_iter()
        .flat_map(|group| group.members)
        .map(|member| member.peer);
    member_among(
        observer,
        survey,
        "peer",
        wanted,
        BTreeSet::from_iter(members.chain(observer.peers())),
    )
}

/// Returns a peer's report of a group.
pub fn report<'a>(
    survey: &'a Survey,
    peer: &PeerId,
    group: &GroupOverview,
) -> Option<&'a MemberReport> {
    survey.response(peer)?.ok()?.members.iter().find(|member| member.declaration.id == group.id)
}

/// Returns the member that serves a backup, a restore, a recovery, an upgrade or a write: `wanted`, or
/// else one that is online, writes, runs a release that can do it, is confirmed, and leads, has
/// the most commands, or votes.
pub fn operated_member(
    observer: &Observer,
    survey: &Survey,
    group: &GroupOverview,
    wanted: Option<PeerId>,
) -> anyhow::Result<PeerId> {
    let name = &group.title;
    let members =
        group.members.iter().filter(|member| wanted.is_none_or(|wanted| wanted == member.peer));
    let reports = members.filter_map(|member| Some((member, report(survey, &member.peer, group)?)));
    let best = reports.max_by_key(|(member, report)| {
        let fits = !matches!(member.status, MemberStatus::Failed | MemberStatus::Refused);
        let leads = member.role == MemberRole::Leader;
        // A member that is still empty is no better than one that differs.
        let is_confirmed = !group.is_unconfirmed(&member.peer) && report.committed > 0;
        (
            fits,
            report.is_online,
            !report.is_observer,
            is_confirmed,
            leads,
            report.committed,
            member.role.votes(),
        )
    });

    let Some((member, report)) = best else {
        match wanted {
            Some(peer) => bail!("{} has not reported {name}", observer.title(&peer)),
            None => bail!("no member of {name} has reported"),
        }
    };

    if let Some(cause) = report.failure() {
        bail!("{name} has failed on {}: {cause}", observer.title(&member.peer));
    }
    Ok(member.peer)
}

/// Reads JSON. Any other word is text, which also fits a number or a `bool`.
pub fn value(text: &str) -> anyhow::Result<DynamicValue> {
    if text == "null" || text.trim_start().starts_with(['{', '[', '"']) {
        return text.parse().with_context(|| format!("`{text:.80}` is not JSON"));
    }
    Ok(DynamicValue::Text(text.to_owned()))
}
