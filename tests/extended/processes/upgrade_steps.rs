//! A rollout from the last release, with a case for each row of the changelog's table of upgrade steps. The
//! program is in `tests/released/`.

use std::{path::Path, process::Command};

use mosaik_tests::{Process, private_dir, secs, unique_name};

const TODAY: &str = env!("CARGO_BIN_EXE_steps-node");

/// Returns the command of a node that has a data directory, and neither a secret nor `--storage`.
fn command(program: &str, network: &str, root: &Path, node: usize) -> Command {
    let mut command = Command::new(program);
    command.args(["--network", network, "--bind", "127.0.0.1:0", "--data-dir"]);
    command.arg(root.join(node.to_string())).env("TMPDIR", root);
    command
}

fn start_with_steps(mut command: Command) -> Process {
    Process::start(command.env("MOSAIK_OPEN", "true").args(["--storage", "memory"])).unwrap()
}

fn await_ready(node: &Process) {
    assert_eq!(node.line_within(secs(60)).as_deref(), Some("ready"));
}

fn stop(node: &mut Process) {
    node.terminate().unwrap();
    assert!(node.end_within(secs(30)).unwrap().is_some());
}

/// Has each node write, and checks that it sees all earlier writes.
fn write_everywhere(nodes: &mut [Process], writes: &mut usize) {
    for node in nodes {
        *writes += 1;
        node.send_line("write").unwrap();
        assert_eq!(node.line_within(secs(30)), Some(format!("{:?}", [*writes; 7])));
    }
}

#[test]
#[ignore = "`tests/released.sh nodes` builds the other release"]
fn nodes_roll_over_after_the_upgrade_steps() {
    let released = std::env::var("RELEASED_STEPS").unwrap();
    let (network, root) = (unique_name(), private_dir().unwrap());
    let command = |program, node| command(program, &network, root.path(), node);

    let mut nodes = [0, 1, 2].map(|node| start_with_steps(command(&released, node)));
    nodes.iter().for_each(await_ready);
    let mut writes = 0;
    write_everywhere(&mut nodes, &mut writes);

    // Without `--storage memory` a node would be on disk. It is refused, so a rollout stops before it loses data.
    let mut stepless = Process::start(&mut command(TODAY, 3)).unwrap();
    assert_eq!(stepless.line_within(secs(5)), None);
    stop(&mut stepless);
    write_everywhere(&mut nodes, &mut writes);

    for node in 0..nodes.len() {
        stop(&mut nodes[node]);
        nodes[node] = start_with_steps(command(TODAY, node));
        await_ready(&nodes[node]);
        write_everywhere(&mut nodes, &mut writes);
    }
}
