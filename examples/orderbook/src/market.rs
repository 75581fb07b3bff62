//! A market of child processes on this machine, each running this program.

use std::{env, process::Stdio};

use anyhow::Context;
use mosaik::Network;
use mosaik_examples::process::detached;
use tokio::process::Child;

/// The child processes. Dropping the market kills them.
#[derive(Debug)]
pub struct Market {
    /// The flags with which each process joins the network.
    network: Vec<String>,
    processes: Vec<Child>,
}

impl Market {
    /// Creates a market in this node's network. `flags` are passed to every process.
    pub fn new(network: &Network, flags: &[&str]) -> Self {
        let id = network.network_id().to_string();
        let ticket = network.local().ticket().to_string();

        let mut network = ["--network", &id, "--bootstrap", &ticket].map(String::from).to_vec();
        network.extend(flags.iter().map(ToString::to_string));
        Self { network, processes: Vec::new() }
    }

    /// Starts a process with the arguments in `role`.
    pub fn start(&mut self, role: &[&str]) -> anyhow::Result<()> {
        let process = detached(env::current_exe()?)
            .args(role)
            .args(&self.network)
            // If this process is killed, the child's input closes and it exits.
            .arg("--until-eof")
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .kill_on_drop(true)
            .spawn()
            .context("failed to start a process")?;
        self.processes.push(process);
        Ok(())
    }

    /// Kills a process with SIGKILL, so that it cannot notify peers or clean up.
    pub async fn kill(&mut self, process: u32) -> anyhow::Result<()> {
        let found = self.processes.iter().position(|child| child.id() == Some(process));
        let found =
            found.with_context(|| format!("process {process} is not part of this market"))?;
        let mut killed = self.processes.swap_remove(found);
        killed.kill().await.with_context(|| format!("failed to kill process {process}"))
    }

    /// Kills all processes and waits for them to exit. Dropping the market does not wait.
    pub async fn end(mut self) {
        for process in &mut self.processes {
            // The process may have exited already.
            let _ = process.kill().await;
        }
    }
}
