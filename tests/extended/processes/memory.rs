//! Memory use after many commands, and with a large state.

use std::process::{Command, Stdio};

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

/// The peak is that of the heap, which the allocator does not change. A copy of the rows would add 1 to it.
#[test]
#[ignore = "long"]
fn member_on_disk_holds_no_copy_of_its_state() {
    for kind in ["state", "map"] {
        let folder = private_dir().unwrap();
        let directory = folder.path().join("node");
        let first = [("fill", 1.6), ("backup", 1.6), ("copy", 2.9)];
        for steps in [&first[..], &[("load", 1.6)], &[("restore", 1.6)]] {
            if steps[0].0 == "restore" {
                std::fs::remove_dir_all(&directory).unwrap();
            }
            let output = Command::new(env!("CARGO_BIN_EXE_memory-node"))
                .args([kind, "200"])
                .arg(&directory)
                .args(steps.iter().map(|(step, _)| step))
                .stderr(Stdio::inherit())
                .output()
                .unwrap();
            let lines = String::from_utf8(output.stdout).unwrap();
            assert!(output.status.success() && lines.lines().count() == steps.len(), "{lines}");

            for (line, (_, limit)) in lines.lines().zip(steps) {
                let peak: f64 = line.split(' ').nth(2).unwrap().parse().unwrap();
                assert!(peak < *limit, "{kind}: {lines}");
            }
        }
    }
}
