//! `cargo run --example jobs`.

use std::process::Command;

use mosaik_tests::{Process, example, secs, unique_name};

#[test]
#[ignore = "long"]
fn each_job_is_done_once_although_a_worker_is_killed() {
    let mut command = Command::new(example("jobs"));
    let mut process = Process::start(command.args(["--network", &unique_name()])).unwrap();
    let mut lines = Vec::new();
    while let Some(line) = process.line_within(secs(60)) {
        lines.push(line);
    }
    assert_eq!(lines.last().map(String::as_str), Some("100 jobs done, each once"), "{lines:?}");
    let status = process.end_within(secs(10)).unwrap();
    assert!(status.is_some_and(|status| status.success()), "{status:?}");
}
