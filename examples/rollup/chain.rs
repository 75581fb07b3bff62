//! The transactions, their check, and the chain that orders them into blocks.

use mosaik::imbl::{OrdMap, Vector};

/// The number of transactions that the chain lists for each account.
const NEWEST: usize = 20;

#[mosaik::data]
#[derive(Clone, Debug)]
pub struct Tx {
    pub from: String,
    pub to: String,
    pub amount: u64,
    /// The sender's own number for it.
    pub nonce: u64,
}

/// The reason why a validator has refused a transaction.
#[mosaik::data]
#[derive(Debug)]
pub struct Invalid(pub String);

/// The position of a block, from 0.
pub type Height = usize;

#[mosaik::pipeline("rollup.admit", key = tx.from, through(check), into = Chain::submit)]
pub async fn admit(tx: Tx) -> Result<Height, Invalid>;

/// Stands for the check of a signature. The outer error would be retried.
#[mosaik::function("rollup.check", errors = "text")]
pub async fn check(tx: Tx) -> anyhow::Result<Result<Tx, Invalid>> {
    let is_account = |name: &str| (1..=64).contains(&name.len());

    Ok(if !is_account(&tx.from) || !is_account(&tx.to) {
        Err(Invalid("an account has a name of 1 to 64 bytes".into()))
    } else if tx.amount == 0 {
        Err(Invalid("the amount is zero".into()))
    } else {
        Ok(tx)
    })
}

/// All blocks stay in the state. A real chain would pass them to an archive through an outbox.
#[mosaik::group_state("rollup.chain", quorum = 3, storage = "disk")]
#[derive(Clone, Default)]
pub struct Chain {
    blocks: Vector<Vec<Tx>>,
    /// The transactions of the next block.
    open: Vec<Tx>,
    /// The last sealed transactions from and to each account, newest first.
    newest: OrdMap<String, Vector<(Height, Tx)>>,
}

#[mosaik::group_state]
impl Chain {
    /// Returns the block that the transaction will be in.
    pub fn submit(&mut self, tx: Tx) -> Height {
        self.open.push(tx);
        self.blocks.len()
    }

    #[timer(every = "1s")]
    fn seal(&mut self) {
        if self.open.is_empty() {
            return;
        }

        let height = self.blocks.len();
        for tx in &self.open {
            let receiver = Some(&tx.to).filter(|to| **to != tx.from);
            for account in receiver.into_iter().chain([&tx.from]) {
                let newest = self.newest.entry(account.clone()).or_default();
                newest.push_front((height, tx.clone()));
                newest.truncate(newest.len().min(NEWEST));
            }
        }
        self.blocks.push_back(std::mem::take(&mut self.open));
    }

    /// Returns the transactions of a block, once it is sealed.
    pub fn block(&self, height: Height) -> Option<Vec<Tx>> {
        self.blocks.get(height).cloned()
    }

    /// Returns the newest 20 transactions of an account, each with its block.
    pub fn newest(&self, account: String) -> Vec<(Height, Tx)> {
        self.newest.get(&account).into_iter().flatten().cloned().collect()
    }
}
