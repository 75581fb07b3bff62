//! Lists the peers that the end of a rotation or of a dry run would shut out.

use std::collections::{BTreeMap, BTreeSet};

use mosaik::{
    PeerId,
    inspect::{AccessRecord, Survey},
};

use super::Finding;
use crate::observer::Observer;

pub async fn check(observer: &Observer, survey: &Survey) -> Vec<Finding> {
    // This node has just met every other, and so knows who lacks the network's new secret.
    let own = observer.inspector().status(observer.network.local().id()).await;
    let own = own.iter().flat_map(|it| &it.rotations).filter(|it| it.group.is_none());
    let reported =
        survey.reports().flat_map(|(peer, it)| it.rotations.iter().map(move |it| (Some(peer), it)));
    let mut found = BTreeMap::<(String, &str), BTreeSet<PeerId>>::new();
    let mut add = |text, advice, peer| _ = found.entry((text, advice)).or_default().insert(peer);
    for (peer, rotation) in reported.chain(own.map(|it| (None, it))) {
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
        for record in rotation.outdated.iter().filter(|it| is_current(it, survey)) {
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
    for record in
        survey.reports().flat_map(|(_, it)| &it.dry_runs).filter(|it| is_current(it, survey))
    {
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

/// Returns false for a record of a peer's earlier run, or of one that has been gone for a day.
fn is_current(record: &AccessRecord, survey: &Survey) -> bool {
    match survey.response(&record.peer) {
        Some(Ok(report)) => record.age <= report.uptime + std::time::Duration::from_millis(500),
        Some(Err(_)) => true,
        None => record.age.as_secs() < 86_400,
    }
}
