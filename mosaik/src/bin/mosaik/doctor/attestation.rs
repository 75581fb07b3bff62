//! Names the nodes that attestation refuses, faults of policy documents, and collateral that is about to expire.

use std::collections::{BTreeMap, BTreeSet};

use mosaik::{
    PeerId,
    inspect::{AccessRecord, Survey},
};

use super::Finding;
use crate::observer::{Observer, is_command};

const CHECK: &str = "attested";

pub fn check(observer: &Observer, survey: &Survey) -> Vec<Finding> {
    let overview = observer.overview(survey);
    let commands = overview.peers.iter().filter(|peer| is_command(peer, survey));
    let commands = BTreeSet::from_iter(commands.map(|peer| peer.id));

    // A record outlasts the run of the node that it is about.
    let is_current = |record: &&AccessRecord| match survey.response(&record.peer) {
        Some(Ok(report)) => record.age < report.uptime && !commands.contains(&record.peer),
        Some(Err(error)) => !error.is_silence(),
        None => false,
    };
    let records = survey.reports().flat_map(|(_, report)| &report.attestation.refusals);
    let refusals = BTreeSet::from_iter(
        records.filter(is_current).map(|record| (record.peer, (&record.validator, &record.reason))),
    );
    let refusals =
        observer.titles_by_reason(refusals).into_iter().map(|((validator, reason), peers)| {
            Finding::warning(
                CHECK,
                format_args!("{peers}: refused by {validator}: {reason}"),
                advice(reason),
            )
        });

    let expiries = survey.reports().filter_map(|(peer, report)| {
        Some((peer, report.attestation.expiring_collateral(mosaik::jiff::Timestamp::now())?))
    });
    let expiries = observer.titles_by_reason(expiries).into_iter().map(|(date, peers)| {
        let text =
            format!("{peers}: collateral expires at {date}, and attestation fails from then on");
        Finding::warning(CHECK, text, NEWER_COLLATERAL)
    });
    let documents = check_documents(observer, survey).into_iter();
    documents.chain(refusals).chain(expiries).collect()
}

/// Finds nodes whose data is ahead of their documents, and different documents of one epoch.
fn check_documents(observer: &Observer, survey: &Survey) -> Vec<Finding> {
    let mut nodes = BTreeMap::<_, BTreeMap<_, Vec<PeerId>>>::new();
    for (peer, report) in survey.reports() {
        for (name, own) in &report.attestation.policies {
            nodes.entry((name, own.epoch)).or_default().entry(own.document).or_default().push(peer);
        }
    }

    let mut findings = Vec::new();
    for ((name, epoch), mut by_document) in nodes {
        if let Some(waiting) = by_document.remove(&None).filter(|_| epoch > 0) {
            let waiting = observer.titles(&waiting);
            let text = format!(
                "{waiting}: the data needs a document of {name} with epoch {epoch} or later"
            );
            findings.push(Finding::problem(CHECK, text, "publish one: `mosaik policy publish`"));
        }
        if by_document.len() > 1 {
            let sides = Vec::from_iter(by_document.values().map(|peers| observer.titles(peers)));
            let text = format!(
                "{name} has different documents of epoch {epoch}: {}",
                sides.join(" against ")
            );
            findings.push(Finding::problem(
                CHECK,
                text,
                "publish the right rules with a higher epoch",
            ));
        }
    }
    findings
}

const NEWER_COLLATERAL: &str = "add newer endorsements, or check why `refresh` fails";

fn advice(reason: &str) -> &'static str {
    match reason {
        "measurement" => "allow its image in the policy, or stop the node",
        "missing" => {
            "it shows no attested ticket; run it on a confidential machine, with `install_own_ticket`"
        }
        "no_policy" | "older_policy" => {
            "give all nodes the latest document: `mosaik policy publish`"
        }
        "collateral_expired" | "no_collateral" | "no_revocation_list" => NEWER_COLLATERAL,
        "tcb_status" | "tcb" | "advisory" => {
            "update its machine's firmware, or tolerate that in the policy"
        }
        "coverage_unstated" => {
            "the validator `Snp` needs `measurement_covers_image`, or `allow_unmeasured_image`"
        }
        "tcb_unstated" => "the validator `Snp` or its policy needs `min_tcb`, or `allow_any_tcb`",
        "revocations_unstated" => {
            "the validator `Snp` needs `require_revocation_lists`, or `allow_missing_revocation_lists`"
        }
        "revoked" => "its processor is revoked; move the node to another machine",
        _ => "the guide's page on attested peers explains each reason",
    }
}
