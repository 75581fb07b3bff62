//! The guide's rollout of a program with all defaults, for each way in which nodes find each other.

mod plan;
mod sites;

use std::{
    env, thread,
    time::{Duration, Instant},
};

use mosaik_tests::{Process, scaled, secs};

use self::{plan::Plan, sites::Sites};
use super::Outcome;
use crate::{ROLE, machine::Case};

/// The time after which the connections to a killed node have timed out. Before, nobody can know.
const DETECTION: Duration = secs(7);
/// A call that goes to a dead node first takes at least this long.
const SLOW_CALL_MS: u64 = 1000;

/// One address, a stale name and the DHT without pauses; and kills of nodes on disk, with a pause of 20 s.
const USUAL_RUNS: [usize; 4] = [0, 1, 2, 63];

/// Returns the usual runs, or as many as `MOSAIK_ROLLOUTS` says.
pub fn cases() -> Vec<Case> {
    let numbers = match env::var("MOSAIK_ROLLOUTS") {
        Ok(count) => Vec::from_iter(0..count.parse().unwrap()),
        Err(_) => USUAL_RUNS.to_vec(),
    };
    let case = |number| {
        let name = format!("rollouts::{:?}::{number:03}", Plan::new(number).source);
        Case { limit: secs(400), ..Case::new(name.leak(), rollout) }
    };
    let killed = Case::new("rollouts::killed_bootstrap_node", killed_bootstrap_node);
    numbers.into_iter().map(case).chain([killed]).collect()
}

/// The bootstrap node is no member, so no heartbeats show the map's only holder that it was killed.
/// Two new members then meet each other before the holder finds them.
fn killed_bootstrap_node() -> Outcome {
    let sites = Sites::new(Plan::new(0));
    let mut bootstrap = sites.start_with(0, &["--tag=bootstrap"]);
    let holder = sites.start(1);
    assert_eq!([line(&holder), line(&holder)], ["online None", "ready Some(0)"]);

    // Lets the traffic of the start end.
    thread::sleep(secs(4));
    bootstrap.kill();
    let new = [sites.start(0), sites.start(2)];
    assert_eq!(new.each_ref().map(line), ["online Some(0)"; 2]);
    Ok(())
}

fn rollout() -> Outcome {
    let plan = Plan::new(env::var(ROLE).unwrap().rsplit("::").next().unwrap().parse().unwrap());
    eprintln!("{plan:?}");
    let mut sites = Sites::new(plan);
    let mut load = Load { nodes: [0, 1, 2].map(|at| sites.start(at)), writes: 0 };
    for node in &load.nodes {
        assert!(line(node).starts_with("online") && line(node).starts_with("ready"));
    }
    load.write(0);
    load.await_equal_copies();

    for (at, pause) in plan.order.into_iter().zip(plan.pauses) {
        let others = [(at + 1) % 3, (at + 2) % 3];
        others.into_iter().for_each(|other| load.write(other));
        eprintln!("stopping node {at}");
        load.stop(at, plan.kills);

        let stopped = Instant::now();
        let is_noticed = || !plan.kills || stopped.elapsed() > DETECTION;
        for other in others.into_iter().cycle().take_while(|_| stopped.elapsed() < pause) {
            load.write(other);
            if is_noticed() {
                load.call(other);
            }
            thread::sleep(secs(1));
        }

        if plan.moves && at >= plan.fixed_addresses() {
            sites.move_host(at);
        }
        load.nodes[at] = sites.start(at);
        assert_ne!(line(&load.nodes[at]), "online None", "node {at} has an empty copy");
        assert_eq!(line(&load.nodes[at]), format!("ready Some({})", load.writes));

        load.write(at);
        load.call(at);
        if is_noticed() {
            others.into_iter().for_each(|other| load.call(other));
        }
    }

    load.await_equal_copies();
    Ok(())
}

/// The nodes, and the number of writes that they have acknowledged. Each write also sends an item.
struct Load {
    nodes: [Process; 3],
    writes: u64,
}

impl Load {
    fn write(&mut self, at: usize) {
        self.writes += 1;
        self.repeat_until(at, &format!("write {}", self.writes), "true");
        assert_eq!(self.request(at, &format!("send {}", self.writes)), "true");
    }

    /// Calls often enough to reach each handler that the node knows.
    fn call(&mut self, at: usize) {
        for _ in 0..6 {
            let millis: u64 = self.request(at, "call").parse().unwrap();
            assert!(millis < SLOW_CALL_MS, "a call of node {at} took {millis} ms");
        }
    }

    fn stop(&mut self, at: usize, kills: bool) {
        if kills {
            // A killed node may lose the item in its hand, and those that it has yet to send.
            self.await_equal_copies();
            return self.nodes[at].kill();
        }

        self.nodes[at].terminate().unwrap();
        assert!(self.nodes[at].end_within(secs(10)).unwrap().is_some(), "node {at} still runs");
    }

    /// Waits until each node has all writes, all items, and the latest value.
    fn await_equal_copies(&mut self) {
        let state = format!("{:?}", (self.writes, self.writes, Some(self.writes)));
        (0..3).for_each(|at| self.repeat_until(at, "state", &state));
    }

    fn repeat_until(&mut self, at: usize, request: &str, expected: &str) {
        let deadline = Instant::now() + scaled(secs(30));
        loop {
            let response = self.request(at, request);
            if response == expected {
                return;
            }
            assert!(Instant::now() < deadline, "node {at}, {request}: {response}, not {expected}");
            thread::sleep(Duration::from_millis(100));
        }
    }

    fn request(&mut self, at: usize, request: &str) -> String {
        self.nodes[at].send_line(request).unwrap();
        line(&self.nodes[at])
    }
}

fn line(node: &Process) -> String {
    node.line_within(secs(60)).expect("the service responds")
}
