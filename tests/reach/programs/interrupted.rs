//! Programs that are stopped with Ctrl-C, and what they print then.

use std::process::Command;

use mosaik_tests::{Process, example, netns, secs, unique_name};

use super::{Outcome, Program, is_permitted};

pub(super) const PROGRAMS: &[Program] = &[
    ("interrupted::nodes_stop_one_after_the_other", || stop_two(&[])),
    ("interrupted::nodes_stop_after_the_network_is_lost", || stop_two(&["down"])),
];

/// A machine whose nodes can reach each other until the `down` command.
const MACHINE: &str = "
set -e
ip link set lo up
";

/// Starts two members of a room and prefixes their output with their number. Accepts the commands
/// `say 1 LINE`, `down` and `stop 1`.
const ROOM: &str = r#"
declare -A input member
for who in 1 2; do
    fifo=$(mktemp -u)
    mkfifo $fifo
    exec {fd}<>$fifo
    rm $fifo
    input[$who]=$fd
    "$CHAT" --network "$NETWORK" --open --nickname "N$who" <&$fd > >(sed -u "s/^/$who /") 2>&1 &
    member[$who]=$!
done
while read -r what who line; do
    case $what in
        say) echo "$line" >&${input[$who]} ;;
        down) ip link set lo down ;;
        stop)
            kill -INT ${member[$who]}
            status=0
            wait ${member[$who]} || status=$?
            echo "$who ended with $status"
            ;;
    esac
done
"#;

/// Collects the output up to the line `last`.
fn until(room: &Process, last: &str) -> Vec<String> {
    let mut lines = Vec::new();
    while lines.last().is_none_or(|line| line != last) {
        let line = room.line_within(secs(20));
        lines.push(line.unwrap_or_else(|| panic!("no `{last}` after {lines:?}")));
    }
    lines
}

/// They end without a word, except on the items that a lost network has kept from their peer.
fn stop_two(first: &[&str]) -> Outcome {
    is_permitted(MACHINE)?;
    let script = format!("{MACHINE}{ROOM}");
    let mut command = Command::new("unshare");
    command.args(netns::machine(&script));
    command.env("CHAT", example("group-chat")).env("NETWORK", unique_name());
    let mut room = Process::start(&mut command).unwrap();
    room.send_line("say 1 hello").unwrap();
    until(&room, "2 N1> hello");
    for line in first {
        room.send_line(line).unwrap();
    }
    for who in [1, 2] {
        room.send_line(&format!("stop {who}")).unwrap();
        let lines = until(&room, &format!("{who} ended with 0"));
        let loud = |line: &&String| line.contains("ERROR") || line.contains("WARN");
        let is_expected = |line: &String| {
            first.contains(&"down") && line.contains("before their delivery was confirmed")
        };
        assert_eq!(lines.iter().filter(|line| !is_expected(line)).find(loud), None, "{lines:?}");
    }
    Ok(())
}
