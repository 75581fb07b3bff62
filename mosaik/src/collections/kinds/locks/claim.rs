//! A caller's side of a lock: claims it, waits for its turn, and renews its lease.

use std::{collections::HashMap, sync::Arc, time::Duration};

use bytes::{BufMut, Bytes, BytesMut};
use tokio::{
    sync::{oneshot, watch},
    time::{Instant, sleep_until, timeout_at},
};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::state::{LockKind, LockStatus, MAX_WAITERS, TurnRequest, await_turn, function_name, op};
use crate::{
    collections::{
        store::{EncodedWrite, Port, StoreCallError, submit, submit_until_applied},
        table::micros,
        types::{
            error::Error,
            value::Key,
            wire::{put_bytes, put_number},
        },
    },
    functions::ErrorText,
    groups::{
        GroupCaller, RequestRefusal,
        services::clients::{Poller, ReadError},
    },
    lifecycle::{DrainGuard, WorkGuard},
    schema::{self, check_sent},
    util::sync::Mutex,
};

/// The part of a lease after which its holder renews it.
const RENEWED_AFTER: f64 = 0.25;
/// The part after which the holder gives the lock up. The rest allows for the group's time to gain.
const VALID_FOR: f64 = 0.8;

/// An error of [`Locks`](super::Locks).
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum LockError {
    /// The lock was revoked, or its lease could not be renewed in time.
    #[error("the lock was lost before the work was done")]
    Lost,
    /// The key has as many waiters as [it may](crate::guide::limits).
    #[error("the lock has {MAX_WAITERS} waiters already; try again later")]
    TooManyWaiters,
    /// A request to the group has failed.
    #[error(transparent)]
    Write(#[from] Error<()>),
}

impl From<LockError> for ErrorText {
    fn from(error: LockError) -> Self {
        Self::of(&error)
    }
}

/// Names one claim in the commands on it.
#[derive(Clone)]
struct ClaimId<K: Key> {
    port: Port<LockKind<K>>,
    key: Bytes,
    number: u64,
}

impl<K: Key> ClaimId<K> {
    fn command(&self, op: u8) -> EncodedWrite {
        let store = self.port.store();
        self.port.encode(|out| {
            out.put_u8(op);
            put_bytes(out, &self.key);
            put_number(out, self.number);
            if matches!(op, op::LOCK | op::TRY_LOCK) {
                put_number(out, store.life());
                put_number(out, micros(store.member_timeout()));
            }
            Ok(())
        })
    }

    /// Submits a command now. Returns the time from which a lease that it has renewed may be counted.
    fn send(
        &self,
        op: u8,
    ) -> impl Future<Output = Result<(LockStatus, Instant), Error<()>>> + use<K> {
        let sent_at = Instant::now();
        let response = submit(self.port.store().core(), self.command(op));

        async move {
            let mut response = response.await;
            // A repetition would queue behind it, and so never get a response from a group that is only slow.
            while matches!(op, op::LOCK | op::RENEW)
                && let Err(StoreCallError::Pending(call)) = response
            {
                response = call.wait().await;
            }

            match response {
                Ok(reply) => Ok((reply.decode().or(Err(Error::Refused(())))?, sent_at)),
                Err(StoreCallError::Pending(_)) => Err(Error::Timeout(())),
                Err(StoreCallError::Unknown(_)) => Err(Error::Lost(())),
                Err(StoreCallError::Failed(error)) => Err(error),
            }
        }
    }

    /// Waits for the response to `op`, and repeats that until the group has given one.
    async fn retry(
        &self,
        op: u8,
        sent: impl Future<Output = Result<(LockStatus, Instant), Error<()>>>,
    ) -> Result<(LockStatus, Instant), Error<()>> {
        let mut outcome = sent.await;
        while let Err(Error::Offline(..) | Error::Timeout(()) | Error::Lost(())) = outcome {
            let store = self.port.store();
            store.when().online().or_ended().await.map_err(|_| Error::ended(store.core()))?;
            outcome = self.send(op).await;
        }
        outcome
    }
}

/// A claim that may be in the group's state. Dropping it releases it.
struct Claim<K: Key> {
    id: ClaimId<K>,
    /// Makes a drain wait for the release of a held lock.
    work: Option<DrainGuard>,
    /// Makes a leaving node wait for the release.
    last_work: WorkGuard,
    is_absent: bool,
}

impl<K: Key> Claim<K> {
    fn new(port: &Port<LockKind<K>>, key: &K) -> Result<Self, Error<()>> {
        let store = port.store();
        let mut encoded = BytesMut::new();
        store
            .within_zone(|| {
                check_sent(key).and_then(|()| schema::encode_canonical_into(key, &mut encoded))
            })
            .map_err(|error| Error::Encoding((), error))?;

        let number = u64::from_le_bytes(store.core().random().bytes());
        let id = ClaimId { port: port.clone(), key: encoded.freeze(), number };
        Ok(Self {
            id,
            work: None,
            last_work: store.core().shutdown().last_work(),
            is_absent: false,
        })
    }

    /// Returns true if the response to a command of that time has left enough of its lease.
    fn is_fresh(&self, sent_at: Instant) -> bool {
        sent_at.elapsed() < self.id.port.store().member_timeout() / 2
    }

    fn hold(mut self, token: u64, sent_at: Instant) -> LockGuard<K> {
        let store = self.id.port.store().clone();
        let lease = store.member_timeout();
        let core = store.core();
        self.id.port.shared::<LocalClaims>().highest_token.check(core, token);

        let (extend, valid_until) = watch::channel(sent_at + lease.mul_f64(VALID_FOR));
        core.tasks()
            .spawn("collections.lease", renew(self.id.clone(), token, sent_at, lease, extend));

        self.work = Some(core.shutdown().guard());
        LockGuard { claim: self, token, valid_until }
    }
}

impl<K: Key> Drop for Claim<K> {
    fn drop(&mut self) {
        if self.is_absent {
            return;
        }

        let store = self.id.port.store();
        let work = (self.work.take(), self.last_work.clone());
        let released = submit_until_applied(store.clone(), self.id.command(op::RELEASE));
        store.core().tasks().spawn("collections.unlock", async move {
            released.await;
            drop(work);
        });
    }
}

/// Renews a lease until the lock is lost, its guard is dropped, or the node leaves.
async fn renew<K: Key>(
    claim: ClaimId<K>,
    token: u64,
    mut sent_at: Instant,
    lease: Duration,
    valid_until: watch::Sender<Instant>,
) {
    let renewals = async {
        loop {
            sleep_until(sent_at + lease.mul_f64(RENEWED_AFTER)).await;
            let end = *valid_until.borrow();
            match timeout_at(end, claim.retry(op::RENEW, claim.send(op::RENEW))).await {
                // A lock that has once counted as lost stays so.
                Ok(Ok((status, at)))
                    if status == LockStatus::Held(token) && Instant::now() < end =>
                {
                    sent_at = at
                }
                _ => return,
            }
            valid_until.send_replace(sent_at + lease.mul_f64(VALID_FOR));
        }
    };

    tokio::select! {
        biased;
        () = valid_until.closed() => {}
        _ = claim.port.store().core().shutdown().leaving() => {}
        () = renewals => {}
    }
}

/// The highest fencing token that this node has got.
#[derive(Default)]
struct HighestToken(Mutex<u64>);

impl HighestToken {
    /// Tokens of different keys arrive in any order, but not a minute's worth apart.
    const TOLERANCE: u64 = 60_000_000;

    fn check(&self, core: &GroupCaller, token: u64) {
        let mut highest = self.0.lock();
        let has_gone_back = highest.saturating_sub(token) > Self::TOLERANCE;
        if has_gone_back {
            let config = core.config();
            tracing::error!(group = %config.id.fmt_short(), token, highest = *highest, "{} gives out lower fencing tokens than before; run `mosaik groups raise-tokens` with the highest", config.title.name);
        }

        if has_gone_back || token > *highest {
            *highest = token;
        }
    }
}

/// The state that this node's claims share.
#[derive(Default)]
struct LocalClaims {
    /// The last waiter for each key. Only the first watches the lock; each other one waits for the one
    /// before it.
    last: Mutex<HashMap<Bytes, (u64, CancellationToken)>>,
    highest_token: HighestToken,
}

/// A position among this node's waiters for a key.
struct LocalWaiter {
    waiters: Arc<LocalClaims>,
    key: Bytes,
    number: u64,
    _ended: DropGuard,
}

impl Drop for LocalWaiter {
    fn drop(&mut self) {
        let mut last = self.waiters.last.lock();
        if last.get(&self.key).is_some_and(|(number, _)| *number == self.number) {
            last.remove(&self.key);
        }
    }
}

fn poller<K: Key>(port: &Port<LockKind<K>>) -> Poller<TurnRequest, bool> {
    let store = port.store();
    if let Some(client) = store.client() {
        return Poller::remote(client.clone(), &function_name(port.name()));
    }

    let core = Arc::downgrade(store.member());
    let current = store.published().current::<LockKind<K>>(port.field());
    let serve = move |request| await_turn(core.clone(), current.clone(), request);
    Poller::local(store.core().clone(), store.clone(), serve)
}

pub(super) async fn attempt<K: Key>(
    port: &Port<LockKind<K>>,
    key: &K,
) -> Result<Option<LockGuard<K>>, LockError> {
    let mut claim = Claim::new(port, key)?;
    let outcome = claim.id.send(op::TRY_LOCK).await;
    claim.is_absent = matches!(outcome, Ok((LockStatus::Absent, _)) | Err(Error::Offline(..)));

    match outcome? {
        (LockStatus::Held(token), at) if claim.is_fresh(at) => Ok(Some(claim.hold(token, at))),
        (LockStatus::Held(_), _) => Err(Error::Timeout(()).into()),
        _ => Ok(None),
    }
}

pub(super) async fn wait<K: Key>(
    port: &Port<LockKind<K>>,
    key: &K,
) -> Result<LockGuard<K>, LockError> {
    loop {
        let mut claim = Claim::new(port, key)?;
        let status = tokio::select! {
            biased;
            _ = port.store().core().shutdown().leaving() => Err(Error::NetworkDown),
            status = wait_in_queue(&claim) => status,
        };

        match status? {
            (LockStatus::Held(token), sent_at) => return Ok(claim.hold(token, sent_at)),
            (LockStatus::Full, _) => {
                claim.is_absent = true;
                return Err(LockError::TooManyWaiters);
            }
            // The group has dropped it, since this node was silent or the state was replaced.
            _ => claim.is_absent = true,
        }
    }
}

/// Adds a claim, and returns its status once it no longer waits.
async fn wait_in_queue<K: Key>(claim: &Claim<K>) -> Result<(LockStatus, Instant), Error<()>> {
    let id = &claim.id;
    let (mut done, turn) = oneshot::channel();
    let queued = enqueue(id.clone());

    // In a task, so that a caller who stops polling does not hold up the later waiters of this node.
    id.port.store().core().tasks().spawn("collections.lock", async move {
        tokio::select! {
            biased;
            () = done.closed() => {}
            outcome = queued => drop(done.send(outcome)),
        }
    });

    let response = turn.await.map_err(|_| Error::ended(id.port.store().core()))?;
    let mut outcome = match response.transpose() {
        Some(outcome) => id.retry(op::LOCK, std::future::ready(outcome)).await,
        None => id.retry(op::RENEW, id.send(op::RENEW)).await,
    };

    loop {
        match outcome? {
            (LockStatus::Held(_), sent_at) if !claim.is_fresh(sent_at) => {}
            // It was repeated, so its place among the waiters of this node is not known.
            (LockStatus::Waiting, _) => watch_lock(id).await?,
            ended => return Ok(ended),
        }
        outcome = id.retry(op::RENEW, id.send(op::RENEW)).await;
    }
}

/// Submits a claim now. Returns `None` once it has waited for its turn, and otherwise the response.
fn enqueue<K: Key>(
    id: ClaimId<K>,
) -> impl Future<Output = Result<Option<(LockStatus, Instant)>, Error<()>>> {
    let waiters = id.port.shared::<LocalClaims>();
    let ended = CancellationToken::new();

    // Under the lock, so that the waiters of this node are in the order of the log.
    let (sent, before) = {
        let mut last = waiters.last.lock();
        (id.send(op::LOCK), last.insert(id.key.clone(), (id.number, ended.clone())))
    };

    let key = id.key.clone();
    let number = id.number;
    let place = LocalWaiter { waiters, key, number, _ended: ended.drop_guard() };

    async move {
        let _place = place;
        let (status, sent_at) = sent.await?;
        if status != LockStatus::Waiting {
            return Ok(Some((status, sent_at)));
        }

        if let Some((_, ended)) = before {
            ended.cancelled().await;
        }
        watch_lock(&id).await.map(|()| None)
    }
}

/// Waits until a claim holds the lock, or is gone.
async fn watch_lock<K: Key>(id: &ClaimId<K>) -> Result<(), Error<()>> {
    let turns = poller(&id.port);
    loop {
        let Some(response) = turns.poll((id.key.clone(), id.number)).await else {
            return Err(Error::ended(&turns.core));
        };
        let has_turn = response.map_err(error_of)?;
        if has_turn {
            return Ok(());
        }
    }
}

fn error_of(error: ReadError) -> Error<()> {
    match error {
        ReadError::Encoding(error) => Error::Encoding((), error),
        ReadError::Unanswerable(why) => Error::Outdated((), why),
        ReadError::FoundedAnew => Error::Request((), RequestRefusal::FoundedAnew),
    }
}

/// A held lock. A task renews its lease, and dropping the guard releases it. It keeps the collection open,
/// and a [drain](crate::Network::drain) waits for it.
#[derive(derive_more::Debug)]
#[debug("LockGuard {{ token: {token}, .. }}")]
#[must_use = "the lock is released when its guard is dropped"]
pub struct LockGuard<K: Key> {
    claim: Claim<K>,
    token: u64,
    /// Its sender is dropped when the lock is lost.
    valid_until: watch::Receiver<Instant>,
}

impl<K: Key> LockGuard<K> {
    /// Returns the fencing token, which is greater than that of every earlier holder. Across a restore,
    /// a recovery or a new founding, that holds as long as the group's time does not go back.
    #[must_use]
    pub const fn token(&self) -> u64 {
        self.token
    }

    /// Returns false once the lease may have ended, or the group has refused to renew it.
    #[must_use]
    pub fn is_held(&self) -> bool {
        self.valid_until.has_changed().is_ok() && Instant::now() < *self.valid_until.borrow()
    }

    /// Resolves when [`is_held`](Self::is_held) is false. Cancel safe.
    ///
    /// ```no_run
    /// # async fn example(exports: mosaik::collections::Locks<String>) -> anyhow::Result<()> {
    /// # async fn upload(_token: u64) {}
    /// let guard = exports.lock("may".into()).await?;
    /// tokio::select! {
    ///     () = upload(guard.token()) => println!("uploaded"),
    ///     () = guard.lost() => println!("another node may have the lock"),
    /// }
    /// # Ok(()) }
    /// ```
    pub async fn lost(&self) {
        let mut valid_until = self.valid_until.clone();
        while self.is_held() {
            let end = *valid_until.borrow_and_update();
            let _ = timeout_at(end, valid_until.changed()).await;
        }
    }

    /// Releases the lock, and waits until the group has done so.
    ///
    /// # Errors
    /// See [`Error`]. The release is then repeated in the background.
    pub async fn unlock(mut self) -> Result<(), LockError> {
        self.claim.id.send(op::RELEASE).await?;
        self.claim.is_absent = true;
        Ok(())
    }
}
