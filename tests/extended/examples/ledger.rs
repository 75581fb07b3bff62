//! `cargo run --example ledger`, three times and once more.

use std::{process::Command, time::Duration};

use mosaik_tests::{Process, example, secs, unique_name};

const PATIENCE: Duration = secs(30);

/// The process of one bank terminal.
struct Teller(Process);

impl Teller {
    fn start(network: &str) -> Self {
        let mut command = Command::new(example("ledger"));
        Self(Process::start(command.args(["--network", network])).unwrap())
    }

    fn send_line(&mut self, line: &str) {
        self.0.send_line(line).unwrap();
    }

    /// Returns the next line that matches `is_it`, skipping notifications before it.
    fn await_output(&self, what: &str, is_it: impl Fn(&str) -> bool) -> String {
        let mut output = Vec::new();
        while let Some(line) = self.0.line_within(PATIENCE) {
            if is_it(&line) {
                return line;
            }
            output.push(line);
        }
        panic!("no {what}, but {output:?}");
    }

    fn await_line(&self, line: &str) {
        self.await_output(line, |output| output == line);
    }

    /// Sends a command and returns the response.
    fn request(&mut self, line: &str) -> String {
        self.send_line(line);
        self.await_output(&format!("answer to `{line}`"), |output| !output.starts_with("* "))
    }

    /// The same, until it is done: while there is no leader, nothing is.
    fn request_with_retry(&mut self, line: &str) -> String {
        loop {
            let answer = self.request(line);
            // A command whose outcome is not known must not be given twice.
            if !answer.starts_with("failed: nothing was applied: ") {
                return answer;
            }
        }
    }

    /// Returns the member list as this terminal sees it.
    fn members(&mut self) -> String {
        self.send_line("who");
        self.await_output("list of members", |line| line.starts_with("* Members: "))
    }

    fn leads(&mut self) -> bool {
        self.members().contains(" (you) (leader)")
    }

    fn quits(mut self) {
        self.send_line("quit");
        let status = self.0.end_within(PATIENCE).unwrap();
        assert!(status.is_some_and(|status| status.success()), "{status:?}");
    }
}

#[test]
#[cfg_attr(not(unix), ignore = "needs Unix")]
fn ledger_forms_and_survives_its_leader() {
    let network = unique_name();
    let mut tellers: Vec<_> = (0..3).map(|_| Teller::start(&network)).collect();
    tellers.iter().for_each(|teller| teller.await_line("* The bank is open"));
    assert_eq!(tellers[0].request("deposit ann 5"), "ann has 5");
    assert_eq!(tellers[1].request("transfer ann bob 2"), "ann has 3");
    assert_eq!(tellers[2].request("transfer ann bob 4"), "refused: the balance is only 3");
    assert_eq!(tellers[2].request("balance bob"), "bob has 2");
    assert_eq!(tellers[0].request("balance eve"), "no such account: eve");
    assert_eq!(tellers[0].request("deposit ann much"), "invalid amount: `much`");

    let leaders: Vec<bool> = tellers.iter_mut().map(Teller::leads).collect();
    let leader = leaders.iter().position(|leads| *leads).expect("somebody leads");
    assert_eq!(leaders.iter().filter(|leads| **leads).count(), 1);
    tellers.remove(leader).0.kill();
    tellers.iter().for_each(|teller| {
        teller.await_output("new leader", |line| {
            line.ends_with(" is the leader") || line == "* You are the leader"
        });
    });
    assert_eq!(tellers[0].request_with_retry("deposit ann 4"), "ann has 7");
    assert_eq!(tellers[1].request_with_retry("accounts"), "ann 7, bob 2");

    let mut late = Teller::start(&network);
    late.await_line("* The bank is open");
    assert_eq!(late.request_with_retry("accounts"), "ann 7, bob 2");
    assert_eq!(late.request_with_retry("transfer bob ann 2"), "bob has 0");
    // Ten seconds of silence, and the new one has the vote of the dead.
    let roles: Vec<_> = tellers.iter_mut().map(|teller| (teller.leads(), teller)).collect();
    let (_, leader) = roles.into_iter().find(|(leads, _)| *leads).expect("one of the two leads");
    leader.await_output("removal", |line| {
        line.ends_with("is no longer a voter: silent for too long")
    });
    // So another may go.
    tellers.remove(0).quits();
    assert_eq!(late.request_with_retry("accounts"), "ann 9, bob 0");
    assert_eq!(tellers[0].request_with_retry("balance ann"), "ann has 9");
}
