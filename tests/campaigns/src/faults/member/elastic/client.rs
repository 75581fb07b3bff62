//! The clients of an elastic run.

use std::{fmt::Debug, time::Duration};

use anyhow::{Result, anyhow};
use mosaik::collections::{self, TxError, Version, WorkQueue};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};

use super::{
    super::client::PAUSE_PER_NODE_MS,
    report_token,
    store::{TokenPairsWriter, TokenStore},
};
use crate::faults::{
    elastic::{TokenAction, TokenEvent, TokenOutcome},
    protocol::MemberProcessSpec,
};

/// The numbers that each client has for its tokens.
const TOKENS_PER_CLIENT: u64 = 1_000_000;
/// The longest wait for a job, after which a client may push one again.
const JOB_WAIT: Duration = Duration::from_millis(200);

/// The version of a write, if the API returns it, and its token. `None` if the write was refused.
type WriteResult = Result<Option<(Option<Version>, Option<u64>)>>;

/// Performs one write at a time, and reports its invocation and its outcome.
pub(super) struct TokenClient {
    pub(super) id: u64,
    pub(super) spec: MemberProcessSpec,
    pub(super) store: TokenStore,
}

impl TokenClient {
    /// Writes until it is stopped. A client of jobs then does all that are left, since a queue does not
    /// show them.
    pub(super) async fn run(self, stop: watch::Receiver<bool>) -> Result<()> {
        let mut rng = StdRng::seed_from_u64(self.spec.run.seed.rotate_left(16) ^ self.id);
        for token in (self.id * TOKENS_PER_CLIENT..).take_while(|_| !*stop.borrow()) {
            self.write(token, rng.random_bool(0.4)).await?;
            let pause_ms = rng.random_range(0..PAUSE_PER_NODE_MS * self.spec.nodes as u64);
            sleep(Duration::from_millis(pause_ms)).await;
        }
        while let TokenStore::Jobs(jobs) = &self.store
            && jobs.len() > jobs.dead_letters().len()
        {
            self.do_job(jobs).await?;
        }
        Ok(())
    }

    /// Puts a new token in, or else takes the first one out, so that the halves of a split conflict.
    async fn write(&self, token: u64, takes: bool) -> Result<()> {
        use TokenAction::{Add, Exchange, Pop, Remove};
        let added = |version| (Some(version), Some(token));
        let flagged =
            |token| move |(version, is_done): (_, bool)| (Some(version), is_done.then_some(token));
        let valued = |(version, token)| (Some(version), token);
        let first = match &self.store {
            TokenStore::Map(map) => map.keys().next(),
            TokenStore::Set(set) => set.iter().next(),
            TokenStore::Struct(pairs) => pairs.set().iter().next(),
            _ => None,
        };
        match (&self.store, first.filter(|_| takes)) {
            (TokenStore::Group(group), _) => {
                let action = if takes { Pop } else { Add(token) };
                let write = async || {
                    let committed = group.execute(action).await.map_err(failure)?;
                    Ok(Some((Some(Version(committed.index())), *committed)))
                };
                self.perform(action, write).await
            }
            (TokenStore::Map(map), Some(old)) => {
                self.call(Remove(old), || map.remove_and_get(&old), valued).await
            }
            (TokenStore::Map(map), None) => {
                self.call(Add(token), || map.insert(token, token), added).await
            }
            (TokenStore::Set(set), Some(old)) => {
                self.call(Remove(old), || set.try_remove(&old), flagged(old)).await
            }
            (TokenStore::Set(set), None) => {
                self.call(Add(token), || set.insert(token), added).await
            }
            (TokenStore::Vec(list), _) if takes => {
                self.call(Pop, || list.pop_front_and_get(), valued).await
            }
            (TokenStore::Vec(list), _) => {
                self.call(Add(token), || list.push_back(token), added).await
            }
            (TokenStore::Queue(queue), _) if takes => {
                let popped = |(version, entry): (_, Option<(_, _, _)>)| {
                    (Some(version), entry.map(|it| it.1))
                };
                self.call(Pop, || queue.pop_min_and_get(), popped).await
            }
            (TokenStore::Queue(queue), _) => {
                let insert = || queue.insert(token % TOKENS_PER_CLIENT, token, token);
                self.call(Add(token), insert, added).await
            }
            (TokenStore::Cell(cell), _) => {
                let expected = cell.read();
                let exchange = || cell.try_exchange(expected, Some(token));
                self.call(Exchange { expected, new: token }, exchange, flagged(token)).await
            }
            (TokenStore::Once(once), _) => {
                let action = Exchange { expected: None, new: token };
                self.call(action, || once.try_write(token), flagged(token)).await
            }
            (TokenStore::Jobs(jobs), _) if takes => self.do_job(jobs).await,
            (TokenStore::Jobs(jobs), _) => {
                self.call(Add(token), || jobs.push(token), |_| (None, Some(token))).await
            }
            (TokenStore::Struct(pairs), old) => self.transact(pairs, token, old).await,
        }
    }

    async fn do_job(&self, jobs: &WorkQueue<u64>) -> Result<()> {
        let Ok(job) = timeout(JOB_WAIT, jobs.take()).await else { return Ok(()) };
        let job = job.map_err(failure)?;
        let token = *job;
        let done = |is_done: bool| (None, is_done.then_some(token));
        self.call(TokenAction::Remove(token), || job.done(), done).await
    }

    /// Removes `old` from both fields, or else adds `token` to both.
    async fn transact(&self, pairs: &TokenPairsWriter, token: u64, old: Option<u64>) -> Result<()> {
        let write = async || {
            let transaction = pairs.transaction(|tx| {
                let Some(old) = old else {
                    tx.set().insert(token);
                    tx.map().insert(token, token);
                    return Ok(Some(token));
                };
                tx.set().remove(&old);
                Ok(tx.map().take(&old))
            });
            match transaction.await {
                Ok(token) => Ok(Some((None, token))),
                Err(TxError::Conflict) => Ok(None),
                Err(error) => Err(failure(error)),
            }
        };
        self.perform(old.map_or(TokenAction::Add(token), TokenAction::Remove), write).await
    }

    /// Performs a write of a collection, which begins when its method is called.
    async fn call<R, T, F: Future<Output = Result<R, collections::Error<T>>>>(
        &self,
        action: TokenAction,
        begin: impl FnOnce() -> F,
        read: impl FnOnce(R) -> (Option<Version>, Option<u64>),
    ) -> Result<()> {
        self.perform(action, async || Ok(Some(read(begin().await.map_err(failure)?)))).await
    }

    async fn perform(
        &self,
        action: TokenAction,
        write: impl AsyncFnOnce() -> WriteResult,
    ) -> Result<()> {
        let (client, before) = (self.id, self.store.version());
        report_token(&self.spec, TokenEvent::Invoked { client, action, version: before });
        let outcome = write().await?.map_or(TokenOutcome::Refused, |(version, token)| {
            let exact = |Version(index)| index.0..=index.0;
            let versions = version.map_or(before + 1..=self.store.version(), exact);
            TokenOutcome::Acknowledged { token, versions }
        });
        report_token(&self.spec, TokenEvent::Returned { client, outcome });
        Ok(())
    }
}

/// No write may fail, since each waits longer than a run takes.
fn failure(error: impl Debug) -> anyhow::Error {
    anyhow!("a write failed with {error:?}")
}
