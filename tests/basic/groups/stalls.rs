//! A state machine whose `apply` does not return on one member.

use std::sync::{Arc, Mutex};

use mosaik::{
    Bytes, Group, UniqueId,
    futures::future::join_all,
    groups::{
        ApplyContext, ConsensusConfig, GroupKey, Quorum, StateMachine, decode_state, encode_state,
    },
    primitives::encoding::{DecodeError, EncodeError},
};
use mosaik_tests::{eventually, execute_with_retry, nodes, secs, within};

/// A sum whose `apply` waits for a lock.
#[derive(Clone, Default)]
struct GatedSum(u64, Arc<Mutex<()>>);

impl StateMachine for GatedSum {
    type Command = u64;
    type Response = u64;
    type Query = ();
    type QueryResult = u64;

    fn signature(&self) -> UniqueId {
        "tests.gated-sum".into()
    }

    fn apply(&mut self, number: u64, _: &ApplyContext) -> u64 {
        drop(self.1.lock());
        self.0 += number;
        self.0
    }

    fn query(&self, (): ()) -> u64 {
        self.0
    }

    fn snapshot(&self) -> Result<Bytes, EncodeError> {
        encode_state(&self.0)
    }

    fn restore(bytes: &[u8]) -> Result<Self, DecodeError> {
        Ok(Self(decode_state(bytes)?, Arc::default()))
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 3)]
#[expect(clippy::await_holding_lock, reason = "it blocks the state machine, not this task")]
async fn leader_that_is_stuck_in_apply_is_replaced_and_catches_up() {
    let (nodes, machines) = (nodes::<3>().await, [(); 3].map(|()| GatedSum::default()));
    let groups = [0, 1, 2].map(|at| {
        let builder = nodes[at].groups().with_key(GroupKey::from_secret("stalls"));
        let builder = builder.with_state_machine(machines[at].clone());
        builder.with_quorum(Quorum::Strict(3)).with_consensus_config(ConsensusConfig::fast()).join()
    });
    within(secs(30), "the group", join_all(groups.iter().map(|it| it.when().online()))).await;
    let mut leader = None;
    eventually(secs(30), "a leader", || {
        leader = groups.iter().position(Group::is_leader);
        leader.is_some()
    })
    .await;
    let (stuck, other) = leader.map(|at| (at, (at + 1) % 3)).unwrap();
    let gate = machines[stuck].1.lock().unwrap();
    within(secs(30), "a command", execute_with_retry(&groups[other], 1)).await.unwrap();
    let is_replaced = || groups[other].leader().is_some_and(|it| it != nodes[stuck].local().id());
    eventually(secs(30), "another leader", is_replaced).await;
    within(secs(30), "its report", groups[stuck].when().offline()).await;
    within(secs(30), "a command", execute_with_retry(&groups[other], 2)).await.unwrap();
    drop(gate);
    assert_eq!(
        within(secs(30), "a command", execute_with_retry(&groups[stuck], 4)).await.unwrap(),
        7
    );
}

#[mosaik::group_state("tests.slow-count", quorum = 3)]
#[derive(Clone, Default)]
struct SlowCount(u32);

#[mosaik::group_state]
impl SlowCount {
    pub fn add(&mut self) {
        // In place of work, so that the result does not depend on the cores.
        std::thread::sleep(std::time::Duration::from_millis(1));
        self.0 += 1;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 8)]
#[ignore = "long"]
async fn burst_of_short_commands_is_no_stall() {
    let nodes = nodes::<4>().await;
    let key = GroupKey::random();
    let members = [0, 1, 2].map(|node| SlowCount::join(&nodes[node], key));
    within(secs(20), "the founding", join_all(members.iter().map(|member| member.when().online())))
        .await;
    let leader = || members.iter().find(|member| member.is_leader());
    eventually(secs(20), "a leader", || leader().is_some()).await;
    let leader = leader().unwrap();

    let offline = tokio::spawn(leader.when().offline());
    let outcomes = within(secs(60), "the burst", join_all((0..10_000).map(|_| leader.add()))).await;

    std::assert_matches!(outcomes.into_iter().find_map(Result::err), None);

    // A client does not see the progress within an entry.
    let client = <SlowCount as mosaik::groups::Connect>::client(&nodes[3], key);
    within(secs(20), "the client", client.online()).await;
    let outcomes = within(secs(60), "the burst", join_all((0..10_000).map(|_| client.add()))).await;
    std::assert_matches!(outcomes.into_iter().find_map(Result::err), None);
    assert!(!offline.is_finished());
}
