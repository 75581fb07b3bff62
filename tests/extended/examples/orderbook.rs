//! `cargo run -p orderbook -- --demo`.

use std::{fs, process::Command};

use mosaik_tests::{Process, secs};

#[test]
#[ignore = "long"]
fn demo_conserves_orders_when_the_leader_is_killed() {
    let mut command = Command::new(env!("CARGO_BIN_EXE_orderbook-example"));
    let log = tempfile::NamedTempFile::new().unwrap();
    command.args(["--demo", "--trades", "20"]).stderr(log.reopen().unwrap());
    let mut demo = Process::start(&mut command).unwrap();
    let mut lines = Vec::new();
    // The demo has its own timeout, after which it reports what is missing.
    while let Some(line) = demo.line_within(secs(100)) {
        lines.push(line);
    }
    let log = fs::read_to_string(log).unwrap();
    assert_eq!(lines.last().map(String::as_str), Some("conserved: true"), "{lines:#?}\n{log}");
    assert!(lines.iter().any(|line| line.ends_with(" is killed.")), "{lines:#?}");
    assert!(cfg!(not(unix)) || log.contains("SIGKILL"), "{log}");
    let status = demo.end_within(secs(10)).unwrap();
    assert!(status.is_some_and(|status| status.success()), "{status:?}");
}
