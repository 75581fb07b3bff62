//! Nodes that end by themselves.

use std::time::Duration;

use bytes::Bytes;
use tokio::{sync::watch, time::timeout};

use super::{
    Router,
    cluster::{fast, member},
    router::set,
    state::adding,
};
use crate::{
    groups::{
        consensus::raft::{
            NodeParts, ProposeError, RaftLimits, RaftNode, ReplicatedState, Role, SnapshotSource,
            StateError,
        },
        replica::{
            machine::MachinePanic,
            state::{LogPayload, Step},
        },
        types::{
            ids::IncarnationId,
            index::{Index, Term},
        },
    },
    system::tasks::Tasks,
    util::blob::BlobSlice,
};

/// Cannot even be rebuilt.
struct Broken;

impl ReplicatedState for Broken {
    fn apply(&mut self, _: Term, _: &LogPayload) -> Step {
        panic!("on purpose")
    }

    fn publish(&mut self) {}

    fn freeze(&self) -> Box<dyn SnapshotSource> {
        unreachable!("nothing is ever applied")
    }

    fn restore(&mut self, _: BlobSlice<'_>) -> Result<(), StateError> {
        Err(StateError("on purpose".into()))
    }

    fn rebuild(
        &mut self,
        _: MachinePanic,
        _: Option<BlobSlice<'_>>,
        _: &[(Term, LogPayload)],
    ) -> Result<(), StateError> {
        Err(StateError("on purpose".into()))
    }

    fn index(&self) -> Index {
        Index(0)
    }
}

/// What the only member of a group is made of.
fn alone(replicated: Box<dyn ReplicatedState>, limits: RaftLimits, tasks: &Tasks) -> NodeParts {
    NodeParts {
        stored: None,
        initial: None,
        me: member(1),
        incarnation: IncarnationId::new(1, [7; 16]),
        timing: fast(),
        patience: 1,
        limits,
        replicated,
        wire: Router::default().wire(member(1)),
        seed: 1,
        logged: watch::Sender::default(),
        tasks: tasks.clone(),
    }
}

#[tokio::test(start_paused = true)]
async fn state_panic_stops_the_node_and_is_reported() {
    let tasks = Tasks::new();
    let node =
        RaftNode::start(alone(Box::new(Broken), RaftLimits::default(), &tasks)).await.unwrap();
    node.initialize(set(&[member(1)])).await.unwrap();
    node.elect().await.unwrap();
    let leads = |view: &crate::groups::consensus::raft::RaftView| view.role == Role::Leader;
    node.view().wait_for(leads).await.unwrap();
    let proposal = node.propose(adding(&[1])).await.unwrap();
    let limit = Duration::from_secs(10);
    let outcome = timeout(limit, proposal.committed()).await.unwrap();
    assert_eq!(outcome, Err(ProposeError::Stopped));
    let mut failed = node.failed();
    let why = timeout(limit, failed.wait_for(Option::is_some)).await.unwrap().unwrap().clone();
    assert_eq!(why.as_deref(), Some("the replicated state panicked"));
    let stopped = |view: &crate::groups::consensus::raft::RaftView| view.role == Role::Stopped;
    timeout(limit, node.view().wait_for(stopped)).await.unwrap().unwrap();
    assert!(node.propose(adding(&[1])).await.is_err());
    assert!(node.answer(member(2), Bytes::new()).await.is_err());
    // Its tasks are gone, those of others are not touched.
    timeout(limit, async {
        while tasks.running() > 0 {
            tokio::task::yield_now().await;
        }
    })
    .await
    .unwrap();
    assert!(!tasks.token().is_cancelled());
}
