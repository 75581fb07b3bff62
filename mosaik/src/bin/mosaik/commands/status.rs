//! `status`.

use std::{io, process::ExitCode};

use anyhow::ensure;
use mosaik::inspect::{
    GroupOverview, GroupStatus, MemberOverview, MemberRole, MemberStatus, PipelineOverview,
    RoleOverview, ShardedOverview,
};
use serde_json::json;

use super::groups;
use crate::{
    doctor::{self, Finding, Severity},
    observer::{Observer, is_command},
    output::{Output, Styled, Tone},
};

/// The exit code if all groups serve, but one lacks a member, a node is not ready, a role lacks nodes, or
/// a pipeline waits or fails.
const DEGRADED: u8 = 3;
/// The most groups or pipelines, and the most findings on the screen.
const MAX_ROWS: usize = 10;
const MAX_FINDINGS: usize = 5;

pub async fn run(observer: &Observer, out: &Output) -> anyhow::Result<ExitCode> {
    let survey = observer.survey().await;
    let mut overview = observer.overview_with_notes(&survey, out);
    overview.peers.retain(|peer| !is_command(peer, &survey));

    let responding = overview.peers.iter().filter(|peer| peer.has_reported).count();
    ensure!(responding > 0, "no node has reported");
    let unready = overview.peers.iter().filter(|peer| !peer.unready.is_empty()).count();

    let mut findings = doctor::health(observer, &survey);
    findings.sort_by_key(|finding| std::cmp::Reverse(finding.status));
    let has_problem = findings.iter().any(|finding| finding.status == Severity::Problem);
    let (verdict, tone, code) = if has_problem {
        ("broken", Tone::Bad, ExitCode::FAILURE)
    } else if unready > 0
        || overview.groups.iter().any(lacks_member)
        || findings.iter().any(Finding::degrades)
    {
        ("degraded", Tone::Warning, DEGRADED.into())
    } else {
        ("healthy", Tone::Good, ExitCode::SUCCESS)
    };

    let mut all = overview.groups.clone();
    all.sort_by_key(|group| {
        (group.status == GroupStatus::Online, !lacks_member(group), group.tolerated_failures)
    });

    let value = json!({ "status": verdict, "peers": overview.peers, "roles": overview.roles, "groups": all, "sharded": overview.sharded, "pipelines": overview.pipelines, "findings": findings });
    out.either(&value, || {
        let nodes = overview.peers.len();
        let count = all.len();
        let online = all.iter().filter(|group| group.status == GroupStatus::Online).count();
        let unready = if unready > 0 { format!(", {unready} not ready") } else { String::new() };
        let counts = format!(
            ": {responding} of {nodes} nodes report{unready}; {online} of {count} groups online"
        );
        out.parts([
            Tone::Bold.of(observer.network.name()),
            " is ".into(),
            tone.of(verdict),
            counts.into(),
        ])?;

        if !overview.roles.is_empty() {
            out.table(&["role", "ready", "wanted"], overview.roles.iter().map(role_row).collect())?;
        }

        if !overview.sharded.is_empty() {
            let rows = overview.sharded.iter().map(service_row).collect();
            out.table(&["service", "shards online", "hosts", "moving", "tolerates"], rows)?;
        }

        // The service's row stands for the shards that work.
        all.retain(|group| group.sharded_service.is_none() || group.status != GroupStatus::Online);
        if !all.is_empty() {
            let rows = all.iter().take(MAX_ROWS).map(|group| row(observer, group));
            out.table(&["group", "state", "leader", "voters online", "tolerates"], rows.collect())?;
        }
        print_rest(all.len().saturating_sub(MAX_ROWS), "groups", out)?;

        if !overview.pipelines.is_empty() {
            let rows = overview
                .pipelines
                .iter()
                .take(MAX_ROWS)
                .map(|pipeline| pipeline_row(observer, pipeline));
            out.table(&["pipeline", "source", "window", "retries", "failed"], rows.collect())?;
        }
        print_rest(overview.pipelines.len().saturating_sub(MAX_ROWS), "topology", out)?;

        findings.iter().take(MAX_FINDINGS).try_for_each(|finding| doctor::print(finding, out))?;
        print_rest(findings.len().saturating_sub(MAX_FINDINGS), "doctor", out)
    })?;
    Ok(code)
}

fn row(observer: &Observer, group: &GroupOverview) -> Vec<Styled> {
    let is_up =
        |member: &&MemberOverview| member.role.votes() && member.status == MemberStatus::Online;
    vec![
        Tone::Bold.of(&group.title),
        groups::status(group),
        group.leader.map_or("-".into(), |leader| observer.title(&leader)).into(),
        format!("{} of {}", group.members.iter().filter(is_up).count(), group.votes).into(),
        groups::tolerance(group.tolerated_failures),
    ]
}

fn service_row(service: &ShardedOverview) -> Vec<Styled> {
    let (online, count) = (service.online, service.shards.len());
    let tone = if online == count { Tone::Good } else { Tone::Bad };
    let hosts = service.hosts.iter().filter(|host| host.report.refusal.is_none()).count();
    vec![
        Tone::Bold.of(&service.name),
        tone.of(format_args!("{online} of {count}")),
        Tone::Plain.of(hosts),
        service.moving.map_or("-".into(), |moving| Tone::Plain.of(moving)),
        groups::tolerance(service.tolerated_failures),
    ]
}

fn role_row(role: &RoleOverview) -> Vec<Styled> {
    let tone = if role.lacks_nodes() { Tone::Warning } else { Tone::Plain };
    vec![Tone::Bold.of(&role.name), tone.of(role.ready.len()), Tone::Plain.of(role.wanted)]
}

fn pipeline_row(observer: &Observer, pipeline: &PipelineOverview) -> Vec<Styled> {
    let report = &pipeline.report;
    let mut cells = vec![Tone::Bold.of(&report.name), observer.title(&pipeline.source).into()];
    cells.extend([report.window, report.retries, report.failed].map(|count| Tone::Plain.of(count)));
    cells
}

/// Names the command that lists the lines which are left out, if there are any.
fn print_rest(more: usize, command: &str, out: &Output) -> io::Result<()> {
    match more {
        0 => Ok(()),
        _ => out.line(Tone::Dim.of(format_args!("and {more} more: see `mosaik {command}`"))),
    }
}

/// Returns true if the group is not known to be online, a member is not online, or the vote of an evicted one is not replaced yet.
fn lacks_member(group: &GroupOverview) -> bool {
    let is_amiss = |member: &MemberOverview| match member.status {
        _ if doctor::is_moving(group, member) => false,
        MemberStatus::Online | MemberStatus::Unknown => member.role == MemberRole::Evicted,
        MemberStatus::Unreachable => member.is_missing(),
        _ => true,
    };
    group.status != GroupStatus::Online || group.members.iter().any(is_amiss)
}
