//! Leaders that come and go.

use std::time::Duration;

use openraft::raft::VoteRequest;
use tokio::time::{Instant, timeout};

use super::{
    Cluster,
    cluster::{fast, member},
    state::adding,
};
use crate::groups::{
    consensus::raft::{
        ChangeError, ProposeError, RaftLimits, RaftNode, RaftServeError, Role,
        messages::{RaftRequest, encode},
        type_config::{LeaderId, Types, Vote, entry_id},
    },
    types::index::{Cursor, Index},
};

#[tokio::test(start_paused = true)]
async fn proposals_are_applied_in_order_on_all_members() {
    let cluster = Cluster::founded(3, RaftLimits::default()).await;
    let leader = cluster.leader().await;
    let node = &cluster.nodes[&leader];
    let mut proposals = Vec::new();
    for value in 0..500 {
        proposals.push(node.propose(adding(&[value, value])).await.unwrap());
    }
    let term = node.view().borrow().term;
    for (number, mut proposal) in (1..).zip(proposals) {
        let position = Cursor(term, Index(2 * number));
        assert_eq!(proposal.appended().await, Ok(position));
        assert_eq!(proposal.committed().await, Ok(position));
    }
    assert_eq!(node.applied().cursor.1, Index(1000));
    assert_eq!(node.last().1, Index(1000));
    assert_eq!(cluster.agree(1000).await.sum, 2 * (0..500).sum::<u64>());
    let progress = node.progress();
    assert_eq!(progress.len(), 2);
    cluster.until("all have matched", |_| node.progress().iter().all(|one| one.behind == 0)).await;
    assert!(node.progress().iter().all(|one| one.acknowledged < Some(Duration::from_secs(1))));
}

#[tokio::test(start_paused = true)]
async fn a_follower_refuses_and_names_the_leader() {
    let cluster = Cluster::founded(3, RaftLimits::default()).await;
    let leader = cluster.leader().await;
    let follower = (1..=3).find(|number| *number != leader).unwrap();
    let node = &cluster.nodes[&follower];
    cluster.until("it knows", |_| node.view().borrow().leader.is_some()).await;
    let refusal = ProposeError::NotLeader { leader: Some(member(leader)) };
    let mut proposal = node.propose(adding(&[1])).await.unwrap();
    assert_eq!(proposal.appended().await, Err(refusal.clone()));
    let proposal = node.propose(adding(&[1])).await.unwrap();
    assert_eq!(proposal.committed().await, Err(refusal));
    assert_eq!(node.read_index().await, cluster.nodes[&leader].log_end());
    assert_eq!(node.view().borrow().role, Role::Follower);
}

#[tokio::test(start_paused = true)]
async fn new_leader_is_elected_when_the_leader_is_killed() {
    let mut cluster = Cluster::founded(3, RaftLimits::default()).await;
    for value in 0..20 {
        cluster.add(value).await;
    }
    let first = cluster.leader().await;
    let killed = Instant::now();
    cluster.kill(first).await;
    cluster.add(100).await;
    let took = killed.elapsed();
    assert!(took <= Duration::from_millis(700), "{took:?}");
    assert_eq!(cluster.agree(21).await.sum, (0..20).sum::<u64>() + 100);
    assert_ne!(cluster.leader().await, first);
}

#[tokio::test(start_paused = true)]
async fn a_leader_in_a_minority_commits_nothing_and_yields_when_it_is_healed() {
    let cluster = Cluster::founded(3, RaftLimits::default()).await;
    cluster.add(1).await;
    let first = cluster.leader().await;
    let (alone, others): (Vec<_>, Vec<_>) =
        (1..=3).map(member).partition(|other| *other == member(first));
    cluster.router.partition(&[&alone, &others]);
    let node = cluster.nodes[&first].clone();
    let mut lost = node.propose(adding(&[50])).await.unwrap();
    lost.appended().await.unwrap();

    // The other two go on.
    let second = timeout(Duration::from_secs(5), async {
        loop {
            tokio::time::sleep(Duration::from_millis(10)).await;
            let found = cluster.nodes.iter().find(|(number, node)| {
                **number != first && node.view().borrow().leader == Some(node.me())
            });
            if let Some((number, node)) = found
                && node.read_index().await.is_some()
            {
                break *number;
            }
        }
    });
    let second = second.await.unwrap();
    let position = cluster.nodes[&second].propose(adding(&[7])).await.unwrap();
    assert_eq!(position.committed().await.unwrap().1, Index(2));
    // Who is alone takes nothing any more, after a while, and answers no reads.
    assert!(node.read_index().await.is_none());
    let refused = node.propose(adding(&[51])).await.unwrap().committed().await;
    std::assert_matches!(refused, Err(ProposeError::NotReady | ProposeError::NotLeader { .. }));

    cluster.router.heal();
    assert_eq!(lost.committed().await, Err(ProposeError::Discarded));
    assert_eq!(cluster.agree(2).await.sum, 8);
}

#[tokio::test(start_paused = true)]
async fn leadership_is_handed_over_at_once() {
    let cluster = Cluster::founded(3, RaftLimits::default()).await;
    cluster.add(1).await;
    let first = cluster.leader().await;
    let node = &cluster.nodes[&first];
    let to = member(if first == 1 { 2 } else { 1 });
    cluster
        .until("it has answered", |_| {
            let fresh = fast().election_min;
            node.progress().iter().any(|one| one.member == to && one.acknowledged < Some(fresh))
        })
        .await;
    let impossible = node.transfer_to(member(9)).await;
    std::assert_matches!(impossible, Err(ChangeError::Impossible(_)));
    let impossible = node.transfer_to(node.me()).await;
    std::assert_matches!(impossible, Err(ChangeError::Impossible(_)));
    let requested = Instant::now();
    node.transfer_to(to).await.unwrap();
    let leads =
        |cluster: &Cluster| cluster.nodes.values().all(|n| n.view().borrow().leader == Some(to));
    cluster.until("it leads", leads).await;
    assert!(requested.elapsed() < Duration::from_millis(100), "{:?}", requested.elapsed());
    cluster.add(2).await;
    assert_eq!(cluster.agree(2).await.sum, 3);
}

#[tokio::test(start_paused = true)]
async fn a_transfer_that_fails_does_not_end_the_group() {
    let mut cluster = Cluster::empty(RaftLimits::default());
    // Nobody else takes over.
    cluster.patience = 1000;
    cluster.found(3).await;
    cluster.add(1).await;
    let first = cluster.leader().await;
    let node = &cluster.nodes[&first];
    let to = if first == 1 { 2 } else { 1 };
    cluster
        .until("it has answered", |_| {
            let fresh = fast().election_min;
            node.progress().iter().all(|one| one.acknowledged < Some(fresh))
        })
        .await;
    // It is gone when it should take over.
    cluster.router.partition(&[&[member(to)]]);
    let refused = node.transfer_to(member(to)).await;
    std::assert_matches!(refused, Err(ChangeError::Impossible(_)));
    assert_eq!(cluster.add(2).await.1, Index(2));
    assert_eq!(cluster.leader().await, first);
    cluster.router.heal();
    assert_eq!(cluster.agree(2).await.sum, 3);
}

#[tokio::test(start_paused = true)]
async fn reads_share_rounds_and_see_acknowledged_writes() {
    let mut cluster = Cluster::empty(RaftLimits::default());
    cluster.router.delay(Duration::from_millis(2));
    cluster.found(3).await;
    let leader = cluster.nodes[&cluster.leader().await].clone();
    let follower = cluster.nodes.values().find(|node| node.me() != leader.me()).unwrap().clone();
    for value in 1..=20 {
        let position = cluster.add(value).await;
        let reads = (0..10).map(|_| leader.read_index());
        for point in futures::future::join_all(reads).await {
            let point = point.unwrap();
            assert!(leader.position(point).unwrap() >= position);
            assert!(leader.wait_applied(point).await.unwrap() >= position);
            assert!(follower.wait_applied(point).await.unwrap() >= position);
        }
    }
}

/// Openraft counts terms up without looking.
#[tokio::test(start_paused = true)]
async fn votes_for_other_members_and_distant_terms_are_refused() {
    let cluster = Cluster::founded(3, RaftLimits::default()).await;
    let leader = cluster.leader().await;
    let (node, term) =
        (cluster.nodes[&leader].clone(), cluster.nodes[&leader].view().borrow().term.0);
    let other = member(if leader == 1 { 2 } else { 1 });
    let send_request = |from, of, term| {
        let vote = Vote { leader_id: LeaderId { term, voted_for: of }, committed: false };
        let last = Some(entry_id(term, u64::MAX));
        let requested = VoteRequest::<Types>::new(vote, last);
        let request = RaftRequest::Vote((&requested).into());
        let request = encode(&(node.address(), request));
        let node = node.clone();
        async move { node.answer(from, request).await }
    };
    for (from, of, term) in [
        (other, member(3 + leader), term + 1),
        (other, other, term + (1 << 33)),
        (other, other, u64::MAX),
    ] {
        assert_eq!(send_request(from, of, term).await, Err(RaftServeError::Malformed), "{term}");
    }
    assert!(send_request(other, other, term).await.is_ok(), "what is refused by Raft is answered");
    assert_eq!(cluster.leader().await, leader);
}

#[tokio::test(start_paused = true)]
async fn misaddressed_requests_are_refused() {
    let mut cluster = Cluster::founded(1, RaftLimits::default()).await;
    let node = cluster.nodes[&1].clone();
    assert_eq!(
        node.answer(member(2), bytes::Bytes::from_static(b"?")).await,
        Err(RaftServeError::Malformed)
    );
    // A member that another one takes for somebody else.
    let other = cluster.start(2).await;
    cluster.kill(2).await;
    assert!(other.read_index().await.is_none());
    assert_eq!(other.view().borrow().role, Role::Stopped);
    assert_eq!(*other.failed().borrow(), None);
}

#[tokio::test(start_paused = true)]
async fn the_same_seeds_elect_the_same_leaders() {
    let mut leaders = Vec::new();
    for _ in 0..2 {
        let mut cluster = Cluster::founded(5, RaftLimits::default()).await;
        let mut history = Vec::new();
        for value in 0..2 {
            let began = Instant::now();
            let leader = cluster.leader().await;
            cluster.kill(leader).await;
            cluster.add(value).await;
            history.push((leader, began.elapsed()));
        }
        leaders.push(history);
    }
    assert_eq!(leaders[0], leaders[1]);
}

#[tokio::test(start_paused = true)]
async fn a_group_of_one_needs_no_clock() {
    let cluster = Cluster::founded(1, RaftLimits::default()).await;
    cluster.add(1).await;
    // With a paused clock this would take a tick every 10 ms for a day.
    let began = std::time::Instant::now();
    tokio::time::sleep(Duration::from_secs(24 * 3600)).await;
    assert!(began.elapsed() < Duration::from_secs(5));
    cluster.add(2).await;
    assert_eq!(cluster.agree(2).await.sum, 3);
}

/// The answer to a heartbeat takes longer than it is until the next one.
#[tokio::test(start_paused = true)]
async fn leader_with_high_latency_keeps_quorum_contact() {
    let mut cluster = Cluster::empty(RaftLimits::default());
    cluster.router.delay(fast().heartbeat * 9 / 10);
    cluster.found(3).await;
    let leader = cluster.leader().await;
    for _ in 0..1000 {
        tokio::time::sleep(Duration::from_millis(5)).await;
        assert!(cluster.nodes.values().all(RaftNode::is_in_touch));
    }
    assert_eq!(cluster.leader().await, leader);
}

#[tokio::test(start_paused = true)]
async fn leader_without_responses_has_no_quorum_contact() {
    let mut cluster = Cluster::founded(3, RaftLimits::default()).await;
    cluster.add(1).await;
    let first = cluster.leader().await;
    cluster.router.only_votes();
    cluster.kill(first).await;
    let leads = |cluster: &Cluster| {
        cluster.nodes.values().find(|node| node.view().borrow().role == Role::Leader).cloned()
    };
    cluster.until("another is elected", |cluster| leads(cluster).is_some()).await;
    let node = leads(&cluster).unwrap();
    let (term, lease) = (node.view().borrow().term, fast().election_max);
    assert!(node.is_in_touch(), "it has just been elected");
    tokio::time::sleep(lease + Duration::from_millis(20)).await;
    let view = node.view().borrow().clone();
    assert_eq!((view.role, view.term), (Role::Leader, term), "openraft leaves it as it is");
    assert!(!node.is_in_touch());
}

#[tokio::test(start_paused = true)]
async fn a_commit_index_that_is_lost_with_its_stream_is_sent_again() {
    let mut cluster = Cluster::empty(RaftLimits::default());
    cluster.router.delay(Duration::from_millis(20));
    cluster.found(3).await;
    cluster.add(1).await;
    tokio::time::sleep(Duration::from_millis(5)).await;
    cluster.router.partition(&[]);
    cluster.agree(1).await;
}

#[tokio::test(start_paused = true)]
async fn a_read_that_is_not_polled_holds_up_no_other() {
    let cluster = Cluster::founded(3, RaftLimits::default()).await;
    let leader = &cluster.nodes[&cluster.leader().await];
    cluster.router.delay(Duration::from_millis(20));
    let mut suspended = leader.read_index();
    assert!(futures::poll!(&mut suspended).is_pending());
    assert!(timeout(Duration::from_secs(1), leader.read_index()).await.unwrap().is_some());
}

#[tokio::test(start_paused = true)]
async fn a_log_is_not_sealed_by_a_view_that_lacks_its_last_membership() {
    let mut cluster = Cluster::founded(1, RaftLimits::default()).await;
    let before = cluster.view(1);
    cluster.start(2).await;
    let node = &cluster.nodes[&1];
    node.add_learner(member(2)).await.unwrap();
    assert!(!node.seal(node.log_end_of(&before)));
    cluster.until("the view", |cluster| cluster.view(1).members != before.members).await;
    assert!(node.seal(node.log_end_of(&cluster.view(1))));
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_is_cut_off_gives_no_read_index_even_within_its_lease() {
    let cluster = Cluster::founded(3, RaftLimits::default()).await;
    let leader = cluster.leader().await;
    cluster.router.partition(&[&[member(leader)]]);
    assert!(cluster.nodes[&leader].is_in_touch());
    assert_eq!(cluster.nodes[&leader].read_index().await, None);
}
