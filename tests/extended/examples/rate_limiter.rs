//! `cargo run --example rate-limiter`, as it is and by hand.

use std::process::Command;

use mosaik_tests::{Process, example, secs, unique_name};

fn start(network: &str, arguments: &[&str]) -> Process {
    let mut command = Command::new(example("rate-limiter"));
    Process::start(command.args(["--network", network]).args(arguments)).unwrap()
}

/// The numbers in a line.
fn numbers(line: &str) -> Vec<u64> {
    line.split_whitespace().filter_map(|word| word.parse().ok()).collect()
}

/// The next second of a process in which requests were admitted: how many processes there are, and
/// how many requests were admitted and allowed in all.
fn second(process: &Process) -> (u64, u64, u64) {
    loop {
        let line = process.line_within(secs(30)).expect("a process says each second what it does");
        assert!(!line.contains("too many"), "{line}");
        match numbers(&line)[..] {
            [processes, _, new, _, admitted, allowed] if new > 0 => {
                return (processes, admitted, allowed);
            }
            _ => {}
        }
    }
}

#[test]
#[ignore = "long"]
fn default_run_keeps_the_limit() {
    let mut process = start(&unique_name(), &["--seconds", "2"]);
    let mut last = String::new();
    while let Some(line) = process.line_within(secs(30)) {
        last = line;
    }
    assert!(last.starts_with("✔ The limit held: together they admitted "), "{last}");
    let [admitted, allowed] = numbers(&last)[..] else { panic!("{last}") };
    assert!((300..=allowed).contains(&admitted), "{last}");
    let status = process.end_within(secs(10)).unwrap();
    assert!(status.is_some_and(|status| status.success()), "{status:?}");
}

#[test]
#[ignore = "long"]
fn limit_holds_after_a_process_is_killed() {
    let network = unique_name();
    let mut three = [(); 3].map(|()| start(&network, &["--join", "--limit", "500"]));
    while second(&three[0]).0 < 3 {}
    three[2].kill();
    for process in &three[..2] {
        let (_, before, _) = second(process);
        // Two seconds, or three if another leader has to be found.
        let (_, _, _) = second(process);
        let (processes, admitted, allowed) = second(process);
        assert_eq!(processes, 3, "what the dead one has admitted counts on");
        assert!(before < admitted && admitted <= allowed, "{before} {admitted} {allowed}");
    }
}
