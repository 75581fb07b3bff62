//! A state whose hash outlasts the command timeout. Simulated time stands still during a hash, so the
//! nodes are real.

use std::time::Duration;

use mosaik::{
    Bytes, Digest, Group, Network, UniqueId,
    groups::{
        ApplyContext, GroupKey, Quorum, StateMachine, decode_state, digest_state, encode_state,
    },
    primitives::encoding::{DecodeError, EncodeError},
};
use mosaik_tests::{discover_all, eventually, lone, secs, unique_name, within};

use super::{ready, recomputed};

const HASH_TIME: Duration = Duration::from_millis(2100);

#[derive(Clone, Default)]
struct SlowSum<const FACTOR: u64>(u64);

impl<const FACTOR: u64> StateMachine for SlowSum<FACTOR> {
    type Command = u64;
    type Response = ();
    type Query = ();
    type QueryResult = ();

    fn signature(&self) -> UniqueId {
        "tests.results.slow".into()
    }

    fn apply(&mut self, amount: u64, _: &ApplyContext) {
        self.0 += 1 + amount * FACTOR;
    }

    fn query(&self, (): ()) {}

    fn snapshot(&self) -> Result<Bytes, EncodeError> {
        encode_state(&self.0)
    }

    fn restore(bytes: &[u8]) -> Result<Self, DecodeError> {
        decode_state(bytes).map(Self)
    }

    fn digest(&self) -> Result<Digest, EncodeError> {
        if self.0 > 0 {
            std::thread::sleep(HASH_TIME);
        }
        digest_state(&self.0)
    }
}

fn join<const FACTOR: u64>(node: &Network) -> Group<SlowSum<FACTOR>> {
    let builder = node.groups().with_key(GroupKey::from_secret("slow"));
    builder.with_quorum(Quorum::Elastic).with_state_machine(SlowSum(0)).join()
}

/// Returns an old leader with the sum 8, and a new follower with 13 that no checkpoint has found. The
/// third node has the new build, and has not joined.
async fn differ() -> ([Network; 3], Group<SlowSum<1>>, Group<SlowSum<2>>) {
    let name = unique_name();
    let node = async |build: &str| lone(&name).with_build_id(build).build().await.unwrap();
    let nodes = [node("old").await, node("new").await, node("new").await];
    discover_all(&nodes).await;
    let (old, new) = (join(&nodes[0]), join(&nodes[1]));
    ready(&nodes[..2]).await;
    if new.is_leader() {
        new.transfer_to(nodes[0].local().id()).await.unwrap();
    }
    within(secs(30), "the old leader", old.when().is_leader()).await;
    // Each backup waits for a checkpoint. After two slow ones, the next is far away.
    for _ in 0..2 {
        old.execute(0).await.unwrap();
        new.backup(&mut Vec::new()).await.unwrap();
    }
    old.execute(5).await.unwrap();
    (nodes, old, new)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn slow_state_is_compared_before_the_build_change_to_a_new_majority() {
    let (nodes, _old, second) = differ().await;
    let new = [second, join(&nodes[2])];
    let is_confirmed = || new.iter().all(|it| it.results_report().is_confirmed);
    eventually(secs(60), "the build change", is_confirmed).await;
    for member in &new {
        assert_eq!((member.read(|it| it.0), member.results_report().recomputed), (8, None));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn slow_state_is_compared_after_a_transfer() {
    let (nodes, old, new) = differ().await;
    let mut events = new.events();
    old.transfer_to(nodes[1].local().id()).await.unwrap();
    recomputed(&mut events, old.committed()).await;
    assert_eq!((new.read(|it| it.0), new.results_report().loads), (13, 0));
}
