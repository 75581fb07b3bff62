//! Nodes whose data directory is on a disk that cannot be written to.

use std::process::Command;

use mosaik::PeerId;
use mosaik_tests::netns;

use super::{Outcome, Program, is_permitted};

pub(super) const PROGRAMS: &[Program] = &[
    ("disks::full_or_read_only_disk_is_reported", full_or_read_only_disk_is_reported),
    ("disks::group_survives_a_full_disk", group_survives_a_full_disk),
];

/// A disk of 64 KiB, which is filled, emptied, and made read-only.
const DISKS: &str = r"
set -e
ip link set lo up
mount -t tmpfs -o size=64k tmpfs /mnt
start() { $NODE disks once /mnt/data; }
start
cat /dev/zero >/mnt/rest 2>/dev/null || true
start
rm /mnt/rest
start
mount -o remount,ro /mnt
start
mount -o remount,rw /mnt
start
";

/// They take nothing from a node, and it says what to do.
fn full_or_read_only_disk_is_reported() -> Outcome {
    let node = env!("CARGO_BIN_EXE_test-node");
    let script = format!("NODE={node}\n{DISKS}");
    is_permitted(&script)?;
    let output = Command::new("unshare").args(netns::machine(&script)).output().unwrap();
    let output = String::from_utf8(output.stdout).unwrap();
    let lines: Vec<_> = output.lines().collect();
    let [id, full, after, read_only, at_last] = lines[..] else { panic!("{output}") };
    assert!(id.parse::<PeerId>().is_ok(), "{output}");
    assert_eq!([after, at_last], [id, id]);
    assert!(full.contains("/mnt/data") && full.contains("free some space"), "{full}");
    assert!(read_only.contains("/mnt/data") && read_only.contains("can write to"), "{read_only}");
    Ok(())
}

/// A disk that is filled and emptied while a list is kept on it.
const UNDER_A_GROUP: &str = r#"
set -e
ip link set lo up
mount -t tmpfs -o size=256k tmpfs /mnt
mkfifo /mnt/in /mnt/out
timeout 60 $NODE list 1 --storage disk --data-dir /mnt/data </mnt/in >/mnt/out &
exec 3>/mnt/in 4</mnt/out
ask() { echo $1 >&3; read -r line <&4; echo "$line"; }
ask length
ask push
cat /dev/zero >/mnt/rest 2>/dev/null || true
ask push
rm /mnt/rest
ask length
ask push
"#;

fn group_survives_a_full_disk() -> Outcome {
    let script = format!("NODE={}\n{UNDER_A_GROUP}", env!("CARGO_BIN_EXE_stored-node"));
    is_permitted(&script)?;
    let output = Command::new("unshare").args(netns::machine(&script)).output().unwrap();
    let output = String::from_utf8(output.stdout).unwrap();
    // The write that failed was queued, and takes effect once there is room.
    let ["0", "pushed", full, "2", "pushed"] = output.lines().collect::<Vec<_>>()[..] else {
        panic!("{output}")
    };
    assert!(full.contains("/mnt/data/groups") && full.contains("free some space"), "{full}");
    Ok(())
}
