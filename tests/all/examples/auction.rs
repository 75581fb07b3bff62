//! `cargo run --example auction -- --demo`.

use std::process::Command;

use mosaik_tests::{Process, example, secs, unique_name};

#[test]
#[ignore = "long"]
fn auction_survives_the_loss_of_each_kind_of_node() {
    let mut command = Command::new(example("auction"));
    let mut process =
        Process::start(command.args(["--demo", "--network", &unique_name()])).unwrap();
    let output = Vec::from_iter(std::iter::from_fn(|| process.line_within(secs(70)))).join("\n");
    assert!(
        output.contains("killed the leader\nkilled an API node\nkilled the mailer"),
        "{output}"
    );
    assert!(output.ends_with("each sale mailed in order"), "{output}");
    let status = process.end_within(secs(10)).unwrap();
    assert!(status.is_some_and(|status| status.success()), "{status:?}");
}
