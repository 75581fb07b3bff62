//! Names the members that lack the storage key of their group's other members.

use std::collections::BTreeMap;

use mosaik::{
    PeerId,
    groups::Storage,
    inspect::{GroupOverview, Survey},
};

use super::Finding;
use crate::observer::Observer;

const CHECK: &str = "encryption";

/// The members that store one group on disk.
#[derive(Default)]
struct MemberKeys {
    by_fingerprint: BTreeMap<[u8; 12], Vec<PeerId>>,
    keyless: Vec<PeerId>,
}

impl MemberKeys {
    fn of(group: &GroupOverview, survey: &Survey) -> Self {
        let mut keys = Self::default();
        for (peer, report) in survey.reports() {
            let own = report.members.iter().find(|member| member.declaration.id == group.id);
            if own.is_none_or(|member| member.operation.storage != Storage::Disk) {
                continue;
            }

            if let Some(fingerprint) = report.attestation.storage_key {
                keys.by_fingerprint.entry(fingerprint).or_default().push(peer);
            } else if report.lacks_storage_key {
                keys.keyless.push(peer);
            }
        }
        keys
    }
}

/// Neither is a problem, since a group passes through both while it adopts or changes a key.
pub fn check(observer: &Observer, survey: &Survey, groups: &[GroupOverview]) -> Vec<Finding> {
    // A node has one key for all its groups, so those with the same members share a finding.
    let mut plain = BTreeMap::<Vec<PeerId>, Vec<&str>>::new();
    let mut mixed = BTreeMap::<Vec<Vec<PeerId>>, Vec<&str>>::new();
    for group in groups {
        let MemberKeys { by_fingerprint, keyless } = MemberKeys::of(group, survey);
        if !keyless.is_empty() && !by_fingerprint.is_empty() {
            plain.entry(keyless).or_default().push(&group.title);
        }
        if by_fingerprint.len() > 1 {
            mixed.entry(by_fingerprint.into_values().collect()).or_default().push(&group.title);
        }
    }

    let mut findings = Vec::new();
    for (keyless, groups) in plain {
        let text = format!(
            "{}: no storage key, so disk and backups hold in plain text what other members encrypt: {}",
            observer.titles(&keyless),
            summary(&groups)
        );
        let advice = "remove each such member, erase its directory, and start it with \
                      --storage-key-file and --join-only";
        findings.push(Finding::warning(CHECK, text, advice));
    }

    for (sides, groups) in mixed {
        let sides = Vec::from_iter(sides.iter().map(|peers| observer.titles(peers)));
        let text =
            format!("{} has several storage keys: {}", summary(&groups), sides.join(" against "));
        let advice = "replace the members that have the old one, and keep it until then";
        findings.push(Finding { advice: Some(advice.into()), ..Finding::note(CHECK, text) });
    }
    findings
}

/// Names the first of at least one group, and counts the others.
fn summary(groups: &[&str]) -> String {
    match groups.len() - 1 {
        0 => groups[0].to_owned(),
        more => format!("{} (and {more} more)", groups[0]),
    }
}
