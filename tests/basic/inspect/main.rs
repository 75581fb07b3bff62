//! Introspection, on the simulated network, and the console's HTTP.

#![allow(clippy::unwrap_used, reason = "helpers of tests fail as tests do")]

mod access;
mod collections;
mod console;
mod flows;
mod health;
mod operations;
mod reports;
mod results;
mod till;
mod upgrades;
mod values;

use mosaik::{
    Network,
    inspect::{DynamicValue, GroupOverview, InspectError, InspectRefusal, Overview, Survey},
};
use mosaik_tests::secs;

#[mosaik::stream("inspect.readings")]
#[derive(Clone, Debug)]
struct Reading {
    sensor: String,
    celsius: f64,
}

fn reading(celsius: f64) -> Reading {
    Reading { sensor: "roof".into(), celsius }
}

#[mosaik::group_state("inspect.total", quorum = 3)]
#[derive(Clone, Default)]
struct Total(u64);

#[mosaik::group_state]
impl Total {
    pub fn add(&mut self, amount: u64) {
        self.0 += amount;
    }
}

fn json(text: &str) -> DynamicValue {
    serde_json::from_str(text).unwrap()
}

/// Asks all nodes from the first one.
async fn overview(nodes: &[Network], survey: &mut Survey) -> Overview {
    let all = nodes.iter().map(|node| node.local().id()).collect();
    survey.refresh(nodes[0].inspector(), all, secs(5)).await;
    nodes[0].inspector().overview(survey)
}

async fn only_group(nodes: &[Network]) -> GroupOverview {
    let [group] = overview(nodes, &mut Survey::default()).await.groups.try_into().unwrap();
    group
}

fn refused<T>(outcome: Result<T, InspectError>) -> InspectRefusal {
    match outcome {
        Err(InspectError::Refused(refusal)) => refusal,
        other => panic!("not refused: {:?}", other.err()),
    }
}
