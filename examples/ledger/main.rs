//! A bank replicated across three processes, which agree on every change.
//!
//! In three terminals:
//!
//! ```sh
//! cargo run --example ledger
//! ```
//!
//! The three find each other, found the bank and elect a leader. Then type at any of them:
//! `deposit ann 5`, `transfer ann bob 2`, `balance ann`, `accounts`, `who`, `help`, `quit`.
//!
//! Kill the leader (`who` shows it) with `kill -9` or by closing its terminal. The other two elect
//! a new leader in about two seconds, and nothing is lost. Start another process: it receives all
//! accounts, and replaces the dead member as a voter once that has been silent for ten seconds.
//! Until then, the quorum needs both survivors.
//!
//! The accounts are kept in memory. If two of the three fail at once, the last one cannot commit
//! changes: stop it and start over. With a `--data-dir` for each process, all three can stop and
//! resume.
//!
//! `bank.rs` is the part to copy: a struct and its methods.

mod bank;

use mosaik::{
    Network, PeerId,
    groups::{CommandError, GroupEvent, QueryError},
    primitives::ShortFmtExt,
};
use mosaik_examples::{
    input,
    screen::{Screen, printable},
};
use tokio::sync::broadcast::{Receiver, error::RecvError};

use bank::{Ledger, LedgerHandle, Refusal};

const HELP: &str = "deposit ACCOUNT AMOUNT, transfer FROM TO AMOUNT, balance ACCOUNT, accounts, \
                    who, help, quit";

// Keep the screen readable: openraft would warn about every failed heartbeat.
#[mosaik::main("mosaik-examples", offline = true, log = "mosaik=warn")]
async fn main(network: Network) {
    let screen = Screen::new("ledger> ".into());
    let me = network.local().id();

    // Any node with the key can join. In production, keep it secret.
    let ledger = network.join::<Ledger>();
    let events = ledger.events();
    screen.print(format!("* You are {}. The bank opens once three members are up.", me.short()));

    tokio::select! {
        () = read_input(&screen, &ledger, me) => {}
        () = print_events(&screen, events, me) => {}
    }

    // Leave gracefully, so that a leader hands over without an election timeout. It does not matter
    // here whether the group acknowledges it.
    let _ = ledger.leave().await;
}

/// Runs the commands read from standard input. Returns on `quit` or end of input.
async fn read_input(screen: &Screen, ledger: &LedgerHandle, me: PeerId) {
    let mut input = input::lines();
    loop {
        screen.prompt();
        let Some(line) = input.recv().await else { return screen.end_prompt() };

        let line = printable(&line);
        let words: Vec<&str> = line.split_whitespace().collect();
        let output = match words[..] {
            [] => continue,
            ["quit"] => return,
            ["help"] => HELP.into(),
            ["who"] => format_members(ledger, me),
            ["deposit", account, amount] => match amount.parse() {
                Ok(amount) => deposit(ledger, account, amount).await,
                Err(_) => invalid_amount(amount),
            },
            ["transfer", from, to, amount] => match amount.parse() {
                Ok(amount) => transfer(ledger, from, to, amount).await,
                Err(_) => invalid_amount(amount),
            },
            ["balance", account] => balance(ledger, account).await,
            ["accounts"] => accounts(ledger).await,
            _ => format!("? {HELP}"),
        };
        screen.print(output);
    }
}

async fn deposit(ledger: &LedgerHandle, account: &str, amount: u64) -> String {
    // The outer result is the group's, the inner one the method's. The call resolves once two of
    // three members have stored the command and this member has applied it.
    format_result(account, ledger.deposit(account.into(), amount).await)
}

async fn transfer(ledger: &LedgerHandle, from: &str, to: &str, amount: u64) -> String {
    format_result(from, ledger.transfer(from.into(), to.into(), amount).await)
}

/// Formats the result of a command.
fn format_result(
    account: &str,
    done: Result<Result<u64, Refusal>, CommandError<Ledger>>,
) -> String {
    match done {
        Ok(Ok(balance)) => format!("{account} has {balance}"),
        Ok(Err(refusal)) => format!("refused: {refusal}"),
        // The error states whether the command was applied or may still be.
        Err(error) => format!("failed: {error}"),
    }
}

async fn balance(ledger: &LedgerHandle, account: &str) -> String {
    // A query goes through the leader, so it sees every acknowledged command.
    match ledger.balance(account.into()).await {
        Ok(Some(balance)) => format!("{account} has {balance}"),
        Ok(None) => format!("no such account: {account}"),
        Err(error) => format_query_error(ledger, &error),
    }
}

async fn accounts(ledger: &LedgerHandle) -> String {
    match ledger.accounts().await {
        Ok(accounts) if accounts.is_empty() => "no accounts".into(),
        Ok(accounts) => {
            let each = accounts.iter().map(|(account, balance)| format!("{account} {balance}"));
            each.collect::<Vec<_>>().join(", ")
        }
        Err(error) => format_query_error(ledger, &error),
    }
}

/// Formats a failed query. A local read needs no leader, but may be stale.
fn format_query_error(ledger: &LedgerHandle, error: &QueryError<Ledger>) -> String {
    let known = ledger.read(|ledger| ledger.accounts().len());
    format!("failed: {error}; the local copy has {known} accounts and may be stale")
}

fn invalid_amount(text: &str) -> String {
    format!("invalid amount: `{text}`")
}

fn format_members(ledger: &LedgerHandle, me: PeerId) -> String {
    let leader = ledger.leader();
    let mut members = vec![me];
    members.extend(ledger.bonds().iter().map(|bond| bond.peer_id()));

    let name = |peer: &PeerId| {
        let you = if *peer == me { " (you)" } else { "" };
        let leads = if Some(*peer) == leader { " (leader)" } else { "" };
        format!("{}{you}{leads}", peer.short())
    };
    format!("* Members: {}", members.iter().map(name).collect::<Vec<_>>().join(", "))
}

/// Prints the group's events until the group ends.
async fn print_events(screen: &Screen, mut events: Receiver<GroupEvent>, me: PeerId) {
    loop {
        let line = match events.recv().await {
            Ok(GroupEvent::Online) => "* The bank is open".into(),
            Ok(GroupEvent::Offline) => "* The bank is offline".into(),
            Ok(GroupEvent::LeaderChanged { leader: Some(leader), .. }) if leader == me => {
                "* You are the leader".into()
            }
            Ok(GroupEvent::LeaderChanged { leader: Some(leader), .. }) => {
                format!("* {} is the leader", leader.short())
            }
            // The leader makes these membership changes and reports them.
            Ok(GroupEvent::VoterAdded(peer, why)) => {
                format!("* {} became a voter: {why}", peer.short())
            }
            Ok(GroupEvent::VoterRemoved(peer, why)) => {
                format!("* {} is no longer a voter: {why}", peer.short())
            }
            Ok(GroupEvent::TooManyFounders { founders, limit }) => {
                format!("* Too many founders: {founders}, the limit is {limit}")
            }
            Ok(GroupEvent::QuorumUnrecoverable { dead, voters }) => {
                format!("* {dead} of {voters} voters are permanently lost: stop and start over")
            }
            Ok(_) | Err(RecvError::Lagged(_)) => continue,
            Err(RecvError::Closed) => return,
        };
        screen.print(line);
    }
}
