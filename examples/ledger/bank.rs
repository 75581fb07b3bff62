//! The bank: a plain type whose methods are replicated by a group.

use std::{collections::BTreeMap, fmt};

/// The state that every member holds a copy of.
///
/// Three members found the group. After that, each command needs two of them to commit.
#[mosaik::group_state("examples.ledger", quorum = 3)]
#[derive(Debug, Clone, Default)]
pub struct Ledger {
    accounts: BTreeMap<String, u64>,
}

/// The reason why a command was refused. Like every command result, it must be serializable.
#[mosaik::data]
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Refusal {
    /// The account does not exist.
    Unknown,
    /// The balance is lower than the amount.
    Insufficient { balance: u64 },
    /// The receiving account's balance would overflow.
    TooMuch,
}

/// A `&mut self` method is a command, which every member applies in the same order. A `&self`
/// method is a query.
#[mosaik::group_state]
impl Ledger {
    /// Adds to an account, creating it if needed, and returns the new balance.
    pub fn deposit(&mut self, account: String, amount: u64) -> Result<u64, Refusal> {
        let balance = self.accounts.get(&account).copied().unwrap_or(0);
        let balance = balance.checked_add(amount).ok_or(Refusal::TooMuch)?;
        self.accounts.insert(account, balance);
        Ok(balance)
    }

    /// Moves an amount between two accounts, and returns the new balance of `from`.
    pub fn transfer(&mut self, from: String, to: String, amount: u64) -> Result<u64, Refusal> {
        let balance = *self.accounts.get(&from).ok_or(Refusal::Unknown)?;
        let left = balance.checked_sub(amount).ok_or(Refusal::Insufficient { balance })?;
        if from == to {
            return Ok(balance);
        }

        // Run every step that can fail before changing any state.
        self.deposit(to, amount)?;
        self.accounts.insert(from, left);
        Ok(left)
    }

    /// Returns the balance of an account.
    pub fn balance(&self, account: String) -> Option<u64> {
        self.accounts.get(&account).copied()
    }

    /// Returns all accounts with their balances.
    pub fn accounts(&self) -> BTreeMap<String, u64> {
        self.accounts.clone()
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unknown => f.write_str("no such account"),
            Self::Insufficient { balance } => write!(f, "the balance is only {balance}"),
            Self::TooMuch => f.write_str("the balance would overflow"),
        }
    }
}
