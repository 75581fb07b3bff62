//! Thousands of handles that are opened and dropped leave nothing behind.

use mosaik_tests::{NodeProcess, unique_name};

/// Parses the handles, tasks and resident bytes that the process prints.
fn measured(line: &str) -> (u64, u64, u64) {
    let numbers: Vec<u64> =
        line.split_whitespace().map(|word| word.parse().expect("a number")).collect();
    let [handles, tasks, resident] = numbers[..] else { panic!("three numbers, not {line:?}") };
    (handles, tasks, resident)
}

/// In a process of its own, so that no other test's memory is counted. After a fifth of the handles
/// memory still settles; but of each later one less than `kept` bytes may stay.
fn leave_nothing(kind: &str, count: u64, kept: u64) {
    let node = env!("CARGO_BIN_EXE_test-node");
    let process =
        NodeProcess::start(node, &[&unique_name(), "short-lived", kind, &count.to_string()]);
    let (settled, tasks, resident) = measured(&process.line());
    let [.., (handles, tasks_left, grown)] = [(); 4].map(|()| measured(&process.line()));
    assert_eq!((settled, handles), (count / 5, count));
    println!("resident: {resident} bytes after {settled} {kind}, {grown} after {handles}");
    assert!(tasks_left <= tasks, "{tasks} tasks have become {tasks_left}");
    assert!(grown <= resident + kept * (handles - settled), "{resident} bytes have become {grown}");
}

#[test]
#[ignore = "long"]
fn consumers_leave_neither_tasks_nor_memory() {
    leave_nothing("consumers", 500, 5_000);
}

#[test]
#[ignore = "long"]
fn streams_leave_neither_tasks_nor_memory() {
    leave_nothing("streams", 500, 5_000);
}

#[test]
#[ignore = "long"]
fn collections_leave_neither_tasks_nor_memory() {
    leave_nothing("collections", 300, 50_000);
}

#[test]
#[ignore = "long"]
fn groups_leave_neither_tasks_nor_memory() {
    leave_nothing("groups", 300, 50_000);
}
