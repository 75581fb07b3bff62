//! What idle workers and their deployments cost a work queue.

use mosaik::{
    Network,
    collections::{JobOptions, WorkQueue},
    futures::future::join_all,
};
use mosaik_tests::{secs, within};
use tokio::sync::mpsc;

use super::{done, online};

async fn open(node: &Network) -> WorkQueue<u64> {
    let jobs = WorkQueue::new(node, "jobs");
    online(jobs.when()).await;
    jobs
}

#[mosaik::network_test(sim, seed = 1)]
async fn job_costs_three_writes_beside_a_thousand_idle_workers(nodes: [Network; 10]) {
    let queues = join_all(nodes.iter().map(open)).await;
    let (finished, mut finishes) = mpsc::unbounded_channel();
    for at in 0..1000 {
        let (jobs, finished) = (queues[at % 10].clone(), finished.clone());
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
    let [_dropping, holding, _others @ ..] = nodes;
    holding.shutdown().await;
    assert_eq!(take(2).await.attempt(), 1);
}
