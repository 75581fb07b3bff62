//! `cargo run --example members-only`.

use std::process::Command;

use mosaik_tests::{Process, example, secs, unique_name};

#[test]
#[ignore = "long"]
fn access_lasts_as_long_as_the_ticket_is_valid() {
    let mut command = Command::new(example("members-only"));
    let mut process = Process::start(command.args(["--network", &unique_name()])).unwrap();
    let mut lines = Vec::new();
    while let Some(line) = process.line_within(secs(30)) {
        lines.push(line);
    }
    let status = process.end_within(secs(10)).unwrap();
    assert!(status.is_some_and(|status| status.success()), "{status:?}: {lines:?}");
    assert_eq!(lines.len(), 7, "{lines:?}");
}
