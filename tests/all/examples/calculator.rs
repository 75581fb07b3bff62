//! `cargo run --example calculator`.

use std::process::Command;

use mosaik_tests::{Process, secs, unique_name};

#[test]
fn calls_succeed_after_a_handler_is_killed() {
    let mut command = Command::new(env!("CARGO_BIN_EXE_calculator"));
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
