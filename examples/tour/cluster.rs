//! The tour's child processes, and the state that they have reported.

use std::{
    collections::BTreeMap,
    env,
    path::{Path, PathBuf},
    process::Stdio,
    time::{Duration, Instant},
};

use anyhow::{Context, anyhow, ensure};
use mosaik::PeerId;
use mosaik_examples::process::detached;
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
    process::{Child, ChildStdin, ChildStdout},
    sync::watch,
    time::timeout,
};

use crate::{
    NODE,
    report::{Order, Report, Tally},
};

/// The timeout for each step of the tour.
pub const TIMEOUT: Duration = Duration::from_secs(20);

/// The tour's child processes. Dropping it kills those that are still running.
#[derive(Debug)]
pub struct Cluster {
    network: String,
    /// The parent of the nodes' data directories, if they use disk storage.
    root: Option<PathBuf>,
    started: usize,
    pub nodes: Vec<NodeHandle>,
}

impl Cluster {
    pub fn new(network: String) -> Self {
        Self { network, root: None, started: 0, nodes: Vec::new() }
    }

    /// Makes each node store its groups on disk, in a directory named after it.
    pub fn on_disk(self, root: &Path) -> Self {
        Self { root: Some(root.to_owned()), ..self }
    }

    /// Returns the name of the nodes' network.
    pub fn network(&self) -> &str {
        &self.network
    }

    /// Starts a process that runs this program as a node.
    pub async fn start(&mut self, name: &'static str) -> anyhow::Result<()> {
        let mut child = detached(env::current_exe()?)
            .args([NODE, &self.network, name])
            .args(self.root.as_ref().map(|root| root.join(name)))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .context("failed to start a process")?;

        let (state, read) = watch::channel(NodeState::default());
        let stdin = child.stdin.take().context("stdin is not piped")?;
        tokio::spawn(record_reports(state, child.stdout.take().context("stdout is not piped")?));

        let number = self.started;
        self.started += 1;
        let mut node = NodeHandle { name, number, id: None, child, stdin, state: read };
        node.id = Some(node.until("start", |state| state.id).await?);
        self.nodes.push(node);
        Ok(())
    }

    /// Sends an order to every node.
    pub async fn order(&mut self, order: Order) -> anyhow::Result<()> {
        for node in &mut self.nodes {
            node.order(order).await?;
        }
        Ok(())
    }

    /// Returns all ordered pairs of distinct nodes.
    pub fn pairs(&self) -> impl Iterator<Item = (&NodeHandle, &NodeHandle)> {
        let all = self.nodes.iter();
        let pairs = all.flat_map(|one| self.nodes.iter().map(move |other| (one, other)));
        pairs.filter(|(one, other)| one.number != other.number)
    }

    /// Returns the total number of readings that the running nodes have received from each other.
    pub fn exchanged(&self) -> u64 {
        let received = |(one, other): (&NodeHandle, &NodeHandle)| {
            one.state.borrow().received.get(&other.id()).map_or(0, |tally| tally.count)
        };
        self.pairs().map(received).sum()
    }

    /// Pauses all producers, and waits until every node has received all readings.
    pub async fn pause(&mut self) -> anyhow::Result<Vec<Received>> {
        let mut sent = BTreeMap::new();
        for node in &mut self.nodes {
            let before = node.state().sent.len();
            node.order(Order::Pause).await?;
            let total = node.until("pause", |state| state.sent.get(before).copied()).await?;
            sent.insert(node.id(), total);
        }

        let mut all = Vec::new();
        for (one, other) in self.pairs() {
            let sent = sent[&other.id()];
            let tally = one.until_received(other, |tally| tally.last >= sent).await?;
            all.push(Received { sent, tally });
        }
        Ok(all)
    }
}

/// The number of readings that one node sent, and the tally of another node that received them.
#[derive(Debug)]
pub struct Received {
    pub sent: u64,
    pub tally: Tally,
}

/// A handle to one child process.
#[derive(Debug)]
pub struct NodeHandle {
    name: &'static str,
    number: usize,
    id: Option<PeerId>,
    child: Child,
    stdin: ChildStdin,
    state: watch::Receiver<NodeState>,
}

impl NodeHandle {
    pub fn name(&self) -> &'static str {
        self.name
    }

    /// Returns the node's position in start order.
    pub fn number(&self) -> usize {
        self.number
    }

    /// Returns the node's id, which it reported at startup.
    pub fn id(&self) -> PeerId {
        self.id.expect("the id is set when the node starts")
    }

    /// Returns the process id.
    pub fn process(&self) -> u32 {
        self.child.id().unwrap_or(0)
    }

    pub async fn order(&mut self, order: Order) -> anyhow::Result<()> {
        let line = format!("{order}\n");
        let written = self.stdin.write_all(line.as_bytes()).await;
        written.with_context(|| format!("failed to send an order to {}", self.name))
    }

    /// Returns a copy of the state reported so far.
    pub fn state(&self) -> NodeState {
        self.state.borrow().clone()
    }

    /// Waits until `found` returns `Some` for the reported state, for at most [`TIMEOUT`]. `what`
    /// completes "waiting for NODE to .." in the error.
    pub async fn until<T>(
        &self,
        what: &str,
        mut found: impl FnMut(&NodeState) -> Option<T>,
    ) -> anyhow::Result<T> {
        let mut state = self.state.clone();
        let waiting = async {
            loop {
                if let Some(found) = found(&state.borrow_and_update()) {
                    return Ok(found);
                }
                if state.changed().await.is_err() {
                    return Err(anyhow!("{} exited before it could {what}", self.name));
                }
            }
        };

        let late = || anyhow!("timed out after {TIMEOUT:?} waiting for {} to {what}", self.name);
        timeout(TIMEOUT, waiting).await.map_err(|_| late())?
    }

    /// Waits until the tally of readings from `other` satisfies `enough`, and returns it.
    pub async fn until_received(
        &self,
        other: &Self,
        enough: impl Fn(&Tally) -> bool,
    ) -> anyhow::Result<Tally> {
        let what = format!("receive enough readings from {}", other.name);
        let received = |state: &NodeState| {
            state.received.get(&other.id()).filter(|tally| enough(tally)).cloned()
        };
        self.until(&what, received).await
    }

    /// Kills the process with SIGKILL, so that it cannot notify peers or clean up.
    pub async fn kill(mut self) -> anyhow::Result<()> {
        self.child.kill().await.with_context(|| format!("failed to kill {}", self.name))
    }

    /// Orders the node to leave, and waits for a successful exit.
    pub async fn leave(mut self) -> anyhow::Result<()> {
        self.order(Order::Leave).await?;
        let status = timeout(TIMEOUT, self.child.wait()).await;
        let status =
            status.with_context(|| format!("timed out waiting for {} to exit", self.name))??;
        ensure!(status.success(), "{} exited with {status}", self.name);
        Ok(())
    }
}

/// The state that a node has reported, with the times at which the reports arrived.
#[derive(Debug, Clone, Default)]
pub struct NodeState {
    pub id: Option<PeerId>,
    pub discovered: BTreeMap<PeerId, Instant>,
    pub departed: BTreeMap<PeerId, Instant>,
    pub connected: BTreeMap<PeerId, Instant>,
    pub lost: BTreeMap<PeerId, Instant>,
    pub received: BTreeMap<PeerId, Tally>,
    pub sent: Vec<u64>,
    /// True once the shared struct is readable.
    pub opened: bool,
    pub sold: Option<Vec<PeerId>>,
    /// The number of reads of the struct, and how many of them were inconsistent.
    pub followed: Option<(u64, u64)>,
    /// The number of functions that it serves.
    pub serves: usize,
    /// The number of its calls that each handler served.
    pub called: Option<BTreeMap<PeerId, u64>>,
    /// For each call to the safe, whether it was admitted.
    pub safe_calls: Vec<bool>,
    /// The group's leader, and the time at which it was reported.
    pub leader: Option<(PeerId, Instant)>,
    pub counted: u64,
    pub halted: Option<u64>,
    pub read: Option<BTreeMap<PeerId, u64>>,
}

impl NodeState {
    fn record(&mut self, report: Report) {
        let now = Instant::now();
        match report {
            Report::Up(id) => self.id = Some(id),
            Report::Discovered(id) => drop(self.discovered.insert(id, now)),
            Report::Departed(id) => drop(self.departed.insert(id, now)),
            Report::Connected(id) => {
                self.lost.remove(&id);
                self.connected.insert(id, now);
            }
            Report::Lost(id) => drop(self.lost.insert(id, now)),
            Report::Received(id, tally) => drop(self.received.insert(id, tally)),
            Report::Sent(total) => self.sent.push(total),
            Report::Opened => self.opened = true,
            Report::Sold(sellers) => self.sold = Some(sellers),
            Report::Followed { reads, torn } => self.followed = Some((reads, torn)),
            Report::Serves => self.serves += 1,
            Report::Called(served) => self.called = Some(served),
            Report::CalledSafe(is_open) => self.safe_calls.push(is_open),
            Report::Leads(id) => self.leader = Some((id, now)),
            Report::Counted(count) => self.counted = count,
            Report::Halted(count) => self.halted = Some(count),
            Report::Read(counts) => self.read = Some(counts),
        }
    }
}

/// Records a node's reports until its output closes.
async fn record_reports(state: watch::Sender<NodeState>, output: ChildStdout) {
    let mut lines = BufReader::new(output).lines();
    while let Ok(Some(line)) = lines.next_line().await {
        match line.parse() {
            Ok(report) => state.send_modify(|state| state.record(report)),
            Err(error) => eprintln!("invalid report `{line}` from a node: {error:#}"),
        }
    }
}
