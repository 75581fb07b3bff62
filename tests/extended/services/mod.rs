//! Clients, keys, timers, outboxes, topics, locks and readers.

mod bookmarks;
mod clients;
mod clocks;
mod collections;
mod detours;
mod events;
mod http;
mod keys;
mod lagging;
mod large;
mod locks;
mod once;
mod outbox;
mod presence;
mod readers;
mod reads;
mod restores;
mod stored;
mod subscribers;
mod timeouts;
mod timers;
mod topics;
mod until_done;
mod upgrades;

use std::time::Duration;

use mosaik::{
    Group, Network, PeerId,
    collections::When,
    groups::{ApplyContext, CommandError, GroupKey, Outbox, StateMachine},
};
use tokio::time::{sleep, timeout};

#[mosaik::group_state("tests.services", quorum = 3, snapshot_every = 50)]
#[derive(Clone, Default)]
pub struct Journal {
    lines: Vec<u64>,
    #[outbox(keep = 1000)]
    written: Outbox<u64>,
}

#[mosaik::group_state]
impl Journal {
    /// Returns the number of lines.
    pub fn write(&mut self, line: u64) -> usize {
        self.lines.push(line);
        self.written.push(line);
        assert_ne!(line, u64::MAX, "on purpose");
        self.lines.len()
    }

    pub fn caller(&mut self, ctx: &ApplyContext) -> [u8; 32] {
        *ctx.caller().as_bytes()
    }

    pub fn lines(&self) -> Vec<u64> {
        self.lines.clone()
    }

    pub fn line(&self, at: usize) -> u64 {
        self.lines[at]
    }
}

fn key() -> GroupKey {
    GroupKey::from_secret("services")
}

async fn within<T>(what: impl IntoFuture<Output = T>) -> T {
    timeout(Duration::from_secs(60), what).await.expect("it takes too long")
}

/// Runs `main` for a second, and then stops its node as `#[mosaik::main]` does at SIGTERM.
async fn run_and_stop<T>(node: Network, main: impl AsyncFnOnce(&Network) -> T) {
    tokio::select! {
        _ = main(&node) => {}
        () = async { pass(1).await; node.drain().await } => {}
    }
    node.shutdown().await;
}

/// Lets simulated time pass.
async fn pass(seconds: u64) {
    sleep(Duration::from_secs(seconds)).await;
}

/// Joins the first three nodes, and waits until they are online.
async fn found<M: StateMachine, H: std::ops::Deref<Target = Group<M>>>(
    nodes: &[Network],
    join: impl Fn(&Network) -> H,
) -> Vec<H> {
    let members: Vec<_> = nodes[..3].iter().map(join).collect();
    for member in &members {
        within(member.when().online()).await;
    }
    members
}

/// Like [`found`], for a collection or a struct.
async fn open<H>(nodes: &[Network], open: impl Fn(&Network) -> H, when: fn(&H) -> &When) -> Vec<H> {
    let writers: Vec<_> = nodes[..3].iter().map(open).collect();
    for writer in &writers {
        within(when(writer).online()).await;
    }
    writers
}

async fn journals(nodes: &[Network]) -> Vec<JournalHandle> {
    found(nodes, |node| Journal::join(node, key())).await
}

fn position(nodes: &[Network], peer: Option<PeerId>) -> usize {
    nodes.iter().position(|node| Some(node.local().id()) == peer).unwrap()
}

/// Waits for a write of a [`Journal`] beyond its timeouts.
async fn resume(mut outcome: Result<usize, CommandError<Journal>>) -> usize {
    loop {
        match outcome {
            Err(CommandError::Timeout(pending)) => {
                outcome = pending.retry().await.map(|mut done| match done.responses.remove(0) {
                    JournalReply::Write(count) => count,
                    other => panic!("{other:?}"),
                });
            }
            outcome => return outcome.unwrap(),
        }
    }
}
