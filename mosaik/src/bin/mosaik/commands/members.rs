//! `remove` and `may-stop`.

use std::{collections::BTreeMap, process::ExitCode};

use anyhow::{Context, bail, ensure};
use mosaik::{
    PeerId,
    groups::{GroupKey, Storage},
    inspect::{
        GroupOverview, MemberOverview, MemberRole, MemberStatus, Overview, ShardedOverview, Survey,
    },
    private::command::majority,
};
use serde_json::json;

use crate::{
    args::KeyArgs,
    keys::GroupKeys,
    observer::Observer,
    output::{Output, Styled, Tone, list},
    select,
};

/// Returns the groups in which a peer takes part, with that part.
fn groups_of(overview: &Overview, peer: PeerId) -> Vec<(&GroupOverview, &MemberOverview)> {
    overview.groups.iter().filter_map(|group| Some((group, member(group, peer)?))).collect()
}

fn member(group: &GroupOverview, peer: PeerId) -> Option<&MemberOverview> {
    group.members.iter().find(|member| member.peer == peer)
}

/// Has the leader of a group evict a member.
pub async fn evict(
    observer: &Observer,
    group: &GroupOverview,
    keys: &GroupKeys,
    peer: PeerId,
) -> anyhow::Result<String> {
    let name = &group.title;
    let title = observer.title(&peer);

    let evicting = async {
        ensure!(group.reported_by.is_some(), "no member has reported");
        let leader = group.leader.context(
            "it has no leader to ask; if its majority is gone for good, use `mosaik groups recover`",
        )?;
        let evict = async |key| {
            observer.inspector().evict(leader, group.id, &GroupKey::new(key), peer).await
        };
        keys.try_each(group, evict).await
    };

    evicting.await.with_context(|| format!("{title} was not evicted from {name}"))?;
    // A shard also succeeds for a node that it has never had.
    let outcome =
        if group.sharded_service.is_some() { "is no member of" } else { "was evicted from" };
    Ok(format!("{title} {outcome} {name}"))
}

pub async fn remove(
    observer: &Observer,
    peer: &str,
    keys: &KeyArgs,
    out: &Output,
) -> anyhow::Result<()> {
    let keys = GroupKeys::read(observer, keys, out)?;
    let survey = observer.survey().await;
    let overview = observer.overview_with_notes(&survey, out);
    let peer = select::peer_or_member(observer, &survey, peer)?;
    let title = observer.title(&peer);

    let mut groups = groups_of(&overview, peer);
    groups.retain(|(_, member)| {
        !matches!(member.role, MemberRole::Joining | MemberRole::Evicted | MemberRole::None)
    });

    // An eviction alone would make no new copy of a shard.
    let is_hosted = |service: &&ShardedOverview| {
        groups.iter().any(|(group, _)| group.sharded_service == Some(service.id))
    };
    let hosted = overview.sharded.iter().find(is_hosted);
    let ensure_no_shards = || match hosted {
        Some(ShardedOverview { name, .. }) => {
            bail!("{title} still holds shards; run `mosaik retire {name} {}`", peer.fmt_short())
        }
        None => Ok(()),
    };

    groups.retain(|(group, _)| group.sharded_service.is_none());
    if groups.is_empty() {
        ensure_no_shards()?;
        return Ok(
            out.either(&json!([]), || out.line(format_args!("{title} is a member of no group")))?
        );
    }

    if groups.iter().any(|(_, member)| member.status != MemberStatus::Unreachable) {
        out.note(format_args!("{title} still runs, and joins again unless it is stopped"));
    }
    let names = list(groups.iter().map(|(group, _)| &group.title));
    out.confirm(format_args!("this removes {title} from {names}, and gives up its copies")).await?;

    let mut evicted = Vec::new();
    for (group, _) in &groups {
        match evict(observer, group, &keys, peer).await {
            Ok(text) => {
                evicted.push(json!({ "group": group.id, "evicted": peer }));
                if !out.is_json {
                    out.line(text)?;
                }
            }
            Err(error) => out.error(&error),
        }
    }

    out.either(&evicted, || Ok(()))?;
    let left = groups.len() - evicted.len();
    ensure!(left == 0, "{title} is still in {left} of its {} groups", groups.len());
    ensure_no_shards()
}

pub async fn may_stop(observer: &Observer, peer: &str, out: &Output) -> anyhow::Result<ExitCode> {
    let mut survey = observer.survey().await;
    // A node that runs goes before a stopped one of the same name.
    let peer = select::peer(observer, peer)
        .await
        .or_else(|_| select::peer_or_member(observer, &survey, peer))?;

    // It may be cut off from the others, and hold writes that they lack.
    if survey.response(&peer).is_some_and(|response| response.is_err()) {
        survey.refresh(observer.inspector(), vec![peer], observer.timeout).await;
    }
    let overview = observer.overview_with_notes(&survey, out);

    let mut rows = Vec::new();
    let mut values = Vec::new();
    let mut may_stop = true;
    // For each service, the number of its groups here, and the reasons of those that need the node.
    let mut services = BTreeMap::<_, (usize, Vec<String>)>::new();
    for (group, member) in groups_of(&overview, peer) {
        let name = select::name(&group.id, &group.name);
        let outcome = without(group, member, &overview, &survey);
        let keeps_quorum = outcome.is_ok();
        let text = outcome.unwrap_or_else(|error| error.to_string());
        match group.sharded_service {
            Some(service) => {
                let (count, reasons) = services.entry(service).or_default();
                *count += 1;
                reasons.extend((!keeps_quorum).then(|| format!("{}: {text}", group.title)));
            }
            None => {
                rows.push(vec![Tone::Bold.of(&group.title), verdict(keeps_quorum), (&text).into()])
            }
        }
        values.push(
            json!({ "group": group.id, "name": name, "keeps_quorum": keeps_quorum, "text": text }),
        );
        may_stop &= keeps_quorum;
    }

    for service in &overview.sharded {
        let Some((count, reasons)) = services.get(&service.id) else { continue };
        let text = match reasons.first() {
            Some(first) => {
                format!("{} of the node's {count} groups need it, such as {first}", reasons.len())
            }
            None => format!("the node's {count} groups keep their quorum"),
        };
        rows.push(vec![Tone::Bold.of(&service.name), verdict(reasons.is_empty()), text.into()]);
    }

    let mut roles = Vec::new();
    for role in overview.roles.iter().filter(|role| role.nodes.contains(&peer)) {
        let others = role.ready.iter().filter(|other| **other != peer).count();
        // A role that wants one node could never be rolled out otherwise.
        let is_needed = others == 0 && role.wanted > 1 && role.ready.contains(&peer);
        let text = match is_needed {
            true => "the node is its last ready one; start another first".into(),
            false => format!("{others} other nodes are ready, and it wants {}", role.wanted),
        };

        rows.push(vec![
            Tone::Bold.of(format_args!("role {}", role.name)),
            verdict(!is_needed),
            (&text).into(),
        ]);
        roles.push(json!({ "name": role.name, "may_stop": !is_needed, "text": text }));
        may_stop &= !is_needed;
    }

    let value = json!({ "peer": peer, "may_stop": may_stop, "groups": values, "roles": roles });
    out.either(&value, || {
        out.table(&[], rows)?;
        let verdict = if may_stop { "may stop" } else { "must not stop now" };
        out.line(format_args!("{} {verdict}", observer.title(&peer)))
    })?;
    Ok(if may_stop { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn verdict(may_stop: bool) -> Styled {
    if may_stop { Tone::Good.of("yes") } else { Tone::Bad.of("no") }
}

/// Says why a group keeps its quorum after an orderly stop of this member, or fails with the reason
/// why it may not. Only members that are online on a ready node count: an unready one may be leaving.
fn without(
    group: &GroupOverview,
    member: &MemberOverview,
    overview: &Overview,
    survey: &Survey,
) -> anyhow::Result<String> {
    let report = group.reported_by.and_then(|peer| select::report(survey, &peer, group));
    let report = report.context("no member has reported")?;
    let has_copy = !matches!(
        member.status,
        MemberStatus::Failed | MemberStatus::Refused | MemberStatus::Unreachable
    );
    let own = select::report(survey, &member.peer, group);

    if !member.role.votes() {
        let votes_elsewhere =
            own.is_some_and(|own| own.is_online && own.voters.contains(&member.peer));
        ensure!(member.role != MemberRole::Joining || !votes_elsewhere, "the group is split");
        // A recovery would go on from the longest log, which may be this one.
        let is_observer = own.is_some_and(|own| own.is_observer);
        ensure!(group.is_online || !has_copy || is_observer, "it has no quorum now");
        return Ok("the node does not vote".into());
    }

    ensure!(group.is_online, "it has no quorum now");
    let is_ready =
        |peer| overview.peers.iter().any(|other| other.id == peer && other.unready.is_empty());
    let online = group
        .members
        .iter()
        .filter(|other| other.peer != member.peer && other.status == MemberStatus::Online)
        .filter(|other| other.role.votes() && is_ready(other.peer))
        .count();

    // Such a member takes its vote along when it leaves. Others still count when they are gone.
    let leaves = report.operation.storage == Storage::Memory
        && !report.operation.quorum.is_strict()
        && member.status == MemberStatus::Online;
    let votes = group.votes.saturating_sub(usize::from(leaves));

    let text = format!("{online} of {votes} voters stay online, and it needs {}", majority(votes));
    match votes {
        _ if online >= majority(votes) => Ok(text),
        _ if group.votes == 1 => bail!("the node is its only voter"),
        _ => bail!(text),
    }
}
