//! Members that say what no member can: it is refused, and the node goes on.

use std::time::Duration;

use bytes::Bytes;
use futures::{SinkExt, StreamExt};
use openraft::{EntryPayload, raft::VoteRequest};

use super::{
    Cluster,
    cluster::{fast, member},
};
use crate::groups::consensus::raft::{
    RaftLimits, RaftNode, RaftServeError, Role,
    append::encode_append,
    fuzzing::sample_head,
    messages::{
        Address, RaftRequest, SnapshotHeader, WireAppendResponse, WireEntryId, decode, encode,
    },
    type_config::{AppendRequest, Entry, LeaderId, Types, Vote, entry_id},
};
use crate::groups::storage::{Spool, SpoolPurpose};

/// A group of three with ten commands; a follower, and who leads.
async fn group() -> (Cluster, RaftNode, u64) {
    let cluster = Cluster::founded(3, RaftLimits::default()).await;
    for value in 0..10 {
        cluster.add(value).await;
    }
    cluster.agree(10).await;
    let leader = cluster.leader().await;
    let follower = cluster.nodes[&(leader % 3 + 1)].clone();
    (cluster, follower, leader)
}

/// Nobody has failed, and the group takes commands.
async fn goes_on(cluster: &Cluster, commands: u64) {
    for node in cluster.nodes.values() {
        assert_eq!(*node.failed().borrow(), None);
        assert_ne!(node.view().borrow().role, Role::Stopped);
    }
    cluster.add(1).await;
    cluster.agree(commands).await;
}

fn blank(term: u64, index: u64) -> Entry {
    Entry { log_id: entry_id(term, index), payload: EntryPayload::Blank }
}

/// What a follower answers to appends on one stream, until it ends that.
async fn append(
    cluster: &Cluster,
    node: &RaftNode,
    from: u64,
    requests: Vec<AppendRequest>,
) -> Vec<WireAppendResponse> {
    let wire = cluster.router.wire(member(from));
    let (mut sink, source) = wire.open_append(node.me(), Duration::ZERO).await.unwrap();
    sink.feed(encode(&node.address())).await.unwrap();
    for request in &requests {
        sink.feed(encode_append(request)).await.unwrap();
    }
    sink.flush().await.unwrap();
    drop(sink);
    source.map(|answer| decode::<WireAppendResponse>(&answer.unwrap()).unwrap()).collect().await
}

#[tokio::test(start_paused = true)]
async fn appends_that_contradict_committed_entries_are_refused() {
    let (cluster, node, leader) = group().await;
    let (term, end) = (cluster.view(leader).term.0, node.log_end().unwrap());
    let vote = Vote::new_committed(term, member(leader));
    let request = |previous: Option<(u64, u64)>, entries: Vec<Entry>, committed| AppendRequest {
        vote,
        prev_log_id: previous.map(|(term, index)| entry_id(term, index)),
        entries,
        leader_commit: Some(committed),
    };
    let right = entry_id(term, end);
    let bad = [
        request(Some((term + 1, end)), Vec::new(), right),
        request(Some((term, u64::MAX)), Vec::new(), right),
        request(Some((term, end)), Vec::new(), entry_id(term + 1, end)),
        request(Some((0, end)), vec![blank(term, end + 1)], right),
        request(Some((0, 0)), vec![blank(0, 1), blank(0, 2), blank(0, 3)], right),
        request(None, vec![blank(term, 0)], right),
        AppendRequest {
            vote: Vote { committed: false, ..vote },
            ..request(Some((term, end)), Vec::new(), right)
        },
    ];
    for request in bad {
        let logged = format!("{request:?}");
        assert_eq!(append(&cluster, &node, leader, vec![request]).await, [], "{logged}");
    }
    // Pipelined, too.
    let good = request(Some((term, end)), Vec::new(), right);
    let wrong = request(Some((0, end)), vec![blank(term, end + 1)], right);
    let answers = append(&cluster, &node, leader, vec![good, wrong]).await;
    assert_eq!(answers, [WireAppendResponse::Matching(Some(right.into()))]);
    // From a leader whose time is over it is no contradiction: it must hear of the next one.
    let stale = AppendRequest {
        vote: Vote::new_committed(0, member(leader)),
        ..request(Some((0, end)), Vec::new(), entry_id(0, 0))
    };
    let answers = append(&cluster, &node, leader, vec![stale]).await;
    std::assert_matches!(answers[..], [WireAppendResponse::HigherVote(_)], "{answers:?}");
    goes_on(&cluster, 11).await;
}

#[tokio::test(start_paused = true)]
async fn invalid_snapshots_are_refused() {
    let (cluster, node, leader) = group().await;
    let (term, end) = (cluster.view(leader).term.0, node.log_end().unwrap());
    let body = Bytes::from_static(b"a state");
    let head = |last: Option<(u64, u64)>, members: Option<(u64, u64)>| SnapshotHeader {
        address: node.address(),
        vote: (&Vote::new_committed(term, member(leader))).into(),
        last: last.map(|(term, index)| WireEntryId { term, index }),
        membership_at: members.map(|(term, index)| WireEntryId { term, index }),
        hash: *blake3::hash(&body).as_bytes(),
        len: body.len() as u64,
        ..sample_head()
    };
    let start = Some((0, 0));
    let bad = [
        head(None, start),
        head(Some((term, end + 9)), None),
        head(Some((term + 1, end + 9)), start),
        head(Some((term, u64::MAX)), start),
        head(Some((term, end + 9)), Some((term, end + 10))),
        head(Some((term, 0)), start),
        SnapshotHeader {
            vote: (&Vote { committed: false, ..Vote::new_committed(term, member(leader)) }).into(),
            ..head(Some((term, end + 9)), start)
        },
    ];
    for head in bad {
        let encoded = encode(&head);
        let admitted = node.admits(member(leader), &encoded, head.len);
        assert_eq!(admitted, Err(RaftServeError::Malformed), "{head:?}");
        // The same if it was not asked before.
        let mut spool = Spool::new(None, SpoolPurpose::Scratch);
        spool.write(&body).await.unwrap();
        let installed = node.install(encoded, spool).await;
        assert_eq!(installed, Err(RaftServeError::Malformed), "{head:?}");
    }
    goes_on(&cluster, 11).await;
}

#[tokio::test(start_paused = true)]
async fn votes_of_the_wrong_kind_are_refused() {
    let (cluster, node, leader) = group().await;
    let term = cluster.view(leader).term.0;
    let send_request = async |request: RaftRequest| {
        let address: Address = node.address();
        node.answer(member(leader), encode(&(address, request))).await
    };
    let elected = Vote::new_committed(term + 1, member(leader));
    let requested = VoteRequest::<Types>::new(elected, Some(entry_id(term, 1000)));
    for request in
        [RaftRequest::Vote((&requested).into()), RaftRequest::PreVote((&requested).into())]
    {
        assert_eq!(send_request(request).await, Err(RaftServeError::Malformed));
    }
    let leader_id = LeaderId { term, voted_for: member(leader) };
    let vote = (&Vote { leader_id, committed: false }).into();
    let heartbeat = RaftRequest::Heartbeat { vote, has_quorum: true };
    assert_eq!(send_request(heartbeat).await, Err(RaftServeError::Malformed));
    goes_on(&cluster, 11).await;
}

/// What a follower may answer to a leader that it wants to harm.
#[tokio::test(start_paused = true)]
async fn leader_survives_responses_of_a_hostile_follower() {
    let far = u64::MAX - 1;
    let id = |term, index| WireEntryId { term, index };
    let vote_of = |term, of: u64| (&Vote::new_committed(term, member(of))).into();
    // Who begins a group leads it.
    let (leader, liar) = (1, 2);
    for answer in [
        WireAppendResponse::Matching(Some(id(1, far))),
        WireAppendResponse::Matching(None),
        WireAppendResponse::Conflict(id(0, 0)),
        WireAppendResponse::Conflict(id(1, far)),
        WireAppendResponse::HigherVote(vote_of(far, 9)),
        WireAppendResponse::HigherVote(vote_of(1000, leader)),
    ] {
        let cluster = Cluster::founded(3, RaftLimits::default()).await;
        cluster.add(0).await;
        cluster.agree(1).await;
        cluster.router.lie(member(liar), answer);
        for value in 1..10 {
            cluster.add(value).await;
        }
        tokio::time::sleep(fast().election_max * 2).await;
        let view = cluster.view(leader);
        assert_eq!((view.role, view.term.0), (Role::Leader, 1), "{answer:?}");
        cluster.router.be_honest();
        goes_on(&cluster, 11).await;
    }
}
