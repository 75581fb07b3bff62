//! The stages and the group of a pipeline. `released.sh` also compiles this file with the newest release.

use std::time::Duration;

use mosaik::{Network, groups::GroupKey};

/// The number of keys of one source.
pub const KEYS: u64 = 4;

/// An item: the number of its source, and its own.
pub type Tx = (u64, u64);

/// The applied items, in order.
#[mosaik::group_state("tests.chain", quorum = 3)]
#[derive(Clone, Debug, Default)]
pub struct Chain(Vec<Tx>);

#[mosaik::group_state]
impl Chain {
    /// Returns the item's position.
    pub fn submit(&mut self, tx: Tx) -> usize {
        self.0.push(tx);
        self.0.len() - 1
    }

    /// Returns all items.
    pub fn all(&self) -> Vec<Tx> {
        self.0.clone()
    }
}

/// Returns the group's key.
#[must_use]
pub fn key() -> GroupKey {
    GroupKey::from_secret("chain")
}

/// Prints each item, and refuses every tenth. Later items often overtake earlier ones.
#[mosaik::function("tests.check")]
#[allow(clippy::result_unit_err)]
pub async fn check(tx: Tx) -> Result<Result<Tx, ()>, ()> {
    println!("checked {} {}", tx.0, tx.1);
    tokio::time::sleep(Duration::from_millis(tx.1 * 7 % 60)).await;
    Ok(if tx.1 % 10 == 9 { Err(()) } else { Ok(tx) })
}

/// Returns an item that is applied twice, or after a later one of its source and key.
#[must_use]
pub fn find_misplaced(state: &[Tx]) -> Option<Tx> {
    let mut latest = std::collections::BTreeMap::new();
    state
        .iter()
        .copied()
        .find(|(source, number)| latest.insert((*source, number % KEYS), *number) >= Some(*number))
}

/// Returns true if the variable `ROLES` has this word.
#[must_use]
pub fn has_role(role: &str) -> bool {
    std::env::var("ROLES").is_ok_and(|roles| roles.contains(role))
}

/// Runs the roles `handler` and `member`, and prints a line once the node is ready.
///
/// # Errors
/// If the node stops before that.
pub async fn serve(network: &Network) -> anyhow::Result<()> {
    let _handler = has_role("handler").then(|| check::serve(network)).transpose()?;
    let _member = has_role("member").then(|| Chain::join(network, key()));
    network.readiness().opened_all();
    network.readiness().wait().await?;
    println!("ready");
    std::future::pending().await
}
