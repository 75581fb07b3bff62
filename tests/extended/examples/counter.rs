//! The README's first program.

use std::process::Command;

use mosaik_tests::{Process, example, secs, unique_name};

#[test]
fn three_processes_count_to_three() {
    let mut command = Command::new(example("counter"));
    command.args(["--offline", "--network", &unique_name()]);
    let processes = [(); 3].map(|()| Process::start(&mut command).unwrap());
    let mut counts = processes.each_ref().map(|it| it.line_within(secs(30)).unwrap());
    counts.sort();
    assert_eq!(counts, ["count: 1", "count: 2", "count: 3"]);
}
