//! `cargo run --example group-chat`, several times.

use std::{process::Command, time::Duration};

use mosaik_tests::{Process, example, secs, unique_name};

const PATIENCE: Duration = secs(30);
/// The number of posts that each member keeps for late joiners, as set in the example.
const KEPT: usize = 20;

/// A chat member's process.
struct Member(Process);

impl Member {
    /// Comes in by way of whom the arguments name.
    fn enter(network: &str, nickname: &str, arguments: &[&str]) -> Self {
        let mut command = Command::new(example("group-chat"));
        command.args(["--network", network, "--bind", "127.0.0.1:0", "--nickname", nickname]);
        Self(Process::start(command.args(arguments)).unwrap())
    }

    fn send_line(&mut self, line: &str) {
        self.0.send_line(line).unwrap();
    }

    /// Waits for a line that starts with `begin`, and returns the rest of it.
    fn await_prefix(&self, begin: &str) -> String {
        let mut output = Vec::new();
        while let Some(line) = self.0.line_within(PATIENCE) {
            if let Some(rest) = line.strip_prefix(begin) {
                return rest.to_owned();
            }
            output.push(line);
        }
        panic!("`{begin}` did not come, but {output:?}");
    }

    /// Collects the output until all lines in `last` have appeared, in any order.
    fn await_lines(&self, mut last: Vec<String>) -> Vec<String> {
        let mut output = Vec::new();
        while !last.is_empty() {
            let line = self.0.line_within(PATIENCE);
            let line = line.unwrap_or_else(|| panic!("{last:?} did not come, but {output:?}"));
            last.retain(|awaited| *awaited != line);
            output.push(line);
        }
        output
    }

    fn leaves(mut self) {
        self.send_line("/quit");
        let status = self.0.end_within(PATIENCE).unwrap();
        assert!(status.is_some_and(|status| status.success()), "{status:?}");
    }
}

#[test]
#[cfg_attr(not(unix), ignore = "needs Unix")]
fn late_member_receives_the_retained_posts_of_all() {
    let network = unique_name();
    let mut alice = Member::enter(&network, "Alice", &[]);
    alice.send_line("/ticket");
    let ticket = alice.await_prefix("* --bootstrap ");
    let mut bob = Member::enter(&network, "Bob", &["--bootstrap", &ticket]);
    // Piped input is held until there is a listener, so Bob receives every post.
    let posts: Vec<_> = (0..KEPT + 5).map(|number| format!("line {number}")).collect();
    posts.iter().for_each(|line| alice.send_line(line));
    for line in &posts {
        assert_eq!(bob.await_prefix("Alice> "), *line);
    }
    bob.send_line("that is much");
    assert_eq!(alice.await_prefix("Bob> "), "that is much");

    let carol = Member::enter(&network, "Carol", &["--bootstrap", &ticket]);
    let last = vec![format!("Alice> {}", posts[posts.len() - 1]), "Bob> that is much".into()];
    let output = carol.await_lines(last);
    let of_alice: Vec<_> = output.iter().filter_map(|line| line.strip_prefix("Alice> ")).collect();
    assert_eq!(of_alice, posts[posts.len() - KEPT..], "the last {KEPT}, in their order");
    alice.await_prefix("* Carol has joined");
    alice.send_line("hello Carol");
    assert_eq!(carol.await_prefix("Alice> "), "hello Carol");
    [carol, bob, alice].into_iter().for_each(Member::leaves);
}
