//! Each role of a pipeline is rolled out and killed under load. `--nocapture` shows the longest pauses.

use std::{
    collections::{BTreeMap, BTreeSet},
    process::Command,
    time::Duration,
};

use mosaik::{Network, groups::Connect};
use mosaik_extended_tests::chain::{self, Chain, Tx};
use mosaik_tests::{Process, eventually, private_dir, secs, unique_name, within};
use tempfile::TempDir;

const NODE: &str = env!("CARGO_BIN_EXE_pipeline-node");
const SEPARATE: &[&str] = &["member", "member", "member", "handler", "handler", "source"];

/// The lines that the nodes have printed.
#[derive(Default)]
struct History {
    ready: usize,
    unresolved: BTreeSet<Tx>,
    checked: BTreeSet<Tx>,
    checked_again: Vec<Tx>,
    applied: BTreeMap<Tx, usize>,
    longest_ms: u64,
}

impl History {
    fn read(&mut self, process: &Process, patience: Duration) {
        while let Some(line) = process.line_within(patience) {
            let numbers =
                Vec::from_iter(line.split(' ').filter_map(|word| word.parse::<u64>().ok()));
            match (line.split(' ').next().unwrap(), &numbers[..]) {
                ("ready", []) => self.ready += 1,
                ("submitted", &[source, number]) => {
                    assert!(self.unresolved.insert((source, number)))
                }
                ("checked", &[source, number]) => {
                    self.checked_again.extend(self.checked.replace((source, number)))
                }
                ("refused", &[source, number]) => {
                    assert!(number % 10 == 9 && self.unresolved.remove(&(source, number)))
                }
                ("applied", &[source, number, position, ms]) => {
                    self.unresolved.remove(&(source, number));
                    self.applied.insert((source, number), position as usize);
                    self.longest_ms = self.longest_ms.max(ms);
                }
                _ => panic!("{line}"),
            }
        }
    }
}

struct Deployment {
    network: String,
    directory: TempDir,
    roles: &'static [&'static str],
    /// The program of the nodes that are no sources.
    server: String,
    processes: BTreeMap<usize, Process>,
    started: usize,
    killed: BTreeSet<u64>,
    history: History,
}

impl Deployment {
    async fn start(roles: &'static [&'static str], server: &str) -> Self {
        let mut deployment = Self {
            network: unique_name(),
            directory: private_dir().unwrap(),
            roles,
            server: server.into(),
            processes: BTreeMap::new(),
            started: 0,
            killed: BTreeSet::new(),
            history: History::default(),
        };
        (0..roles.len()).for_each(|node| deployment.start_node(node));
        deployment.wait_for_progress("the start").await;
        deployment
    }

    /// Only members keep their id and their data.
    fn start_node(&mut self, node: usize) {
        let roles = self.roles[node];
        let mut command = Command::new(if roles.contains("source") { NODE } else { &self.server });
        command.env("ROLES", roles).args(["--network", &self.network, "--bind", "127.0.0.1:0"]);
        // The changelog's first upgrade step, for the nodes of both releases.
        command.env("MOSAIK_OPEN", "true");
        if roles.contains("member") {
            command
                .args(["--storage", "disk", "--data-dir"])
                .arg(self.directory.path().join(node.to_string()));
        }

        self.processes.insert(node, Process::start(&mut command).unwrap());
        self.started += 1;
    }

    fn stop(&mut self, node: usize) {
        let mut process = self.processes.remove(&node).unwrap();
        process.terminate().unwrap();
        assert!(process.end_within(secs(20)).unwrap().unwrap().success());
        self.history.read(&process, secs(10));
    }

    fn kill(&mut self, node: usize) {
        let mut process = self.processes.remove(&node).unwrap();
        self.killed.insert(process.id().into());
        process.kill();
        self.history.read(&process, secs(10));
    }

    async fn wait_until(&mut self, what: &str, holds: impl Fn(&Self) -> bool) {
        eventually(secs(60), what, || {
            self.processes.values().for_each(|process| self.history.read(process, Duration::ZERO));
            holds(self)
        })
        .await;
    }

    fn unresolved(&self) -> BTreeSet<Tx> {
        self.history
            .unresolved
            .iter()
            .copied()
            .filter(|(source, _)| !self.killed.contains(source))
            .collect()
    }

    /// Waits until all nodes are ready, further items are applied, and no earlier one is left.
    async fn wait_for_progress(&mut self, step: &str) {
        self.wait_until(step, |now| now.history.ready == now.started).await;
        let applied = self.history.applied.len();
        self.wait_until(step, |now| now.history.applied.len() > applied + 30).await;

        // The second round takes the items that have queued up behind those of the first.
        for _ in 0..2 {
            let unresolved = self.unresolved();
            self.wait_until(step, |now| now.history.unresolved.is_disjoint(&unresolved)).await;
        }

        println!(
            "{step}: the slowest item took {} ms",
            std::mem::take(&mut self.history.longest_ms)
        );
    }

    async fn roll_out_and_kill(mut self) {
        for (node, roles) in self.roles.iter().enumerate() {
            self.stop(node);
            self.start_node(node);
            self.wait_for_progress(&format!("the rollout of a {roles}")).await;
        }
        assert_eq!(self.history.checked_again, []);

        // One of the members leads when its turn comes, since only its death ends its term.
        for (node, roles) in self.roles.iter().enumerate() {
            self.kill(node);
            if *roles != "source" {
                self.wait_for_progress(&format!("the kill of a {roles}")).await;
            }
            self.start_node(node);
            self.wait_for_progress(&format!("the return of a {roles}")).await;
        }

        self.check_state().await;
    }

    async fn check_state(mut self) {
        let reader = Network::builder(self.network.as_str()).offline().build().await.unwrap();
        let client = Chain::client(&reader, chain::key());
        within(secs(30), "the group", client.online()).await;
        let state = client.all().await.unwrap();

        assert_eq!(chain::find_misplaced(&state), None);
        for (tx, position) in &self.history.applied {
            assert_eq!(state[*position], *tx);
        }
        self.wait_until("a receipt for each item of the state", |now| {
            state
                .iter()
                .all(|tx| now.history.applied.contains_key(tx) || now.killed.contains(&tx.0))
        })
        .await;
        println!("{} items", state.len());
    }

    /// Returns the exit code and the output of the `mosaik` command.
    fn command(&self, arguments: &[&str]) -> (Option<i32>, String) {
        let mut command = Command::new(env!("CARGO_BIN_EXE_mosaik-command"));
        let output = command
            .args(arguments)
            .args(["--offline", "--network", &self.network])
            .output()
            .unwrap();
        (output.status.code(), String::from_utf8(output.stdout).unwrap())
    }
}

#[tokio::test]
#[ignore = "long"]
async fn pipeline_survives_rollouts_and_kills_of_each_role() {
    Deployment::start(SEPARATE, NODE).await.roll_out_and_kill().await;
}

#[tokio::test]
#[ignore = "long"]
async fn pipeline_survives_with_all_roles_on_each_node() {
    Deployment::start(&["source, handler and member"; 3], NODE).await.roll_out_and_kill().await;
}

#[tokio::test]
#[ignore = "`tests/released.sh nodes` builds the other release"]
async fn source_works_with_released_handlers_and_members() {
    let released = std::env::var("RELEASED_NODE").unwrap();
    Deployment::start(SEPARATE, &released).await.roll_out_and_kill().await;
}

#[tokio::test]
#[ignore = "long"]
async fn commands_show_a_pipeline_and_its_missing_stage() {
    let mut deployment =
        Deployment::start(&["member", "member", "member", "handler", "source"], NODE).await;
    let (code, status) = deployment.command(&["status"]);
    assert!(code == Some(0) && status.contains("tests.admit"), "{status}");

    deployment.kill(3);
    let cause = "a handler of tests.check: no reachable node serves it";
    eventually(secs(60), "the cause", || deployment.command(&["status"]).1.contains(cause)).await;

    let (code, status) = deployment.command(&["status"]);
    assert!(
        code == Some(3) && status.contains("has no handler for its stage tests.check"),
        "{status}"
    );
    for arguments in [&["describe", "tests.admit"][..], &["topology"]] {
        let (_, output) = deployment.command(arguments);
        assert!(
            output.contains("tests.check -> tests.chain") && output.contains(cause),
            "{output}"
        );
    }
}
