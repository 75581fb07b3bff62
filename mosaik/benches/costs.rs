//! What one operation costs, in counts that the machine's load does not change:
//! `cargo bench -p mosaik --bench costs [-- --accept]`. It needs valgrind.
//!
//! The nodes run on the simulated network, so QUIC and the kernel are not counted. The bench fails if a
//! count has risen above that in `costs.txt`, and `--accept` writes that file again.

#[allow(dead_code, reason = "most of it is for the bench of groups")]
mod cluster;
#[allow(dead_code, reason = "only `cluster` uses it")]
mod figures;

use std::{
    env, fs,
    process::{Command, ExitCode, Stdio},
    time::Duration,
};

use cluster::{Cluster, Counter, command};
use futures::future::join_all;
use mosaik::{
    Bytes, Network,
    groups::{GroupKey, Quorum},
    pipelines::{End, Pipeline},
    testing::{Faults, LinkQuality, Simulation, simulate},
};

const CHILD: &str = "--counted";
const RECORD: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/benches/costs.txt");
const PROFILES: &str = concat!(env!("CARGO_TARGET_TMPDIR"), "/costs");
const COUNTS: [&str; 3] = ["instructions", "allocations", "messages"];
/// The change of a count that passes. Two runs of one build differ by a fraction of that.
const TOLERANCE: f64 = 0.05;
const ROUNDS: usize = 400;

/// The counts for one operation of a case, in the order of [`COUNTS`].
struct Cost {
    case: String,
    counts: [f64; 3],
}

impl Cost {
    fn parse(line: &str) -> Self {
        let mut words = line.split_whitespace();
        let case = words.next().expect("a case").to_owned();
        let mut number = || words.next().and_then(|word| word.parse().ok()).expect("a number");
        Self { case, counts: [number(), number(), number()] }
    }

    fn line(&self) -> String {
        let Self { case, counts: [instructions, allocations, messages] } = self;
        format!("{case:12} {instructions:12.0} {allocations:12.3} {messages:12.4}\n")
    }
}

fn main() -> ExitCode {
    if env::args().any(|argument| argument == CHILD) {
        simulate(1, run_cases);
        return ExitCode::SUCCESS;
    }

    let costs = measure();
    let table = String::from_iter(costs.iter().map(Cost::line));
    let [instructions, allocations, messages] = COUNTS;
    let table =
        format!("{:12} {instructions:>12} {allocations:>12} {messages:>12}\n{table}", "case");
    print!("{table}");

    if env::args().any(|argument| argument == "--accept") {
        fs::write(RECORD, format!("{}\n{table}", compiler())).expect("the record is writable");
        return ExitCode::SUCCESS;
    }
    if is_within_record(&costs) {
        return ExitCode::SUCCESS;
    }
    println!("`callgrind_annotate {PROFILES}/CASE` shows where the instructions go");
    println!("if the change is meant, run `cargo bench -p mosaik --bench costs -- --accept`");
    ExitCode::FAILURE
}

/// Prints each count that differs from the record. A fall passes, but can be lost until it is accepted.
fn is_within_record(costs: &[Cost]) -> bool {
    let record = fs::read_to_string(RECORD).expect("the record is readable");
    let recorded = Vec::from_iter(record.lines().skip(2).map(Cost::parse));
    let recorded_compiler = record.lines().next().unwrap_or_default();
    let has_other_compiler = recorded_compiler != compiler();
    if has_other_compiler {
        println!("skipped: instructions, since those of the record are from {recorded_compiler}");
    }

    let mut is_within = true;
    for Cost { case, counts } in costs {
        let Some(old) = recorded.iter().find(|old| old.case == *case) else {
            println!("{case}: not in the record");
            is_within = false;
            continue;
        };
        for at in usize::from(has_other_compiler)..COUNTS.len() {
            let change = counts[at] / old.counts[at] - 1.0;
            if change.abs() > TOLERANCE {
                println!("{case}: {} changed by {:+.0} %", COUNTS[at], change * 100.0);
                is_within &= change < 0.0;
            }
        }
    }
    is_within
}

fn compiler() -> String {
    let version = Command::new("rustc").arg("--version").output().expect("rustc runs").stdout;
    format!("{} for {}", String::from_utf8_lossy(&version).trim(), env::consts::ARCH)
}

/// Runs the cases in a child under callgrind, and keeps the profile of each under its name.
fn measure() -> Vec<Cost> {
    let _ = fs::remove_dir_all(PROFILES);
    fs::create_dir_all(PROFILES).expect("a folder for the profiles");
    let output = Command::new("valgrind")
        .args(["--quiet", "--tool=callgrind", "--compress-strings=no"])
        .arg("--dump-before=costs::end_part*")
        .arg(format!("--callgrind-out-file={PROFILES}/part"))
        .arg(env::current_exe().expect("this program"))
        .arg(CHILD)
        .stderr(Stdio::inherit())
        .output()
        .expect("valgrind is installed");
    assert!(output.status.success(), "the cases have failed");

    let lines = String::from_utf8_lossy(&output.stdout);
    let parts = (1..).zip(lines.lines()).filter(|(_, line)| !line.is_empty());
    let costs = Vec::from_iter(parts.map(|(part, line)| cost_of_part(part, line)));
    assert!(!costs.is_empty(), "no case has run");
    costs
}

fn cost_of_part(part: usize, line: &str) -> Cost {
    let [case, operations, messages] = Vec::from_iter(line.split(' '))[..] else {
        panic!("the child has printed `{line}`");
    };
    let profile = fs::read_to_string(format!("{PROFILES}/part.{part}")).expect("a profile");
    // `callgrind_annotate` misreads the calls that began before the part.
    let readable = profile.replace("\ncalls=0 ", "\ncalls=1 ");
    fs::write(format!("{PROFILES}/{case}"), readable).expect("the folder is writable");

    let [instructions, allocations] = counts_of_profile(&profile);
    let totals = [instructions, allocations, number(messages)];
    assert!(totals.iter().all(|total| *total > 0.0), "{case} has counted {totals:?}");
    Cost { case: case.to_owned(), counts: totals.map(|total| total / number(operations)) }
}

/// Returns the instructions, and the calls of the C library's allocator.
fn counts_of_profile(profile: &str) -> [f64; 2] {
    let (mut instructions, mut allocations, mut callee) = (0.0, 0.0, "");
    for line in profile.lines() {
        if let Some(total) = line.strip_prefix("totals: ") {
            instructions = number(total);
        } else if let Some(name) = line.strip_prefix("cfn=") {
            callee = name;
        } else if let Some(calls) = line.strip_prefix("calls=")
            && ["malloc", "calloc", "realloc", "posix_memalign"].contains(&callee)
        {
            allocations += number(calls);
        }
    }
    [instructions, allocations]
}

fn number(text: &str) -> f64 {
    text.split(' ').next().and_then(|word| word.parse().ok()).expect("a number")
}

/// Callgrind ends a part of its profile at each call. The line is empty unless the part was a case.
#[inline(never)]
fn end_part(line: &str) {
    println!("{line}");
}

/// Three members, and a node that uses them.
struct Deployment {
    simulation: Simulation,
    nodes: Vec<Network>,
}

impl Deployment {
    /// Runs rounds of so many operations, first to warm up and then as a part of the profile.
    async fn count(&self, case: &str, in_flight: usize, mut round: impl AsyncFnMut()) {
        let messages = || -> u64 {
            self.nodes.iter().map(|node| self.simulation.traffic(node).messages).sum()
        };
        for _ in 0..ROUNDS / 10 {
            round().await;
        }

        let before = messages();
        end_part("");
        for _ in 0..ROUNDS {
            round().await;
        }
        end_part(&format!("{case}-{in_flight} {} {}", ROUNDS * in_flight, messages() - before));
    }

    /// Counts an operation alone, and with 63 others in flight.
    async fn count_both(&self, case: &str, operation: impl AsyncFn()) {
        self.count(case, 1, async || operation().await).await;
        let many = async || drop(join_all((0..64).map(|_| operation())).await);
        self.count(case, 64, many).await;
    }
}

async fn run_cases(simulation: Simulation) {
    let nodes = simulation.nodes(4).await;
    // With equal links it does not matter which member leads.
    nodes.set_links(LinkQuality::default().with_latency(Duration::from_millis(1)));
    let deployment = Deployment { simulation, nodes: nodes.clone() };
    let (server, user) = (&nodes[0], &nodes[3]);

    let producer = server.streams().produce::<Bytes>();
    let mut consumer = user.streams().consume::<Bytes>();
    producer.when().subscribed().await;
    for in_flight in [1, 64] {
        let round = async || {
            for _ in 0..in_flight {
                producer.send(command(64)).await.expect("a subscriber");
            }
            for _ in 0..in_flight {
                consumer.recv().await.expect("an item");
            }
        };
        deployment.count("item", in_flight, round).await;
    }

    let handler = server.functions().handler().with_function_id("echo");
    let _handler = handler.serve(async |item: Bytes, _| Ok::<Bytes, ()>(item)).expect("a handler");
    let caller = user.functions().caller::<Bytes, Bytes, ()>().with_function_id("echo").build();
    caller.when().online().await;
    let call = async || drop(caller.call(command(64)).await.expect("a response"));
    deployment.count_both("call", call).await;

    let _cluster = Cluster::<Counter>::found_on(nodes[..3].to_vec()).await;
    let builder = user.groups().with_key(GroupKey::from_secret("bench"));
    let client =
        builder.with_state_machine(Counter::default()).with_quorum(Quorum::Strict(3)).client();
    client.online().await;
    let write = async || assert!(client.execute(command(64)).await.is_ok());
    deployment.count_both("write", write).await;
    deployment.count_both("read", async || assert!(client.query(()).await.is_ok())).await;

    let builder = user.pipelines().builder("bench").through(caller.clone());
    let pipeline: Pipeline<Bytes, u64> = builder.open(End::command(&client, |item| item));
    let submit = async || {
        let receipt = pipeline.submit(command(64)).await.expect("a receipt");
        receipt.await.expect("a result");
    };
    deployment.count_both("pipeline", submit).await;
}
