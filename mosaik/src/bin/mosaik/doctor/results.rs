//! Finds members whose results differ from their group's.

use std::collections::BTreeMap;

use mosaik::{
    PeerId,
    groups::ResultsReport,
    inspect::{GroupOverview, MemberRole},
};

use super::{Finding, Severity};
use crate::observer::Observer;

const CHECK: &str = "results";

/// Returns a problem only for a fault that a member reports: a rollout waits for `status` to succeed.
pub fn check(observer: &Observer, group: &GroupOverview) -> Vec<Finding> {
    let name = &group.title;
    let mut findings = Vec::new();

    for (problem, peers) in members_by(group, |report| report.problem.as_ref()) {
        // The member's text includes the remedy.
        let text = format!("{name} on {} {problem}", observer.titles(&peers));
        findings.push(Finding { status: Severity::Problem, ..Finding::ok(CHECK, text) });
    }

    for ((first, last), peers) in members_by(group, |report| report.recomputed) {
        let peers = observer.titles(&peers);
        let text = format!("{name} on {peers}: commands {first} to {last} were computed anew");
        let advice = "their results may not be the acknowledged ones; check what depends on them";
        findings.push(Finding::warning(CHECK, text, advice));
    }

    let differing = members_by(group, |report| match report.differs_at {
        Some(index) if report.problem.is_none() => {
            Some((index, report.is_other_build.then_some(&report.build)))
        }
        _ => None,
    });
    for ((index, other_build), peers) in differing {
        let text = format!("{name} differs on {} after command {index}", observer.titles(&peers));
        findings.push(match other_build {
            Some(build) => Finding::warning(
                CHECK,
                format_args!("{text}, with another build ({build}); the leader's results count"),
                "expected during a rollout: finish it or roll back. Programs that share a group \
                for good name one --build-id",
            ),
            None => Finding::warning(CHECK, text, "wait until it has loaded the leader's state"),
        });
    }

    findings.extend(readers_of_other_builds(observer, group, name));
    findings
}

/// Names the readers that compute their state with another build, and have not differed so far.
fn readers_of_other_builds(observer: &Observer, group: &GroupOverview, name: &str) -> Vec<Finding> {
    let is_reader = |peer: &PeerId| {
        group
            .members
            .iter()
            .any(|member| member.peer == *peer && member.role == MemberRole::Observer)
    };
    let builds = members_by(group, |report| {
        (report.is_other_build && report.differs_at.is_none()).then_some(&report.build)
    });

    let mut findings = Vec::new();
    for (build, mut readers) in builds {
        readers.retain(is_reader);
        if !readers.is_empty() {
            let text = format!(
                "{name} is read on {} with another build ({build})",
                observer.titles(&readers)
            );
            let advice = "expected during a rollout; otherwise run the members' binary there, or share their --build-id";
            findings.push(Finding::warning(CHECK, text, advice));
        }
    }
    findings
}

/// Groups the members by a value of their reports, and leaves out those without it.
fn members_by<'a, K: Ord>(
    group: &'a GroupOverview,
    value: impl Fn(&'a ResultsReport) -> Option<K>,
) -> BTreeMap<K, Vec<PeerId>> {
    let mut members = BTreeMap::<K, Vec<PeerId>>::new();
    for (peer, results) in &group.results {
        if let Some(value) = value(results) {
            members.entry(value).or_default().push(*peer);
        }
    }
    members
}
