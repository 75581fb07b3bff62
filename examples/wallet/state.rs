//! The accounts of a game's players. Each shard holds those whose names hash to it.

use std::{cmp::Reverse, ops::Bound};

use mosaik::{groups::Outbox, imbl::OrdMap, shards::Mail};

pub type Player = String;

/// The number of accounts in the list of the richest, and on a page.
pub const TOP: usize = 10;
pub const PAGE: usize = 100;

#[mosaik::data]
#[derive(Clone, Debug, PartialEq)]
pub enum Refused {
    TooFewCoins,
    Busy,
}

#[mosaik::data]
#[derive(Clone, Debug)]
pub struct Received {
    pub player: Player,
    pub coins: u64,
}

#[mosaik::group_state("wallet", quorum = 3, shards = 32, key = Player)]
#[derive(Clone, Debug, Default)]
pub struct Wallet {
    accounts: OrdMap<Player, u64>,
    /// The coins that were deposited here, or given as a bonus.
    issued: u64,
    mail: Mail<Self>,
    #[outbox(keep = 10_000)]
    received: Outbox<Received>,
}

#[mosaik::group_state]
impl Wallet {
    #[key(player)]
    pub fn deposit(&mut self, player: Player, coins: u32) -> u64 {
        self.issued += u64::from(coins);
        self.add(player, coins.into())
    }

    /// Returns the coins that are left.
    #[key(from)]
    pub fn transfer(&mut self, from: Player, to: Player, coins: u64) -> Result<u64, Refused> {
        self.mail.check_capacity(&to).map_err(|_| Refused::Busy)?;
        let account = self.accounts.get_mut(&from).filter(|balance| **balance >= coins);
        let balance = account.ok_or(Refused::TooFewCoins)?;

        *balance -= coins;
        self.mail.credit(to, coins);
        Ok(*balance)
    }

    #[mail(player)]
    fn credit(&mut self, player: Player, coins: u64) {
        self.add(player, coins);
    }

    #[timer(every = "1d")]
    fn pay_bonus(&mut self) {
        self.issued += self.accounts.len() as u64;
        let accounts = self.accounts.iter().map(|(player, coins)| (player.clone(), coins + 1));
        self.accounts = accounts.collect();
    }

    #[key(player)]
    pub fn balance(&self, player: Player) -> u64 {
        self.accounts.get(&player).copied().unwrap_or(0)
    }

    pub fn richest(&self) -> Vec<(Player, u64)> {
        let mut accounts = Vec::from_iter(&self.accounts);
        accounts.sort_by_key(|(_, coins)| Reverse(**coins));
        accounts.into_iter().take(TOP).map(|(player, coins)| (player.clone(), *coins)).collect()
    }

    pub fn page(&self, after: Player) -> Vec<(Player, u64)> {
        let later = self.accounts.range((Bound::Excluded(after), Bound::Unbounded));
        later.take(PAGE).map(|(player, coins)| (player.clone(), *coins)).collect()
    }

    /// Returns the coins that were issued, and those in accounts. Over all shards, the rest is in the mail.
    pub fn audit(&self) -> (u64, u64) {
        (self.issued, self.accounts.values().sum())
    }

    fn add(&mut self, player: Player, coins: u64) -> u64 {
        self.received.push(Received { player: player.clone(), coins });
        let balance = self.accounts.entry(player).or_default();
        *balance += coins;
        *balance
    }
}
