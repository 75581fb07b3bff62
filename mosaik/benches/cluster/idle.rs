//! The cost of idle groups, measured in a fresh process.

use std::{future::Future, pin::Pin, time::Duration};

use mosaik::groups::{ConsensusConfig, GroupKey, Quorum};

use super::{Counter, nodes, online};
use crate::figures::{
    Figures, Goal, Unit,
    process::{of_child, watch},
};

const CHILD: &str = "--idle-groups";

/// Returns the workload if this is the measured child process: a number of nodes that all join a
/// number of groups. It reports resident bytes and the share of one core.
pub fn child() -> Option<Pin<Box<dyn Future<Output = String>>>> {
    let mut args = std::env::args().skip(1);
    (args.next()? == CHILD).then_some(())?;
    let mut number = || args.next()?.parse::<usize>().ok();
    let (members, groups, seconds) = (number()?, number()?, number()?);
    Some(Box::pin(run(members, groups, Duration::from_secs(seconds as u64))))
}

async fn run(members: usize, count: usize, watched: Duration) -> String {
    let nodes = nodes(members).await;
    let mut groups = Vec::new();
    for number in 0..count {
        for node in &nodes {
            let builder = node.groups().with_key(GroupKey::from_secret(&*format!("idle {number}")));
            let builder = builder.with_state_machine(Counter::default());
            let builder = builder.with_consensus_config(ConsensusConfig::default());
            groups.push(builder.with_quorum(Quorum::Strict(members)).join());
        }
    }
    online(&groups).await;
    // Until the founding and what follows it is over.
    watch(Duration::from_secs(3), watched).await
}

/// Resident bytes of a process with such groups, and its share of one processor.
async fn measure(members: usize, groups: usize, seconds: u64) -> [f64; 2] {
    of_child(&[CHILD, &members.to_string(), &groups.to_string(), &seconds.to_string()])
}

/// All of it; the twins are nodes without groups.
pub async fn all(figures: &mut Figures) {
    let seconds = if figures.is_quick() { 2 } else { 5 };
    let run = |members, groups| move |_| measure(members, groups, seconds);
    let cases = [
        ("idle/100-over-3-memory", Unit::Bytes, Goal::Itself(60e6)),
        ("idle/100-over-3-cpu", Unit::Share, Goal::Itself(0.02)),
    ];
    figures.compare_all(cases, run(3, 100), run(3, 0)).await;
    let cases = [
        ("idle/1000-over-3-memory", Unit::Bytes, Goal::Itself(400e6)),
        ("idle/1000-over-3-cpu", Unit::Share, Goal::Itself(0.04)),
    ];
    figures.compare_all(cases, run(3, 1000), run(3, 0)).await;
    let cases = [
        ("idle/1000-single-memory", Unit::Bytes, Goal::Itself(50e6)),
        ("idle/1000-single-cpu", Unit::Share, Goal::Itself(0.05)),
    ];
    figures.compare_all(cases, run(1, 1000), run(1, 0)).await;
}
