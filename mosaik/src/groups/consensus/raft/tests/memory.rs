//! What a member holds in memory beside its state.

use std::time::Duration;

use bytes::BytesMut;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::{Cluster, files::on_disks, state::adding};
use crate::{
    groups::{consensus::raft::RaftLimits, replica::state::LogPayload, tests::logged::LogLines},
    system::{
        disk::{Disk, DiskCondition},
        memory::MemoryReport,
    },
};

fn set_condition(cluster: &Cluster, number: u64, condition: DiskCondition) {
    let Disk::Simulated(disk) = &cluster.disks[&number] else { panic!("the disk is real") };
    disk.set_condition(condition);
}

#[tokio::test(start_paused = true)]
async fn state_is_not_frozen_while_its_snapshot_waits_for_its_turn() {
    let limits =
        RaftLimits { snapshot_every: 10, spaces_snapshots: false, ..RaftLimits::default() };
    let cluster = Cluster::founded(3, limits).await;
    for sums in cluster.states.values() {
        sums.0.lock().unwrap().ballast = vec![0; 1 << 20];
    }

    for value in 0..25 {
        cluster.add(value).await;
        sleep(Duration::from_millis(30)).await;
    }
    for sums in cluster.states.values() {
        assert_eq!(sums.1.lock().unwrap().frozen_times, [Duration::ZERO; 2]);
    }
}

#[tokio::test(start_paused = true)]
async fn turns_for_snapshots_do_not_drift_under_steady_writes() {
    let limits =
        RaftLimits { snapshot_every: 20, spaces_snapshots: false, ..RaftLimits::default() };
    let cluster = Cluster::founded(3, limits).await;
    for sums in cluster.states.values() {
        sums.0.lock().unwrap().ballast = vec![0; 2 << 20];
    }

    // Each turn lasts for a few commands.
    for value in 0..130 {
        cluster.add(value).await;
        sleep(Duration::from_millis(5)).await;
    }
    sleep(Duration::from_secs(1)).await;

    for sums in cluster.states.values() {
        assert_eq!(sums.1.lock().unwrap().frozen_times.len(), 6);
    }
}

#[tokio::test(start_paused = true)]
async fn entries_wait_for_memory_and_are_applied_afterwards() {
    let cluster = Cluster::founded(3, RaftLimits::default()).await;
    let short = &cluster.states[&(cluster.leader().await % 3 + 1)];
    let shortage = CancellationToken::new();
    short.1.lock().unwrap().shortage = Some(shortage.clone());

    cluster.add(1).await;
    cluster.add(2).await;
    sleep(Duration::from_secs(1)).await;
    assert_eq!(short.get().index, 0);

    let (lines, _keeping) = LogLines::keep();
    sleep(RaftLimits::default().query_wait * 3).await;
    let errors = lines.take().concat();
    assert!(errors.contains("more memory") && !errors.contains("`apply`"), "{errors}");

    shortage.cancel();
    assert_eq!(cluster.agree(2).await.sum, 3);
}

#[tokio::test(start_paused = true)]
async fn follower_takes_few_megabytes_ahead_of_its_disk() {
    let cluster = on_disks(3, false).await;
    let slow = cluster.leader().await % 3 + 1;
    cluster.add(0).await;
    cluster.agree(1).await;
    set_condition(&cluster, slow, DiskCondition::Hung);

    let mut megabyte = BytesMut::from(&adding(&[1]).0[..]);
    megabyte.resize(1 << 20, 0);
    let megabyte = LogPayload(megabyte.freeze());
    for _ in 0..12 {
        cluster.commit(&megabyte).await;
    }
    assert_eq!(cluster.nodes[&slow].last().index(), 1 + 8);

    set_condition(&cluster, slow, DiskCondition::Sound);
    cluster.agree(1 + 12).await;
}

#[tokio::test(start_paused = true)]
async fn backup_that_the_disk_refuses_takes_memory_only_if_there_is_room() {
    let cluster = on_disks(1, false).await;
    let (node, sums) = (&cluster.nodes[&1], &cluster.states[&1]);
    sums.0.lock().unwrap().ballast = vec![7; 10_000];
    cluster.commit(&adding(&[1; 1000])).await;
    set_condition(&cluster, 1, DiskCondition::Full);

    sums.1.lock().unwrap().report = Some(MemoryReport { bytes: 790_000, limit: 1_000_000 });
    let error = node.encode_state().await.unwrap_err().to_string();
    assert!(
        error.contains("needs up to 1 MB there, or 1 MB more memory; free some space"),
        "{error}"
    );

    sums.1.lock().unwrap().report = Some(MemoryReport { bytes: 700_000, limit: 1_000_000 });
    assert!(node.encode_state().await.unwrap().len() > 10_000);
}
