//! A thousand groups that three processes open at once, and whose leader is then killed.

use std::{
    io::{BufRead, BufReader, Lines, Write, stdin},
    process::{Child, ChildStdout, Command, Stdio},
    time::Instant,
};

use mosaik::{
    Group, UniqueId, futures::future::join_all, groups::ConsensusConfig, iroh::EndpointAddr,
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use tokio::time::timeout;

use super::{Counter, LIMIT, command, join, node, online};
use crate::figures::{Figures, Goal, Unit};

pub const CHILD: &str = "--herd-member";
const GROUPS: usize = 1000;

/// A line on a child's input. The response is the number of groups that the child then leads.
#[derive(Serialize, Deserialize)]
enum HerdRequest {
    Dial(EndpointAddr),
    Open(usize),
    WriteToEach,
}

/// Runs a child process, whose first line is its address.
pub async fn child() {
    let node = node(UniqueId::from("bench.herd")).await;
    println!("{}", serde_json::json!(node.local().addr()));
    let mut groups: Vec<Group<Counter>> = Vec::new();
    for line in stdin().lines() {
        match serde_json::from_str(&line.expect("a line")).expect("a request") {
            HerdRequest::Dial(peer) => node.discovery().dial(peer).await,
            HerdRequest::Open(count) => {
                for _ in 0..count {
                    let key = format!("herd {}", groups.len());
                    groups.push(join(
                        &node,
                        &key,
                        3,
                        Counter::default(),
                        ConsensusConfig::default(),
                    ));
                }
                online(&groups).await;
            }
            HerdRequest::WriteToEach => {
                let writes = groups.iter().map(async |group| {
                    while group.execute(command(64)).await.is_err() {
                        group.when().online().await;
                    }
                });
                timeout(LIMIT, join_all(writes)).await.expect("each group has a leader");
            }
        }
        println!("{}", groups.iter().filter(|it| it.is_leader()).count());
    }
}

/// A child process, which a drop kills.
struct HerdMember {
    process: Child,
    output: Lines<BufReader<ChildStdout>>,
}

impl HerdMember {
    fn spawn() -> Self {
        let mut command = Command::new(std::env::current_exe().expect("this program"));
        command.arg(CHILD).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut process = command.spawn().expect("it runs");
        let output = BufReader::new(process.stdout.take().expect("a pipe")).lines();
        Self { process, output }
    }

    fn receive<T: DeserializeOwned>(&mut self) -> T {
        let line = self.output.next().expect("the child runs").expect("a line");
        serde_json::from_str(&line).expect("a response")
    }
}

impl Drop for HerdMember {
    fn drop(&mut self) {
        let _ = self.process.kill().and_then(|()| self.process.wait());
    }
}

fn request_all(members: &mut [HerdMember], request: &HerdRequest) -> Vec<usize> {
    for member in &mut *members {
        let input = member.process.stdin.as_mut().expect("a pipe");
        writeln!(input, "{}", serde_json::json!(request)).expect("the child runs");
    }
    members.iter_mut().map(HerdMember::receive).collect()
}

/// Returns the seconds until all groups are online, and until all take a write again after the kill.
fn open_and_kill(at_once: usize) -> [f64; 2] {
    let mut members = Vec::from([(); 3].map(|()| HerdMember::spawn()));
    let mut addresses = Vec::from_iter(members.iter_mut().map(HerdMember::receive));
    let mut led = request_all(&mut members[1..], &HerdRequest::Dial(addresses.remove(0)));
    let started = Instant::now();
    for _ in 0..GROUPS / at_once {
        led = request_all(&mut members, &HerdRequest::Open(at_once));
    }
    let opened = started.elapsed();
    members.remove((0..3).max_by_key(|member| led[*member]).expect("three members"));
    request_all(&mut members, &HerdRequest::WriteToEach);
    [opened, started.elapsed() - opened].map(|it| it.as_secs_f64())
}

/// The twin opens them by hundreds.
pub async fn all(figures: &mut Figures) {
    let cases = [
        ("herd/online", Unit::Seconds, Goal::Ratio(2.0)),
        ("herd/failover", Unit::Seconds, Goal::None),
    ];
    figures.compare_all(cases, async |_| open_and_kill(GROUPS), async |_| open_and_kill(100)).await;
}
