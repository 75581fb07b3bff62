//! The example `auction`: its local cluster, and its roles as processes through the guide's procedures.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, File},
    path::{Path, PathBuf},
    process::{Command, Stdio},
    sync::{
        Mutex,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    thread,
    time::{Duration, Instant},
};

use mosaik_tests::{Process, example, files_in, private_dir, scaled, secs, unique_name};
use serde_json::{Value, json};
use tempfile::TempDir;

/// Occurs in each bundle.
const MARKER: &str = "bundle-4711";
const TRIAL: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../examples/auction/trial");
const BOOKS: [&str; 3] = ["book-1", "book-2", "book-3"];
const OTHERS: [&str; 4] = ["keys-1", "simulator-1", "gateway-1", "board-1"];

#[test]
fn plumbing_has_at_most_thirty_lines() {
    assert!(include_str!("../../../examples/auction/main.rs").lines().count() <= 30);
}

#[test]
fn host_cannot_supply_a_key() {
    let mut command = Command::new(example("auction"));
    let output = command.args(["--role", "book", "--storage-key-file", "key"]).output().unwrap();
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && error.contains("refuses --storage-key-file"), "{error}");
}

#[test]
#[ignore = "long"]
fn local_cluster_closes_a_round() {
    let mut command = Command::new(example("auction"));
    let output = command.args(["--local-cluster", "--role", "demo"]).output().unwrap();
    let [printed, errors] =
        [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
    assert!(
        output.status.success() && printed.contains("ben wins round 0 with 50"),
        "{printed}{errors}"
    );
}

/// An operator with the `mosaik` command. All that it and the nodes write is in its directory.
struct Operator {
    network: String,
    root: TempDir,
    /// All that the command has printed.
    printed: Mutex<String>,
}

impl Operator {
    fn new() -> Self {
        let operator = Self {
            network: unique_name(),
            root: private_dir().unwrap(),
            printed: Mutex::default(),
        };
        let id = operator.succeeds("ticket key operator.key");
        let key = format!("--key {TRIAL}/operator.key --algorithm EdDSA");
        let ticket = operator.succeeds(&format!("ticket issue {} {key}", id.trim()));
        fs::write(operator.path("operator.ticket"), ticket).unwrap();
        operator
    }

    fn path(&self, name: &str) -> PathBuf {
        self.root.path().join(name)
    }

    fn command(&self, program: impl AsRef<Path>) -> Command {
        let mut command = Command::new(program.as_ref());
        command.current_dir(self.root.path()).env("MOSAIK_NETWORK", &self.network);
        command.envs([("MOSAIK_OFFLINE", "true"), ("MOSAIK_MDNS", "false")]);
        command.args(["--bind", "127.0.0.1:0"]);
        command
    }

    /// Runs the command without a ticket. Returns its output, or that and its errors if it fails.
    fn run_as_anybody(&self, words: &str) -> Result<String, String> {
        let mut command = self.command(env!("CARGO_BIN_EXE_mosaik-command"));
        command.args(words.split_whitespace()).arg("--yes");
        let output = command.stdin(Stdio::null()).output().unwrap();

        let [printed, errors] =
            [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap());
        let all = format!("{printed}{errors}");
        self.printed.lock().unwrap().push_str(&all);
        if output.status.success() { Ok(printed) } else { Err(all) }
    }

    fn run(&self, words: &str) -> Result<String, String> {
        self.run_as_anybody(&format!(
            "{words} --secret-key-file operator.key --ticket operator.ticket"
        ))
    }

    #[track_caller]
    fn succeeds(&self, words: &str) -> String {
        self.run_as_anybody(words).unwrap_or_else(|error| panic!("{words}: {error}"))
    }

    /// Repeats a command until `accept` takes its result.
    #[track_caller]
    fn until<T>(&self, words: &str, accept: impl Fn(&Result<String, String>) -> Option<T>) -> T {
        let deadline = Instant::now() + scaled(secs(120));
        loop {
            let result = self.run(words);
            if let Some(value) = accept(&result) {
                return value;
            }
            assert!(Instant::now() < deadline, "{words}: {result:?}\n{}", self.logs());
            thread::sleep(Duration::from_millis(200));
        }
    }

    #[track_caller]
    fn until_done(&self, words: &str) -> String {
        self.until(words, |result| result.clone().ok())
    }

    fn logs(&self) -> String {
        let logs = files_in(self.root.path()).into_iter();
        let logs = logs.filter(|file| file.extension().is_some_and(|extension| extension == "out"));
        logs.map(|file| format!("{}:\n{}", file.display(), fs::read_to_string(&file).unwrap()))
            .collect()
    }

    fn sign(&self, epoch: u64, images: &[u8]) {
        let image =
            |image| json!({ "mrtd": "f1".repeat(48), "rtmr2": format!("{image:02x}").repeat(48) });
        let images = Vec::from_iter(images.iter().map(image));
        let rules =
            json!({ "policy": "auction.images", "epoch": epoch, "tdx": { "images": images } });
        fs::write(self.path("rules.json"), rules.to_string()).unwrap();

        let sign = format!("policy sign rules.json --key {TRIAL}/release.key --algorithm EdDSA");
        fs::write(self.path("policy.jwt"), self.succeeds(&sign)).unwrap();
    }

    fn publish(&self, epoch: u64, images: &[u8]) {
        self.sign(epoch, images);
        self.succeeds("policy publish policy.jwt");
    }

    /// Returns the id of the running node with this name, which lost machines have had too.
    fn id_of(&self, name: &str) -> String {
        let status = status_in(&self.run("status --json")).unwrap();
        running(&status, name).unwrap()["id"].as_str().unwrap().to_owned()
    }

    fn bids_in_book(&self) -> BTreeSet<u64> {
        let round: Value =
            serde_json::from_str(&self.until_done("call auction.round --json")).unwrap();
        serde_json::from_value(round["bids"].clone()).unwrap()
    }
}

fn status_in((Ok(printed) | Err(printed)): &Result<String, String>) -> Option<Value> {
    serde_json::Deserializer::from_str(printed).into_iter().next()?.ok()
}

fn running<'a>(status: &'a Value, name: &str) -> Option<&'a Value> {
    let mut peers = status["peers"].as_array()?.iter();
    peers.find(|peer| peer["labels"]["name"] == name && peer["has_reported"] == true)
}

/// The machines, and the release with which they start.
struct Machines<'a> {
    operator: &'a Operator,
    processes: BTreeMap<&'static str, Process>,
    image: u8,
    key: u8,
}

impl Machines<'_> {
    fn start(&mut self, name: &'static str, flags: &str) {
        let (role, _) = name.split_once('-').unwrap();
        let log = File::options()
            .create(true)
            .append(true)
            .open(self.operator.path(&format!("{name}.out")));

        let mut command = self.operator.command(example("auction"));
        command.env("MOSAIK_ROLE", role).args([
            "--data-dir",
            name,
            "--label",
            &format!("name={name}"),
        ]);
        command
            .env("AUCTION_IMAGE", self.image.to_string())
            .env("AUCTION_KEY", self.key.to_string());
        command.args(flags.split_whitespace()).stderr(log.unwrap());
        self.processes.insert(name, Process::start(&mut command).unwrap());
    }

    fn stop(&mut self, name: &str) {
        let mut process = self.processes.remove(name).unwrap();
        process.terminate().unwrap();
        assert!(
            process.end_within(scaled(secs(30))).unwrap().is_some_and(|status| status.success())
        );
    }

    /// Kills a machine, and keeps its disk under another name.
    fn lose(&mut self, name: &str) {
        self.processes.remove(name).unwrap().kill();
        fs::rename(self.operator.path(name), self.operator.path(&unique_name())).unwrap();
    }

    /// Waits until these nodes are ready, and the book has three voters that are online.
    #[track_caller]
    fn until_ready(&self) {
        self.operator.until("status --json", |result| {
            let status = status_in(result)?;
            let is_ready = |name: &&str| {
                running(&status, name).is_some_and(|peer| peer["unready"] == json!([]))
            };
            let book = status["groups"]
                .as_array()?
                .iter()
                .find(|group| group["name"] == "auction.book")?;
            (self.processes.keys().all(is_ready) && book["tolerated_failures"] == 1).then_some(())
        });
    }
}

/// Places bids until it is stopped, and keeps those that were acknowledged.
fn keep_bidding(operator: &Operator, acknowledged: &Mutex<BTreeSet<u64>>, is_over: &AtomicBool) {
    for id in (1..).take_while(|_| !is_over.load(Relaxed)) {
        let placed = operator
            .run_as_anybody(&format!("call auction.bid {id} ann {id} {MARKER}-{id} --wait 3s"));
        if placed.is_ok() {
            acknowledged.lock().unwrap().insert(id);
        }
    }
}

/// Ends the bidding, also if the test fails.
struct EndOfBidding<'a>(&'a AtomicBool);

impl Drop for EndOfBidding<'_> {
    fn drop(&mut self) {
        self.0.store(true, Relaxed);
    }
}

#[test]
#[ignore = "long"]
fn no_bid_is_lost_or_shown_in_reboots_a_new_image_a_recovery_a_new_key_and_a_restore() {
    let operator = &Operator::new();
    let mut machines = Machines { operator, processes: BTreeMap::new(), image: 1, key: 1 };
    let (acknowledged, is_over) = (Mutex::new(BTreeSet::new()), AtomicBool::new(false));

    let assert_none_is_lost = |step: &str| {
        let before = acknowledged.lock().unwrap().len();
        operator.until("ping --count 1", |_| {
            (acknowledged.lock().unwrap().len() > before).then_some(())
        });
        let expected = acknowledged.lock().unwrap().clone();
        let lost = Vec::from_iter(expected.difference(&operator.bids_in_book()).copied());
        assert_eq!(lost, [0; 0], "after {step}");
        println!("after {step}: the book has all {} acknowledged bids", expected.len());
    };

    thread::scope(|scope| {
        let _end = EndOfBidding(&is_over);
        scope.spawn(|| keep_bidding(operator, &acknowledged, &is_over));
        OTHERS.into_iter().chain(BOOKS).for_each(|name| machines.start(name, ""));
        machines.until_ready();
        assert_none_is_lost("the start");

        machines.processes.values_mut().for_each(Process::kill);
        OTHERS.into_iter().chain(BOOKS).for_each(|name| machines.start(name, ""));
        machines.until_ready();
        assert_none_is_lost("a reboot of all");

        roll_out_image(&mut machines);
        assert_none_is_lost("a new image");

        // The survivor may lack the last bid.
        let expected = acknowledged.lock().unwrap().clone();
        recover(&mut machines);
        let kept = operator.bids_in_book();
        assert!(expected.iter().rev().skip(1).all(|id| kept.contains(id)), "{expected:?} {kept:?}");
        *acknowledged.lock().unwrap() = kept;
        assert_none_is_lost("a recovery");

        let saved = acknowledged.lock().unwrap().clone();
        operator.until_done("backup auction.book book.backup");
        machines.key = 2;
        for name in BOOKS {
            let id = operator.id_of(name);
            machines.stop(name);
            operator.until_done(&format!("remove {id}"));
            fs::rename(operator.path(name), operator.path(&unique_name())).unwrap();
            machines.start(name, "--join-only");
            machines.until_ready();

            let (Ok(status) | Err(status)) = operator.run("status");
            assert_eq!(status.contains("has several storage keys"), name != BOOKS[2], "{status}");
        }
        assert_none_is_lost("a new storage key");

        BOOKS.into_iter().for_each(|name| machines.lose(name));
        BOOKS.into_iter().for_each(|name| machines.start(name, "--await-restore auction.book"));
        operator.until_done("restore auction.book book.backup");
        *acknowledged.lock().unwrap() = saved;
        machines.until_ready();
        assert_none_is_lost("a restore under the older key");
    });

    let refusal = operator.run("get auction.book bids").unwrap_err();
    assert!(refusal.contains("trust zone"), "{refusal}");
    operator.run(&format!("describe {} --json", operator.id_of("book-1"))).unwrap();
    drop(machines);

    let files = files_in(operator.root.path());
    assert!(files.iter().any(|file| file.extension().is_some_and(|extension| extension == "log")));
    for file in files {
        assert!(
            !String::from_utf8_lossy(&fs::read(&file).unwrap()).contains(MARKER),
            "{}",
            file.display()
        );
    }
    assert!(!operator.printed.lock().unwrap().contains(MARKER));
}

#[test]
#[ignore = "long"]
fn mistakes_with_documents_are_named() {
    let operator = &Operator::new();
    let mut machines = Machines { operator, processes: BTreeMap::new(), image: 1, key: 1 };
    ["keys-1", "simulator-1"].into_iter().for_each(|name| machines.start(name, ""));
    let until_printed = |words, text: &str| {
        operator.until(words, |(Ok(printed) | Err(printed))| printed.contains(text).then_some(()));
    };
    until_printed("policy", "(simulator-1)");

    for (epoch, image, risk) in [(2, 9, "shuts out the image of"), (22, 1, "from epoch 1 to 22")] {
        operator.sign(epoch, &[image]);
        let mut command = operator.command(env!("CARGO_BIN_EXE_mosaik-command"));
        let output =
            command.args(["policy", "publish", "policy.jwt"]).stdin(Stdio::null()).output();
        let refusal = String::from_utf8(output.unwrap().stderr).unwrap();
        assert!(refusal.contains(risk), "{refusal}");
    }

    operator.publish(2, &[1]);
    operator.sign(2, &[1, 2]);
    machines.start("simulator-2", "--policy-file policy.jwt");
    until_printed("status", "auction.images has different documents of epoch 2");

    machines.processes.remove("simulator-1").unwrap().kill();
    operator.sign(3, &[1]);
    let refusal = operator.run("policy publish policy.jwt --wait 3s").unwrap_err();
    assert!(refusal.contains("(simulator-1): no report, so an earlier document"), "{refusal}");
}

/// Allows both images, replaces each node, and then allows only the new one.
fn roll_out_image(machines: &mut Machines<'_>) {
    let operator = machines.operator;
    machines.start("simulator-2", "");
    operator.publish(2, &[1, 2]);
    machines.until_ready();

    machines.image = 2;
    for name in OTHERS.into_iter().chain(BOOKS) {
        machines.stop(name);
        machines.start(name, "");
        machines.until_ready();
    }

    operator.publish(3, &[2]);
    operator.until("status", |result| {
        result
            .as_ref()
            .err()?
            .contains("(simulator-2): refused by zone bids: measurement")
            .then_some(())
    });
    machines.stop("simulator-2");
}

fn recover(machines: &mut Machines<'_>) {
    let operator = machines.operator;
    BOOKS[1..].iter().for_each(|name| machines.lose(name));

    operator.until("groups", |result| result.as_ref().ok()?.contains("offline").then_some(()));
    let refusal = operator.run_as_anybody("groups recover auction.book").unwrap_err();
    assert!(refusal.contains("lacks a valid ticket") && refusal.contains("--ticket"), "{refusal}");
    operator.until_done("groups recover auction.book");

    BOOKS[1..].iter().for_each(|name| machines.start(name, "--join-only"));
    machines.until_ready();
}
