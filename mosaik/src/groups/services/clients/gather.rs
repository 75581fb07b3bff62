//! A client's reads: sends concurrent ones in one request, and keeps weak ones from going back.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use bytes::Bytes;
use tokio::{sync::oneshot, task::yield_now, time::timeout};
use tokio_util::task::TaskTracker;

use super::{
    ClientConnection, ClientError,
    protocol::{
        ClientRequest, ClientResponse, MAX_READS, ReadBatch, ReadFloor, ReadResult, ReadTypes,
    },
};
use crate::{groups::Index, id::PeerId, trace::TraceContext, util::sync::Mutex};

/// The longest time that a read waits for the requests under way, however slow their link is.
const PATIENCE: Duration = Duration::from_millis(1);
/// A larger read goes alone.
const MAX_GATHERED_BYTES: usize = 4096;

/// Makes the reads of a handle weak, and holds the version that the latest has seen.
pub(crate) type WeakReads = Arc<Mutex<Option<Index>>>;

#[derive(Clone, Copy)]
pub(crate) struct ReadOptions<'a> {
    pub(crate) weak: Option<&'a WeakReads>,
    /// True for a read that goes alone, because it could delay the others of its request.
    pub(crate) may_be_slow: bool,
}

/// Reads share a request if they agree in this.
#[derive(Clone, Copy, PartialEq)]
pub(super) struct ReadTarget {
    pub(super) member: PeerId,
    pub(super) types: ReadTypes,
    pub(super) is_weak: bool,
    pub(super) limit: Duration,
}

type ReadWaiter = oneshot::Sender<Result<ReadResult, ClientError>>;
type ReadResponse = oneshot::Receiver<Result<ReadResult, ClientError>>;
/// Each read that waits for the batch holds a clone.
type BatchShare = Arc<()>;

struct WaitingBatch {
    target: ReadTarget,
    reads: Vec<(Bytes, ReadWaiter)>,
    share: BatchShare,
}

pub(super) struct ReadGatherer {
    /// A task exists for each batch.
    waiting: Mutex<VecDeque<WaitingBatch>>,
    under_way: TaskTracker,
    /// The latest state that this client has written or read. Without it, a weak read is a strong one.
    floor: Mutex<Option<ReadFloor>>,
}

impl ReadGatherer {
    pub(super) fn new() -> Self {
        let under_way = TaskTracker::new();
        under_way.close();
        Self { waiting: Mutex::default(), under_way, floor: Mutex::default() }
    }

    /// Call it before the write's caller learns of its outcome.
    pub(super) fn on_write(&self, written: ReadFloor) {
        self.raise_floor(written, |_| true);
    }

    /// Indices of two incarnations have no order, so `is_outdated` decides between them.
    fn raise_floor(&self, seen: ReadFloor, is_outdated: impl FnOnce(Option<ReadFloor>) -> bool) {
        match &mut *self.floor.lock() {
            Some(floor) if floor.incarnation == seen.incarnation => {
                floor.index = floor.index.max(seen.index);
            }
            floor if is_outdated(*floor) => *floor = Some(seen),
            _ => {}
        }
    }
}

impl ClientConnection {
    /// Returns the latest state that this client has written or read.
    pub(crate) fn floor(&self) -> Option<ReadFloor> {
        *self.reads.floor.lock()
    }
}

/// Makes one attempt at a read.
pub(super) async fn read(
    connection: &Arc<ClientConnection>,
    target: ReadTarget,
    read: Bytes,
    may_be_slow: bool,
) -> Result<ReadResult, ClientError> {
    // A shared request would be missing from a trace that is sampled.
    let is_traced = TraceContext::current().is_some_and(|trace| trace.is_sampled());
    let alone = || async {
        Ok(Box::pin(send(connection, target, vec![read.clone()])).await?.pop().flatten())
    };
    let shared = if may_be_slow || is_traced { None } else { enqueue(connection, target, &read) };
    let Some((mut response, share)) = shared else { return alone().await };

    // A response that is cut short drops the waiters of the remaining reads.
    let in_time = match timeout(target.limit / 2, &mut response).await {
        Err(_) if Arc::strong_count(&share) == 1 => (&mut response).await.ok(),
        in_time => in_time.ok().and_then(Result::ok),
    };
    if let Some(result) = in_time {
        return result;
    }

    // Another read of the request may be the slow one. If the member is, more requests would not help.
    let retry = async {
        if !Box::pin(connection.can_read(target.member, target.limit / 4)).await {
            return Err(ClientError::Unreachable("the member is offline or silent".into()));
        }
        alone().await
    };
    tokio::select! {
        biased;
        Ok(result) = &mut response, if !response.is_terminated() => result,
        result = retry => result,
    }
}

/// Returns `None` if the read is to go alone.
fn enqueue(
    connection: &Arc<ClientConnection>,
    target: ReadTarget,
    read: &Bytes,
) -> Option<(ReadResponse, BatchShare)> {
    let ReadGatherer { waiting, under_way, .. } = &connection.reads;
    let mut waiting = waiting.lock();
    if read.len() > MAX_GATHERED_BYTES || waiting.is_empty() && under_way.is_empty() {
        return None;
    }

    let (waiter, response) = oneshot::channel();
    let open =
        waiting.iter_mut().rfind(|batch| batch.target == target && batch.reads.len() < MAX_READS);
    let share = match open {
        Some(batch) => {
            batch.reads.push((read.clone(), waiter));
            batch.share.clone()
        }
        None => {
            let share = BatchShare::default();
            let reads = vec![(read.clone(), waiter)];
            waiting.push_back(WaitingBatch { target, reads, share: share.clone() });
            drop(waiting);
            connection.core.tasks().spawn("groups.reads", send_oldest(connection.clone()));
            share
        }
    };
    Some((response, share))
}

async fn send_oldest(connection: Arc<ClientConnection>) {
    let ReadGatherer { waiting, under_way, .. } = &connection.reads;
    let _ = timeout(PATIENCE, under_way.wait()).await;
    // The callers that a response has just woken may add their next reads.
    yield_now().await;

    let Some(WaitingBatch { target, reads, .. }) = waiting.lock().pop_front() else { return };
    let (reads, mut waiters): (Vec<Bytes>, Vec<ReadWaiter>) = reads.into_iter().unzip();
    // Outlasts the waking of the callers. Otherwise the first would send its next read alone, and all others
    // would wait for that.
    let _waking = (waiters.len() > 1).then(|| under_way.token());

    let abandoned = async {
        for waiter in &mut waiters {
            waiter.closed().await;
        }
    };
    let response = tokio::select! {
        biased;
        () = abandoned => return,
        response = send(&connection, target, reads) => response,
    };

    match response {
        Ok(results) => {
            for (waiter, result) in waiters.into_iter().zip(results) {
                _ = waiter.send(Ok(result));
            }
        }
        // One read may be the cause, so each is sent alone.
        Err(ClientError::Unanswerable(_) | ClientError::Request(_)) => {}
        Err(error) => {
            for waiter in waiters {
                _ = waiter.send(Err(error.clone()));
            }
        }
    }
    yield_now().await;
}

async fn send(
    connection: &ClientConnection,
    ReadTarget { member, types, is_weak, limit }: ReadTarget,
    reads: Vec<Bytes>,
) -> Result<Vec<ReadResult>, ClientError> {
    let gatherer = &connection.reads;
    let _under_way = gatherer.under_way.token();
    let floor = *gatherer.floor.lock();
    let batch = ReadBatch { types, floor: if is_weak { floor } else { None }, reads };
    let request = ClientRequest::Reads(batch);

    let ClientResponse::Reads(incarnation, results) =
        connection.request(member, &request, limit).await?
    else {
        return Err(ClientError::Offline);
    };

    if let Some(index) = results.iter().flatten().map(|(index, _)| *index).max() {
        gatherer.raise_floor(ReadFloor { incarnation, index }, |current| current == floor);
    }
    Ok(results)
}
