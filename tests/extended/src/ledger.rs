//! The group of the guide's procedures, with the settings that they change.

use std::collections::BTreeMap;

use mosaik::{
    Network,
    groups::{GroupBuilder, GroupKey, Quorum},
    tickets::{DryRun, Expiration, SharedKey},
};

/// The ledger's original key.
pub const KEY: &str = "the key that leaks";

#[mosaik::data]
#[derive(Clone, Debug)]
struct Account {
    address: String,
}

/// Accounts, and the ids of all payments.
#[mosaik::group_state("bank.ledger", quorum = 3)]
#[derive(Clone, Debug, Default)]
pub struct Ledger {
    /// In the order of the log.
    pub payments: Vec<u64>,
    accounts: BTreeMap<String, Account>,
}

#[mosaik::group_state]
impl Ledger {
    /// Returns the payment's position.
    pub fn pay(&mut self, id: u64) -> usize {
        self.payments.push(id);
        self.payments.len() - 1
    }

    /// Returns the address.
    pub fn set_address(&mut self, name: String, address: String) -> String {
        self.accounts.insert(name, Account { address: address.clone() });
        address
    }

    /// Removes an account.
    pub fn close(&mut self, name: String) {
        self.accounts.remove(&name);
    }

    /// Takes the last payment back.
    #[require_ticket(staff())]
    pub fn refund(&mut self) -> Option<u64> {
        self.payments.pop()
    }

    /// Returns the ids of all payments.
    pub fn payments(&self) -> Vec<u64> {
        self.payments.clone()
    }
}

/// Returns the validator of the bank's staff.
#[must_use]
pub fn staff() -> SharedKey {
    SharedKey::new("staff")
}

/// Gives a node the ticket of the staff.
///
/// # Panics
/// If its record is full.
pub fn employ(node: &Network) {
    node.discovery()
        .add_ticket(staff().issue(&node.local().id(), Expiration::Never))
        .expect("one ticket fits");
}

/// The stages in which the ledger begins to require tickets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum TicketStage {
    /// The node has none, and checks none.
    Off,
    /// It has one, and reports peers without.
    DryRun,
    /// It refuses those.
    Required,
}

/// The settings that the program makes.
#[derive(Clone, Copy, Debug, clap::Args)]
pub struct LedgerSettings {
    /// The strict quorum.
    #[arg(long, default_value_t = 3)]
    pub quorum: usize,
    /// The use of tickets.
    #[arg(long, default_value = "off")]
    pub tickets: TicketStage,
}

impl LedgerSettings {
    /// The settings before any rollout.
    pub const FIRST: Self = Self { quorum: 3, tickets: TicketStage::Off };

    /// Returns the builder of a member or a client.
    pub fn builder(self, node: &Network) -> GroupBuilder<'_, Ledger> {
        let builder = node
            .groups()
            .with_key(GroupKey::from_secret(KEY))
            .with_state_machine(Ledger::default())
            .with_quorum(Quorum::Strict(self.quorum));
        if self.tickets != TicketStage::Off {
            employ(node);
        }
        match self.tickets {
            TicketStage::Off => builder,
            TicketStage::DryRun => builder.require_ticket(DryRun(staff())),
            TicketStage::Required => builder.require_ticket(staff()),
        }
    }
}
