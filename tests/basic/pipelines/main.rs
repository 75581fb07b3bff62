//! Pipelines, on the simulated network.

#![allow(clippy::unwrap_used, reason = "helpers of tests fail as tests do")]

mod bad_items;
mod flow;
mod outages;
mod stopping;
mod strain;
mod versions;

use std::{
    ops::Range,
    sync::{Arc, Mutex},
    time::Duration,
};

use futures::future::join_all;
use mosaik::{
    Network,
    functions::{ErrorText, Handler},
    groups::{Connect, GroupKey},
    pipelines::{Pipeline, Receipt},
};
use tokio::time::sleep;

const KEYS: u64 = 4;
/// The command panics at this number.
const PANICS: u64 = 1 << 40;

#[mosaik::group_state("tests.chain", quorum = 3)]
#[derive(Clone, Default)]
struct Chain(Vec<u64>);

#[mosaik::group_state]
impl Chain {
    pub fn submit(&mut self, number: u64) -> usize {
        assert_ne!(number, PANICS);
        self.0.push(number);
        self.0.len() - 1
    }

    pub fn all(&self) -> Vec<u64> {
        self.0.clone()
    }
}

type Verdict = Result<u64, String>;
type Outcome = Result<usize, String>;

// The timeout is shorter than the time in which a killed node is noticed.
#[mosaik::function("tests.check", errors = "text", timeout = "3s")]
async fn check(number: u64) -> anyhow::Result<Verdict> {
    // Later items often overtake earlier ones.
    sleep(Duration::from_millis(number * 7 % 40)).await;
    Ok(Ok(number))
}

#[mosaik::pipeline("tests.admit", key = number % KEYS, through(check), into = Chain::submit)]
async fn admit(number: u64) -> Outcome;

fn key() -> GroupKey {
    GroupKey::from_secret("chain")
}

/// Founds the group on the first three nodes, and opens the pipeline on the fourth, with a client.
async fn start(nodes: &[Network]) -> (Vec<ChainHandle>, Pipeline<u64, Outcome>) {
    let members = Vec::from_iter(nodes[..3].iter().map(|node| Chain::join(node, key())));
    join_all(members.iter().map(|member| member.when().online())).await;
    (members, admit::open(&nodes[3], &Chain::client(&nodes[3], key())))
}

async fn submit<Out: Send + 'static>(
    pipeline: &Pipeline<u64, Out>,
    numbers: Range<u64>,
) -> Vec<Receipt<u64, Out>> {
    let mut receipts = Vec::new();
    for number in numbers {
        receipts.push(pipeline.submit(number).await.unwrap());
    }
    receipts
}

/// Checks that the state has exactly the numbers from 0 on, each where its receipt says, and by key in order.
async fn assert_applied(member: &ChainHandle, receipts: Vec<Receipt<u64, Outcome>>) {
    let outcomes = join_all(receipts).await;
    member.when().online().await;
    let state = member.all().await.unwrap();

    let named = outcomes.into_iter().map(|outcome| state[outcome.unwrap().unwrap()]);
    assert_eq!(Vec::from_iter(named), Vec::from_iter(0..state.len() as u64));
    for key in 0..KEYS {
        assert!(state.iter().filter(|number| *number % KEYS == key).is_sorted(), "{state:?}");
    }
}

/// A list that handlers add to.
type Shared<T> = Arc<Mutex<Vec<T>>>;

/// Serves `check`, and records each number that it gets.
fn serve_recorded(node: &Network, seen: &Shared<u64>) -> Handler<u64, Verdict, ErrorText> {
    let seen = seen.clone();
    let handler = check::serve_with(node, move |number, _| {
        seen.lock().unwrap().push(number);
        async move { Ok(check(number).await?) }
    });
    handler.unwrap()
}
