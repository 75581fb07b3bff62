//! Groups on disk whose members all start again.

use mosaik::{
    Bytes, Network, UniqueId,
    groups::{ApplyContext, Index, OperateError, StateMachine, decode_state, encode_state},
    primitives::encoding::{DecodeError, EncodeError},
    testing::Faults,
};
use mosaik_tests::{eventually, secs};
use tokio::time::sleep;

use super::{deploy_all, join, ready, recomputed, roles, start, v2};

/// Adds 1, crashes all nodes after a checkpoint, and starts another build. Returns its members, and
/// the index of the command.
async fn close(nodes: &mut [Network]) -> (Vec<v2::TillHandle>, Index) {
    let old = start(nodes).await;
    old[0].add(1).await.unwrap();
    let index = old[0].committed();
    sleep(secs(12)).await;
    (0..nodes.len()).for_each(|node| nodes.crash(node));
    let new = deploy_all::<v2::Till>(nodes, "v2").await;
    let is_closed = |till: &v2::TillHandle| {
        let report = till.results_report();
        till.is_leader() && report.is_closed && report.problem.is_some()
    };
    eventually(secs(30), "the report", || new.iter().any(is_closed)).await;
    for (node, till) in nodes.iter().zip(&new) {
        assert!(till.total().await.is_err() && !node.readiness().is_ready());
    }
    (new, index)
}

async fn previous_program_keeps_the_results(nodes: &mut [Network]) {
    let (closed, _) = close(nodes).await;
    assert!(closed[0].add(5).await.is_err());
    let old = start(nodes).await;
    assert_eq!(old[0].total().await.unwrap(), 1);
    let new = deploy_all::<v2::Till>(nodes, "v2").await;
    ready(nodes).await;
    assert_eq!(new[0].add(1).await.unwrap(), 102);
    assert!(new.iter().all(|it| it.results_report().recomputed.is_none()));
}

#[mosaik::network_test(sim, disk, seed = 1)]
async fn previous_program_opens_a_closed_group_of_one(mut nodes: [Network; 1]) {
    previous_program_keeps_the_results(&mut nodes).await;
}

#[mosaik::network_test(sim, disk, seed = 1)]
async fn previous_program_opens_a_closed_group_of_three(mut nodes: [Network; 3]) {
    previous_program_keeps_the_results(&mut nodes).await;
}

#[mosaik::network_test(sim, disk, seed = 1)]
async fn accepting_the_results_opens_a_closed_group_and_reports_the_range(mut nodes: [Network; 3]) {
    let (tills, index) = close(&mut nodes).await;
    let [leader, follower, _] = roles(&tills).map(|at| &tills[at]);
    let mut events = leader.events();
    assert_eq!(follower.accept_results().await, Err(OperateError::NotLeader));
    leader.accept_results().await.unwrap();
    recomputed(&mut events, index).await;
    ready(&nodes).await;
    assert_eq!(follower.add(1).await.unwrap(), 202);
    std::assert_matches!(leader.accept_results().await, Err(OperateError::Unsuitable(..)));
    let is_confirmed = || tills.iter().all(|it| it.results_report().is_confirmed);
    eventually(secs(30), "the confirmation", is_confirmed).await;
}

/// A machine whose snapshot can be written but not read, since the encoding is not self-describing.
#[derive(Clone, Default)]
struct JsonList(Vec<serde_json::Value>);

impl StateMachine for JsonList {
    type Command = u64;
    type Response = usize;
    type Query = ();
    type QueryResult = ();

    fn signature(&self) -> UniqueId {
        "tests.results.json".into()
    }

    fn apply(&mut self, number: u64, _: &ApplyContext) -> usize {
        self.0.push(number.into());
        self.0.len()
    }

    fn query(&self, (): ()) {}

    fn snapshot(&self) -> Result<Bytes, EncodeError> {
        encode_state(&self.0)
    }

    fn restore(bytes: &[u8]) -> Result<Self, DecodeError> {
        decode_state(bytes).map(Self)
    }
}

#[mosaik::network_test(sim, disk, seed = 1)]
async fn state_that_cannot_be_restored_restarts_from_its_log(mut nodes: [Network; 1]) {
    for count in 1..=3 {
        let list = join::<JsonList>(&nodes, 0);
        ready(&nodes).await;
        assert_eq!(*list.execute(7).await.unwrap(), count);
        assert!(JsonList::restore(&list.read(JsonList::snapshot).unwrap()).is_err());
        nodes[0].clone().shutdown().await;
        nodes.restart(0).await;
    }
}
