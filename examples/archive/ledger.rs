//! The balances, and the deposits that are not in the archive yet.

use mosaik::{groups::Outbox, imbl::OrdMap};

/// The name of the archiver's cursor.
pub const ARCHIVER: &str = "archiver";
/// The most deposits that wait in memory while the database is down.
const BACKLOG: usize = 100_000;

#[mosaik::data]
#[derive(Clone, Debug)]
pub struct Deposit {
    pub account: u32,
    pub amount: u32,
}

#[mosaik::group_state("archive.ledger", quorum = 3, storage = "disk")]
#[derive(Clone, Default)]
pub struct Ledger {
    balances: OrdMap<u32, u64>,
    #[outbox(until_done = ARCHIVER)]
    history: Outbox<Deposit>,
}

#[mosaik::group_state]
impl Ledger {
    /// Returns the new balance, or `None` if the archive is too far behind.
    pub fn deposit(&mut self, deposit: Deposit) -> Option<u64> {
        if !self.history.has_room(ARCHIVER, BACKLOG) {
            return None;
        }

        let balance = self.balances.entry(deposit.account).or_default();
        *balance = balance.saturating_add(deposit.amount.into());
        self.history.push(deposit);
        Some(*balance)
    }

    pub fn balance(&self, account: u32) -> u64 {
        self.balances.get(&account).copied().unwrap_or(0)
    }
}
