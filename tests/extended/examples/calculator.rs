//! `cargo run --example calculator`.

use std::process::Command;

use mosaik_tests::{Process, example, secs, unique_name};

#[test]
#[cfg_attr(not(unix), ignore = "needs Unix")]
fn calls_succeed_after_a_handler_is_killed() {
    let mut command = Command::new(example("calculator"));
    command.args(["--network", &unique_name(), "--calls", "600"]);
    let mut process = Process::start(&mut command).unwrap();
    let mut lines = Vec::new();
    while let Some(line) = process.line_within(secs(60)) {
        lines.push(line);
    }
    let status = process.end_within(secs(10)).unwrap();
    assert!(status.is_some_and(|status| status.success()), "{status:?}: {lines:?}");
    assert!(lines.last().is_some_and(|line| line.contains("calls succeeded")), "{lines:?}");
}
