//! A map with the default quorum, one of whose two writers is killed. A local directory stands for a machine.

use std::path::Path;

use mosaik_tests::{NodeProcess, private_dir, secs, unique_name};

fn start(name: &str, machine: &Path, peer: Option<&NodeProcess>) -> NodeProcess {
    let arguments = [name, "map", "majority", machine.to_str().unwrap()];
    let mut writer = NodeProcess::start(env!("CARGO_BIN_EXE_test-node"), &arguments);
    if let Some(peer) = peer {
        writer.send_line(&format!("know {}", peer.ticket()));
    }
    writer.send_line("write");
    writer
}

#[test]
#[ignore = "long"]
fn writer_that_restarts_on_its_machine_with_a_new_key_heals_the_map() {
    let name = unique_name();
    let [here, there] = [private_dir().unwrap(), private_dir().unwrap()];
    let mut survivor = start(&name, here.path(), None);
    assert_eq!(survivor.line(), "online");
    let mut killed = start(&name, there.path(), Some(&survivor));
    assert_eq!(killed.line(), "online");

    killed.send_line("ready");
    assert_eq!(killed.line(), "ready");
    survivor.send_line("insert kept");
    assert_eq!(survivor.line(), "1");

    killed.kill();
    let mut successor = start(&name, there.path(), Some(&survivor));
    assert_eq!(successor.line_within(secs(60)).unwrap(), "online");
    successor.send_line("insert later");
    assert_eq!(successor.line(), "2");
}
