//! Mutated inputs for every decoder, with limits of time and memory.

use std::process::Command;

/// In a process of its own, whose memory is that of one decoder at a time.
#[test]
fn decoders_never_panic_and_use_bounded_time_and_memory() {
    let mutated =
        Command::new(env!("CARGO_BIN_EXE_mutate")).args(["--runs", "2500"]).output().unwrap();
    let printed = String::from_utf8_lossy(&mutated.stdout);
    let failures: Vec<_> = printed.lines().filter(|line| !line.starts_with("figure: ")).collect();
    assert!(mutated.status.success(), "{}", failures.join("\n"));
}
