//! `cargo run --example hello`, as the README has it.

use std::process::Command;

use mosaik_tests::{Process, example, secs, unique_name};

fn start(network: &str, arguments: &[&str]) -> Process {
    let mut command = Command::new(example("hello"));
    command.args(["--offline", "--network", network]).args(arguments);
    Process::start(&mut command).unwrap()
}

#[test]
#[cfg_attr(not(unix), ignore = "needs Unix")]
fn sigterm_stops_the_service_within_five_seconds() {
    let network = unique_name();
    let start = |arguments: &[&str]| start(&network, arguments);
    let mut listener = start(&[]);
    let _speaker = start(&["--say", "good morning"]);
    assert_eq!(listener.line_within(secs(30)).as_deref(), Some("good morning"));
    listener.terminate().unwrap();
    let status = listener.end_within(secs(5)).unwrap();
    assert!(status.is_some_and(|status| status.success()), "{status:?}");
}

#[test]
#[cfg_attr(not(unix), ignore = "needs Unix")]
fn listener_receives_the_greeting() {
    let network = unique_name();
    let start = |arguments: &[&str]| start(&network, arguments);
    let listener = start(&[]);
    let mut speaker = start(&["--say", "good morning"]);
    assert_eq!(listener.line_within(secs(30)).as_deref(), Some("good morning"));
    let status = speaker.end_within(secs(30)).unwrap();
    assert!(status.is_some_and(|status| status.success()), "{status:?}");
}
