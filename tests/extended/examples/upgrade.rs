//! `cargo run --example upgrade`.

use std::process::Command;

use mosaik_tests::{Process, example, secs, unique_name};

#[test]
#[ignore = "long"]
fn rollout_with_a_rollback_loses_nothing() {
    let mut command = Command::new(example("upgrade"));
    let mut process = Process::start(command.args(["--network", &unique_name()])).unwrap();
    let output = Vec::from_iter(std::iter::from_fn(|| process.line_within(secs(70)))).join("\n");
    assert!(output.contains("note`, and the group has not switched to it yet"), "{output}");
    assert!(output.contains("process 1 is rolled back to version 1"), "{output}");
    assert!(output.ends_with("nothing lost"), "{output}");
    let status = process.end_within(secs(10)).unwrap();
    assert!(status.is_some_and(|status| status.success()), "{status:?}");
}
