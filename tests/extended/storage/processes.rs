//! Real processes with data directories.

use std::{process::Command, time::Instant};

use mosaik_tests::{Process, private_dir, secs, unique_name};

fn request(node: &mut Process, line: &str) -> String {
    node.send_line(line).unwrap();
    node.line_within(secs(30)).expect("a response")
}

#[test]
#[ignore = "long"]
fn three_processes_stop_by_signals_and_resume_at_new_addresses() {
    let (network, root) = (unique_name(), private_dir().unwrap());
    let start = |name: &str, list: &str, quorum: &str| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_stored-node"));
        command.args([list, quorum, "--network", &network, "--storage", "disk", "--data-dir"]);
        command.arg(root.path().join(name)).args(["--mdns=false", "--bind", "127.0.0.1:0"]);
        Process::start(&mut command).unwrap()
    };
    let _bystander = start("bystander", "other", "1");
    for (round, killed) in
        [[true; 3], [false; 3], [false, true, false], [true; 3]].into_iter().enumerate()
    {
        let begun = Instant::now();
        let mut members = ["a", "b", "c"].map(|name| start(name, "list", "3"));
        for member in &mut members {
            assert_eq!(request(member, "length"), round.to_string());
        }
        println!("round {round}: online after {:?}", begun.elapsed());
        members.rotate_left(round % 3);
        assert_eq!(request(&mut members[0], "push"), "pushed");
        for (member, is_killed) in members.iter_mut().zip(killed) {
            if is_killed {
                member.kill();
            } else {
                member.interrupt().unwrap();
                assert!(member.end_within(secs(10)).unwrap().is_some());
            }
        }
    }
}
