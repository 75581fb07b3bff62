//! Lists the sharded services that are not founded, are founded twice, move, or hold mail back.

use std::collections::BTreeMap;

use mosaik::{PeerId, UniqueId, inspect::Survey, shards::HostReport};

use super::Finding;
use crate::{observer::Observer, output::list};

const CHECK: &str = "shards";

pub fn check(observer: &Observer, survey: &Survey) -> Vec<Finding> {
    let mut services = BTreeMap::<UniqueId, Vec<(PeerId, &HostReport)>>::new();
    for (peer, report) in survey.reports() {
        report
            .hosts
            .iter()
            .for_each(|host| services.entry(host.id).or_default().push((peer, host)));
    }
    services.values().flat_map(|hosts| check_service(observer, hosts)).collect()
}

fn check_service(observer: &Observer, hosts: &[(PeerId, &HostReport)]) -> Vec<Finding> {
    let name = &hosts[0].1.name;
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

    for (_, host) in hosts {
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
