//! The example `rollup`: its flags, its local cluster, and its roles as processes under load.

use std::{
    collections::BTreeMap,
    io::{BufRead, BufReader},
    net::SocketAddr,
    path::PathBuf,
    process::{Child, Command, Stdio},
    sync::{
        Mutex,
        atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
        mpsc,
    },
    thread,
    time::{Duration, Instant},
};

use mosaik_tests::{Process, example, http_get, http_request, scaled, secs, unique_name, unix};
use serde_json::{Value, json};

const ROLES: [(&str, usize); 4] =
    [("ingress", 2), ("validator", 2), ("sequencer", 3), ("replica", 2)];
/// The number of transactions in one request.
const BATCH: u64 = 25;

fn rollup(words: &str) -> Command {
    let mut command = Command::new(example("rollup"));
    command.args(words.split_whitespace()).args(["--port", "0"]);
    command
}

/// Polls a condition from a thread that is not in a runtime.
#[track_caller]
fn until<T>(what: &str, mut find: impl FnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + scaled(secs(60));
    loop {
        if let Some(found) = find() {
            return found;
        }
        assert!(Instant::now() < deadline, "{what} took too long");
        thread::sleep(Duration::from_millis(20));
    }
}

#[test]
fn plumbing_has_at_most_forty_lines() {
    assert!(include_str!("../../../examples/rollup/main.rs").lines().count() <= 40);
}

#[test]
fn missing_or_unknown_role_is_refused_with_the_list() {
    let mut by_variable = rollup("");
    by_variable.env("MOSAIK_ROLE", "ingress, validater\r");

    for mut command in [rollup(""), rollup("--role validater"), by_variable] {
        let output = command.output().unwrap();
        let error = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(1), "{error}");
        assert!(error.contains("ingress, validator, sequencer, replica"), "{error}");
    }
}

#[test]
fn failing_role_ends_the_others_of_its_node() {
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let mut command = Command::new(example("rollup"));
    command.args(["--role", "validator", "--role", "ingress", "--network", &unique_name()]);
    command.args(["--port", &taken.local_addr().unwrap().port().to_string(), "--rate", "0"]);

    let output = command.output().unwrap();
    let error = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(1), "{error}");
    assert!(error.contains("is not free") && error.contains("role ingress has failed"), "{error}");
}

/// The parent of a local cluster, killed when dropped.
struct LocalCluster {
    parent: Child,
    lines: mpsc::Receiver<String>,
    processes: BTreeMap<String, u32>,
    directory: PathBuf,
}

impl LocalCluster {
    /// Starts it, and waits until all nodes are ready.
    fn start(command: &mut Command) -> Self {
        // With this filter, a node logs only that it stops.
        command.env("MOSAIK_LOG", "mosaik::runtime=info");
        let mut parent = command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
        let errors = BufReader::new(parent.stderr.take().unwrap());
        let (sender, lines) = mpsc::channel();
        thread::spawn(move || {
            errors.lines().map_while(Result::ok).try_for_each(|line| sender.send(line))
        });

        let mut cluster =
            Self { parent, lines, processes: BTreeMap::new(), directory: PathBuf::new() };
        let first = cluster.line_with("with its data in ");
        let path = first.split_once("with its data in ").unwrap().1;
        cluster.directory = path.trim_end_matches(" until it stops").into();
        cluster.line_with("all 9 nodes are ready");
        cluster
    }

    /// Reads up to a line with this text, and records the processes that are named on the way.
    #[track_caller]
    fn line_with(&mut self, text: &str) -> String {
        loop {
            let line = self
                .lines
                .recv_timeout(scaled(secs(60)))
                .unwrap_or_else(|_| panic!("no line has `{text}`"));
            println!("{line}");
            if let Some((name, process)) = line.split_once(" is process ") {
                self.processes.insert(name.to_owned(), process.parse().unwrap());
            }
            if line.contains(text) {
                return line;
            }
        }
    }

    fn has_running_node(&self) -> bool {
        // An orphan stays as a zombie where the first process of a container reaps none.
        self.processes.values().any(|process| {
            let status = std::fs::read_to_string(format!("/proc/{process}/status"));
            status.is_ok_and(|status| !status.contains("(zombie)"))
        })
    }
}

impl Drop for LocalCluster {
    fn drop(&mut self) {
        let _ = self.parent.kill();
        let _ = self.parent.wait();
    }
}

#[test]
#[ignore = "long"]
fn local_cluster_reports_an_end_and_stops_its_roles_in_order() {
    let mut cluster = LocalCluster::start(&mut rollup("--local-cluster --console=127.0.0.1:0"));
    assert_eq!(cluster.processes.len(), 9);
    assert!(cluster.directory.join("sequencer-3/node.key").exists());

    unix::terminate(cluster.processes["replica-2"]).unwrap();
    cluster.line_with("replica-2 has ended");

    unix::interrupt(cluster.parent.id()).unwrap();
    let last_lines = std::iter::from_fn(|| cluster.lines.recv_timeout(scaled(secs(60))).ok());
    let mut stopping = Vec::new();
    for line in last_lines.filter(|line| line.contains(" | ")) {
        stopping.push(line.split_once('-').unwrap().0.to_owned());
    }
    stopping.dedup();
    assert_eq!(stopping, ROLES.map(|(role, _)| role));

    assert!(until("the end", || cluster.parent.try_wait().unwrap()).success());
    assert!(!cluster.has_running_node() && !cluster.directory.exists());
}

#[test]
#[ignore = "long"]
fn local_cluster_restarts_nodes_and_none_outlives_a_killed_parent() {
    let directory = tempfile::tempdir().unwrap();
    let words = format!(
        "--local-cluster=restart --console=false --data-dir {}",
        directory.path().display()
    );
    let mut cluster = LocalCluster::start(&mut rollup(&words));

    unix::terminate(cluster.processes["validator-1"]).unwrap();
    cluster.line_with("validator-1 has ended");
    cluster.line_with("validator-1 is process");
    assert!(cluster.has_running_node());

    cluster.parent.kill().unwrap();
    until("the end of all nodes", || (!cluster.has_running_node()).then_some(()));
}

#[test]
#[cfg(unix)]
#[ignore = "long"]
fn local_cluster_is_ready_after_its_nodes_and_fails_if_one_has() {
    let directory = tempfile::tempdir().unwrap();
    let socket = directory.path().join("notify");
    let systemd = std::os::unix::net::UnixDatagram::bind(&socket).unwrap();
    systemd.set_read_timeout(Some(scaled(secs(60)))).unwrap();
    let statuses = thread::spawn(move || {
        let receive = || {
            let mut message = [0; 1024];
            let length = systemd.recv(&mut message).unwrap();
            String::from_utf8_lossy(&message[..length]).into_owned()
        };
        let messages = std::iter::repeat_with(receive);
        String::from_iter(messages.take_while(|message| !message.contains("READY=1")))
    });

    let mut command = rollup("--local-cluster --console=false");
    let mut cluster = LocalCluster::start(command.env("NOTIFY_SOCKET", &socket));
    let before_ready = statuses.join().unwrap();
    assert!(before_ready.contains("the cluster's nodes are not ready"), "{before_ready}");

    let victim = cluster.processes["validator-1"].to_string();
    assert!(Command::new("sh").args(["-c", "kill -KILL $0", &victim]).status().unwrap().success());
    cluster.line_with("validator-1 has ended");
    unix::interrupt(cluster.parent.id()).unwrap();
    assert_eq!(until("the end", || cluster.parent.try_wait().unwrap()).code(), Some(1));
}

/// One node of a deployment, with the address of its API if it has one.
struct Node {
    name: String,
    process: Process,
    api: Option<SocketAddr>,
}

/// The nodes of all roles, as separate processes.
struct Deployment {
    network: String,
    directory: tempfile::TempDir,
    nodes: Mutex<Vec<Node>>,
}

impl Deployment {
    fn start() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let deployment = Self { network: unique_name(), directory, nodes: Mutex::default() };
        for (role, count) in ROLES {
            for number in 1..=count {
                deployment.start_node(format!("{role}-{number}"), "first");
            }
        }

        deployment.wait_until_healthy();
        deployment
    }

    fn start_node(&self, name: String, build: &str) {
        let (role, _) = name.split_once('-').unwrap();
        let mut command = rollup("--rate 0 --bind 127.0.0.1:0 --mdns=false");
        command.args(["--network", &self.network, "--role", role, "--build-id", build]);
        command.arg("--data-dir").arg(self.directory.path().join(&name));
        let process = Process::start(&mut command).unwrap();

        let api = matches!(role, "ingress" | "replica").then(|| {
            let line = process.line_within(secs(30)).expect("it prints its address");
            line.strip_prefix("listening at http://").unwrap().parse().unwrap()
        });
        self.nodes.lock().unwrap().push(Node { name, process, api });
    }

    /// Takes a node out of the deployment, and so out of the load's reach.
    fn take(&self, name: &str) -> Node {
        let mut nodes = self.nodes.lock().unwrap();
        let at = nodes.iter().position(|node| node.name == name).unwrap();
        nodes.remove(at)
    }

    fn apis(&self, role: &str) -> Vec<SocketAddr> {
        let nodes = self.nodes.lock().unwrap();
        nodes
            .iter()
            .filter(|node| node.name.starts_with(role))
            .filter_map(|node| node.api)
            .collect()
    }

    /// Waits as a rollout does: until `mosaik status` succeeds.
    fn wait_until_healthy(&self) {
        let mut status = Command::new(env!("CARGO_BIN_EXE_mosaik-command"));
        status.args(["status", "--offline", "--mdns=false", "--network", &self.network]);
        until("a healthy network", || {
            let output = status.output().unwrap();
            println!("{}", String::from_utf8_lossy(&output.stdout));
            output.status.success().then_some(())
        });
    }
}

/// The block of each confirmed transaction, by its sender and nonce.
type Confirmed = BTreeMap<(String, u64), u64>;

/// Sends batches until `is_over`. A sender whose ingress fails is replaced, since its last batch is open.
fn send(
    deployment: &Deployment,
    ingress: usize,
    batches: &AtomicUsize,
    is_over: &AtomicBool,
) -> Confirmed {
    let mut confirmed = Confirmed::new();
    let mut sender = 0;
    let mut next = 0;

    while !is_over.load(Relaxed) {
        let from = format!("sender-{ingress}-{sender}");
        let nonces = next..next + BATCH;
        let batch = nonces
            .clone()
            .map(|nonce| json!({ "from": from, "to": "ben", "amount": 1, "nonce": nonce }));
        let body = Value::from_iter(batch).to_string();

        let apis = deployment.apis("ingress");
        let response = http_request(
            apis[ingress % apis.len()],
            "POST /txs",
            "Content-Type: application/json\r\n",
            &body,
        );
        let outcomes: Vec<Result<u64, String>> = match response {
            Ok((200, outcomes)) => serde_json::from_str(&outcomes).unwrap_or_default(),
            _ => Vec::new(),
        };

        for (nonce, outcome) in nonces.zip(&outcomes) {
            match outcome {
                Ok(height) => drop(confirmed.insert((from.clone(), nonce), *height)),
                Err(error) => assert!(error.contains("stopping"), "{from} {nonce}: {error}"),
            }
        }
        if outcomes.last().is_some_and(Result::is_ok) {
            batches.fetch_add(1, Relaxed);
            next += BATCH;
        } else {
            sender += 1;
            next = 0;
        }

        // This limits the rate, so that the cores are free for the nodes that start.
        thread::sleep(Duration::from_millis(100));
    }
    confirmed
}

/// Kills one node of each role, and then rolls a new build out to all, readers first.
fn kill_and_roll_out(deployment: &Deployment, batches: &AtomicUsize) {
    let await_progress = || {
        let before = batches.load(Relaxed);
        until("further transactions", || (batches.load(Relaxed) >= before + 3).then_some(()));
    };

    for (role, _) in ROLES {
        let Node { name, mut process, .. } = deployment.take(&format!("{role}-1"));
        process.kill();
        await_progress();
        deployment.start_node(name, "first");
        deployment.wait_until_healthy();
    }

    for (role, count) in ROLES.into_iter().rev() {
        for number in 1..=count {
            let Node { name, mut process, .. } = deployment.take(&format!("{role}-{number}"));
            process.terminate().unwrap();
            assert!(process.end_within(secs(15)).unwrap().unwrap().success(), "{name}");
            deployment.start_node(name, "second");
            deployment.wait_until_healthy();
            await_progress();
        }
    }
}

fn get(replica: SocketAddr, path: &str) -> Value {
    until(path, || match http_get(replica, path).unwrap() {
        (200, body) if body != "null" => Some(serde_json::from_str(&body).unwrap()),
        _ => None,
    })
}

/// Asserts that each sender's transactions follow each other without a gap, in the confirmed blocks.
fn assert_chain(replica: SocketAddr, confirmed: &Confirmed) {
    let mut sealed = Confirmed::new();
    let mut next_nonces = BTreeMap::<String, u64>::new();
    let mut all = Vec::new();

    for height in 0..=*confirmed.values().max().unwrap() {
        for tx in get(replica, &format!("/blocks/{height}")).as_array().unwrap() {
            let from = tx["from"].as_str().unwrap().to_owned();
            let next = next_nonces.entry(from.clone()).or_default();
            assert_eq!(tx["nonce"], *next, "{from} in block {height}");

            sealed.insert((from, *next), height);
            *next += 1;
            all.push(json!([height, tx]));
        }
    }

    for (tx, height) in confirmed {
        assert_eq!(sealed.get(tx), Some(height), "{tx:?}");
    }
    assert_eq!(get(replica, "/accounts/ben"), Value::from_iter(all.into_iter().rev().take(20)));
}

#[test]
#[ignore = "long"]
fn each_transaction_is_in_one_block_after_kills_and_a_rollout() {
    /// Ends the load also if the rollout panics.
    struct EndLoad<'a>(&'a AtomicBool);

    impl Drop for EndLoad<'_> {
        fn drop(&mut self) {
            self.0.store(true, Relaxed);
        }
    }

    let deployment = &Deployment::start();
    let batches = &AtomicUsize::new(0);
    let is_over = &AtomicBool::new(false);

    let confirmed = thread::scope(|scope| {
        let senders =
            [0, 1].map(|ingress| scope.spawn(move || send(deployment, ingress, batches, is_over)));
        let load = EndLoad(is_over);
        kill_and_roll_out(deployment, batches);
        drop(load);

        Confirmed::from_iter(senders.into_iter().flat_map(|sender| sender.join().unwrap()))
    });

    println!("{} transactions were confirmed", confirmed.len());
    for replica in deployment.apis("replica") {
        assert_chain(replica, &confirmed);
    }
}
