//! Checks each sharded service as a whole: its founding, hosts, moves, mail and types.

use std::collections::BTreeSet;

use mosaik::{
    groups::MemberRefusal,
    inspect::{
        GroupOverview, MemberOverview, MemberRole, MemberStatus, Overview, ShardedOverview, Survey,
    },
};

use super::Finding;
use crate::{observer::Observer, output::list, select};

const CHECK: &str = "shards";

pub fn check(observer: &Observer, survey: &Survey, overview: &Overview) -> Vec<Finding> {
    let check_one = |service: &ShardedOverview| {
        let groups =
            overview.groups.iter().filter(|group| group.sharded_service == Some(service.id));
        let groups = Vec::from_iter(groups);
        let mut findings = check_hosts(observer, service);
        findings.extend(check_groups(observer, survey, service, &groups));
        findings.extend(check_former_hosts(observer, overview, service));
        findings
    };
    overview.sharded.iter().flat_map(check_one).collect()
}

/// Returns true for a shard's copy that is on its way to a host, or away from it.
pub fn is_moving(group: &GroupOverview, member: &MemberOverview) -> bool {
    group.sharded_service.is_some()
        && member.status == MemberStatus::Offline
        && matches!(member.role, MemberRole::Joining | MemberRole::Learner)
}

/// Returns the groups whose nodes are all dead, and were hosts of a service that is whole without them. A
/// restore leaves such groups in the catalog. That has no names of groups, so they may also be others.
pub(super) fn left_behind<'a>(
    overview: &'a Overview,
    service: &ShardedOverview,
) -> Vec<&'a GroupOverview> {
    if service.shards.contains(&None) {
        return Vec::new();
    }

    let hosts = overview.peers.iter().filter(|peer| peer.tags.contains(&service.id));
    let mut former = BTreeSet::from_iter(hosts.map(|peer| peer.id));
    let own = overview.groups.iter().filter(|group| group.sharded_service == Some(service.id));
    for member in own.flat_map(|group| &group.members) {
        former.remove(&member.peer);
    }

    let is_former = |member: &MemberOverview| {
        member.status == MemberStatus::Unreachable && former.contains(&member.peer)
    };
    let groups = overview.groups.iter().filter(|group| !group.members.is_empty());
    groups.filter(|group| group.members.iter().all(is_former)).collect()
}

fn check_former_hosts(
    observer: &Observer,
    overview: &Overview,
    service: &ShardedOverview,
) -> Option<Finding> {
    let name = &service.name;
    let groups = left_behind(overview, service);
    let members = groups.iter().flat_map(|group| &group.members);
    let hosts = observer.titles(BTreeSet::from_iter(members.map(|member| &member.peer)));

    let text = format!(
        "{} groups have no nodes but {hosts}, former hosts of {name} that do not respond",
        groups.len()
    );
    let advice = format!(
        "if {name} was restored since, never start them with their shards, or it would run twice. \
        Otherwise start them. A dead node leaves the catalog after 5 min"
    );
    (!groups.is_empty()).then(|| Finding::problem(CHECK, text, advice))
}

/// Says once what would otherwise be said of each shard.
fn check_groups(
    observer: &Observer,
    survey: &Survey,
    service: &ShardedOverview,
    groups: &[&GroupOverview],
) -> Vec<Finding> {
    let name = &service.name;
    let mut findings = Vec::new();

    let unreported = (0..).zip(&service.shards).filter(|(_, group)| group.is_none());
    let unreported = Vec::from_iter(unreported.map(|(shard, _): (u32, _)| shard));
    if let (Some(first), false) = (unreported.first(), groups.is_empty()) {
        let text = format!("no host reports {} shards, such as {name}/{first}", unreported.len());
        findings.push(Finding::problem(
            CHECK,
            text,
            "start their hosts; if all are gone for good, restore a backup",
        ));
    }

    let is_frozen = |group: &&GroupOverview| {
        let report = group.reported_by.and_then(|peer| select::report(survey, &peer, group));
        report.is_some_and(|report| report.operation.refusal == Some(MemberRefusal::Frozen))
    };
    if groups.iter().any(is_frozen) {
        let advice = format!("restore that backup elsewhere, or run `mosaik groups resume {name}`");
        findings.push(Finding::problem(CHECK, format!("{name} {}", MemberRefusal::Frozen), advice));
    }

    let members = groups.iter().flat_map(|group| &group.members);
    let missing = BTreeSet::from_iter(
        members.filter(|member| member.is_missing()).map(|member| &member.peer),
    );
    if !missing.is_empty() {
        let text = format!("{name} lacks {}", observer.titles(missing));
        let advice = format!(
            "restart what is missing, or start a new host and use `mosaik retire {name} HOST`. \
            Otherwise it is replaced after `replace_after`, if another host fits"
        );
        findings.push(Finding::warning(CHECK, text, advice));
    }

    let exposed = Vec::from_iter(groups.iter().filter(|group| group.critical_domain.is_some()));
    if let Some(GroupOverview { title, critical_domain: Some(domain), .. }) = exposed.first() {
        let text = format!(
            "{} groups of {name} lose their quorum with one failure domain, such as {title} with {domain}",
            exposed.len()
        );
        findings.push(Finding::warning(CHECK, text, "run hosts in three domains or more"));
    }

    if groups.iter().flat_map(|group| &group.upgrade).any(|upgrade| !upgrade.holds.is_empty()) {
        let advice = format!(
            "run the new program on all hosts, or roll back. If they upgrade by hand, then run \
            `mosaik groups upgrade {name}`"
        );
        let note = Finding::note(CHECK, format!("{name} waits to switch to newer types"));
        findings.push(Finding { advice: Some(advice), ..note });
    }
    findings
}

fn check_hosts(observer: &Observer, service: &ShardedOverview) -> Vec<Finding> {
    let name = &service.name;
    let hosts = Vec::from_iter(service.hosts.iter().map(|host| (host.peer, &host.report)));
    let mut findings = Vec::new();

    let founded =
        hosts.iter().filter_map(|(peer, host)| Some((*peer, host.founding.as_ref().ok()?)));
    let foundings = observer.titles_by_reason(founded);
    let waiting =
        hosts.iter().filter_map(|(peer, host)| Some((*peer, host.founding.as_ref().err()?)));
    for (reason, peers) in observer.titles_by_reason(waiting) {
        let finding = if foundings.is_empty() { Finding::problem } else { Finding::warning };
        findings.push(finding(CHECK, format!("{name} has no shard on {peers}"), reason));
    }
    if foundings.len() > 1 {
        let sides = list(foundings.iter().map(|(_, peers)| format!("on {peers}")));
        findings.push(Finding::problem(
            CHECK,
            format_args!("{name} has been founded more than once: {sides}"),
            "stop the hosts of all but one founding; new hosts and clients wait until then",
        ));
    }

    if hosts.iter().any(|(_, host)| host.holds_mail) {
        let text = format!(
            "{name} holds its mail back during a backup, and briefly after one that has died"
        );
        findings.push(Finding::note(CHECK, text));
    }

    for (peer, host) in hosts {
        if let Some(refusal) = &host.refusal {
            let text = format!("{} gets no shard of {name}", observer.title(&peer));
            findings.push(Finding::warning(CHECK, text, format_args!("it {refusal}")));
        }

        let advice = "the mail is kept, and goes on once the receiver takes it";
        findings.extend(host.stuck_mail.iter().map(|text| Finding::problem(CHECK, text, advice)));
        if let Some(moving @ 1..) = host.moving {
            let text = format!("{name} has {moving} groups that move, or have no leader");
            findings.push(Finding::note(CHECK, text));
        }
        if let Some(reason) = &host.paused {
            let text = format!("{name} gives a new host no share while {reason}");
            findings.push(Finding::note(CHECK, text));
        }
    }
    findings
}
