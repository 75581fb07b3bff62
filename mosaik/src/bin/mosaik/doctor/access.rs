//! Lists the peers that the end of a rotation or of a dry run would shut out.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use mosaik::{
    PeerId,
    futures::{StreamExt, stream},
    inspect::{AccessRecord, NodeReport, Survey},
};
use tokio::time::{Instant, timeout};

use super::Finding;
use crate::observer::Observer;

/// The age beyond which the record of a peer that is gone is left out.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(86_400);

/// A report, with the times since the start of the check between which it was made.
struct TimedReport {
    report: NodeReport,
    requested: Duration,
    received: Duration,
}

pub async fn check(observer: &Observer, survey: &Survey) -> Vec<Finding> {
    let local = observer.network.local().id();
    let reports = timed_reports(observer, survey).await;
    let is_current =
        |record: &AccessRecord, of: &TimedReport| is_current(record, of, &reports, survey);
    let rotations = reports.iter().flat_map(|(peer, timed)| {
        let peer = (*peer != local).then_some(*peer);
        timed.report.rotations.iter().map(move |rotation| (peer, timed, rotation))
    });

    // Two nodes with different keys refuse each other. The one that more nodes complain of is named.
    let mut complaints = BTreeSet::new();
    for (peer, timed, rotation) in rotations.clone() {
        let records = rotation.outdated.iter().filter(|record| is_current(record, timed));
        complaints.extend(records.map(|record| (&rotation.group, record.peer, peer)));
    }
    let count_complaints = |group, peer| {
        let later = complaints.range((group, peer, None)..);
        later.take_while(|complaint| (complaint.0, complaint.1) == (group, peer)).count()
    };

    let mut found = BTreeMap::<(String, &str), BTreeSet<PeerId>>::new();
    let mut add = |text, advice, peer| _ = found.entry((text, advice)).or_default().insert(peer);

    // This node has just met every other, and so knows who lacks the network's new secret.
    for (peer, timed, rotation) in rotations {
        let name = rotation.group.as_deref().unwrap_or("the network");
        match peer {
            Some(peer) if !rotation.is_used => add(
                format!("has rotated keys for {name}, and no such group"),
                "check the name in --rotated-keys",
                peer,
            ),
            Some(peer) if rotation.admits_previous => add(
                format!("still admits the previous key of {name}"),
                "once no node uses it, roll out the new key alone",
                peer,
            ),
            _ => {}
        }

        for record in rotation.outdated.iter().filter(|record| is_current(record, timed)) {
            let group = &rotation.group;
            if let Some(peer) = peer
                && complaints.contains(&(group, peer, Some(record.peer)))
                && count_complaints(group, peer) > count_complaints(group, record.peer)
            {
                continue;
            }
            add(
                format!("{} of {name}", record.reason),
                match survey.response(&record.peer) {
                    Some(_) => "give it the new key, if it is yours",
                    None => {
                        "it is not in the network now; if it was a run of `mosaik`, give your scripts the new key"
                    }
                },
                record.peer,
            );
        }
    }

    let dry_runs = reports
        .values()
        .flat_map(|timed| timed.report.dry_runs.iter().filter(|record| is_current(record, timed)));
    for record in dry_runs {
        let text =
            format!("would be refused by the validator {}: {}", record.validator, record.reason);
        let advice = match survey.response(&record.peer) {
            Some(_) => "give it a ticket before the dry run ends",
            None => {
                "it is not in the network now; if it was a run of `mosaik`, give your scripts a ticket"
            }
        };
        add(text, advice, record.peer);
    }

    let findings = found.into_iter().map(|((text, advice), peers)| {
        Finding::warning("access", format_args!("{}: {text}", observer.titles(&peers)), advice)
    });
    findings.collect()
}

/// Returns true if a record in the report `of` is about the present run of its peer, or about a peer
/// that has not reported and is not forgotten yet.
fn is_current(
    record: &AccessRecord,
    of: &TimedReport,
    reports: &BTreeMap<PeerId, TimedReport>,
    survey: &Survey,
) -> bool {
    match reports.get(&record.peer) {
        // The latest time of the record, and the earliest start of the peer's present run.
        Some(peer) => {
            of.received.saturating_add(peer.report.uptime)
                >= peer.requested.saturating_add(record.age)
        }
        None => survey.response(&record.peer).is_some() || record.age < FORGOTTEN_AFTER,
    }
}

/// Returns all reports, and requests anew those of nodes that have a record or are named in one. The times of a
/// survey are too vague to tell a record from one of a run that ended a moment earlier.
async fn timed_reports(observer: &Observer, survey: &Survey) -> BTreeMap<PeerId, TimedReport> {
    let local = observer.network.local().id();
    let own = observer.inspector().status(local).await;
    let known =
        BTreeMap::from_iter(survey.reports().chain(own.iter().map(|report| (local, report))));

    let mut involved = BTreeSet::new();
    for (peer, report) in &known {
        let records =
            report.rotations.iter().flat_map(|rotation| &rotation.outdated).chain(&report.dry_runs);
        involved.extend(records.flat_map(|record| [*peer, record.peer]));
    }

    let started = Instant::now();
    stream::iter(known)
        .map(async |(peer, known): (PeerId, &NodeReport)| {
            let requested = started.elapsed();
            if involved.contains(&peer)
                && let Ok(Ok(report)) =
                    timeout(observer.timeout, observer.inspector().status(peer)).await
            {
                return (peer, TimedReport { report, requested, received: started.elapsed() });
            }

            let report = known.clone();
            (peer, TimedReport { report, requested: Duration::ZERO, received: Duration::ZERO })
        })
        .buffer_unordered(4)
        .collect()
        .await
}
