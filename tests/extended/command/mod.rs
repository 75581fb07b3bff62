//! The `mosaik` command, as a process, against nodes in this one.

mod carriers;
mod doctor;
mod namesakes;
mod operating;
mod results;
mod roles;
mod running;
mod services;
mod shards;
mod small_shards;
mod storage;
mod tickets;
mod upgrading;

use std::process::Stdio;

use mosaik::Network;
use mosaik_tests::{scaled, secs, within};
use serde_json::Value;
use tokio::{
    io::{AsyncBufReadExt, BufReader, Lines},
    process::{Child, ChildStdout, Command},
};

/// Returns the command with these words, in an environment without settings of mosaik.
fn mosaik(words: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_mosaik-command"));
    for (name, _) in std::env::vars().filter(|(name, _)| name.starts_with("MOSAIK_")) {
        command.env_remove(name);
    }
    command.args(words.split_whitespace()).stdin(Stdio::null()).kill_on_drop(true);
    command
}

/// Like [`mosaik`], for the network of this name, which it enters through `node`.
fn observing(name: &str, node: &Network, words: &str) -> Command {
    let mut command = mosaik(words);
    let patience = format!("{}ms", scaled(secs(30)).as_millis());
    command.args(["--offline", "--mdns=false", "--network", name, "--timeout", &patience]);
    command.args(["--bootstrap", &node.local().ticket().to_string()]);
    if !words.contains("--bind") {
        command.args(["--bind", "127.0.0.1:0"]);
    }
    command
}

/// Runs a command, and returns its exit code, its output and its errors.
async fn outcome(command: &mut Command) -> (i32, String, String) {
    let output = within(secs(90), "the command", command.output()).await.unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    (output.status.code().unwrap(), text(output.stdout), text(output.stderr))
}

async fn succeeds(command: &mut Command) -> String {
    let (code, output, errors) = outcome(command).await;
    assert_eq!(code, 0, "{command:?}\n{output}\n{errors}");
    assert!(!output.contains('\x1b'), "colours in a pipe: {output:?}");
    output
}

async fn as_json(command: &mut Command) -> Value {
    serde_json::from_str(&succeeds(command.arg("--json")).await).unwrap()
}

/// Asserts that a command fails with `text` in its error message.
async fn fails(command: &mut Command, text: &str) {
    let (code, output, errors) = outcome(command).await;
    assert!(code == 1 && errors.contains(text), "{command:?}: {code}\n{output}\n{errors}");
}

#[track_caller]
fn assert_has(output: &str, texts: &[&str]) {
    let plain = output.split(' ').filter(|it| !it.is_empty()).collect::<Vec<_>>().join(" ");
    for text in texts {
        assert!(plain.contains(text), "`{text}` is not in\n{output}");
    }
}

/// A command that goes on.
struct RunningCommand(Child, Lines<BufReader<ChildStdout>>);

impl RunningCommand {
    fn start(command: &mut Command) -> Self {
        let mut child = command.stdout(Stdio::piped()).spawn().unwrap();
        let lines = BufReader::new(child.stdout.take().unwrap()).lines();
        Self(child, lines)
    }

    async fn line(&mut self) -> String {
        within(secs(60), "a line", self.1.next_line()).await.unwrap().expect("it goes on")
    }

    /// Sends it Ctrl-C, and returns its exit code.
    async fn interrupt(mut self) -> Option<i32> {
        mosaik_tests::unix::interrupt(self.0.id().unwrap()).unwrap();
        within(secs(30), "its end", self.0.wait()).await.unwrap().code()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_id_guards_a_network_and_is_shown_by_its_first_digits() {
    let printed = succeeds(&mut mosaik("new-id")).await;
    let id = printed.trim();
    assert_ne!(as_json(&mut mosaik("new-id")).await["id"].as_str().unwrap(), id);

    let node = mosaik_tests::lone(id).build().await.unwrap();
    assert!(!node.is_confined());
    let findings = succeeds(&mut observing(id, &node, "doctor")).await;
    assert!(findings.contains(&id[..10]) && !findings.contains(&id[..11]), "{findings}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn command_with_only_a_name_stays_on_its_machine_unless_it_is_open() {
    let name = mosaik_tests::unique_name();
    let alone = |words: &str| mosaik(&format!("{words} --network {name} --wait 100ms"));
    fails(&mut alone("peers"), "no node was found on this machine").await;
    fails(&mut alone("peers --bootstrap 203.0.113.7:4700"), "--open").await;
    let (_, findings, _) = outcome(&mut alone("doctor")).await;
    assert_has(&findings, &["skipped multicast without a secret", "skipped relay", "skipped dht"]);

    let node = mosaik_tests::lone(&name).build().await.unwrap();
    let advertising = || observing(&name, &node, "peers --advertise 203.0.113.7:4700");
    fails(&mut advertising(), "--open").await;
    succeeds(advertising().arg("--open")).await;
    succeeds(advertising().env("MOSAIK_OPEN", "true")).await;
}

#[tokio::test]
async fn help_and_usage_errors_need_no_network() {
    assert_has(&succeeds(&mut mosaik("completions bash")).await, &["step-down", "--network"]);
    assert_has(&succeeds(&mut mosaik("--help")).await, &["doctor", "--bootstrap"]);
    fails(&mut mosaik("peers"), "name the network with --network").await;
    fails(&mut mosaik("peers --json"), r#"{"error":"name the network"#).await;
    assert_eq!(outcome(&mut mosaik("peers --wait soon")).await.0, 2);
}

#[tokio::test]
async fn bench_prints_seven_figures_and_cleans_up() {
    let directory = tempfile::tempdir().unwrap();
    let figures = as_json(mosaik("bench --span 20ms --disk").arg(directory.path())).await;
    let figures = figures.as_array().unwrap();
    assert!(figures.len() == 7 && figures.iter().all(|it| it["value"].as_f64() > Some(0.0)));
    assert_eq!(directory.path().read_dir().unwrap().count(), 0);
}
