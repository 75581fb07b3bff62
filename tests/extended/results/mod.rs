//! Results are final: members that differ are cured, and another build does not change the past.

mod builds;
mod cures;
mod deferred;
mod elastic;
mod readers;
mod restarts;

use std::{
    ops::Deref,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::{SystemTime, UNIX_EPOCH},
};

use mosaik::{
    Group, Network,
    futures::future::join_all,
    groups::{ApplyContext, GroupEvent, GroupKey, Index, Outbox, Quorum, StateMachine},
    private::groups::GroupStateImplBlock,
    testing::Deployments,
};
use mosaik_tests::{secs, trace, within};
use tokio::sync::broadcast::Receiver;

/// Declares one program's till, with its options, its fee and further methods.
macro_rules! till {
    ($module:ident, [$($option:tt)*], $fee:expr $(, $($method:tt)+)?) => {
        mod $module {
            use super::*;

            const FEE: fn(&ApplyContext) -> u64 = $fee;

            #[mosaik::group_state("tests.results.till", quorum = 3, $($option)*)]
            #[derive(Clone, Default)]
            pub struct Till {
                pub total: u64,
                #[outbox(keep = "64 MiB")]
                pub totals: Outbox<u64>,
                /// An amount that only this member adds, with the next command.
                #[serde(skip)]
                pub error: Arc<AtomicU64>,
            }

            #[mosaik::group_state]
            impl Till {
                pub fn add(&mut self, amount: u64, ctx: &ApplyContext) -> u64 {
                    self.total += amount + FEE(ctx) + self.error.swap(0, Relaxed);
                    self.totals.push(self.total);
                    self.total
                }

                pub fn read_clock(&mut self) {
                    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
                    self.total += u64::from(now.subsec_nanos());
                }

                pub fn fail(&mut self) { panic!("the till has failed"); }

pub fn total(&self) -> u64 {
                    self.total
                }

                $($($method)+)?
            }
        }
    };
}

till!(v1, [], |_| 0);
till!(v2, [], |_| 100);
till!(
    v3,
    [],
    |_| 200,
    pub fn local_total(&self) -> u64 {
        self.total
    }
);
till!(versioned, [version = 1, compatible_with = 0], |ctx| 100 * u64::from(ctx.version()));

/// Joins a strict group of all the nodes.
fn join<M: StateMachine + Default>(nodes: &[Network], node: usize) -> Group<M> {
    trace();
    let builder = nodes[node].groups().with_key(GroupKey::from_secret("results"));
    builder.with_quorum(Quorum::Strict(nodes.len())).with_state_machine(M::default()).join()
}

/// Stops a node in order, starts a build on it, and joins.
async fn deploy<M: GroupStateImplBlock + Default>(
    nodes: &mut [Network],
    node: usize,
    build: &str,
) -> M::Handle {
    nodes.deploy(node, build).await;
    M::open(join(nodes, node))
}

/// Like [`deploy`], for all nodes at once.
async fn deploy_all<M: GroupStateImplBlock + Default>(
    nodes: &mut [Network],
    build: &str,
) -> Vec<M::Handle> {
    join_all(nodes.iter().map(|node| node.clone().shutdown())).await;
    let mut members = Vec::new();
    for node in 0..nodes.len() {
        members.push(deploy::<M>(nodes, node, build).await);
    }
    members
}

/// Runs the build `v1` on all nodes, and waits until they are ready.
async fn start(nodes: &mut [Network]) -> Vec<v1::TillHandle> {
    let tills = deploy_all::<v1::Till>(nodes, "v1").await;
    ready(nodes).await;
    tills
}

async fn ready(nodes: &[Network]) {
    for node in nodes {
        within(secs(60), "readiness", node.readiness().wait()).await.unwrap();
    }
}

/// Returns the position of the leader of three members, and then those of its followers.
fn roles<M: StateMachine>(members: &[impl Deref<Target = Group<M>>]) -> [usize; 3] {
    let leader = members.iter().position(|it| it.is_leader()).unwrap();
    [0, 1, 2].map(|step| (leader + step) % 3)
}

/// Waits for a matching event.
async fn emitted(events: &mut Receiver<GroupEvent>, matches: impl Fn(GroupEvent) -> bool) {
    within(secs(30), "the event", async { while !matches(events.recv().await.unwrap()) {} }).await;
}

/// Waits until a member reports a range with this command as computed anew.
async fn recomputed(events: &mut Receiver<GroupEvent>, index: Index) {
    emitted(events, |event| {
        matches!(event, GroupEvent::Recomputed { first, last, .. } if (first..=last).contains(&index))
    })
    .await;
}
