//! Replicated structs and their transactions.

use std::{panic::AssertUnwindSafe, time::Duration};

use mosaik::{
    Network,
    collections::{Abort, TxError},
    futures::{FutureExt, StreamExt, future::join_all},
    groups::ConsensusConfig,
    testing::LinkQuality,
};
use mosaik_tests::{eventually, pass, secs, trace, within};

use super::{done, online, reach};

mod kinds;

/// Accounts and the transfers between them.
#[mosaik::replicated("tests.bank", consensus = ConsensusConfig::fast())]
#[derive(Debug)]
pub struct Bank {
    /// The balance of each account.
    pub accounts: Map<String, u64>,
    pub moved: Map<u64, u64>,
}

fn key(text: &str) -> String {
    text.to_owned()
}

/// Transfers `amount` and returns the sequence number of the transfer.
async fn transfer(bank: &BankWriter, from: &str, to: &str, amount: u64) -> Result<u64, TxError> {
    let (from, to) = (key(from), key(to));
    bank.transaction(|tx| {
        let has = tx.accounts().get(&from).unwrap_or(0);
        tx.require(has >= amount, "not enough")?;
        tx.accounts().insert(from.clone(), has - amount);
        let has = tx.accounts().get(&to).unwrap_or(0);
        tx.accounts().insert(to.clone(), has + amount);
        let number = tx.moved().len() as u64;
        tx.moved().insert(number, amount);
        Ok(number)
    })
    .await
}

#[mosaik::network_test(sim, seed = 1)]
async fn fields_are_collections_of_one_group(nodes: [Network; 3]) {
    trace();
    let one = Bank::writer(&nodes[0]);
    let two = Bank::writer(&nodes[1]);
    let reader = Bank::reader(&nodes[2]);
    for when in [one.when(), two.when(), reader.when()] {
        online(when).await;
    }
    assert_eq!(one.accounts().group_id(), one.moved().group_id());
    let first = done(one.accounts().insert(key("a"), 5)).await;
    let second = done(two.moved().insert(1, 2)).await;
    assert!(second > first);
    reach(reader.when(), second).await;
    assert_eq!(reader.accounts().get(&key("a")), Some(5));
    assert_eq!(reader.read(|bank: &Bank| (bank.accounts.len(), bank.moved.get(&1))), (1, Some(2)));
    assert_eq!((reader.version(), reader.group_id()), (second, one.group_id()));
}

#[mosaik::network_test(sim, seed = 1)]
async fn transaction_is_atomic(nodes: [Network; 2]) {
    let bank = Bank::writer(&nodes[0]);
    let reader = Bank::reader(&nodes[1]);
    online(bank.when()).await;
    done(bank.accounts().insert(key("a"), 10)).await;
    assert_eq!(done(transfer(&bank, "a", "b", 4)).await, 0);
    assert_eq!(bank.accounts().get(&key("b")), Some(4));
    let refused = transfer(&bank, "a", "b", 7).await;
    assert_eq!(refused, Err(TxError::Aborted("not enough".into())));
    assert_eq!(done(transfer(&bank, "b", "c", 4)).await, 1);
    let version = bank.version();
    reach(reader.when(), version).await;
    let all = |bank: &Bank| {
        let mut all: Vec<_> = bank.accounts.iter().map(|(key, n)| (key.clone(), *n)).collect();
        all.sort();
        all
    };
    assert_eq!(reader.read(all), [(key("a"), 6), (key("b"), 0), (key("c"), 4)]);
}

#[mosaik::network_test(sim, seed = 1, seeds = 4)]
#[ignore = "long"]
async fn concurrent_moves_lose_and_duplicate_nothing(nodes: [Network; 3]) {
    let banks: Vec<_> = nodes.iter().map(Bank::writer).collect();
    for bank in &banks {
        online(bank.when()).await;
    }
    done(banks[0].accounts().extend([(key("a"), 100), (key("b"), 100), (key("c"), 100)])).await;
    let names = ["a", "b", "c"];
    let moving = banks.iter().enumerate().map(|(place, bank)| async move {
        let mut moved = 0;
        for round in 0..30 {
            let (from, to) = (names[(place + round) % 3], names[(place + 2 * round + 1) % 3]);
            match transfer(bank, from, to, 1 + round as u64 % 3).await {
                Ok(_) => moved += 1,
                Err(TxError::Conflict | TxError::Aborted(_)) => {}
                Err(other) => panic!("{other:?}"),
            }
        }
        moved
    });
    let moved: u64 = within(secs(120), "transfers", join_all(moving)).await.into_iter().sum();
    assert!(moved > 30, "{moved}");
    let settled = || banks.iter().all(|bank| bank.moved().len() as u64 == moved);
    eventually(secs(10), "the numbers", settled).await;
    for bank in &banks {
        let sum = bank.read(|bank| bank.accounts.iter().map(|(_, n)| n).sum::<u64>());
        assert_eq!(sum, 300);
    }
}

#[mosaik::network_test(sim, seed = 1)]
async fn blind_writes_never_conflict(nodes: [Network; 2]) {
    let banks: Vec<_> = nodes.iter().map(Bank::writer).collect();
    for bank in &banks {
        online(bank.when()).await;
    }
    let runs = std::cell::Cell::new(0);
    let blind = banks[0].transaction(|tx| {
        runs.set(runs.get() + 1);
        tx.accounts().insert(key("a"), 1);
        tx.moved().insert(1, 1);
        Ok(())
    });
    let other = banks[1].accounts().insert(key("a"), 7);
    let (blind, other) = mosaik::futures::join!(blind, other);
    done(async { blind }).await;
    done(async { other }).await;
    assert_eq!(runs.get(), 1);
}

#[mosaik::network_test(sim, seed = 1)]
async fn conflicting_transaction_retries_and_then_gives_up(nodes: [Network; 2]) {
    let banks: Vec<_> = nodes.iter().map(Bank::writer).collect();
    for bank in &banks {
        online(bank.when()).await;
    }
    let version = done(banks[1].accounts().insert(key("a"), 1)).await;
    reach(banks[0].when(), version).await;
    // Once.
    let runs = std::cell::Cell::new(0);
    let seen = banks[0].transaction(|tx| {
        runs.set(runs.get() + 1);
        let seen = tx.accounts().get(&key("a"));
        tx.moved().insert(1, 1);
        Ok(seen)
    });
    let other = banks[1].accounts().insert(key("a"), 7);
    let (seen, other) = mosaik::futures::join!(seen, other);
    done(async { other }).await;
    std::assert_matches!((seen.unwrap(), runs.get()), (Some(1), 1) | (Some(7), 2));
    // Each time.
    let intruder = banks[0].accounts().clone();
    runs.set(0);
    let lost = banks[0].transaction(|tx| {
        runs.set(runs.get() + 1);
        let seen = tx.accounts().get(&key("a"));
        // It is handed over before this transaction is.
        drop(intruder.insert(key("a"), 100 + runs.get()));
        tx.moved().insert(2, 2);
        Ok(seen)
    });
    let lost = within(secs(20), "a conflict", lost).await;
    assert_eq!((lost, runs.get()), (Err(TxError::Conflict), 8));
    assert!(!banks[0].moved().contains_key(&2));
}

#[mosaik::replicated("tests.vault", consensus = ConsensusConfig::fast(), quorum = 3)]
struct Vault {
    coins: Cell<u64>,
}

#[mosaik::network_test(sim, seed = 1, seeds = 3)]
async fn timed_out_transaction_applies_once_across_retries(nodes: [Network; 3]) {
    let vaults: Vec<_> = nodes.iter().map(Vault::writer).collect();
    for vault in &vaults {
        online(vault.when()).await;
    }
    done(vaults[2].coins().write(10)).await;
    nodes.set_links(LinkQuality::default().with_latency(Duration::from_millis(100)));
    let mut taken = vaults[2].transaction(|tx| {
        let coins = tx.coins().get().unwrap_or(0);
        tx.coins().set(coins - 1);
        Ok(coins)
    });
    // It is sent, and the answer is not here before the others are out of reach.
    let is_answered = tokio::time::timeout(Duration::from_millis(50), &mut taken).await;
    assert!(is_answered.is_err(), "{is_answered:?}");
    nodes.partition(&[&[2], &[0, 1]]);
    for _ in 0..2 {
        assert_eq!(within(secs(60), "a time-out", &mut taken).await, Err(TxError::Timeout));
    }
    nodes.heal();
    nodes.set_links(LinkQuality::default());
    let outcome = loop {
        match within(secs(60), "an outcome", &mut taken).await {
            Err(TxError::Timeout) => {}
            outcome => break outcome,
        }
    };
    assert_eq!(outcome, Ok(10));
    let all = || vaults.iter().all(|vault| vault.coins().read() == Some(9));
    eventually(secs(20), "the same vault everywhere", all).await;
}

#[mosaik::network_test(sim, seed = 1)]
#[should_panic(expected = "a transaction was awaited again after its end")]
async fn committed_transaction_is_not_applied_again([node]: [Network; 1]) {
    let bank = Bank::writer(&node);
    online(bank.when()).await;
    let mut opened = bank.transaction(|tx| {
        tx.accounts().insert(key("a"), 1);
        Ok(())
    });
    done(&mut opened).await;
    let _ = opened.await;
}

#[mosaik::network_test(sim, seed = 1)]
async fn abort_on_a_stale_read_is_retried(nodes: [Network; 1]) {
    let bank = Bank::writer(&nodes[0]);
    online(bank.when()).await;
    done(bank.accounts().insert(key("a"), 0)).await;
    let paid = bank.accounts().clone();
    let runs = std::cell::Cell::new(0);
    let outcome = bank.transaction(|tx| {
        runs.set(runs.get() + 1);
        let has = tx.accounts().get(&key("a")).unwrap_or(0);
        // A concurrent deposit.
        drop(paid.insert(key("a"), 5));
        tx.require(has >= 5, "broke")?;
        Ok(has)
    });
    let outcome = within(secs(20), "an outcome", outcome).await;
    assert_eq!((outcome, runs.get()), (Ok(5), 2));
}

#[mosaik::network_test(sim, seed = 1)]
async fn transaction_sees_its_own_writes(nodes: [Network; 1]) {
    let bank = Bank::writer(&nodes[0]);
    online(bank.when()).await;
    done(bank.accounts().extend([(key("a"), 1), (key("b"), 2)])).await;
    let seen = bank
        .transaction(|tx| {
            let accounts = tx.accounts();
            assert_eq!(accounts.take(&key("a")), Some(1));
            assert!(!accounts.contains_key(&key("a")) && accounts.len() == 1);
            assert_eq!(accounts.insert_and_get(key("b"), 3), Some(2));
            assert!(accounts.try_exchange(&key("b"), Some(&3), Some(&4)));
            let all = accounts.entries();
            accounts.clear();
            assert!(accounts.is_empty());
            accounts.insert(key("c"), 9);
            accounts.remove(&key("x"));
            Ok(all)
        })
        .await;
    assert_eq!(seen, Ok(vec![(key("b"), 4)]));
    assert_eq!(bank.accounts().iter_sorted().collect::<Vec<_>>(), [(key("c"), 9)]);
    // A read-only transaction.
    let looked = bank.transaction(|tx| Ok(tx.accounts().len())).await;
    assert_eq!(looked, Ok(1));
    // Nothing at all.
    assert_eq!(bank.transaction(|_| Ok(1)).await, Ok(1));
    let aborted = bank.transaction(|_| Err::<(), _>(Abort("no".into()))).await;
    assert_eq!(aborted, Err(TxError::Aborted("no".into())));
}

#[mosaik::network_test(sim, seed = 1)]
async fn incompatible_fields_make_a_different_struct(nodes: [Network; 2]) {
    mod other {
        #[mosaik::replicated("tests.bank")]
        pub struct Bank {
            pub moved: Map<u64, u64>,
            pub accounts: Map<u64, u64>,
        }
    }
    let bank = Bank::writer(&nodes[0]);
    online(bank.when()).await;
    let other = other::Bank::writer(&nodes[0]);
    assert!(other.moved().insert(1, 1).await.is_err(), "it is open here in another form");
    let elsewhere = other::Bank::reader(&nodes[1]);
    let waited = tokio::time::timeout(secs(20), elsewhere.when().online()).await;
    assert!(waited.is_err(), "members with other keys part");
}

/// A number that fails to decode when it is odd.
#[derive(Debug, Clone, PartialEq)]
pub struct Even(u64);

impl serde::Serialize for Even {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_u64(self.0)
    }
}

impl<'de> serde::Deserialize<'de> for Even {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        match u64::deserialize(deserializer)? {
            number if number % 2 == 0 => Ok(Self(number)),
            _ => Err(serde::de::Error::custom("it is odd")),
        }
    }
}

#[mosaik::replicated("tests.even", consensus = ConsensusConfig::fast())]
pub struct Numbers {
    pub even: Map<u64, Even>,
    pub any: Map<u64, u64>,
}

#[mosaik::network_test(sim, seed = 1)]
async fn transaction_with_an_undecodable_value_is_refused(node: Network) {
    let numbers = Numbers::writer(&node);
    online(numbers.when()).await;
    let written = numbers.transaction(|tx| {
        tx.any().insert(1, 1);
        tx.even().insert(1, Even(3));
        Ok(())
    });
    let refused = within(secs(5), "the refusal", written).await;
    assert_eq!(refused, Err(TxError::Refused));
    assert!(numbers.any().is_empty() && numbers.even().is_empty());
}

#[mosaik::network_test(sim, seed = 1)]
async fn removed_member_serves_its_old_state_until_it_catches_up(nodes: [Network; 3]) {
    let banks = nodes.each_ref().map(Bank::writer);
    for bank in &banks {
        online(bank.when()).await;
    }
    let version = done(banks[0].accounts().insert(key("a"), 5)).await;
    reach(banks[2].when(), version).await;
    // By then all three vote.
    pass(secs(5)).await;
    // Voters that are silent for 10 s are removed.
    nodes.partition(&[&[0, 1], &[2]]);
    pass(secs(30)).await;
    let version = done(banks[0].accounts().insert(key("b"), 6)).await;
    nodes.heal();
    let away = &banks[2];
    eventually(secs(60), "the news", || {
        assert_eq!(away.accounts().get(&key("a")), Some(5));
        away.version() >= version
    })
    .await;
    assert_eq!(away.accounts().get(&key("b")), Some(6));
}

#[mosaik::network_test(sim, seed = 1)]
async fn panicking_transaction_writes_nothing_and_notifies_its_caller(node: Network) {
    let bank = Bank::writer(&node);
    online(bank.when()).await;
    let panicked = bank.transaction(|tx| -> Result<(), Abort> {
        tx.accounts().insert(key("a"), 1);
        panic!("on purpose")
    });
    assert!(AssertUnwindSafe(panicked).catch_unwind().await.is_err());
    done(bank.accounts().insert(key("b"), 2)).await;
    assert_eq!((bank.accounts().get(&key("a")), bank.accounts().get(&key("b"))), (None, Some(2)));
}

#[mosaik::network_test(sim, seed = 1)]
async fn value_of_several_fields_can_be_watched([node, other]: [Network; 2]) {
    let (bank, reader) = (Bank::writer(&node), Bank::reader(&other));
    online(bank.when()).await;
    online(reader.when()).await;
    let mut total = reader.watch(|bank: &Bank| bank.accounts.iter().map(|(_, n)| *n).sum::<u64>());
    assert_eq!(total.next().await, Some(0));
    done(bank.accounts().insert(key("a"), 10)).await;
    assert_eq!(within(secs(10), "a change", total.next()).await, Some(10));
    // The transfer leaves the sum unchanged, and a slow watcher sees only the latest value.
    done(transfer(&bank, "a", "b", 4)).await;
    done(bank.accounts().insert(key("c"), 1)).await;
    let last = done(bank.accounts().insert(key("c"), 2)).await;
    reach(reader.when(), last).await;
    assert_eq!(within(secs(10), "a change", total.next()).await, Some(12));
    drop(reader);
    assert_eq!(within(secs(10), "its end", total.next()).await, None);
}
