//! Lists the wrong clocks that the leaders of groups report.

use std::collections::BTreeMap;

use mosaik::{inspect::Survey, primitives::ShortFmtExt};

use super::Finding;
use crate::observer::Observer;

const CHECK: &str = "time";

pub fn check(observer: &Observer, survey: &Survey) -> Vec<Finding> {
    let mut findings = Vec::new();
    let mut skewed = BTreeMap::new();
    for member in survey.reports().flat_map(|(_, report)| &report.members) {
        let Some(time) = &member.time else { continue };
        skewed.extend(time.skewed.clone());
        if let Some(seconds) = time.ahead {
            let name = member.declaration.name();
            findings.push(Finding::warning(
                CHECK,
                format_args!("the time of {name} is {seconds} s ahead of its members' clocks"),
                format!("correct the clocks if they are behind; otherwise run `mosaik groups reset-time {}`", member.declaration.id.short()),
            ));
        }
    }

    for (peer, seconds) in skewed {
        let side = if seconds > 0 { "ahead of" } else { "behind" };
        let peer = observer.title(&peer);
        let seconds = seconds.unsigned_abs();
        let text = format!("the clock of {peer} is {seconds} s {side} the other members");
        findings.push(Finding::warning(CHECK, text, "correct the clock that is wrong"));
    }
    findings
}
