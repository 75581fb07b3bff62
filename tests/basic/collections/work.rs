//! Work queues: each job is done once, even when nodes fail.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use mosaik::{
    Network,
    collections::{Abort, CollectionConfig, Error, JobOptions, WorkCounts, WorkQueue},
    futures::{FutureExt as _, future::join_all},
    groups::{ConsensusConfig, OnRivals, Quorum},
};
use mosaik_tests::{eventually, secs, within};
use tokio::time::sleep;

use super::{config, done, online};

type Jobs = WorkQueue<u64>;

async fn open<const N: usize>(nodes: &[Network; N]) -> [Jobs; N] {
    // One may be lost from the beginning, if there are three.
    let config = || if N < 3 { config() } else { config().with_quorum(Quorum::Strict(3)) };
    let queues = nodes.each_ref().map(|node| Jobs::new_with_config(node, "tests.work", config()));
    for queue in &queues {
        online(queue.when()).await;
    }
    queues
}

fn counts(waiting: usize, delayed: usize, taken: usize, dead: usize) -> WorkCounts {
    let mut counts = WorkCounts::default();
    (counts.waiting, counts.delayed, counts.taken, counts.dead) = (waiting, delayed, taken, dead);
    counts
}

#[mosaik::network_test(sim, seed = 1, seeds = 3)]
async fn each_job_is_done_by_one_worker(nodes: [Network; 3]) {
    let queues = open(&nodes).await;
    let workers = (0..6).map(|at| {
        let queue = queues[at % 3].clone();
        tokio::spawn(async move {
            let mut mine = Vec::new();
            // The last ones find none.
            while let Ok(job) = tokio::time::timeout(secs(5), queue.take()).await {
                let job = job.unwrap();
                mine.push(*job);
                sleep(Duration::from_millis(20)).await;
                assert!(done(job.done()).await, "nobody else has it");
            }
            mine
        })
    });
    let workers: Vec<_> = workers.collect();
    done(queues[1].extend(0..50)).await;
    let mut all: Vec<u64> = join_all(workers).await.into_iter().flat_map(Result::unwrap).collect();
    all.sort_unstable();
    assert_eq!(all, (0..50).collect::<Vec<_>>());
    eventually(secs(10), "an empty queue", || queues.iter().all(WorkQueue::is_empty)).await;
}

#[mosaik::network_test(sim, seed = 1, seeds = 3)]
async fn job_of_a_crashed_worker_is_redelivered(nodes: [Network; 4]) {
    let [queue, _others @ .., doomed] = open(&nodes).await;
    done(queue.push(7)).await;
    let job = within(secs(10), "a job", doomed.take()).await.unwrap();
    assert_eq!((*job, job.attempt()), (7, 1));
    nodes.crash(3);
    drop((job, doomed));
    let again = within(secs(60), "the job", queue.take()).await.unwrap();
    assert_eq!((*again, again.attempt()), (7, 2));
    assert!(done(again.done()).await);
}

#[mosaik::network_test(sim, seed = 1, timeout = "2000s")]
#[ignore = "long"]
async fn taken_job_survives_a_lost_response(nodes: [Network; 3]) {
    type Large = WorkQueue<Vec<u8>>;
    // The worker does not go on alone, and without a replay the group forgets it.
    let consensus = ConsensusConfig::builder().with_reform_after(secs(3600)).build().unwrap();
    let config = || {
        let config = CollectionConfig::default().snapshot_every(1).with_member_timeout(secs(3600));
        config.on_rivals(OnRivals::KeepWinner).with_consensus_config(consensus.clone())
    };
    let queues = nodes.each_ref().map(|node| Large::new_with_config(node, "tests.work", config()));
    for queue in &queues {
        online(queue.when()).await;
    }
    // Not the leader: without answers it could commit nothing.
    let leader = nodes[0].topology().leaders[queues[0].group_id()];
    let worker = usize::from(nodes[0].local().id() == leader);
    let others: Vec<usize> = (0..3).filter(|node| *node != worker).collect();
    done(queues[worker].extend([vec![0], vec![1], vec![2]])).await;
    // Submit all at once: a later request would wait for the response to an earlier one.
    let queue = queues[worker].clone();
    let taking = tokio::spawn(async move { join_all((0..3).map(|_| queue.take())).await });
    // The worker's requests reach the others, but their responses are dropped.
    others.iter().for_each(|other| nodes.cut(*other, worker));
    let all_taken = || queues[others[0]].counts() == counts(0, 0, 3, 0);
    eventually(secs(20), "all jobs taken", all_taken).await;
    nodes.partition(&[&others, &[worker]]);
    // The worker is removed after 10 s, and 10 min later the group forgets its calls. The writes
    // after that exceed the retained log, so on its return it gets a snapshot and not the
    // responses.
    sleep(secs(640)).await;
    for _ in 0..5 {
        done(queues[others[0]].push(vec![9; 4 * 1024 * 1024])).await;
    }
    nodes.heal();
    let mut mine = Vec::new();
    for job in within(secs(600), "the jobs", taking).await.unwrap() {
        let job = job.unwrap();
        mine.push(job[0]);
        assert!(done(job.done()).await, "it is this worker's");
    }
    mine.sort_unstable();
    assert_eq!(mine, [0, 1, 2]);
}

#[mosaik::network_test(sim, seed = 1, seeds = 3)]
async fn job_in_flight_is_returned_when_the_queue_closes(nodes: [Network; 3]) {
    let config = || config().with_quorum(Quorum::Strict(3)).with_member_timeout(secs(3600));
    let open = |node: &Network| Jobs::new_with_config(node, "tests.work", config());
    let [queue, ref other, ref _third] = nodes.each_ref().map(open);
    online(queue.when()).await;
    done(other.push(1)).await;
    done(queue.push(2)).await;
    let _ = queue.take().now_or_never().is_some_and(|_| panic!("nobody had asked for one"));
    drop(queue);
    // Nobody takes the node for gone: it is there again at once.
    let again = open(&nodes[0]);
    let mut all = BTreeSet::new();
    for _ in 0..2 {
        let job = within(secs(60), "a job", again.take()).await.unwrap();
        assert_eq!(job.attempt(), 1);
        all.insert(*job);
        assert!(done(job.done()).await);
    }
    assert_eq!(all, [1, 2].into());
}

#[mosaik::network_test(sim, seed = 1)]
async fn returned_job_is_redelivered_until_attempts_run_out(nodes: [Network; 2]) {
    let [queue, other] = open(&nodes).await;
    let id = done(queue.push_with(1, JobOptions::default().with_max_attempts(3))).await;
    drop(within(secs(10), "a job", other.take()).await.unwrap());
    let second = within(secs(10), "it again", queue.take()).await.unwrap();
    assert_eq!((second.id(), second.attempt()), (id, 2));
    assert!(done(second.retry_in(secs(30))).await);
    assert_eq!(queue.counts(), counts(0, 1, 0, 0));
    assert!(tokio::time::timeout(secs(20), queue.take()).await.is_err(), "not yet");
    drop(within(secs(40), "it once more", queue.take()).await.unwrap());
    eventually(secs(10), "the end", || other.counts() == counts(0, 0, 0, 1)).await;
    assert_eq!(other.dead_letters(), [(id, 1)]);

    assert!(done(other.push_again(id)).await);
    let job = within(secs(10), "it from the beginning", queue.take()).await.unwrap();
    assert_eq!(job.attempt(), 1);
    assert!(done(job.done()).await);
}

#[mosaik::network_test(sim, seed = 1)]
async fn job_dropped_during_an_outage_is_returned_afterwards(nodes: [Network; 3]) {
    let queues = open(&nodes).await;
    done(queues[0].push(1)).await;
    let job = within(secs(10), "a job", queues[2].take()).await.unwrap();
    nodes.partition(&[&[0, 1], &[2]]);
    drop(job);
    // Longer than a write waits, and shorter than a node is missed.
    sleep(secs(7)).await;
    nodes.heal();
    let again = within(secs(30), "it again", queues[0].take()).await.unwrap();
    assert_eq!((*again, again.attempt()), (1, 2));
}

#[mosaik::network_test(sim, seed = 1)]
async fn late_completion_does_not_claim_the_work_of_another_worker(nodes: [Network; 4]) {
    let queues = open(&nodes).await;
    done(queues[0].push(1)).await;
    let mine = within(secs(10), "a job", queues[3].take_for(secs(5))).await.unwrap();
    nodes.partition(&[&[0, 1, 2], &[3]]);
    let mut mine = match within(secs(20), "no answer", mine.done()).await {
        Err(Error::Offline(mine, _) | Error::Timeout(mine)) => mine,
        other => panic!("{other:?}"),
    };
    let theirs = within(secs(20), "the job", queues[0].take()).await.unwrap();
    assert!(done(theirs.done()).await);
    nodes.heal();
    let is_mine = loop {
        match within(secs(20), "an answer", mine.done()).await {
            Ok(is_mine) => break is_mine,
            Err(Error::Offline(again, _) | Error::Timeout(again)) => mine = again,
            Err(other) => panic!("{other:?}"),
        }
    };
    assert!(!is_mine);
}

#[mosaik::network_test(sim, seed = 1)]
async fn expired_lease_redelivers_the_job(nodes: [Network; 2]) {
    let [queue, other] = open(&nodes).await;
    done(queue.extend([1, 2])).await;
    let (slow, long) = (queue.take_for(secs(3)), queue.take_for(secs(3)));
    let slow = within(secs(10), "a job", slow).await.unwrap();
    let long = within(secs(10), "a job", long).await.unwrap();
    assert!(done(long.prolong(secs(60))).await);
    let stolen = within(secs(10), "its job", other.take()).await.unwrap();
    assert_eq!(stolen.id(), slow.id());
    assert!(!done(slow.done()).await, "it is another's");
    assert!(done(stolen.done()).await);
    assert!(done(long.done()).await);
}

/// In `select!`, most calls end before a job has come.
#[mosaik::network_test(sim, seed = 1)]
async fn cancelled_take_loses_no_job(nodes: [Network; 2]) {
    let [queue, other] = open(&nodes).await;
    let push = tokio::spawn(async move {
        for job in 0..40 {
            done(other.push_with(job, JobOptions::default().with_max_attempts(1))).await;
        }
        other
    });
    let mut taken = BTreeMap::new();
    let all = async {
        while taken.len() < 40 {
            tokio::select! {
                biased;
                job = queue.take() => {
                    let job = job.unwrap();
                    *taken.entry(*job).or_insert(0) += 1;
                    assert!(done(job.done()).await);
                }
                () = sleep(Duration::from_micros(700)) => {}
            }
        }
    };
    within(secs(120), "all jobs", all).await;
    assert!(taken.values().all(|times| *times == 1), "{taken:?}");
    let other = within(secs(10), "the last push", push).await.unwrap();
    assert_eq!(other.counts().dead, 0);
}

#[mosaik::replicated("tests.thumbnails")]
pub struct Thumbnails {
    jobs: WorkQueue<String>,
    made: Map<String, u64>,
}

#[mosaik::network_test(sim, seed = 1)]
async fn result_and_job_completion_are_atomic([node]: [Network; 1]) {
    let thumbnails = Thumbnails::writer(&node);
    online(thumbnails.when()).await;
    done(thumbnails.jobs().push("cat".into())).await;
    for is_mine in [true, false] {
        let job = thumbnails.jobs().take_for(secs(5));
        let job = within(secs(10), "a job", job).await.unwrap();
        if !is_mine {
            sleep(secs(6)).await;
        }
        let finished = thumbnails.transaction(|tx| {
            tx.require(tx.jobs().done(&job), "it is another's")?;
            tx.made().insert(job.clone(), u64::from(job.attempt()));
            tx.jobs().push(format!("{}s", *job));
            Ok::<_, Abort>(tx.jobs().counts())
        });
        let finished = within(secs(10), "a transaction", finished).await;
        assert_eq!(finished.ok(), is_mine.then(|| counts(1, 0, 0, 0)));
    }
    assert_eq!(thumbnails.made().get(&"cat".into()), Some(1));
    assert_eq!(thumbnails.made().len(), 1);
}
