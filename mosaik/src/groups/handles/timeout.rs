//! Handles with a timeout of their own.

use std::time::Duration;

/// Makes a handle wait out an outage of its group, such as an election, a restart or its founding.
///
/// The handles of members, clients and readers implement it, and so do collections, their clients and
/// replicated structs. It is a trait so that a type's own `with_timeout` wins.
///
/// ```
/// use std::time::Duration;
///
/// use mosaik::{collections::Map, groups::WithTimeout};
///
/// # async fn example(network: mosaik::Network) -> anyhow::Result<()> {
/// let scores = Map::<String, u64>::new(&network, "scores").with_timeout(Duration::from_secs(30));
/// scores.insert("alice".into(), 100).await?;
/// # Ok(())
/// # }
/// ```
pub trait WithTimeout {
    /// Returns a handle whose commands, writes, transactions and strong or remote reads wait up to `timeout`,
    /// in place of the group's `forward_timeout` and `query_timeout`. Its clones, and the handles that `once`
    /// and `weak` derive from it, have the same timeout.
    ///
    /// A command stays in the node's queue meanwhile. So it is applied once, and in call order with the
    /// commands of all other handles. After the timeout it fails as usual: with `Offline` if it was never sent,
    /// and otherwise with `Timeout`. Unlike the group's timeout, this one also ends the wait behind a burst of
    /// earlier commands.
    ///
    /// A transaction or an `update` that conflicts has the timeout anew for each attempt, and `extend` for each
    /// part. A query that runs for longer than `query_timeout` still fails, after being repeated. Subscriptions,
    /// and the leases of jobs and locks, keep their own times.
    #[must_use]
    fn with_timeout(&self, timeout: Duration) -> Self;
}
