//! The load generators, which are the same for all systems.

use std::{
    fs::File,
    io,
    os::fd::AsRawFd,
    path::Path,
    ptr,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use futures::{
    FutureExt, StreamExt,
    future::{BoxFuture, try_join_all},
    stream::FuturesUnordered,
};
use tokio::{
    sync::Semaphore,
    time::{interval, sleep, timeout},
};

use crate::{
    server::SETTLE,
    usage::Usage,
    workload::{Case, PAYLOAD, Samples},
};

/// The runs of a case. A warm-up precedes them.
pub const RUNS: usize = 5;
/// The time after which a lost item or response fails its case.
pub const PATIENCE: Duration = Duration::from_secs(20);
/// The bytes that a producer sends between two checks of its window.
pub const BATCH_BYTES: usize = 256 << 10;

/// Gets a permit for each item that a topic's subscriber acknowledges.
pub static ACKNOWLEDGED: Semaphore = Semaphore::const_new(0);

type Call<C> = for<'a> fn(&'a mut C, &'a String) -> BoxFuture<'a, Result<()>>;

/// The number of items that a consumer has received, in a file that both ends of a stream map.
#[derive(Clone, Copy)]
pub struct Received(&'static AtomicU64);

impl Received {
    /// Opens the count of the cell that has started this member.
    pub fn of_parent() -> Result<Self> {
        Self::open("..".as_ref())
    }

    fn open(dir: &Path) -> Result<Self> {
        let file =
            File::options().read(true).append(true).create(true).open(dir.join("received"))?;
        let len = size_of::<AtomicU64>();
        file.set_len(len as u64)?;

        let (access, fd) = (libc::PROT_READ | libc::PROT_WRITE, file.as_raw_fd());
        // SAFETY: the kernel chooses an unused address.
        let page = unsafe { libc::mmap(ptr::null_mut(), len, access, libc::MAP_SHARED, fd, 0) };
        ensure!(page != libc::MAP_FAILED, io::Error::last_os_error());

        // SAFETY: the page is aligned and never unmapped, and both processes use it only as an atomic.
        Ok(Self(unsafe { AtomicU64::from_ptr(page.cast()) }))
    }

    pub fn add(&self, items: u64) {
        self.0.fetch_add(items, Relaxed);
    }

    async fn reaches(&self, count: u64) -> Result<()> {
        let polling = async {
            while self.0.load(Relaxed) < count {
                sleep(Duration::from_millis(1)).await;
            }
        };
        timeout(PATIENCE, polling).await.context("items were lost")
    }
}

/// The result of one run.
struct Run {
    operations: u64,
    rate: f64,
    usage_at_end: Usage,
}

impl Run {
    fn end(begun: Instant, operations: u64) -> Result<Self> {
        let rate = operations as f64 / begun.elapsed().as_secs_f64();
        Ok(Self { operations, rate, usage_at_end: Usage::now()? })
    }
}

/// Returns the rates and the cost of the runs after the first, which is the warm-up.
fn summarize(runs: &[Run]) -> Samples {
    let (warm_up, measured) = (&runs[0], &runs[1..]);
    let operations = measured.iter().map(|run| run.operations).sum();
    let cost = runs[RUNS].usage_at_end.per_operation(warm_up.usage_at_end, operations);
    Samples::Rates { rates: measured.iter().map(|run| run.rate).collect(), cost }
}

/// Returns the items received per second. `send` sends a payload so many times, one by one.
///
/// At most 32 MiB and 60,000 items are under way. NATS drops what exceeds its buffers; the others would
/// make the producer wait.
pub async fn stream<P>(
    case: &Case,
    bytes: usize,
    mut producer: P,
    send: impl for<'a> Fn(&'a mut P, Bytes, u64) -> BoxFuture<'a, Result<()>>,
) -> Result<Samples> {
    let received = Received::open(&case.dir)?;
    let (payload, batch) = (Bytes::from(vec![7; bytes]), (BATCH_BYTES / bytes) as u64);
    let window = ((32 << 20) / bytes as u64).min(60_000);

    let (mut runs, mut sent) = (Vec::new(), 0);
    for _ in 0..=RUNS {
        let (begun, before) = (Instant::now(), sent);
        while begun.elapsed() < case.span {
            sent += batch;
            received.reaches(sent.saturating_sub(window)).await?;
            send(&mut producer, payload.clone(), batch).await?;
        }
        received.reaches(sent).await?;
        runs.push(Run::end(begun, sent - before)?);
    }
    Ok(summarize(&runs))
}

/// Returns the calls per second of `in_flight` tasks, each with a clone of `client` and a key of its own.
/// A call that fails ends the case.
pub async fn calls<C: Clone + Send + 'static>(
    span: Duration,
    in_flight: usize,
    client: C,
    call: Call<C>,
) -> Result<Samples> {
    let mut runs = Vec::new();
    for _ in 0..=RUNS {
        let begun = Instant::now();
        let tasks = (0..in_flight).map(|number| {
            let (mut client, key) = (client.clone(), key(number));
            tokio::spawn(async move {
                let mut done = 0;
                while begun.elapsed() < span {
                    call(&mut client, &key).await?;
                    done += 1;
                }
                anyhow::Ok(done)
            })
        });
        let done = timeout(span + PATIENCE, try_join_all(tasks)).await.context("no response")??;
        let done: u64 = done.into_iter().sum::<Result<_>>()?;
        runs.push(Run::end(begun, done)?);
    }
    Ok(summarize(&runs))
}

/// Returns the items per second that pass through a topic. After each `push`, a task waits until
/// `subscriber` has added a permit to [`ACKNOWLEDGED`].
pub async fn topic<C: Clone + Send + 'static>(
    span: Duration,
    in_flight: usize,
    subscriber: impl Future<Output = Result<()>>,
    client: C,
    push: Call<C>,
) -> Result<Samples> {
    let pushing = calls(span, in_flight, (client, push), |(client, push), key| {
        async move {
            push(client, key).await?;
            Ok(ACKNOWLEDGED.acquire().await.map(|permit| permit.forget())?)
        }
        .boxed()
    });
    tokio::select! {
        samples = pushing => samples,
        result = subscriber => anyhow::bail!("the subscriber has ended: {result:?}"),
    }
}

/// Stores 25,000 values of 4 kB, and then starts a write to one of 1,000 other keys every 2 ms.
///
/// Returns the seconds from each write's scheduled time, so a stall counts for all that it delays.
pub async fn latencies<C: Clone + Send + 'static>(
    span: Duration,
    client: C,
    put: for<'a> fn(&'a mut C, String, &'static [u8]) -> BoxFuture<'a, Result<()>>,
) -> Result<Samples> {
    let mut filling = Vec::new();
    for first in (1000..26_000).step_by(500) {
        let mut client = client.clone();
        filling.push(async move {
            for number in first..first + 500 {
                timeout(PATIENCE, put(&mut client, key(number), &[7; 4000])).await??;
            }
            anyhow::Ok(())
        });
    }
    try_join_all(filling).await.context("filling the store")?;
    sleep(SETTLE).await;
    let (mut writes, mut tick) = (Vec::new(), interval(Duration::from_millis(2)));
    for number in 0..span.div_duration_f64(tick.period()) as usize {
        let (scheduled, mut client) = (tick.tick().await, client.clone());
        writes.push(tokio::spawn(async move {
            // A store that cannot keep up has a result too: a latency beyond the timeout.
            let written = timeout(PATIENCE, put(&mut client, key(number % 1000), PAYLOAD)).await;
            written.unwrap_or(Ok(())).map(|()| scheduled.elapsed().as_secs_f64())
        }));
    }
    try_join_all(writes).await?.into_iter().collect::<Result<_>>().map(Samples::Latencies)
}

/// Returns a key that no earlier request had.
pub fn request_key() -> String {
    static NEXT: AtomicU64 = AtomicU64::new(0);
    format!("request-{:08}", NEXT.fetch_add(1, Relaxed))
}

pub fn key(number: usize) -> String {
    format!("key-{number:08}")
}

/// Starts a write through each of `members` every 10 ms, and returns when one has succeeded.
pub async fn first_write<F: Future<Output = Result<()>>>(
    members: &[usize],
    write: impl Fn(usize) -> F,
) -> Result<()> {
    let (mut attempts, mut tick) = (FuturesUnordered::new(), interval(Duration::from_millis(10)));
    let success = async {
        loop {
            tokio::select! {
                _ = tick.tick() => attempts.extend(members.iter().map(|member| write(*member))),
                Some(Ok(())) = attempts.next() => return,
            }
        }
    };
    timeout(PATIENCE, success).await.context("no write has succeeded")
}
