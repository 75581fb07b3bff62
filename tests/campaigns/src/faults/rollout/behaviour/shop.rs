//! The state machine, whose results depend on the program that runs it.

use std::{collections::BTreeMap, env, io, path::PathBuf, sync::OnceLock};

use clap::ValueEnum;
use mosaik::{
    Bytes,
    groups::{ApplyContext, Outbox},
};

/// The message of the panics that are part of the workload.
pub const PANIC: &str = "the shop has a bug";

pub static BUILD: OnceLock<ShopBuild> = OnceLock::new();

/// One of the two programs of `--change behaviour`. A result that differs between them is this value.
#[mosaik::data]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ShopBuild {
    /// `shop-old`, before the fix.
    Old,
    /// `shop-new`, with the fix.
    New,
}

impl ShopBuild {
    pub(crate) const fn new(is_new: bool) -> Self {
        if is_new { Self::New } else { Self::Old }
    }

    /// Returns the path of the program, beside that of the harness.
    pub(crate) fn program(self) -> io::Result<PathBuf> {
        Ok(env::current_exe()?.with_file_name(format!("shop-{self:?}").to_lowercase()))
    }
}

/// The part of an order's result that the fix changes.
#[mosaik::data]
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum OrderKind {
    Unchanged,
    /// The response, the item and the state
    Sale,
    /// Only the response
    Response,
    /// Only the state
    State,
    MendedPanic,
    NewPanic,
}

impl OrderKind {
    pub const fn panics_in(self) -> Option<ShopBuild> {
        match self {
            Self::MendedPanic => Some(ShopBuild::Old),
            Self::NewPanic => Some(ShopBuild::New),
            _ => None,
        }
    }
}

#[mosaik::data]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sale {
    pub key: u64,
    pub index: u64,
    /// The number of earlier sales.
    pub number: u64,
    pub fee: Option<ShopBuild>,
}

#[mosaik::data]
#[derive(Clone, Copy, Debug)]
pub struct SaleReceipt {
    pub sale: Sale,
    pub greeting: Option<ShopBuild>,
}

#[mosaik::data]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoredSale {
    pub sale: Sale,
    pub bonus: Option<ShopBuild>,
}

#[mosaik::group_state("rollout.shop", quorum = 3)]
#[derive(Clone, Default)]
pub struct Shop {
    pub sales: BTreeMap<u64, StoredSale>,
    #[outbox(keep = "64 MiB")]
    pub sold: Outbox<Sale>,
    pub ballast: BTreeMap<u64, Bytes>,
}

#[mosaik::group_state]
impl Shop {
    pub fn order(&mut self, key: u64, kind: OrderKind, ctx: &ApplyContext) -> SaleReceipt {
        let build = *BUILD.get().expect("the program has set its build");
        let has_fee = kind == OrderKind::Sale || kind.panics_in().is_some();
        let number = self.sales.len() as u64;
        let sale = Sale { key, index: ctx.index().0, number, fee: has_fee.then_some(build) };
        let bonus = (kind == OrderKind::State).then_some(build);
        self.sales.insert(key, StoredSale { sale, bonus });
        self.sold.push(sale);
        assert!(kind.panics_in() != Some(build), "{PANIC}");
        SaleReceipt { sale, greeting: (kind == OrderKind::Response).then_some(build) }
    }

    pub fn fill(&mut self, key: u64, chunk: Bytes) {
        self.ballast.insert(key, chunk);
    }

    pub fn find(&self, key: u64) -> Option<StoredSale> {
        self.sales.get(&key).copied()
    }
}
