//! Programs that a new user would write. Their logs must explain the problem and the fix.
//! `--nocapture` shows the logs.

use std::{
    fs::{self, File},
    io::{Read, Write},
    net::TcpStream,
    path::PathBuf,
    process::{self, Command},
    thread::sleep,
    time::{Duration, Instant},
};

use mosaik_tests::{Process, scaled, secs};
use tempfile::TempDir;

/// A program with its log.
struct Program {
    process: Process,
    log: PathBuf,
}

/// The programs of one network.
struct Hour {
    title: &'static str,
    network: String,
    logs: TempDir,
    started: usize,
}

impl Hour {
    fn new(title: &'static str) -> Self {
        let network = format!("{title} {}", process::id());
        let logs = TempDir::new().unwrap();
        Self { title, network, logs, started: 0 }
    }

    fn start(&mut self, arguments: &[&str]) -> Program {
        self.started += 1;
        let log = self.logs.path().join(format!("{} {}", self.started, arguments[0]));
        let mut command = Command::new(env!("CARGO_BIN_EXE_newcomer"));
        command.args(["--network", &self.network]).args(arguments);
        command.env("NO_COLOR", "1").stderr(File::create(&log).unwrap());
        Program { process: Process::start(&mut command).unwrap(), log }
    }
}

impl Drop for Hour {
    fn drop(&mut self) {
        println!("== {}", self.title);
        let mut logs: Vec<_> =
            fs::read_dir(self.logs.path()).unwrap().map(Result::unwrap).collect();
        logs.sort_by_key(fs::DirEntry::file_name);
        for log in logs {
            let text = fs::read_to_string(log.path()).unwrap();
            println!("-- {}\n{text}", log.file_name().display());
        }
    }
}

impl Program {
    fn log(&self) -> String {
        fs::read_to_string(&self.log).unwrap()
    }

    /// Waits until one line of the log has all these words.
    #[track_caller]
    fn await_log(&self, words: &[&str]) {
        let begun = Instant::now();
        while !self.log().lines().any(|line| words.iter().all(|word| line.contains(word))) {
            assert!(begun.elapsed() < scaled(secs(30)), "{words:?} in:\n{}", self.log());
            sleep(Duration::from_millis(20));
        }
    }

    #[track_caller]
    fn prints(&self, line: &str) {
        assert_eq!(self.process.line_within(secs(30)).as_deref(), Some(line), "{}", self.log());
    }

    /// Waits until a metric has this value.
    #[track_caller]
    fn await_metric(&self, metric: &str, value: u64) {
        let log = self.log();
        let (_, address) = log.split_once("metrics are served at http://").expect("it serves them");
        let address = address.split('/').next().unwrap();
        let (begun, end) = (Instant::now(), format!(" {value}"));
        loop {
            let mut exporter = TcpStream::connect(address).unwrap();
            write!(exporter, "GET /metrics HTTP/1.1\r\nConnection: close\r\n\r\n").unwrap();
            let mut answer = String::new();
            exporter.read_to_string(&mut answer).unwrap();
            if answer.lines().any(|line| line.starts_with(metric) && line.ends_with(&end)) {
                return;
            }
            assert!(begun.elapsed() < scaled(secs(30)), "{metric} is not {value}:\n{answer}");
            sleep(Duration::from_millis(50));
        }
    }

    /// Nothing in the log is a warning.
    #[track_caller]
    fn assert_no_warnings(&self) {
        let log = self.log();
        assert!(!log.contains("WARN") && !log.contains("ERROR"), "{log}");
    }

    /// Stops it as Ctrl-C does.
    #[track_caller]
    fn interrupt(&mut self) {
        self.process.interrupt().unwrap();
        let status = self.process.end_within(secs(10)).unwrap();
        assert!(status.is_some_and(|status| status.success()), "{status:?}:\n{}", self.log());
        self.await_log(&["leaving the network"]);
    }
}

#[test]
#[cfg_attr(not(unix), ignore = "needs Unix")]
fn blocked_program_exits_on_a_signal() {
    let mut hour = Hour::new("blocked");
    for arguments in [&["block"][..], &["block", "--late"]] {
        let mut program = hour.start(arguments);
        program.prints("waiting");
        program.process.terminate().unwrap();
        let status = program.process.end_within(secs(5)).unwrap();
        assert!(status.is_some_and(|status| status.success()), "{status:?}: {}", program.log());
    }
}

#[test]
#[cfg_attr(not(unix), ignore = "needs Unix")]
fn lone_node_logs_how_to_connect_and_stops_without_warnings() {
    let mut hour = Hour::new("nobody is there, and Ctrl-C");
    let mut alone = hour.start(&["greet"]);
    alone.await_log(&["is up in", "no secret", "on this machine"]);
    alone.await_log(&["\"newcomer.greeting\" has no consumer yet (0 other nodes", "new-id"]);
    alone.interrupt();
    alone.assert_no_warnings();
}

#[test]
#[cfg_attr(not(unix), ignore = "needs Unix")]
fn schema_mismatch_names_the_field() {
    let mut hour = Hour::new("the types differ");
    let greeter = hour.start(&["greet"]);
    let listener = hour.start(&["listen", "--today"]);
    let field = "`Greeting.lang` is no field at the producer and a string here";
    listener.await_log(&["\"newcomer.greeting\" is not received from", field, "the same version"]);
    greeter.await_log(&["\"newcomer.greeting\" is not sent to", "the same version at both ends"]);
}

#[test]
#[cfg_attr(not(unix), ignore = "needs Unix")]
fn refused_consumer_logs_it_and_is_admitted_with_the_label() {
    let mut hour = Hour::new("refused");
    let _greeter = hour.start(&["greet", "--friends"]);
    let refused = hour.start(&["listen"]);
    refused.await_log(&["\"newcomer.greeting\" is not received from", "does not admit this node"]);
    let friend = hour.start(&["listen", "--label", "friend=yes"]);
    friend.prints("hello");
    friend.assert_no_warnings();
}

#[test]
#[cfg_attr(not(unix), ignore = "needs Unix")]
fn restarted_producer_is_received_with_a_warning_of_the_gap() {
    let mut hour = Hour::new("killed and started again");
    let data = TempDir::new().unwrap();
    let greet = ["greet", "--data-dir", data.path().to_str().unwrap()];
    let mut greeter = hour.start(&greet);
    let listener = hour.start(&["listen"]);
    listener.prints("hello");
    greeter.process.kill();
    while listener.process.line_within(Duration::from_millis(500)).is_some() {}
    let greeter = hour.start(&greet);
    listener.prints("hello");
    greeter.assert_no_warnings();

    listener.await_log(&["may have missed items"]);
    let log = listener.log();
    assert!(log.matches("WARN").count() == 1 && !log.contains("ERROR"), "{log}");
}

#[test]
#[ignore = "long"]
fn survivor_of_two_writers_logs_the_missing_quorum() {
    let mut hour = Hour::new("one of two writers is killed");
    let left = hour.start(&["count", "--prometheus-addr", "127.0.0.1:0"]);
    left.prints("1 have started");
    let mut killed = hour.start(&["count"]);
    killed.prints("2 have started");
    // It is needed once it votes.
    left.await_metric("mosaik_groups_raft_committee_voters", 2);
    killed.process.kill();
    left.await_log(&["map newcomer.starts: 1 of its 2 writers can be reached, 2 are needed"]);
}
