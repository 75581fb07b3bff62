//! Lists the states that are near their limit or slow to clone, and the nodes that are short of memory.

use mosaik::inspect::{GroupOverview, MemoryReport, Survey};

use super::Finding;
use crate::{observer::Observer, output::size};

const CHECK: &str = "size";

pub fn check(groups: &[GroupOverview]) -> Vec<Finding> {
    let mut findings = Vec::new();
    for group in groups {
        let Some(state) = group.state else { continue };
        let name = &group.title;

        if state.is_near_limit() {
            let text =
                format!("the state of {name} takes {} of {}", size(state.bytes), size(state.limit));
            let advice = match group.is_collection {
                true => {
                    "it refuses writes beyond that; remove entries, lower a topic's `keep`, or raise `state_limit`"
                }
                false => "remove data, or raise `state_limit`",
            };
            findings.push(Finding::warning(CHECK, text, advice));
        }

        if let percent @ 80.. = state.once_percent {
            let text = format!("the keys of `once` in {name} take {percent} % of one node's share");
            findings.push(Finding::warning(CHECK, text, once_advice(state.once_caller)));
        }

        if let Some(ms) = state.slow_clone_ms {
            let text = format!("each clone of the state of {name} delays its commands by {ms} ms");
            findings.push(Finding::warning(
                CHECK,
                text,
                "keep large collections in those of `mosaik::imbl`",
            ));
        }
    }
    findings
}

pub fn check_memory(observer: &Observer, survey: &Survey) -> Vec<Finding> {
    let advice = "the kernel kills it at the limit; remove data, or give it more memory";
    let findings = survey.reports().filter_map(|(peer, report)| {
        let memory = report.memory.filter(MemoryReport::is_near_limit)?;
        let [bytes, limit, states] = [memory.bytes, memory.limit, report.state_bytes()].map(size);
        let node = observer.title(&peer);
        let text = format!("{node} takes {bytes} of {limit} of memory, with states of {states}");
        Some(Finding::warning(CHECK, text, advice))
    });
    findings.collect()
}

/// Returns the remedy for too many keys of `once`, given the node that holds the most.
fn once_advice(caller: Option<[u8; 5]>) -> String {
    match caller {
        Some([0, 0, 0, 0, 0]) => {
            "those kept for over a day are refused first; raise `once_limit`".into()
        }
        Some(id) => {
            let node = id.map(|byte| format!("{byte:02x}")).concat();
            format!(
                "node {node} holds the most, and is refused first; lower its `keep_for`, or raise `once_limit`"
            )
        }
        None => "upgrade mosaik on all members and readers, so that `once_limit` applies".into(),
    }
}
