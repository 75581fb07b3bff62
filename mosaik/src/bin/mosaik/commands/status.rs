//! `status`.

use std::process::ExitCode;

use anyhow::ensure;
use mosaik::inspect::{GroupOverview, GroupStatus, MemberOverview, MemberRole, MemberStatus};
use serde_json::json;

use super::groups;
use crate::{
    doctor::{self, Severity},
    observer::{Observer, is_command},
    output::{Output, Tone},
    select,
};

/// The exit code if all groups serve, but one lacks a member, or a node is not ready.
const DEGRADED: u8 = 3;
/// The most groups and findings on the screen.
const MAX_GROUPS: usize = 10;
const MAX_FINDINGS: usize = 5;

pub async fn run(observer: &Observer, out: &Output) -> anyhow::Result<ExitCode> {
    let survey = observer.survey().await;
    let mut overview = observer.overview_with_notes(&survey, out);
    overview.peers.retain(|peer| !is_command(peer, &survey));
    let responding = overview.peers.iter().filter(|it| it.has_reported).count();
    ensure!(responding > 0, "no node has reported");
    let unready = overview.peers.iter().filter(|it| !it.unready.is_empty()).count();
    let mut findings = doctor::health(observer, &survey);
    findings.sort_by_key(|it| std::cmp::Reverse(it.status));
    let has_problem = findings.iter().any(|it| it.status == Severity::Problem);
    let (verdict, tone, code) = if has_problem {
        ("broken", Tone::Bad, ExitCode::FAILURE)
    } else if unready > 0 || overview.groups.iter().any(lacks_member) {
        ("degraded", Tone::Warning, DEGRADED.into())
    } else {
        ("healthy", Tone::Good, ExitCode::SUCCESS)
    };
    let mut all: Vec<_> = overview.groups.iter().collect();
    all.sort_by_key(|it| {
        (it.status == GroupStatus::Online, !lacks_member(it), it.tolerated_failures)
    });
    let online = all.iter().filter(|it| it.status == GroupStatus::Online).count();
    let value =
        json!({ "status": verdict, "peers": overview.peers, "groups": all, "findings": findings });
    out.either(&value, || {
        let nodes = overview.peers.len();
        let count = all.len();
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
        let rows = all.iter().take(MAX_GROUPS).map(|group| {
            let is_up = |it: &&MemberOverview| it.role.votes() && it.status == MemberStatus::Online;
            vec![
                Tone::Bold.of(select::name(&group.id, &group.name)),
                groups::status(group),
                group.leader.map_or("-".into(), |it| observer.title(&it)).into(),
                format!("{} of {}", group.members.iter().filter(is_up).count(), group.votes).into(),
                groups::tolerance(group),
            ]
        });
        if count > 0 {
            out.table(&["group", "state", "leader", "voters online", "tolerates"], rows.collect())?;
        }
        let rest = |more: usize, command| match more {
            0 => Ok(()),
            _ => out.line(Tone::Dim.of(format_args!("and {more} more: see `mosaik {command}`"))),
        };
        rest(count.saturating_sub(MAX_GROUPS), "groups")?;
        findings.iter().take(MAX_FINDINGS).try_for_each(|it| doctor::print(it, out))?;
        rest(findings.len().saturating_sub(MAX_FINDINGS), "doctor")
    })?;
    Ok(code)
}

/// Returns true if the group is not known to be online, a member is not online, or the vote of an evicted one is not replaced yet.
fn lacks_member(group: &GroupOverview) -> bool {
    let is_missing = |status| !matches!(status, MemberStatus::Online | MemberStatus::Unknown);
    group.status != GroupStatus::Online
        || group.members.iter().any(|it| is_missing(it.status) || it.role == MemberRole::Evicted)
}
