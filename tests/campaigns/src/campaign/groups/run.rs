//! One seed from its start to its verdict.

use std::{collections::BTreeMap, time::Duration};

use mosaik::{
    Group, Network,
    groups::{ConsensusConfig, GroupKey, OperateError, Quorum},
    testing::{DiskCondition, DiskFaults, Faults, Simulation},
};
use tokio::time::{Instant, sleep, timeout};

use super::{
    super::fault::Fault,
    clients::{Client, ClientLoad, Clients, Shared},
    journal::Journal,
    oracle::{Oracle, Place},
    plan::Plan,
    register::Register,
};

/// The time allowed for the group to recover after the last fault.
const HEAL_LIMIT: Duration = Duration::from_secs(15);
/// The pause between two episodes, in which members become voters again.
const CALM: Duration = Duration::from_secs(10);
/// The polling interval for conditions.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The id of the client that probes whether a member serves.
const PROBE: u32 = 200;

/// The result of one seed.
#[derive(Clone, Debug, Default)]
pub struct Outcome {
    /// The violations found; empty on success.
    pub findings: Vec<String>,
    /// The injected faults, with their times.
    pub done: Vec<(Duration, Fault)>,
    /// Commands that were answered.
    pub answered: u64,
    /// Commands that were certainly not applied.
    pub refused: u64,
    /// Commands that may be applied or not.
    pub unknown: u64,
    /// Strong queries that were answered.
    pub read: u64,
    /// Commands that were answered by an elastic group and are gone, with a report.
    pub lost: u64,
    /// An elastic group lost the logs of most voters, and stopped.
    pub stopped: bool,
    /// The number of times that a leader began to work.
    pub holders: u64,
    /// The number of times that a member reported a failed or hung disk.
    pub disk_failures: u64,
    /// The number of times that a member reported damage.
    pub damage_reports: u64,
    /// True if an elastic group on disks has reformed.
    pub reformed: bool,
    /// True if the group has switched to newer types.
    pub switched: bool,
    /// Calls that were refused with `NotYet`.
    pub premature: u64,
    /// The longest wait of a client in a rollout without faults.
    pub longest_wait: Duration,
    /// Virtual time.
    pub elapsed: Duration,
    /// The longest that the group took to be well after faults.
    pub healed: Duration,
    /// Tells whether two runs of the seed went the same way.
    pub digest: u64,
}

impl Outcome {
    /// Returns the findings and counts of a run that has ended.
    pub(super) fn new(oracle: Oracle, simulation: &Simulation) -> Self {
        Self {
            findings: oracle.findings,
            disk_failures: oracle.disk_failures,
            damage_reports: oracle.damage_reports,
            reformed: oracle.has_reformed,
            premature: oracle.premature,
            longest_wait: oracle.longest_wait,
            answered: oracle.answered,
            refused: oracle.refused,
            unknown: oracle.unknown,
            read: oracle.read,
            lost: oracle.lost,
            elapsed: simulation.elapsed(),
            digest: simulation.digest(),
            ..Self::default()
        }
    }
}

struct Run {
    nodes: Vec<Network>,
    runs: Vec<u32>,
    members: BTreeMap<usize, Clients>,
    plan: Plan,
    shared: Shared,
    begun: Instant,
    done: Vec<(Duration, Fault)>,
    /// The number of availability probes so far.
    probes: u32,
    stopped: bool,
}

async fn encrypted_nodes(simulation: &Simulation, count: usize) -> Vec<Network> {
    let builder = simulation.builder_with_disk().with_storage_key([7; 32]);
    let nodes = futures::future::try_join_all((0..count).map(|_| builder.clone().build())).await;
    let nodes = nodes.expect("the nodes start");
    mosaik_tests::discover_all(&nodes).await;
    nodes
}

/// Runs a plan. The disks of an odd seed are encrypted.
pub async fn run(simulation: Simulation, seed: u64, plan: Plan) -> Outcome {
    let nodes = match plan.has_disks {
        true if seed % 2 == 1 => encrypted_nodes(&simulation, plan.nodes).await,
        true => simulation.nodes_with_disks(plan.nodes).await,
        false => simulation.nodes(plan.nodes).await,
    };
    // On disks, an elastic group has all its voters before the first fault, and so loses nothing
    // unless it reforms.
    let shared = Shared::new(seed, plan.strict.is_some() || plan.has_disks, plan.has_disks);
    let runs = vec![0; plan.nodes];
    let members = BTreeMap::new();
    let mut run = Run {
        nodes,
        runs,
        members,
        plan,
        shared,
        begun: Instant::now(),
        done: Vec::new(),
        probes: 0,
        stopped: false,
    };
    let healed = run.play().await;
    let mut oracle = std::mem::take(&mut *run.shared.oracle());
    // Members of a group that has stopped need not be equal.
    let length = |member: &&Clients| member.group.read(|journal| journal.extent.length);
    if let Some(member) = run.members.values().max_by_key(length) {
        let (entries, backwards) =
            member.group.read(|journal| (journal.entries.clone(), journal.backwards));
        oracle.check_final_state(&entries);
        if backwards > 0 {
            oracle.found(format!("time went back {backwards} times in the log"));
        }
    }
    let register = std::mem::replace(&mut *run.shared.register(), Register::new(true));
    let is_long = |(at, _): &(Duration, Fault)| *at > ConsensusConfig::fast().reform_after;
    if oracle.has_reformed && !run.plan.episodes.iter().flatten().any(is_long) {
        oracle.found("the group has reformed, although its majority was back in time".into());
    }
    // Tokens of different incarnations cannot be compared.
    oracle.findings.extend(register.findings.into_iter().filter(|_| !oracle.has_reformed));
    Outcome {
        holders: register.holders,
        done: run.done,
        stopped: run.stopped,
        healed,
        ..Outcome::new(oracle, &simulation)
    }
}

impl Run {
    /// Returns the longest time that the group took to be well after faults.
    async fn play(&mut self) -> Duration {
        if let Some(split) = self.plan.split.clone() {
            self.apply(split).await;
        }
        self.shared.set_busy(!self.plan.has_disks);
        (0..self.nodes.len()).for_each(|node| self.open(node));
        if self.plan.has_disks {
            sleep(CALM).await;
            self.shared.set_busy(true);
        }
        if let Some((after, fault)) = self.plan.early.clone() {
            sleep(after).await;
            self.apply(fault).await;
        }
        let mut longest = Duration::ZERO;
        for (number, episode) in self.plan.episodes.clone().into_iter().enumerate() {
            if number > 0 {
                self.shared.set_busy(true);
                sleep(CALM).await;
            }
            let begun = Instant::now();
            for (at, fault) in episode {
                tokio::time::sleep_until(begun + at).await;
                tracing::info!(?fault, "fault");
                self.apply(fault).await;
            }
            self.end_faults().await;
            let Some(healed) = self.heal().await else { break };
            longest = longest.max(healed);
        }
        longest
    }

    fn place(&self, node: usize) -> Place {
        Place { node, run: self.runs[node] }
    }

    fn open(&mut self, node: usize) {
        let place = self.place(node);
        let quorum = self.plan.strict.map_or(Quorum::Elastic, Quorum::Strict);
        let group = self.nodes[node]
            .groups()
            .with_key(GroupKey::from_secret("campaign"))
            .with_state_machine(Journal::default())
            .with_quorum(quorum)
            .with_consensus_config(ConsensusConfig::fast())
            .snapshot_every(self.plan.snapshot_every)
            .join();
        let Plan { clients, readers, pause, .. } = self.plan;
        let clients =
            Clients::start(group, place, ClientLoad { clients, readers, pause }, &self.shared);
        self.members.insert(node, clients);
    }

    async fn apply(&mut self, fault: Fault) {
        self.done.push((self.begun.elapsed(), fault.clone()));
        match fault {
            Fault::Crash(node) => self.crash(node),
            Fault::Restart(node) => {
                self.crash(node);
                self.restart(node).await;
                self.runs[node] += 1;
                self.open(node);
            }
            Fault::CutPower(node) => {
                self.crash(node);
                self.nodes.cut_power(node);
            }
            Fault::Leave(node) => self.leave(node).await,
            Fault::Rejoin(node) => {
                self.runs[node] += 1;
                self.open(node);
            }
            Fault::StepDown => {
                self.request_from_leaders(|group| async move { group.step_down().await });
            }
            Fault::Evict(node) => {
                self.shared.oracle().evicted(self.place(node));
                let peer = self.nodes[node].local().id();
                self.request_from_leaders(move |group| async move { group.evict(peer).await });
            }
            other => other.disturb(&self.nodes),
        }
    }

    /// Sends a request to every member that believes it is the leader, without awaiting the result.
    fn request_from_leaders<F>(&self, what: impl Fn(Group<Journal>) -> F)
    where
        F: Future<Output = Result<(), OperateError>> + Send + 'static,
    {
        let leaders = self.members.values().filter(|member| member.group.is_leader());
        for leader in leaders {
            let asked = what(leader.group.clone());
            tokio::spawn(async move { drop(asked.await) });
        }
    }

    /// Leaves the group. The node's clients see a crash, but the other members are notified.
    async fn leave(&mut self, node: usize) {
        self.record_lost_incarnation(node);
        self.shared.oracle().crashed(self.place(node));
        if let Some(member) = self.members.remove(&node) {
            // The departure may reach no one, which is a valid outcome.
            let _ = member.leave().await;
        }
    }

    async fn restart(&mut self, node: usize) {
        // A node starts only if it can set a damaged log aside.
        if self.done.iter().any(|(_, fault)| *fault == Fault::FlipBit(node)) {
            self.nodes.set_disk(node, DiskCondition::Sound);
        }
        self.nodes.restart(node).await;
    }

    fn crash(&mut self, node: usize) {
        self.record_lost_incarnation(node);
        self.nodes.crash(node);
        self.shared.oracle().crashed(self.place(node));
        self.members.remove(&node);
    }

    /// Records the loss of an incarnation whose only log is in the memory of a crashing node. No
    /// member is left to report it: an evicted member may have a log, but is not notified.
    fn record_lost_incarnation(&self, node: usize) {
        let origin = |member: &Clients| member.group.read(|journal| journal.extent.origin);
        let Some(dying) = self.members.get(&node).filter(|_| !self.plan.has_disks) else { return };
        let is_left = |(other, member): (&usize, &Clients)| {
            let stays = *other != node && !self.shared.oracle().is_evicted(self.place(*other));
            stays && origin(member) == origin(dying)
        };
        if self.plan.strict.is_none() && !self.members.iter().any(is_left) {
            self.shared.oracle().gone(&dying.group.read(|journal| journal.entries.clone()));
        }
    }

    async fn end_faults(&mut self) {
        self.apply(Fault::Heal).await;
        self.apply(Fault::good_links()).await;
        for node in 0..self.nodes.len() {
            if self.plan.has_disks {
                self.nodes.set_disk(node, DiskCondition::Sound);
            }
            if !self.members.contains_key(&node) {
                self.apply(Fault::Restart(node)).await;
            }
        }
    }

    /// Waits until all members are online, serving and equal. Returns the time it took, or `None`
    /// on timeout.
    async fn heal(&mut self) -> Option<Duration> {
        self.shared.set_busy(false);
        self.probes += 1;
        let begun = Instant::now();
        let is_well = async {
            self.until(Self::apart).await;
            // Commands acknowledged from here on must be in the final state.
            self.until(Self::asking).await;
            let mut probes: Vec<_> = self.members.keys().map(|node| self.probe(*node)).collect();
            for probe in &mut probes {
                while !probe.execute().await {
                    sleep(POLL_INTERVAL).await;
                }
            }
            self.until(Self::apart).await;
            self.until(Self::unequal).await;
        };
        // An elastic group on disks may have to reform first.
        let limit =
            HEAL_LIMIT * if self.plan.has_disks && self.plan.strict.is_none() { 3 } else { 1 };
        if timeout(limit, is_well).await.is_ok() {
            return Some(begun.elapsed());
        }
        if self.is_unrecoverable() {
            self.stopped = true;
            return None;
        }
        let complaint = self.apart().or_else(|| self.asking()).or_else(|| self.unequal());
        let complaint = complaint.unwrap_or_else(|| "some member does not serve".into());
        let state = self.state();
        self.shared.oracle().found(format!("after {limit:?}: {complaint}; {state}"));
        None
    }

    /// An elastic group that grows from one or two voters loses its majority when one of them
    /// crashes, and stops for good, as it says.
    fn is_unrecoverable(&self) -> bool {
        let says = |node: &usize| self.shared.oracle().is_unrecoverable(self.place(*node));
        self.plan.strict.is_none()
            && !self.plan.has_disks
            && self.members.values().all(|member| !member.online())
            && self.members.keys().any(says)
    }

    fn probe(&self, node: usize) -> Client {
        let group = self.members[&node].group.clone();
        let number = PROBE + self.probes;
        Client::new(group, self.place(node), number, self.shared.clone())
    }

    async fn until(&self, complaint: fn(&Self) -> Option<String>) {
        while complaint(self).is_some() {
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Describes the members that have not converged on one group, if any.
    fn apart(&self) -> Option<String> {
        let leader = self.members.values().next()?.group.leader();
        let of = |(node, member): (&usize, &Clients)| {
            let (now, online) = (member.group.leader(), member.online());
            (now.is_none() || now != leader || !online)
                .then(|| format!("node {node} follows {now:?}, online: {online}"))
        };
        self.members.iter().find_map(of)
    }

    /// Returns a complaint if a client is still waiting for a response.
    fn asking(&self) -> Option<String> {
        self.shared.is_asking().then(|| "some client waits for an answer".into())
    }

    fn unequal(&self) -> Option<String> {
        let first = self.members.values().next()?;
        let extent = |member: &Clients| member.group.read(|journal| journal.extent);
        let of = |(node, member): (&usize, &Clients)| {
            (extent(member) != extent(first)).then(|| format!("the state of node {node} differs"))
        };
        self.members.iter().find_map(of)
    }

    fn state(&self) -> String {
        let of = |(node, member): (&usize, &Clients)| {
            let group = &member.group;
            let place = |id| self.nodes.iter().position(|node| node.local().id() == id);
            let leader = group.leader().and_then(place);
            let bonds = group.bonds().len();
            let length = group.read(|journal| journal.extent.length);
            let error = group.storage_error().map(|it| format!(", {it}")).unwrap_or_default();
            format!("{node}: leader {leader:?}, {bonds} bonds, {length} entries{error}")
        };
        self.members.iter().map(of).collect::<Vec<_>>().join("; ")
    }
}
