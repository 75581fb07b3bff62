//! Groups on disk that go on without their majority.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use mosaik::{
    Bytes, Group, UniqueId,
    groups::{
        ApplyContext, OnRivals, OperateError, Quorum, StateMachine, decode_state, encode_state,
    },
    primitives::encoding::{DecodeError, EncodeError},
    testing::{Faults, LinkQuality},
};
use mosaik_tests::{Counter, eventually, execute_with_retry, secs, within};
use tokio::time::sleep;

use super::{DiskNodes, count, key, on_disks, total};

fn elastic(disks: &DiskNodes, at: usize) -> Group<Counter> {
    disks.member(at).with_quorum(Quorum::Elastic).on_rivals(OnRivals::Replay).join()
}

async fn all_elastic(disks: &DiskNodes) -> Vec<Group<Counter>> {
    let groups = (0..disks.nodes.len()).map(|at| elastic(disks, at)).collect();
    sleep(secs(10)).await;
    groups
}

#[test]
fn halves_that_have_restarted_are_replayed_from_their_snapshots() {
    on_disks(2, async |disks| {
        let groups = all_elastic(disks).await;
        count(&groups[0], 5).await;
        disks.nodes.partition(&[&[0], &[1]]);
        assert_eq!((count(&groups[0], 50).await, count(&groups[1], 50).await), (55, 55));
        for _ in 0..2 {
            disks.restart_all().await;
            disks.nodes.heal();
            let groups = all_elastic(disks).await;
            eventually(secs(45), "all commands", || groups.iter().all(|it| total(it) == 105)).await;
        }
    });
}

#[test]
fn returning_member_replays_writes_that_the_survivor_lacks() {
    on_disks(3, async |disks| {
        let groups = all_elastic(disks).await;
        disks.nodes.partition(&[&[0], &[1, 2]]);
        count(&groups[1], 30).await;
        disks.crash(1).await;
        disks.crash(2).await;
        assert_eq!(count(&groups[0], 1).await, 1);
        disks.nodes.heal();
        for at in [1, 2] {
            disks.nodes.restart(at).await;
            let back = elastic(disks, at);
            eventually(secs(10), "the replay", || [total(&groups[0]), total(&back)] == [31; 2])
                .await;
            back.leave().await.unwrap();
        }
    });
}

#[test]
fn under_keep_winner_a_crashed_leader_does_not_displace_its_survivor() {
    on_disks(2, async |disks| {
        let join = |disks: &DiskNodes, at| disks.member(at).with_quorum(Quorum::Elastic).join();
        let groups = [0, 1].map(|at| join(disks, at));
        sleep(secs(10)).await;
        let leader = groups.iter().position(Group::is_leader).unwrap();
        count(&groups[leader], 3).await;
        disks.nodes.partition(&[&[0], &[1]]);
        groups[leader].feed_many([100; 50]).await.unwrap();
        sleep(secs(1) / 10).await;
        disks.crash(leader).await;
        assert_eq!(count(&groups[1 - leader], 5).await, 8);
        disks.nodes.heal();
        disks.nodes.restart(leader).await;
        let back = join(disks, leader);
        assert_eq!(count(&back, 1).await, 9);
    });
}

#[test]
fn recovered_strict_group_resumes_and_takes_its_old_members_back() {
    on_disks(3, async |disks| {
        let groups = disks.online().await;
        count(&groups[0], 30).await;
        disks.crash(1).await;
        disks.crash(2).await;
        groups[0].when().offline().await;
        groups[0].recover().await.unwrap();
        let first = disks.rejoin(0).await;
        assert_eq!(count(&first, 1).await, 31);
        assert_eq!(count(&disks.rejoin(1).await, 1).await, 32);
    });
}

#[test]
fn loser_keeps_its_log_on_disk_until_it_has_caught_up() {
    on_disks(3, async |disks| {
        let groups = all_elastic(disks).await;
        disks.nodes.partition(&[&[0], &[1, 2]]);
        count(&groups[0], 30).await;
        disks.nodes.set_links(LinkQuality::default().with_latency(secs(1) / 20));
        disks.nodes.heal();
        let is_replayed = || total(&groups[1]).max(total(&groups[2])) == 30;
        eventually(secs(60), "the handover", is_replayed).await;
        // The loser gets the response, and starts an empty log.
        sleep(secs(1) / 12).await;
        disks.nodes.partition(&[&[0], &[1, 2]]);
        std::assert_matches!(groups[0].leave().await, Err(OperateError::Unsuitable(..)));
        disks.crash(1).await;
        disks.crash(2).await;
        disks.nodes.restart(0).await;
        assert_eq!(count(&elastic(disks, 0), 1).await, 31);
    });
}

/// Makes the next restore of a [`Sum`] fail, as a passing error of the disk would.
static FAILS_ONCE: AtomicBool = AtomicBool::new(false);

#[derive(Clone, Debug)]
struct Sum(u64);

impl StateMachine for Sum {
    type Command = u64;
    type Response = u64;
    type Query = ();
    type QueryResult = ();

    fn signature(&self) -> UniqueId {
        "reforming.sum".into()
    }

    fn apply(&mut self, by: u64, _: &ApplyContext) -> u64 {
        self.0 += by;
        self.0
    }

    fn query(&self, (): ()) {}

    fn snapshot(&self) -> Result<Bytes, EncodeError> {
        encode_state(&self.0)
    }

    fn restore(bytes: &[u8]) -> Result<Self, DecodeError> {
        decode_state(if FAILS_ONCE.swap(false, Relaxed) { &[] } else { bytes }).map(Self)
    }
}

#[test]
fn reform_is_repeated_after_its_log_could_not_be_read() {
    on_disks(2, async |disks| {
        let groups = [0, 1].map(|at| {
            let builder = disks.nodes[at].groups().with_key(key()).snapshot_every(20);
            builder.with_state_machine(Sum(0)).with_quorum(Quorum::Elastic).join()
        });
        sleep(secs(10)).await;
        for _ in 0..30 {
            groups[0].execute(1).await.unwrap();
        }
        disks.crash(1).await;
        groups[0].when().offline().await;

        FAILS_ONCE.store(true, Relaxed);
        within(secs(120), "the reform", groups[0].when().online()).await;
        assert!(!FAILS_ONCE.load(Relaxed));
        assert_eq!(execute_with_retry(&groups[0], 1).await.unwrap(), 31);
    });
}
