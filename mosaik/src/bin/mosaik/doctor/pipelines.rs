//! Lists the pipelines that cannot move their items.

use mosaik::inspect::PipelineOverview;

use super::Finding;
use crate::observer::Observer;

pub const CHECK: &str = "pipelines";

pub fn check(observer: &Observer, pipelines: &[PipelineOverview]) -> Vec<Finding> {
    let mut findings = Vec::new();
    for PipelineOverview { source, report, .. } in pipelines {
        let name = format!("{} on {}", report.name, observer.title(source));
        if let Some(reason) = &report.unusable {
            findings.push(Finding::problem(
                CHECK,
                format_args!("{name} cannot use its group"),
                reason,
            ));
        }

        for stage in report.stages.iter().filter(|stage| stage.handlers == 0) {
            let text = format!("{name} has no handler for its stage {}", stage.name);
            let advice = "start a node that serves it, with the same tickets and zone; items wait until then";
            findings.push(Finding::warning(CHECK, text, advice));
        }

        if let Some(kind) = &report.recent_failure {
            let text = format!(
                "{name} has failed {} items, the latest within a minute ({kind})",
                report.failed
            );
            findings.push(Finding::warning(CHECK, text, "the source's log has the cause"));
        }

        if report.is_stalled
            && let Some(waits_for) = &report.waits_for
        {
            let text = format!(
                "{name} holds {} items; the oldest has waited {} s, now for {waits_for}",
                report.window,
                report.oldest_ms / 1000
            );
            let advice = "fix that step, and keep the source running: only it has these items";
            findings.push(Finding::warning(CHECK, text, advice));
        }
    }
    findings
}
