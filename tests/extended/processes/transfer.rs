//! The memory that the transfer of a snapshot takes.

use std::process::Command;

use mosaik_extended_tests::transfer::Taken;
use mosaik_tests::{Process, secs, unique_name};

/// In a debug build; a release build by hand: `cargo run --release -p mosaik-extended-tests
/// --bin test-node -- transfer transfer 100`.
const MEGABYTES: &str = "32";

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
fn snapshot_transfer_overhead_is_under_half_its_size() {
    let program = env!("CARGO_BIN_EXE_test-node");
    let measured =
        Process::start(Command::new(program).args([&unique_name(), "transfer", MEGABYTES]))
            .unwrap();
    let line = measured.line_within(secs(120)).expect("what it takes");
    println!("{line}");
    let Taken { encoded, sender, receiver } = line.parse().unwrap();
    assert!(encoded >= 32_000_000, "{line}");
    assert!(sender < encoded / 2, "the snapshot shares the values: {line}");
    assert!(receiver < encoded + encoded / 2, "{line}");
}
