//! The cost of many waiters on one job or value, and the effect of deployments on a job.

use mosaik::{
    Network,
    collections::{Cell, Error, JobOptions, Once, WorkQueue},
    futures::{FutureExt, future::join_all},
};
use mosaik_tests::{eventually, secs, within};
use tokio::sync::mpsc;

use super::{done, online};

async fn open(node: &Network) -> WorkQueue<u64> {
    let jobs = WorkQueue::new(node, "jobs");
    online(jobs.when()).await;
    jobs
}

#[mosaik::network_test(sim, seed = 1)]
#[ignore = "long"]
async fn job_costs_three_writes_beside_a_thousand_idle_workers(nodes: [Network; 10]) {
    let queues = join_all(nodes.iter().map(open)).await;
    let (finished, mut finishes) = mpsc::unbounded_channel();
    for at in 0..1000 {
        // Each worker opens the queue itself.
        let (jobs, finished) = (open(&nodes[at % 10]).await, finished.clone());
        tokio::spawn(async move {
            while let Ok(job) = jobs.take().await {
                let _ = finished.send(job.done().await.is_ok());
            }
        });
    }
    let mut versions = Vec::new();
    for job in 0..=21 {
        done(queues[0].push(job)).await;
        versions.push(queues[0].version().to_string().parse::<u64>().unwrap());
        assert_eq!(within(secs(5), "the job", finishes.recv()).await, Some(true));
    }
    // Each node requests the first job.
    assert!(versions[1] - versions[0] <= 12, "{versions:?}");
    assert!(versions[21] - versions[1] <= 70, "{versions:?}");
}

#[mosaik::network_test(sim, seed = 1, seeds = 3)]
async fn putting_back_and_shutting_down_use_no_attempt(nodes: [Network; 5]) {
    let queues = join_all(nodes.iter().map(open)).await;
    done(queues[0].push_with(7, JobOptions::default().with_max_attempts(1))).await;
    let take = async |at: usize| within(secs(20), "the job", queues[at].take()).await.unwrap();
    assert!(done(take(0).await.put_back()).await);
    let [dropping, holding, ..] = &nodes;

    let job = take(0).await;
    tokio::join!(dropping.drain(), async { drop(job) });

    let _held = take(1).await;
    holding.drain().await;
    let [_dropping, holding, undrained, requesting, _last] = nodes;
    holding.shutdown().await;

    let _held = take(2).await;
    undrained.shutdown().await;

    let is_waiting = || queues[3].counts().waiting == 1;
    eventually(secs(20), "the job's return", is_waiting).await;
    assert!(queues[3].take().now_or_never().is_none());
    requesting.shutdown().await;
    assert_eq!(take(4).await.attempt(), 1);
}

#[mosaik::network_test(sim, seed = 1, seeds = 3)]
#[ignore = "long"]
async fn concurrent_updates_of_one_value_seldom_conflict(nodes: [Network; 3]) {
    let cells = nodes.each_ref().map(|node| Cell::<u64>::new(node, "count"));
    join_all(cells.iter().map(|cell| online(cell.when()))).await;
    let increment = |at: usize| cells[at % 3].update(|count| Some(count.unwrap_or(0) + 1));
    let outcomes = within(secs(30), "the updates", join_all((0..100).map(increment))).await;
    let counts: Vec<_> = outcomes.into_iter().filter_map(|outcome| outcome.ok()?.1).collect();
    // Without pauses, one succeeds in each of the eight rounds.
    assert!(counts.len() >= 90, "{}", counts.len());
    assert_eq!(counts.iter().max(), Some(&(counts.len() as u64)));
}

#[mosaik::network_test(sim)]
async fn write_first_succeeds_on_one_node(nodes: [Network; 2]) {
    let [a, b] = nodes.each_ref().map(|node| Once::<u8>::new(node, "leader"));
    join_all([&a, &b].map(|once| online(once.when()))).await;
    done(a.write_first(1)).await;
    assert_eq!(b.write_first(2).await, Err(Error::Mismatch(2)));
}
