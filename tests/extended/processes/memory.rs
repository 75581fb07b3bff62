//! Memory use after many commands.

use mosaik_tests::{NodeProcess, private_dir, unique_name};

/// In a debug build; a release build takes a million of them in as much time:
/// `cargo run --release -p mosaik-extended-tests --bin test-node -- fill fill 1000000`.
const COMMANDS: u64 = 60_000;

#[test]
#[ignore = "long"]
fn resident_memory_is_flat_after_the_first_snapshot() {
    assert_flat(&[]);
}

#[test]
#[ignore = "long"]
fn resident_memory_is_flat_on_disk_too() {
    assert_flat(&[private_dir().unwrap().path().to_str().unwrap()]);
}

fn assert_flat(directory: &[&str]) {
    let name = unique_name();
    let process = NodeProcess::start(
        env!("CARGO_BIN_EXE_test-node"),
        &[&[&name, "fill", &COMMANDS.to_string()], directory].concat(),
    );
    let sizes: Vec<(u64, u64)> = (0..4)
        .map(|_| {
            let line = process.line();
            let (commands, bytes) = line.split_once(' ').expect("two numbers");
            (commands.parse().unwrap(), bytes.parse().unwrap())
        })
        .collect();
    println!("commands, bytes resident: {sizes:?}");
    assert_eq!(sizes[3].0, COMMANDS);
    let (early, late) = (sizes[0].1, sizes[3].1);
    // Three times as many commands; a log that is not purged would take 100 bytes for each, times
    // three members.
    assert!(late < early + early / 10 + (4 << 20), "{sizes:?}");
}
