//! The processes of a rollout's nodes, as an orchestrator starts, probes and stops them.

use std::{
    collections::BTreeSet,
    env,
    fs::{self, File, Permissions},
    io::{BufWriter, Write},
    net::SocketAddr,
    os::unix::fs::PermissionsExt,
    path::Path,
    process::{self, Command},
    time::Duration,
};

use anyhow::{Context, Result, bail};
use mosaik::SecretKey;

use super::{
    behaviour::{checker::ShopChecker, node::ShopEvent, shop::ShopBuild},
    checker::RolloutChecker,
    node::{NodeEvent, NodeRequest, now},
    plan::RolloutPlan,
};
use crate::{
    Carrier, Process,
    campaign::groups::TypeChange,
    faults::{
        namespaces::{OWN_PROGRAM, child_command},
        options::{MemberStorage, QuorumKind, name},
        protocol::{HarnessRole, ROLE},
    },
    http_get, secs,
};

/// The build of the service that a node runs.
#[derive(Clone, Copy, Debug)]
pub enum ServiceBuild<'a> {
    Today,
    Released(&'a Path),
    /// The versioned service after a change, or its first version.
    Versioned(Option<TypeChange>),
    Shop(ShopBuild),
}

#[derive(Debug)]
pub struct ServiceProcesses<'a> {
    pub checker: RolloutChecker,
    pub shop: ShopChecker,
    plan: &'a RolloutPlan,
    /// The number and the process of each node that runs.
    running: Vec<Option<(u64, Process)>>,
    started: u64,
    terminated: BTreeSet<u64>,
    abandoned: BTreeSet<u64>,
    history: BufWriter<File>,
}

impl<'a> ServiceProcesses<'a> {
    pub fn new(plan: &'a RolloutPlan) -> Result<Self> {
        Ok(Self {
            checker: RolloutChecker::default(),
            shop: ShopChecker::default(),
            plan,
            running: (0..plan.guests().end).map(|_| None).collect(),
            started: 0,
            terminated: BTreeSet::new(),
            abandoned: BTreeSet::new(),
            history: BufWriter::new(File::create(plan.dir.join("history.txt"))?),
        })
    }

    pub fn start(&mut self, node: usize, build: ServiceBuild<'_>) -> Result<()> {
        self.started += 1;
        self.note(&format!("node {node} starts as process {}: {build:?}", self.started))?;
        let log = self.plan.dir.join(format!("node{node}.log"));
        let log = File::options().create(true).append(true).open(log)?;
        let process = Process::start(self.command(node, build)?.stderr(log));
        let process = process.with_context(|| format!("cannot start {build:?}"))?;
        self.running[node] = Some((self.started, process));
        Ok(())
    }

    fn command(&self, node: usize, build: ServiceBuild<'_>) -> Result<Command> {
        let plan = self.plan;
        let mut command = match build {
            ServiceBuild::Released(program) => child_command(program),
            ServiceBuild::Shop(build) => child_command(build.program()?),
            _ => child_command(OWN_PROGRAM),
        };
        let role = match plan.change {
            Some(_) => HarnessRole::VersionedNode,
            None if plan.guests().contains(&node) => HarnessRole::RolloutGuest,
            None => HarnessRole::RolloutNode,
        };
        command.env(ROLE, serde_json::to_string(&role)?);
        command.arg(self.started.to_string());
        command.arg(format!("--network=rollout-{}", process::id()));
        // The changelog's first upgrade step. The last release ignores the variable, but refuses the flag.
        command.env("MOSAIK_OPEN", "true");
        command.arg(format!("--bind={}", address(node)));
        command.arg(format!("--prometheus-addr={}", http_address(node)));
        if plan.carrier == Carrier::Tcp && !matches!(build, ServiceBuild::Released(_)) {
            command.env("MOSAIK_TCP_LANES", "true");
        }
        command.args((plan.quorum == QuorumKind::Elastic).then_some("--elastic"));
        if let ServiceBuild::Versioned(Some(change)) = build {
            command.arg(format!("--change={change}"));
        }
        if let Some(behaviour) = &plan.behaviour {
            command.args(behaviour.kinds.iter().map(|kind| format!("--kind={}", name(*kind))));
            let is_member = !plan.guests().contains(&node);
            command.args(is_member.then(|| format!("--quorum={}", plan.order.len().min(3))));
        }
        command.args(plan.inject.map(|bug| format!("--inject={}", name(bug))));
        let home = env::current_dir()?.join(&plan.dir).join(format!("node{node}"));
        fs::create_dir_all(&home)?;
        if plan.storage == MemberStorage::Disk {
            command.args(["--storage", "disk", "--data-dir"]).arg(home.join("data"));
        }
        if plan.rotates && !matches!(build, ServiceBuild::Released(_)) {
            let keys = home.join("both.keys");
            fs::write(&keys, "new\noriginal\n")?;
            command.args(
                ["rollout.journal", super::node::MAP]
                    .map(|group| format!("--rotated-keys={group}={}", keys.display())),
            );
            command.arg("--rotated-secrets").arg(keys);
        }
        // The local directory is in `TMPDIR`.
        command.env("TMPDIR", if plan.has_bootstrap { &home } else { &plan.dir });
        if plan.has_bootstrap {
            let key = home.join("key");
            fs::write(&key, format!("{node:02x}").repeat(32))?;
            fs::set_permissions(&key, Permissions::from_mode(0o600))?;
            command.arg("--secret-key-file").arg(key);
            for peer in 0..plan.guests().start {
                let id = SecretKey::from_bytes(&[peer as u8; 32]).public();
                command.arg(format!("--bootstrap={id}@{}", address(peer)));
            }
        }
        Ok(command)
    }

    /// Returns the number of a node's process, or 0 if it has none.
    pub fn number(&self, node: usize) -> u64 {
        self.running[node].as_ref().map_or(0, |(number, _)| *number)
    }

    pub fn request(&mut self, node: usize, request: NodeRequest) -> Result<()> {
        let (_, process) = self.running[node].as_mut().context("the node does not run")?;
        Ok(process.send_line(&serde_json::to_string(&request)?)?)
    }

    /// Sends SIGTERM. The node runs until [`Self::poll`] has seen its exit.
    pub fn terminate(&mut self, node: usize) -> Result<()> {
        self.poll()?;
        self.note(&format!("node {node} gets SIGTERM"))?;
        self.terminated.insert(self.number(node));
        self.checker.stop(self.number(node), now());
        Ok(self.running[node].iter().try_for_each(|(_, process)| process.terminate())?)
    }

    /// Sends SIGKILL, and collects the node's last reports.
    pub fn kill(&mut self, node: usize) -> Result<()> {
        self.note(&format!("node {node} gets SIGKILL"))?;
        self.abandon(node);
        self.running[node].iter_mut().for_each(|(_, process)| process.kill());
        self.poll()
    }

    /// Lets a node's process end with any status, and ends the waits of its clients.
    pub fn abandon(&mut self, node: usize) {
        self.checker.stop(self.number(node), now());
        self.abandoned.insert(self.number(node));
    }

    /// Collects the nodes' reports. Fails if a node has exited, unless it is abandoned, or is terminated
    /// and succeeds.
    pub fn poll(&mut self) -> Result<()> {
        for node in 0..self.running.len() {
            let Some((number, process)) = &mut self.running[node] else { continue };
            let exit = process.end_within(Duration::ZERO)?;
            // The output ends with the process, so the limit is not waited for.
            let limit = exit.map_or(Duration::ZERO, |_| secs(15));
            while let Some(line) = process.line_within(limit) {
                if self.plan.behaviour.is_some()
                    && let Ok((at, event)) = serde_json::from_str(&line)
                {
                    if !matches!(event, ShopEvent::Contents(_)) {
                        writeln!(self.history, "{} process {number}: {event:?}", TimeOfDay(at))?;
                    }
                    self.shop.add(*number, event);
                    continue;
                }
                let (at, event): (Duration, _) =
                    serde_json::from_str(&line).with_context(|| format!("in `{line}`"))?;
                if !matches!(event, NodeEvent::State(_)) {
                    writeln!(self.history, "{} process {number}: {event:?}", TimeOfDay(at))?;
                }
                self.checker.add(*number, at, event);
            }
            if let Some(status) = exit {
                let is_expected = self.abandoned.contains(number)
                    || self.terminated.contains(number) && status.success();
                self.running[node] = None;
                self.note(&format!("node {node} has ended"))?;
                if !is_expected {
                    self.checker.violations.push(format!("node {node} ended: {status}"));
                    bail!("the rollout stopped");
                }
            }
        }
        Ok(())
    }

    /// Writes a step of the driver into the history.
    pub fn note(&mut self, step: &str) -> Result<()> {
        Ok(writeln!(self.history, "{} driver: {step}", TimeOfDay(now()))?)
    }
}

/// Asks a node's `/readyz`, and returns the reason unless it is ready.
pub fn probe(node: usize) -> Result<(), String> {
    match http_get(http_address(node), "/readyz") {
        Ok((200, _)) => Ok(()),
        Ok((status, body)) => Err(format!("{status} {}", body.trim().replace('\n', "; "))),
        Err(error) => Err(error.to_string()),
    }
}

/// Returns the address of a node's UDP and TCP sockets. It follows from the driver's process id, so
/// that concurrent runs have different ones; the port is below those that the system hands out.
pub fn address(node: usize) -> SocketAddr {
    let [_, high, middle, low] = process::id().to_be_bytes();
    ([127, high + 1, middle, low], 24_700 + node as u16).into()
}

/// Returns the address of a node's `/readyz`.
fn http_address(node: usize) -> SocketAddr {
    (address(node).ip(), address(node).port() + 100).into()
}

/// Returns true if the kernel lists an established TCP connection that the node has accepted for a lane.
pub fn has_tcp_lane(node: usize) -> bool {
    let SocketAddr::V4(address) = address(node) else { return false };
    let local = format!("{:08X}:{:04X}", u32::from_ne_bytes(address.ip().octets()), address.port());

    let table = fs::read_to_string("/proc/net/tcp").unwrap_or_default();
    let mut rows = table.lines().map(|row| Vec::from_iter(row.split_whitespace()));
    rows.any(|row| matches!(row[..], [_, own, _, "01", ..] if own == local))
}

/// A time since 1970, shown as in the nodes' logs.
pub struct TimeOfDay(pub Duration);

impl std::fmt::Display for TimeOfDay {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        (mosaik::jiff::Timestamp::UNIX_EPOCH + self.0).strftime("%T%.3f").fmt(f)
    }
}
