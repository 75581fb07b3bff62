//! A state whose hash outlasts the command timeout. Simulated time stands still during a hash, so the
//! nodes are real.

use std::time::Duration;

use mosaik::{
    Bytes, Digest, GroupKey, UniqueId,
    groups::{ApplyContext, Quorum, StateMachine, decode_state, digest_state, encode_state},
    primitives::encoding::{DecodeError, EncodeError},
};
use mosaik_tests::{discover_all, lone, secs, unique_name, within};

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

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_state_is_compared_after_the_handover() {
    let (name, key) = (unique_name(), GroupKey::random());
    let node = async |build: &str| lone(&name).with_build_id(build).build().await.unwrap();
    let nodes = [node("old").await, node("new").await];
    discover_all(&nodes).await;
    let builder = |at: usize| nodes[at].groups().with_key(key).with_quorum(Quorum::Elastic);
    let old = builder(0).with_state_machine(SlowSum::<1>(0)).join();
    let new = builder(1).with_state_machine(SlowSum::<2>(0)).join();
    ready(&nodes).await;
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
    let mut events = new.events();
    old.transfer_to(nodes[1].local().id()).await.unwrap();
    recomputed(&mut events, old.committed()).await;
    assert_eq!((new.read(|it| it.0), new.results_report().loads), (13, 0));
}
