//! Lists the timers and subscribers that are behind.

use mosaik::inspect::GroupOverview;

use super::Finding;

const CHECK: &str = "services";

pub fn check(groups: &[GroupOverview]) -> Vec<Finding> {
    let mut findings = Vec::new();
    for group in groups {
        let name = &group.title;
        for outbox in group.services.iter().flat_map(|services| &services.outboxes) {
            for (subscriber, lag) in outbox.lags.iter().filter(|(_, lag)| *lag > outbox.len) {
                let text = format!(
                    "{name} has trimmed {} items that the subscriber {subscriber:?} has not done",
                    lag - outbox.len
                );
                let advice = "start it, raise `keep`, or move or remove it with `mosaik cursors`";
                findings.push(Finding::warning(CHECK, text, advice));
            }
        }

        for cursor in group.services.iter().flat_map(|services| &services.blocking_cursors) {
            let text = format!("{name} refuses pushes, since {cursor}");
            let advice = "run its subscriber, or move or remove it with `mosaik cursors`";
            findings.push(Finding::problem(CHECK, text, advice));
        }

        for delay in group.services.iter().flat_map(|services| &services.delays).flatten() {
            let (kind, advice) = match delay.is_timer {
                true => ("timer", "the leader's log says if it panics, or leaves its deadline due"),
                false => {
                    ("subscriber", "start or restart it, or pass a bad item with `mosaik cursors`")
                }
            };
            let text =
                format!("the {kind} {:?} of {name} is {} s behind", delay.name, delay.seconds);
            findings.push(Finding::warning(CHECK, text, advice));
        }
    }
    findings
}
