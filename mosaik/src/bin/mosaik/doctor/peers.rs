//! Checks that peers are found, respond, and agree on the time.

use std::{collections::BTreeSet, time::Duration};

use mosaik::{
    PeerId,
    inspect::{InspectError, InspectRefusal, Survey},
    network::CloseReason,
};

use super::{Finding, settings};
use crate::{
    commands::pongs_of_all,
    observer::Observer,
    output::{list, time},
};

/// The clock offset from which tokens that were just issued are refused.
const TOKEN_LEEWAY: Duration = Duration::from_secs(5);

pub async fn check(observer: &Observer) -> Vec<Finding> {
    let (bootstrap, has_met) = tokio::join!(observer.ping_bootstrap(), observer.wait_for_peer());
    let mut findings: Vec<_> = bootstrap.into_iter().map(bootstrap_node).collect();
    let skew = *observer.network.discovery().clock_skew().borrow();

    if !has_met {
        let name = observer.network.name();
        let wait = observer.wait;
        let text = format!("no node of \"{name}\" was reached in {wait:?}");
        findings.push(match skew {
            Some(_) => Finding::problem("peers", text, "correct the clock first"),
            None => Finding::problem("peers", text, observer.why_alone().await),
        });
        findings.extend(skew.map(|skew| Finding::problem("clock", skew, SET_THE_CLOCK)));
        return findings;
    }

    let survey = observer.survey_patiently().await;
    findings.extend(responses(observer, &survey));
    findings.extend(tcp_fallbacks(observer, &survey));
    findings.extend(clocks(observer, responsive(observer, &survey)).await);

    // The record of such a peer is refused, so it is not in the catalog.
    let unlisted = skew.filter(|skew| survey.response(&skew.peer).is_none());
    if let Some(skew) = unlisted {
        findings.retain(|finding| finding.check != "clock" || finding.advice.is_some());
        findings.push(Finding::problem("clock", skew, SET_THE_CLOCK));
    }

    findings.extend(settings::check(observer, &survey).await);
    findings.extend(super::access::check(observer, &survey).await);
    findings
}

const SET_THE_CLOCK: &str = "set the wrong clock, and keep it right with NTP";

fn bootstrap_node((peer, outcome): (String, anyhow::Result<Duration>)) -> Finding {
    let error = match outcome {
        Ok(rtt) => {
            return Finding::ok("bootstrap", format_args!("{peer} responds in {}", time(rtt)));
        }
        Err(error) => error,
    };

    let advice = match error.downcast_ref() {
        Some(InspectError::Unsupported) => {
            return Finding::ok("bootstrap", format_args!("{peer} is reached"));
        }
        Some(InspectError::NotAdmitted(reason)) => admission_advice(*reason),
        _ => "check that the node runs with this id at this address, and that UDP gets through",
    };
    Finding::problem("bootstrap", format_args!("{peer}: {error:#}"), advice)
}

/// Returns the peers that have responded, even if only with a refusal.
fn responsive(observer: &Observer, survey: &Survey) -> Vec<PeerId> {
    use InspectError::{Refused, Unsupported};
    let has_responded = |peer: &PeerId| {
        matches!(survey.response(peer), Some(Ok(_) | Err(Refused(_) | Unsupported)))
    };
    observer.peers().into_iter().filter(has_responded).collect()
}

const fn admission_advice(reason: CloseReason) -> &'static str {
    match reason {
        CloseReason::DifferentNetwork => {
            "use the same --network and --network-secret-file as that node, and its --rotated-secrets"
        }
        _ => "show a ticket with --ticket or --shared-key-file",
    }
}

fn responses(observer: &Observer, survey: &Survey) -> Vec<Finding> {
    let mut first_silence = None;
    let failures = observer.peers().into_iter().filter_map(|peer| {
        let error = survey.response(&peer)?.err()?;
        // Dead peers fail in several ways, and share one finding.
        let error = if error.is_silence() { *first_silence.get_or_insert(error) } else { error };
        let advice = match error {
            InspectError::Unsupported | InspectError::Refused(InspectRefusal::Disabled) => {
                "its streams, functions and groups are not checked"
            }
            InspectError::NotAdmitted(reason) => admission_advice(*reason),
            _ => "if it runs, check that UDP gets through; a dead node leaves the catalog after 5 min",
        };
        Some((peer, (error.to_string(), advice)))
    });
    let failures =
        observer.titles_by_reason(failures).into_iter().map(|((error, advice), peers)| {
            Finding::warning("peers", format_args!("{peers}: {error}"), advice)
        });
    let mut findings: Vec<_> = failures.collect();

    let found = observer.peers().len();
    let responded = responsive(observer, survey).len();
    let text = format!("{found} found, {responded} responded");
    let summary = match responded {
        0 => Finding::problem("peers", text, "see the reasons below"),
        _ => Finding::ok("peers", text),
    };
    findings.insert(0, summary);

    let versions: BTreeSet<_> = survey.reports().map(|(_, report)| &report.version).collect();
    if versions.len() > 1 {
        let text = format!("the nodes run the versions {}", list(versions));
        findings.push(Finding::warning(
            "peers",
            text,
            "finish the upgrade: only neighbouring releases share groups",
        ));
    }
    findings
}

fn tcp_fallbacks(observer: &Observer, survey: &Survey) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (node, report) in survey.reports() {
        for (peer, cause) in &report.tcp_fallbacks {
            let (node, peer) = (observer.title(&node), observer.title(peer));
            let text = format!("{node} reaches {peer} by QUIC, since TCP has failed: {cause}");
            let advice = format!(
                "allow the port of {peer} for TCP as for UDP; if this stays for five minutes, restart one of the two"
            );
            findings.push(Finding::warning("tcp", text, advice));
        }
    }
    findings
}

async fn clocks(observer: &Observer, peers: Vec<PeerId>) -> Vec<Finding> {
    let mut findings = Vec::new();
    let mut largest = None;
    for (peer, pongs) in pongs_of_all(observer, peers, 3).await {
        let Some(pong) = pongs.ok().and_then(|pongs| pongs.first().copied()) else { continue };
        let offset = Duration::from_millis(pong.clock_offset_ms.unsigned_abs());
        largest = largest.max(Some(offset));

        let side = if pong.clock_offset_ms > 0 { "ahead of" } else { "behind" };
        let text = format!("{} is {} {side} this machine", observer.title(&peer), time(offset));
        if offset > observer.discovery.max_time_drift {
            let text = format!("{text}, so one refuses the other's record");
            findings.push(Finding::problem("clock", text, SET_THE_CLOCK));
        } else if offset > TOKEN_LEEWAY + pong.rtt / 2 {
            let text = format!("{text}, so new tokens may be refused");
            findings.push(Finding::warning("clock", text, SET_THE_CLOCK));
        }
    }

    if let Some(largest) = largest
        && findings.is_empty()
    {
        let text = format!("all peers are within {} ms of this machine", largest.as_millis() + 1);
        findings.push(Finding::ok("clock", text));
    }
    findings
}
