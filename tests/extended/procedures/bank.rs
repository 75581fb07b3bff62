//! Members and a paying client as processes, on which the guide's procedures run. `--nocapture` shows them.

use std::{collections::BTreeMap, env, net::SocketAddr, process::Command};

use mosaik_extended_tests::ledger::KEY;
use mosaik_tests::{Process, eventually, http_get, private_dir, secs, unix::symlink, within};
use tempfile::TempDir;

const GUIDE: &str = include_str!("../../../mosaik/docs/operating.md");

const CLIENT: &str = "client";

pub struct Bank {
    nodes: BTreeMap<String, (Process, SocketAddr)>,
    dir: TempDir,
    /// The lines of the clients that have stopped.
    outcomes: Vec<String>,
}

impl Bank {
    pub async fn open() -> Self {
        let mut bank =
            Self { nodes: BTreeMap::new(), dir: private_dir().unwrap(), outcomes: Vec::new() };
        symlink(env!("CARGO_BIN_EXE_mosaik-command"), bank.dir.path().join("mosaik")).unwrap();
        symlink(env!("CARGO_BIN_EXE_ledger-node"), bank.dir.path().join("ledger-node")).unwrap();
        bank.run("start ada ben cleo client").await;
        bank.await_readiness().await;
        bank
    }

    fn command(&self, program: &str) -> Command {
        let mut command = Command::new(program);
        command
            .env_clear()
            .current_dir(&self.dir)
            .env("TMPDIR", self.dir.path())
            .env("PATH", env::var_os("PATH").unwrap());
        command.envs([
            ("MOSAIK_NETWORK", "bank"),
            ("MOSAIK_NETWORK_SECRET", "the secret that leaks"),
            ("MOSAIK_GROUP_KEY", KEY),
            ("MOSAIK_BIND", "127.0.0.1:0"),
            ("MOSAIK_OFFLINE", "true"),
            ("MOSAIK_MDNS", "false"),
        ]);
        command
    }

    fn start(&mut self, name: &str, flags: &[&str]) {
        let mut command = self.command(env!("CARGO_BIN_EXE_ledger-node"));
        command
            .args(["--storage=disk", "--prometheus-addr=127.0.0.1:0", "--data-dir", name])
            .arg(format!("--label=name={name}"));
        let process =
            Process::start(command.args(flags).args((name == CLIENT).then_some("--client")))
                .unwrap();
        let address = process.line_within(secs(30)).unwrap().parse().unwrap();
        self.nodes.insert(name.into(), (process, address));
    }

    fn stop(&mut self, name: &str) {
        let (mut process, _) = self.nodes.remove(name).unwrap();
        match name {
            CLIENT => process.end_input(),
            _ => process.terminate().unwrap(),
        }
        assert!(process.end_within(secs(30)).unwrap().unwrap().success());
        self.outcomes.extend(std::iter::from_fn(|| process.line_within(secs(30))));
    }

    fn is_ready(&self) -> bool {
        self.nodes.values().all(|(_, address)| http_get(*address, "/readyz").unwrap().0 == 200)
    }

    pub async fn await_readiness(&self) {
        eventually(secs(60), "readiness", || self.is_ready()).await;
    }

    /// Runs one line, which must succeed, and returns its output and its errors.
    pub async fn run(&mut self, line: &str) -> String {
        println!("$ {line}");
        let words = Vec::from_iter(line.split(' '));
        let (names, flags) =
            words[1..].split_at(words[1..].iter().take_while(|it| !it.starts_with('-')).count());
        match words[0] {
            "start" => names.iter().for_each(|name| self.start(name, flags)),
            "stop" => names.iter().for_each(|name| self.stop(name)),
            "rollout" => {
                self.await_readiness().await;
                for name in Vec::from_iter(self.nodes.keys().cloned()) {
                    self.stop(&name);
                    assert!(self.is_ready(), "a node is not ready without {name}");
                    self.start(&name, flags);
                    self.await_readiness().await;
                }
            }
            _ => {
                let mut shell = tokio::process::Command::from(self.command("sh"));
                // The command ignores the variable for its address.
                let script = format!(
                    "mosaik() {{ ./mosaik --bind 127.0.0.1:0 \"$@\"; }}; exec 2>&1; {line}"
                );
                let output =
                    within(secs(90), line, shell.args(["-c", &script]).kill_on_drop(true).output())
                        .await
                        .unwrap();
                let text = String::from_utf8(output.stdout).unwrap();
                print!("{text:.2000}");
                assert!(output.status.success(), "{line}");
                return text;
            }
        }
        String::new()
    }

    /// Runs the commands under a heading, and returns all that they print.
    pub async fn follow(&mut self, heading: &str) -> String {
        let section =
            GUIDE.split("\n##").find(|it| it.starts_with(&format!("# {heading}\n"))).unwrap();
        let blocks = section.split("```sh\n").skip(1).map(|it| it.split_once("```").unwrap().0);
        let mut transcript = String::new();
        for line in blocks.flat_map(str::lines) {
            transcript += &self.run(line).await;
        }
        transcript
    }

    /// Asserts that the ledger, read with these flags, has exactly the acknowledged payments. Returns the
    /// client's errors.
    pub async fn close(mut self, flags: &str) -> Vec<String> {
        self.stop(CLIENT);
        self.run(&format!("mosaik get bank.ledger payments {flags} > payments")).await;
        let stored: Vec<u64> =
            serde_json::from_slice(&std::fs::read(self.dir.path().join("payments")).unwrap())
                .unwrap();
        let payment = |line: &String| {
            let (id, wait) = line.split_once(' ')?;
            id.parse::<u64>().ok().zip(wait.parse::<u64>().ok())
        };
        let (ids, waits): (Vec<_>, Vec<_>) = self.outcomes.iter().filter_map(payment).unzip();
        println!("{} payments; the longest wait was {} ms", ids.len(), waits.iter().max().unwrap());
        self.outcomes.retain(|it| payment(it).is_none());
        self.outcomes.dedup();
        assert!(stored == ids, "{} are stored; errors: {:?}", stored.len(), self.outcomes);
        self.outcomes
    }
}
