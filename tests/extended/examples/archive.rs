//! The example `archive` beside a real PostgreSQL, while nodes and the database are killed.

use std::{
    fs,
    net::SocketAddr,
    os::unix::{fs::MetadataExt, process::CommandExt},
    path::PathBuf,
    process::Command,
    sync::{
        Mutex,
        atomic::{AtomicBool, AtomicU32, Ordering::Relaxed},
    },
    thread,
    time::{Duration, Instant},
};

use mosaik_tests::{Process, example, http_get, http_request, scaled, secs, unique_name};
use tempfile::TempDir;

/// The user as which root runs the server, which refuses root.
const NOBODY: u32 = 65_534;

#[track_caller]
fn until(what: &str, mut holds: impl FnMut() -> bool) {
    let deadline = Instant::now() + scaled(secs(60));
    while !holds() {
        assert!(Instant::now() < deadline, "it took too long until {what}");
        thread::sleep(Duration::from_millis(20));
    }
}

/// A server that listens only on a socket in its own folder.
struct Database {
    folder: TempDir,
    programs: PathBuf,
    is_root: bool,
}

impl Database {
    fn create() -> Self {
        let versions =
            fs::read_dir("/usr/lib/postgresql").expect("Debian's PostgreSQL is installed");
        let programs = versions.map(|version| version.unwrap().path().join("bin")).max().unwrap();

        let folder = tempfile::tempdir().unwrap();
        let is_root = folder.path().metadata().unwrap().uid() == 0;
        if is_root {
            std::os::unix::fs::chown(&folder, Some(NOBODY), Some(NOBODY)).unwrap();
        }

        let database = Self { folder, programs, is_root };
        assert!(database.run("initdb", &["-D", "data", "-U", "postgres", "--no-sync"]).is_some());
        database
    }

    /// Returns the output of a program of the server, if it succeeds.
    fn run(&self, program: &str, arguments: &[&str]) -> Option<String> {
        let mut command = Command::new(self.programs.join(program));
        command.args(arguments).current_dir(&self.folder);
        if self.is_root {
            command.uid(NOBODY).gid(NOBODY);
        }

        let ended = command.output().unwrap();
        ended.status.success().then(|| String::from_utf8_lossy(&ended.stdout).trim().to_owned())
    }

    fn url(&self) -> String {
        format!("host={} user=postgres", self.folder.path().display())
    }

    fn start(&self) {
        let options = format!("-k {} -c listen_addresses=", self.folder.path().display());
        assert!(
            self.run("pg_ctl", &["start", "-D", "data", "-l", "log", "-o", &options]).is_some()
        );
    }

    /// Ends all its processes at once, so that it recovers from its log as after a crash.
    fn kill(&self) {
        self.run("pg_ctl", &["stop", "-D", "data", "-m", "immediate"]);
    }

    fn query(&self, sql: &str) -> Option<String> {
        self.run("psql", &["-XAtc", sql, &self.url()])
    }

    fn rows(&self) -> u32 {
        self.query("SELECT count(*) FROM deposits").map_or(0, |count| count.parse().unwrap())
    }
}

impl Drop for Database {
    fn drop(&mut self) {
        self.kill();
    }
}

struct Service {
    network: String,
    folder: TempDir,
    database: Database,
    addresses: Mutex<[Option<SocketAddr>; 3]>,
    /// The number of deposits that were acknowledged. Their amounts count from 1.
    acknowledged: AtomicU32,
}

impl Service {
    fn start_node(&self, node: usize) -> Process {
        let mut command = Command::new(example("archive"));
        command.args(["--network", &self.network, "--listen", "127.0.0.1:0", "--data-dir"]);
        command.arg(self.folder.path().join(node.to_string()));
        command.env("ARCHIVE_SECRET", "a secret").env("DATABASE_URL", self.database.url());

        let process = Process::start(&mut command).unwrap();
        let line = process.line_within(secs(30)).unwrap();
        self.addresses.lock().unwrap()[node] = line.rsplit('/').next().unwrap().parse().ok();
        process
    }

    fn address(&self, node: usize) -> SocketAddr {
        self.addresses.lock().unwrap()[node].unwrap()
    }

    /// Repeats each deposit at one node after the other, until it is acknowledged.
    fn deposit_until(&self, is_over: &AtomicBool) {
        let mut nodes = (0..3).cycle();
        while !is_over.load(Relaxed) {
            let amount = (self.acknowledged.load(Relaxed) + 1).to_string();
            let headers =
                format!("Idempotency-Key: {amount}\r\nContent-Type: application/json\r\n");
            until("a deposit is acknowledged", || {
                let address = self.address(nodes.next().unwrap());
                let response = http_request(address, "POST /accounts/7", &headers, &amount);
                response.is_ok_and(|(status, _)| status == 200)
            });
            self.acknowledged.fetch_add(1, Relaxed);
        }
    }

    /// Waits for more deposits, and returns the number of all.
    fn await_deposits(&self) -> u32 {
        let wanted = self.acknowledged.load(Relaxed) + 30;
        until("deposits go on", || self.acknowledged.load(Relaxed) >= wanted);
        wanted
    }

    fn await_archiving(&self) {
        let wanted = self.await_deposits();
        until("the archiver has caught up", || self.database.rows() >= wanted);
    }
}

/// Ends the deposits, also if the test fails.
struct EndGuard<'a>(&'a AtomicBool);

impl Drop for EndGuard<'_> {
    fn drop(&mut self) {
        self.0.store(true, Relaxed);
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn each_deposit_has_one_row_through_kills_of_either_side() {
    let service = Service {
        network: unique_name(),
        folder: tempfile::tempdir().unwrap(),
        database: Database::create(),
        addresses: Mutex::default(),
        acknowledged: AtomicU32::new(0),
    };
    let database = &service.database;
    let mut nodes = [0, 1, 2].map(|node| service.start_node(node));

    let is_over = AtomicBool::new(false);
    thread::scope(|scope| {
        let _end = EndGuard(&is_over);
        scope.spawn(|| service.deposit_until(&is_over));

        // The service starts before its database.
        service.await_deposits();
        database.start();
        service.await_archiving();

        database.kill();
        service.await_deposits();
        database.start();
        service.await_archiving();

        // The archiver gives up twice meanwhile. None of its statements may wait on.
        let waiting = database.query(
            "BEGIN; LOCK deposits; SELECT pg_sleep(13); SELECT 'waiting: ' || count(*) FROM pg_locks WHERE NOT granted",
        );
        let waiting = waiting.unwrap();
        assert!(waiting.ends_with("waiting: 0") || waiting.ends_with("waiting: 1"), "{waiting}");
        service.await_archiving();

        // One of them archives, and one leads.
        for (number, node) in nodes.iter_mut().enumerate() {
            node.kill();
            service.await_archiving();
            *node = service.start_node(number);
            let is_ready = || {
                http_get(service.address(number), "/readyz").is_ok_and(|(status, _)| status == 200)
            };
            until("the node is back", is_ready);
        }

        nodes[0].terminate().unwrap();
        assert!(nodes[0].end_within(secs(30)).unwrap().unwrap().success());
        service.await_archiving();

        nodes.iter_mut().for_each(Process::kill);
        database.kill();
        nodes = [0, 1, 2].map(|node| service.start_node(node));
        database.start();
        service.await_archiving();
    });

    let count = u64::from(service.acknowledged.load(Relaxed));
    let sum = count * (count + 1) / 2;
    until("all deposits are archived", || u64::from(database.rows()) >= count);
    let rows = database.query("SELECT count(*), count(DISTINCT amount), sum(amount) FROM deposits");
    assert_eq!(rows.unwrap(), format!("{count}|{count}|{sum}"));
    assert_eq!(http_get(service.address(1), "/accounts/7").unwrap(), (200, sum.to_string()));
}
