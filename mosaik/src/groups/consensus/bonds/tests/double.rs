//! In unit tests, bonds serve a Raft node or a [`Toy`].

use super::*;
use crate::groups::consensus::raft::{MessageSink, MessageSource, RaftNode, RaftServeError};
use crate::groups::{
    StorageError,
    storage::{Spool, SpoolPurpose},
};

#[derive(Debug)]
pub(crate) enum ServedNode {
    Raft(RaftNode),
    Toy(Arc<Toy>),
}

impl From<RaftNode> for ServedNode {
    fn from(node: RaftNode) -> Self {
        Self::Raft(node)
    }
}

impl From<Arc<Toy>> for ServedNode {
    fn from(toy: Arc<Toy>) -> Self {
        Self::Toy(toy)
    }
}

impl ServedNode {
    pub(crate) fn timing(&self) -> Timing {
        match self {
            Self::Raft(node) => *node.timing(),
            Self::Toy(_) => {
                Timing { heartbeat: LIMIT, election_min: LIMIT * 3, election_max: LIMIT * 5 }
            }
        }
    }

    pub(crate) fn stamps(&self) -> Option<Vec<LeaseStamp>> {
        match self {
            Self::Raft(node) => node.stamps(),
            Self::Toy(toy) => {
                toy.visits.fetch_add(1, Ordering::Relaxed);
                toy.stamp.lock().unwrap().clone().map(|stamp| vec![stamp])
            }
        }
    }

    pub(crate) fn tick(&self, now: Instant, send: &mut dyn FnMut(MemberId, Heartbeat)) {
        match self {
            Self::Raft(node) => node.tick(now, send),
            Self::Toy(toy) => {
                toy.follower.inspect(|to| send(*to, Heartbeat { term: 1, has_quorum: true }));
            }
        }
    }

    pub(crate) fn report_commit(&self, known: u64) -> Option<u64> {
        match self {
            Self::Raft(node) => node.report_commit(known),
            Self::Toy(_) => None,
        }
    }

    pub(crate) fn on_leader_commit(&self, from: MemberId, index: u64) {
        if let Self::Raft(node) = self {
            node.on_leader_commit(from, index);
        }
    }

    pub(crate) fn accept_shared(
        &self,
        from: MemberId,
        beat: Heartbeat,
        stamp: &LeaseStamp,
    ) -> bool {
        match self {
            Self::Raft(node) => node.accept_shared(from, beat, stamp),
            Self::Toy(toy) => {
                self.shared_answered(from, beat, Some(stamp));
                !toy.gone
            }
        }
    }

    pub(crate) fn shared_answered(
        &self,
        by: MemberId,
        beat: Heartbeat,
        stamp: Option<&LeaseStamp>,
    ) {
        match self {
            Self::Raft(node) => node.shared_answered(by, beat, stamp),
            Self::Toy(toy) => {
                toy.visits.fetch_add(1, Ordering::Relaxed);
                *toy.stamp.lock().unwrap() = stamp.cloned();
            }
        }
    }

    pub(crate) async fn answer(
        &self,
        from: MemberId,
        request: Bytes,
    ) -> Result<Bytes, RaftServeError> {
        match self {
            Self::Raft(node) => node.answer(from, request).await,
            Self::Toy(toy) => {
                sleep(toy.delay).await;
                if toy.gone { Err(RaftServeError::Gone) } else { Ok(request) }
            }
        }
    }

    pub(crate) async fn serve_append(
        &self,
        from: MemberId,
        source: MessageSource,
        sink: MessageSink,
    ) -> Result<(), RaftServeError> {
        match self {
            Self::Raft(node) => node.serve_append(from, source, sink).await,
            Self::Toy(toy) => {
                toy.streams.fetch_add(1, Ordering::Relaxed);
                source.forward(sink).await.or(Err(RaftServeError::Broken))
            }
        }
    }

    pub(crate) fn admits(
        &self,
        from: MemberId,
        head: &[u8],
        length: u64,
    ) -> Result<(), RaftServeError> {
        match self {
            Self::Raft(node) => node.admits(from, head, length),
            Self::Toy(_) => (head != b"stranger").then_some(()).ok_or(RaftServeError::Gone),
        }
    }

    pub(crate) fn snapshot_spool(&self, head: &[u8]) -> Result<Spool, RaftServeError> {
        match self {
            Self::Raft(node) => node.snapshot_spool(head),
            Self::Toy(_) => Ok(Spool::new(None, SpoolPurpose::Scratch)),
        }
    }

    pub(crate) async fn fail_by_disk(&self, error: StorageError) -> RaftServeError {
        unreachable!("no node here has a disk: {error}")
    }

    pub(crate) async fn install(&self, head: Bytes, body: Spool) -> Result<Bytes, RaftServeError> {
        match self {
            Self::Raft(node) => node.install(head, body).await,
            Self::Toy(toy) => {
                let body = body.finish().await.unwrap().stream(0).concat().await;
                *toy.snapshot.lock().unwrap() = Some((head.clone(), body));
                if toy.gone { Err(RaftServeError::Gone) } else { Ok(head) }
            }
        }
    }
}
