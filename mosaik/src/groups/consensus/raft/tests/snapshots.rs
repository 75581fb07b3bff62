//! Snapshots: made, sent, and made use of.

use std::time::Duration;

use bytes::Bytes;

use super::{
    Cluster,
    cluster::member,
    state::{adding, poison},
};
use crate::groups::{
    consensus::raft::{
        RaftLimits, RaftNode, RaftServeError,
        fuzzing::sample_head,
        messages::{Address, SnapshotHeader, encode},
        type_config::{Vote, entry_id},
    },
    tests::logged::LogLines,
    types::ids::IncarnationId,
};

fn small() -> RaftLimits {
    RaftLimits { snapshot_every: 100, keep_entries: 10, ..RaftLimits::default() }
}

#[tokio::test(start_paused = true)]
#[ignore = "long"]
async fn the_log_does_not_grow_with_history() {
    let limits = RaftLimits { keep_bytes: 2000, ..small() };
    let cluster = Cluster::founded(3, limits).await;
    for value in 0..2000 {
        cluster.add(value).await;
    }
    cluster.agree(2000).await;
    cluster
        .until("the logs are short", |cluster| {
            cluster.nodes.values().all(|node| node.log_bytes() < 40_000)
        })
        .await;
    for node in cluster.nodes.values() {
        assert_eq!(node.last().1.0, 2000);
    }
}

#[tokio::test(start_paused = true)]
async fn log_bytes_trigger_a_snapshot() {
    let limits = RaftLimits { snapshot_bytes: 10_000, keep_bytes: 1000, ..RaftLimits::default() };
    let cluster = Cluster::founded(1, limits).await;
    for _ in 0..50 {
        cluster.commit(&adding(&[1; 100])).await;
    }
    cluster.until("the log is short", |cluster| cluster.nodes[&1].log_bytes() < 13_000).await;
}

#[tokio::test(start_paused = true)]
async fn log_in_memory_follows_the_size_of_the_state() {
    let cluster = Cluster::founded(1, RaftLimits::default()).await;
    let run = adding(&[1; 4000]);
    for _ in 0..(12 << 20) / run.0.len() {
        cluster.commit(&run).await;
    }
    cluster.until("the log is short", |cluster| cluster.nodes[&1].log_bytes() < 7 << 20).await;
}

/// A group without commands, one of whose members comes and goes for ever.
#[tokio::test(start_paused = true)]
async fn entries_without_commands_trigger_a_snapshot() {
    let mut cluster = Cluster::founded(1, RaftLimits { snapshot_every: 20, ..small() }).await;
    let node = cluster.nodes[&1].clone();
    for number in 2..100 {
        while node.add_learner(member(number)).await.is_err() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        while node.remove_learners([member(number)].into()).await.is_err() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }
    cluster.until("the log is short", |cluster| cluster.nodes[&1].log_bytes() < 20_000).await;
    // And who comes later is given it.
    let restored = |cluster: &Cluster| cluster.states[&200].get().restored;
    cluster.start(200).await;
    node.add_learner(member(200)).await.unwrap();
    cluster.until("it has a snapshot", |cluster| restored(cluster) == 1).await;
}

#[tokio::test(start_paused = true)]
async fn each_oversized_snapshot_is_logged() {
    let words = "too large to be sent";
    let (lines, _keeping) = LogLines::keep();
    for (sent_snapshot, expected) in [(1 << 20, 0), (1000, 2)] {
        let cluster = Cluster::founded(1, RaftLimits { sent_snapshot, ..small() }).await;
        cluster.states[&1].0.lock().unwrap().ballast = vec![7; 1001];
        let mut logged = 0;
        for value in 0..250 {
            cluster.add(value).await;
            logged += lines.count(words);
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
        assert_eq!(logged + lines.count(words), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_late_learner_gets_a_snapshot_and_then_the_log() {
    let mut cluster = Cluster::founded(3, small()).await;
    cluster.states[&1].0.lock().unwrap().ballast = vec![7; 300_000];
    cluster.states[&2].0.lock().unwrap().ballast = vec![7; 300_000];
    cluster.states[&3].0.lock().unwrap().ballast = vec![7; 300_000];
    for value in 0..500 {
        cluster.add(value).await;
    }
    let leader = cluster.leader().await;
    cluster.start(4).await;
    // The first two arrive damaged, and are refused.
    cluster.router.damage_snapshots(2);
    cluster.nodes[&leader].add_learner(member(4)).await.unwrap();
    for value in 0..50 {
        cluster.add(value).await;
    }
    cluster.agree(550).await;
    assert_eq!(cluster.states[&4].get().restored, 1);
    assert!(cluster.router.snapshots() >= 3);
    // It counts as the others do.
    let (late, first) = (&cluster.nodes[&4], &cluster.nodes[&leader]);
    assert_eq!((late.last(), late.applied().cursor), (first.last(), first.applied().cursor));
}

#[tokio::test(start_paused = true)]
async fn long_partitioned_member_catches_up_by_snapshot() {
    let cluster = Cluster::founded(3, RaftLimits { lag_entries: 100, ..small() }).await;
    cluster.add(1).await;
    let leader = cluster.leader().await;
    let away = if leader == 3 { 2 } else { 3 };
    let next = cluster.nodes[&leader].log_end().unwrap() + 1;
    cluster.router.partition(&[&[member(away)]]);
    for value in 0..400 {
        cluster.add(value).await;
    }
    let is_gone = |cluster: &Cluster| cluster.nodes[&leader].position(next).is_none();
    cluster.until("the end of what it needs", is_gone).await;
    cluster.router.heal();
    cluster.agree(401).await;
    assert_eq!(cluster.states[&away].get().restored, 1);
    assert_eq!(cluster.nodes[&away].last(), cluster.nodes[&leader].last());
}

/// It always answers, and is never as far as the last snapshot.
#[tokio::test(start_paused = true)]
#[ignore = "long"]
async fn the_log_does_not_grow_for_a_slow_member() {
    let limits = RaftLimits { lag_entries: 50, ..small() };
    let cluster = Cluster::founded(3, limits).await;
    cluster.add(0).await;
    cluster.agree(1).await;
    let leader = cluster.leader().await;
    let slow = leader % 3 + 1;
    cluster.router.slow_down(member(slow), Duration::from_millis(400));
    let mut longest = 0;
    for value in 0..2000 {
        cluster.add(value).await;
        tokio::time::sleep(Duration::from_millis(2)).await;
        longest = longest.max(cluster.nodes[&leader].log_entries());
    }
    // That is judged by answers: until one comes, there are two more snapshots.
    assert!(longest < 1000, "{longest} entries");
    assert!(cluster.states[&slow].get().restored > 0);
    cluster.router.slow_down(member(slow), Duration::ZERO);
    cluster.agree(2001).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "long"]
async fn a_snapshot_of_log_is_kept_for_a_lagging_member_while_it_responds() {
    let limits = RaftLimits { lag_entries: 50, ..small() };
    let cluster = Cluster::founded(3, limits).await;
    // As much as 1,000 entries.
    let ballast = 1000 * adding(&[0]).0.len();
    cluster.states.values().for_each(|state| state.0.lock().unwrap().ballast = vec![7; ballast]);
    cluster.add(0).await;
    cluster.agree(1).await;
    let leader = cluster.leader().await;
    let slow = leader % 3 + 1;
    let add = async |count| {
        for value in 0..count {
            cluster.add(value).await;
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    let is_short = |cluster: &Cluster| cluster.nodes[&leader].log_entries() < 300;
    cluster.router.partition(&[&[member(slow)]]);
    add(700).await;
    cluster.router.heal();
    cluster.agree(701).await;
    assert_eq!(cluster.states[&slow].get().restored, 0);
    cluster.until("the purge after it has caught up", is_short).await;

    cluster.router.partition(&[&[member(slow)]]);
    add(700).await;
    tokio::time::sleep(limits.snapshot_progress).await;
    cluster.until("the purge for a silent member", is_short).await;
}

#[tokio::test(start_paused = true)]
async fn snapshot_is_taken_on_request() {
    let mut cluster = Cluster::founded(1, RaftLimits::default()).await;
    for value in 0..20 {
        cluster.add(value).await;
    }
    let node = cluster.nodes[&1].clone();
    let before = node.log_bytes();
    node.snapshot().await.unwrap();
    cluster
        .until("it can be purged", |_| {
            let purge = node.clone();
            tokio::spawn(async move { purge.purge(15).await });
            node.log_bytes() < before / 2
        })
        .await;
    cluster.start(2).await;
    node.add_learner(member(2)).await.unwrap();
    cluster.agree(20).await;
    assert_eq!(cluster.states[&2].get().restored, 1);
}

#[tokio::test(start_paused = true)]
async fn a_panic_is_repaired_from_the_snapshot_and_the_log_after_it() {
    let cluster = Cluster::founded(3, small()).await;
    let before = small().snapshot_every + 3;
    for _ in 0..before {
        cluster.add(1).await;
    }
    cluster.commit(&poison()).await;
    cluster.add(1).await;
    assert_eq!(cluster.agree(before + 2).await.sum, before + 1);
    assert!(cluster.states.values().all(|state| state.get().rebuilt == 1));
}

#[tokio::test(start_paused = true)]
async fn snapshot_from_a_non_leader_is_refused_by_header() {
    let cluster = Cluster::founded(3, RaftLimits::default()).await;
    let leader = cluster.leader().await;
    let followed = |cluster: &Cluster| {
        cluster.nodes.keys().all(|number| cluster.view(*number).leader == Some(member(leader)))
    };
    cluster.until("all follow", followed).await;
    let other = leader % 3 + 1;
    let third = other % 3 + 1;
    let (node, term) = (&cluster.nodes[&other], cluster.view(other).term.0);
    let right = Address { incarnation: node.incarnation(), to: node.me() };
    let head = |address, term, of| {
        let vote = (&Vote::new_committed(term, member(of))).into();
        // Of the beginning of a group, and further than any log here.
        let [last, membership_at] = [1000, 0].map(|index| Some(entry_id(0, index).into()));
        encode(&SnapshotHeader { address, vote, last, membership_at, ..sample_head() })
    };
    let length = sample_head().len;
    let admits = |from, head: &Bytes, length| node.admits(member(from), head, length);
    assert_eq!(admits(leader, &head(right, term, leader), length), Ok(()));
    // A leader that is not known here yet.
    assert_eq!(admits(third, &head(right, term + 1, third), length), Ok(()));
    let (gone, malformed) = (Err(RaftServeError::Gone), Err(RaftServeError::Malformed));
    assert_eq!(admits(third, &head(right, term, third), length), gone);
    assert_eq!(admits(third, &head(right, term - 1, third), length), gone);
    assert_eq!(admits(third, &head(right, term, leader), length), malformed);
    assert_eq!(admits(leader, &head(right, term, leader), length + 1), malformed);
    let elsewhere = Address { to: member(third), ..right };
    assert_eq!(admits(leader, &head(elsewhere, term, leader), length), gone);
    let before = Address { incarnation: IncarnationId::default(), ..right };
    assert_eq!(admits(leader, &head(before, term, leader), length), gone);
    assert_eq!(admits(leader, &Bytes::from_static(&[7; 20]), length), malformed);
}

#[tokio::test(start_paused = true)]
async fn newcomer_gets_the_state_only_if_the_log_costs_more() {
    let mut cluster = Cluster::founded(1, RaftLimits::default()).await;
    let leader = cluster.nodes[&1].clone();
    let mut commands = 0;
    let mut restores_after = async |cluster: &mut Cluster, entries: u64, newcomer: u64| {
        for _ in 0..entries {
            leader.propose(adding(&[1])).await.unwrap().committed().await.unwrap();
        }
        commands += entries;

        cluster.start(newcomer).await;
        leader.add_learner(member(newcomer)).await.unwrap();
        cluster.agree(commands).await;
        cluster.states[&newcomer].get().restored
    };

    assert_eq!(restores_after(&mut cluster, 100, 2).await, 0);
    assert_eq!(restores_after(&mut cluster, 1000, 3).await, 1);
    assert_eq!(cluster.states[&2].get().restored, 0, "the log is kept for the others");
    assert!(!leader.has_costly_log());
}

#[tokio::test(start_paused = true)]
async fn members_take_turns_with_a_large_snapshot() {
    let cluster = Cluster::founded(3, RaftLimits { snapshot_every: 10, ..small() }).await;
    let covered = |node: &RaftNode| node.export_snapshot().next;
    for state in cluster.states.values() {
        state.0.lock().unwrap().ballast = vec![7; 3 << 20];
    }
    cluster.commit(&adding(&[1; 10])).await;
    cluster
        .until("all have a snapshot", |it| it.nodes.values().all(|node| covered(node) > 0))
        .await;

    let next = cluster.nodes[&1].log_end().unwrap() + 1;
    cluster.commit(&adding(&[1; 10])).await;
    for done in 1..=3 {
        let count =
            |cluster: &Cluster| cluster.nodes.values().filter(|node| covered(node) > next).count();
        cluster.until("a further member has one", |cluster| count(cluster) >= done).await;
        assert_eq!(count(&cluster), done);
    }
}
