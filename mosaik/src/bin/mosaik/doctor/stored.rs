//! Lists the stored groups that nothing opens.

use mosaik::{inspect::Survey, primitives::ShortFmtExt};

use super::Finding;
use crate::observer::Observer;

pub fn check(observer: &Observer, survey: &Survey) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (peer, report) in survey.reports() {
        for (group, title) in &report.unopened {
            let (node, id) = (observer.title(&peer), group.short());
            let title = title.as_deref().unwrap_or("a group");
            let text = format!("{node} stores {title} ({id}), and has not opened it on disk");
            let advice = format!(
                "open it with its name and key, or stop the node and run `mosaik storage forget DIR {id}`"
            );
            findings.push(Finding::warning("storage", text, advice));
        }
    }
    findings
}
