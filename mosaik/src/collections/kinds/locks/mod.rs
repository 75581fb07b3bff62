//! Replicated locks with leases and fencing tokens.

mod claim;
mod dismissal;
pub(crate) mod encoding;
#[cfg(any(test, feature = "fuzzing"))]
mod fuzzing;
mod state;
#[cfg(test)]
mod tests;

use bytes::{BufMut, BytesMut};
use serde::{Deserialize, Serialize};

use crate::{
    collections::{
        handles::{collection::in_transactions, handle::handle},
        store::{Port, writing::Writing},
        types::{command::Command, value::Key, version::Version, wire::put_value},
    },
    schema::EncodeError,
};

pub(super) use self::state::{op, skip_holding};
pub use self::{
    claim::{LockError, LockGuard},
    state::{LockChange, LockKind, LockState},
};

/// Locks by key. Each has one holder at a time, and serves its waiters in order. See the
/// [guide](crate::guide::services#locks).
///
/// A holder that is paused or cut off loses its lock after its
/// [lease](crate::collections::CollectionConfig::with_member_timeout), and may not know that yet. So pass its
/// [token](LockGuard::token) to whatever it changes, and refuse a lower one there than the last.
///
/// It needs a strict quorum, by default of three writers. Locks are not reentrant.
///
/// ```
/// use mosaik::{Network, collections::{CollectionConfig, Locks}, groups::Quorum};
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> anyhow::Result<()> {
/// # let network = Network::builder("locks-docs").offline().build().await?;
/// let config = CollectionConfig::default().with_quorum(Quorum::Strict(1));
/// let locks = Locks::<String>::new_with_config(&network, "exports", config);
/// let first = locks.while_holding("monthly".into(), async |token| token).await?;
///
/// let guard = locks.lock("monthly".into()).await?;
/// assert!(guard.token() > first);
/// assert!(locks.try_lock("monthly".into()).await?.is_none());
/// # Ok(())
/// # }
/// ```
pub struct Locks<K: Key, const IS_WRITER: bool = true> {
    pub(super) port: Port<LockKind<K>>,
}

handle!([K: Key] Locks [K] of LockKind<K>, LockCommand<K>);

impl<K: Key> Locks<K, true> {
    /// Waits for the lock of a key, also while the collection is offline. A waiter writes nothing until
    /// it is its turn. Dropping the future gives up its place.
    ///
    /// # Errors
    /// [`LockError::TooManyWaiters`], and [`LockError::Write`] if the key cannot be sent, the
    /// collection's types are not this node's (`NotYet`, `Outdated`), or it has ended on this node.
    pub async fn lock(&self, key: K) -> Result<LockGuard<K>, LockError> {
        claim::wait(&self.port, &key).await
    }

    /// Takes the lock of a key if it is free.
    ///
    /// # Errors
    /// [`LockError::Write`], also if the collection is offline. The lock is then not held.
    pub async fn try_lock(&self, key: K) -> Result<Option<LockGuard<K>>, LockError> {
        claim::attempt(&self.port, &key).await
    }

    /// Waits for a lock, runs `work` with its fencing token, and releases it. If the lock is lost, the
    /// future of `work` is dropped, by this node's clock before the lease ends.
    ///
    /// ```no_run
    /// # async fn example(exports: mosaik::collections::Locks<String>) -> anyhow::Result<()> {
    /// # async fn upload(_token: u64) -> anyhow::Result<()> { Ok(()) }
    /// // The first error is that of the lock, the second that of the work.
    /// exports.while_holding("may".into(), async |token| upload(token).await).await??;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// [`LockError::Lost`], and those of [`Locks::lock`].
    pub async fn while_holding<F: Future>(
        &self,
        key: K,
        work: impl FnOnce(u64) -> F,
    ) -> Result<F::Output, LockError> {
        let guard = self.lock(key).await?;
        tokio::select! {
            biased;
            () = guard.lost() => Err(LockError::Lost),
            output = work(guard.token()) => Ok(output),
        }
    }

    /// Takes a lock from its holder, which learns of that only at its next renewal. Returns false if
    /// the lock is free.
    ///
    /// # Errors
    /// See [`Error`](crate::collections::Error).
    pub fn revoke(&self, key: K) -> Writing<bool, K> {
        let command = self.port.command(&LockCommand::Revoke(&key));
        self.port.request(key, command).map(|(_, was_held)| was_held)
    }
}

impl<K: Key, const IS_WRITER: bool> Locks<K, IS_WRITER> {
    /// Returns the fencing token of the key's holder, if it has one.
    #[must_use]
    pub fn token(&self, key: &K) -> Option<u64> {
        self.port.read(|state| state.token(key))
    }

    /// Returns the current state as a plain value, with its version.
    #[must_use]
    pub fn snapshot(&self) -> (LockState<K>, Version) {
        self.port.keep()
    }
}

/// A write of [`Locks`] as a value. There is none for `lock`, since its caller must hold the guard.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum LockCommand<K> {
    /// Takes a lock from its holder.
    Revoke(K),
}

impl<K: Serialize> Command for LockCommand<K> {
    fn put(&self, out: &mut BytesMut, _: u64) -> Result<(), EncodeError> {
        let Self::Revoke(key) = self;
        out.put_u8(op::REVOKE);
        put_value(out, key)
    }
}

in_transactions! {
    /// Locks within a transaction.
    LockTx [K], [K: Key] Locks [K] of LockKind<K>, LockCommand<K>
}

impl<K: Key> LockTx<'_, K> {
    /// Returns true if the key's holder has this token. Pass it to `require`: the transaction is then
    /// applied only while the lock is held.
    ///
    /// ```no_run
    /// # mod example {
    /// use mosaik::collections::{Locks, Set};
    ///
    /// #[mosaik::replicated("exports", quorum = 3)]
    /// struct Exports {
    ///     locks: Locks<String>,
    ///     finished: Set<String>,
    /// }
    ///
    /// async fn finish(exports: &ExportsWriter, month: String, token: u64) -> anyhow::Result<()> {
    ///     let finished = exports.transaction(|tx| {
    ///         tx.require(tx.locks().holds(&month, token), "the lock is lost")?;
    ///         tx.finished().insert(month.clone());
    ///         Ok(())
    ///     });
    ///     finished.await?;
    ///     Ok(())
    /// }
    /// # }
    /// ```
    #[must_use]
    pub fn holds(&self, key: &K, token: u64) -> bool {
        self.0.query::<Option<u64>>(op::TOKEN, |out| put_value(out, key)) == Some(token)
    }
}
