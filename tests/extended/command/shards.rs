//! The commands for sharded services, with the example `wallet` as separate processes.

use std::{collections::BTreeMap, net::SocketAddr, path::PathBuf, time::Duration};

use mosaik::{Network, inspect::Survey};
use mosaik_tests::{
    Process, example, http_get, http_request, lone, scaled, secs, unique_name, within,
};
use tempfile::TempDir;
use tokio::{process::Command, task::spawn_blocking, time::sleep};

use super::{fails, observing, outcome, succeeds};

const PLAYERS: u64 = 40;

struct Deployment {
    name: String,
    /// The bootstrap node.
    entry: Network,
    directory: TempDir,
    hosts: BTreeMap<&'static str, Process>,
    /// The file of the rotated key, once there is one.
    new_key: Option<PathBuf>,
}

impl Deployment {
    async fn new() -> Self {
        let name = unique_name();
        let entry = lone(&name).build().await.unwrap();
        Self {
            name,
            entry,
            directory: tempfile::tempdir().unwrap(),
            hosts: BTreeMap::new(),
            new_key: None,
        }
    }

    fn node(&self, words: &str) -> std::process::Command {
        let mut command = std::process::Command::new(example("wallet"));
        command.args(words.split(' ')).env("MOSAIK_GROUP_KEY", "coins").env("MOSAIK_LOG", "error");
        command.args(["--network", &self.name, "--mdns=false", "--bind", "127.0.0.1:0"]);
        command.args(["--bootstrap", &self.entry.local().ticket().to_string()]);
        command.args(
            self.new_key.iter().map(|file| format!("--rotated-keys=wallet={}", file.display())),
        );
        command
    }

    fn start(&mut self, host: &'static str, build: &str) {
        let mut command = self.node(&format!("--role host --label name={host} --build-id {build}"));
        command.arg("--data-dir").arg(self.directory.path().join(host));
        self.hosts.insert(host, Process::start(&mut command).unwrap());
    }

    fn stop(&mut self, host: &str) {
        let mut process = self.hosts.remove(host).unwrap();
        process.terminate().unwrap();
        assert!(process.end_within(scaled(secs(60))).unwrap().unwrap().success());
    }

    fn mosaik(&self, words: &str) -> Command {
        let mut command = observing(&self.name, &self.entry, words);
        command.env("MOSAIK_GROUP_KEY", "coins").args(["--wait", "60s"]);
        if let Some(file) = &self.new_key {
            command.env_remove("MOSAIK_GROUP_KEY").arg("--key-file").arg(file);
        }
        command
    }

    /// Waits until this many ready hosts share the 96 copies evenly, and nothing moves.
    async fn until_spread(&self, count: usize) {
        let spread = async {
            loop {
                let mut survey = Survey::default();
                survey.refresh_all(self.entry.inspector(), secs(2)).await;
                let ready = survey
                    .reports()
                    .filter(|(_, node)| node.health.as_ref().unwrap().unready.is_empty());
                let hosts = Vec::from_iter(ready.flat_map(|(_, node)| &node.hosts));
                let shares = hosts.iter().filter(|host| host.held.len().abs_diff(96 / count) <= 1);
                if shares.count() == count && hosts.iter().any(|host| host.moving == Some(0)) {
                    return;
                }
                sleep(Duration::from_millis(500)).await;
            }
        };
        within(secs(240), "even shares", spread).await;
    }
}

/// Repeats a request, with one key, until it succeeds.
async fn post(api: SocketAddr, path: &'static str, key: String, body: String) {
    let repeat = move || {
        let headers = format!("Idempotency-Key: {key}\r\nContent-Type: application/json\r\n");
        let mut last = None;
        for _ in 0..60 {
            match http_request(api, &format!("POST {path}"), &headers, &body) {
                Ok((200, _)) => return,
                failure => last = Some(failure),
            }
        }
        panic!("{path}: {last:?}");
    };
    spawn_blocking(repeat).await.unwrap();
}

/// Has each player pay the next, and waits until all coins are in accounts.
async fn assert_coins_add_up(api: SocketAddr, step: &str) {
    for from in 0..PLAYERS {
        let body =
            format!(r#"{{"from": "p{from}", "to": "p{}", "coins": 7}}"#, (from + 1) % PLAYERS);
        post(api, "/transfers", step.into(), body).await;
    }

    let audited = async {
        loop {
            let (status, body) =
                spawn_blocking(move || http_get(api, "/audit")).await.unwrap().unwrap();
            if let (200, Ok([issued, held])) = (status, serde_json::from_str::<[u64; 2]>(&body)) {
                // Midnight may bring one bonus.
                assert!((PLAYERS * 100..=PLAYERS * 101).contains(&issued), "{step}: {issued}");
                if held == issued {
                    return;
                }
            }
            sleep(Duration::from_millis(100)).await;
        }
    };
    within(secs(60), step, audited).await;
}

fn address_of(api: &Process) -> SocketAddr {
    loop {
        let line = api.line_within(scaled(secs(60))).unwrap();
        if let Some((_, address)) = line.split_once("listening at http://") {
            return address.parse().unwrap();
        }
    }
}

async fn deposit(api: SocketAddr) {
    for player in 0..PLAYERS {
        post(
            api,
            "/deposits",
            "first".into(),
            format!(r#"{{"player": "p{player}", "coins": 100}}"#),
        )
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn wallet_is_founded_grows_loses_a_host_is_rolled_out_shrinks_and_is_restored() {
    let mut wallet = Deployment::new().await;
    let process = Process::start(&mut wallet.node("--role api --http 127.0.0.1:0")).unwrap();
    let api = address_of(&process);
    for host in ["ada", "ben", "cleo"] {
        wallet.start(host, "old");
    }

    let advised = async {
        while !outcome(&mut wallet.mosaik("status"))
            .await
            .1
            .contains("`mosaik found wallet --hosts 3`")
        {}
    };
    within(secs(120), "the advice", advised).await;
    let mut with_wrong_key = wallet.mosaik("found wallet --hosts 3");
    fails(with_wrong_key.env("MOSAIK_GROUP_KEY", "notes"), "needs the key of its hosts").await;
    succeeds(&mut wallet.mosaik("found wallet --hosts 3")).await;
    fails(&mut wallet.mosaik("found wallet --hosts 3"), "is founded already").await;
    deposit(api).await;
    wallet.until_spread(3).await;
    fails(&mut wallet.mosaik("retire wallet ada --yes"), "fewer than its quorum").await;

    for host in ["dora", "eve", "fay"] {
        wallet.start(host, "old");
    }
    assert_coins_add_up(api, "growing").await;
    wallet.until_spread(6).await;
    succeeds(&mut wallet.mosaik("groups scrub wallet --yes")).await;

    let former = ["ada", "ben"].map(|name| {
        let catalog = wallet.entry.discovery().catalog();
        *catalog.peers().find(|peer| peer.label("name") == Some(name)).unwrap().id()
    });
    wallet.hosts.remove("ben");
    assert_coins_add_up(api, "killed").await;
    let status = outcome(&mut wallet.mosaik("status")).await.1;
    assert!(
        status.contains("32 of 32") && status.contains("`mosaik retire wallet HOST`"),
        "{status}"
    );
    assert!(!status.contains("wallet/1"), "{status}");
    fails(&mut wallet.mosaik("remove ben --yes"), "run `mosaik retire wallet").await;
    let verdict = outcome(&mut wallet.mosaik("may-stop ada")).await.1;
    assert_eq!(verdict.lines().filter(|line| line.contains("wallet")).count(), 1, "{verdict}");
    succeeds(&mut wallet.mosaik("retire wallet ben --yes")).await;
    wallet.until_spread(5).await;

    for host in ["ada", "cleo", "dora", "eve", "fay"] {
        wallet.stop(host);
        wallet.start(host, "new");
        assert_coins_add_up(api, host).await;
        wallet.until_spread(5).await;
    }

    succeeds(&mut wallet.mosaik("retire wallet ada --yes")).await;
    wallet.stop("ada");
    assert_coins_add_up(api, "retired").await;
    wallet.until_spread(4).await;

    let saved = wallet.directory.path().join("saved");
    let [backup, restore] =
        ["backup", "restore"].map(|verb| format!("{verb} wallet {}", saved.display()));
    succeeds(&mut wallet.mosaik(&backup)).await;
    fails(&mut wallet.mosaik(&backup), "holds a backup already").await;
    succeeds(&mut wallet.mosaik("call wallet deposit late 5")).await;
    fails(&mut wallet.mosaik("groups scrub wallet --yes"), "mosaik groups evict wallet").await;
    for host in former {
        succeeds(&mut wallet.mosaik(&format!("groups evict wallet {host} --yes"))).await;
    }
    // The record of the killed host still announces its shards.
    let left = outcome(&mut wallet.mosaik("groups scrub wallet --yes")).await.2;
    assert!(!left.contains("no member any more"), "{left}");
    drop(process);
    wallet.hosts.clear();

    let new_key = wallet.new_key.insert(wallet.directory.path().join("new.key"));
    std::fs::write(new_key, "a new key for all the coins\n").unwrap();
    for host in ["gus", "hal", "ida"] {
        wallet.start(host, "new");
    }
    fails(&mut wallet.mosaik(&restore), "add --hosts").await;
    succeeds(wallet.mosaik(&restore).args(["--hosts", "3"])).await;
    let process = Process::start(&mut wallet.node("--role api --http 127.0.0.1:0")).unwrap();
    assert_coins_add_up(address_of(&process), "restored").await;

    let status = outcome(&mut observing(&wallet.name, &wallet.entry, "status")).await.1;
    assert!(
        status.contains("former hosts of wallet") && !status.contains("no member of"),
        "{status}"
    );

    let call = async |words| outcome(&mut wallet.mosaik(&format!("call wallet {words}"))).await.1;
    assert_eq!(call("deposit late 7").await.trim(), "7");
    assert_eq!(call("balance late").await.trim(), "7");
    fails(&mut wallet.mosaik("backup wallet/1 one"), "cannot be restored alone").await;
    fails(&mut wallet.mosaik("groups upgrade wallet/1 --yes"), "name its service").await;
    succeeds(&mut wallet.mosaik(&format!("{backup}-last --final --yes"))).await;
    fails(&mut wallet.mosaik("call wallet deposit late 1"), "frozen").await;
    succeeds(&mut wallet.mosaik("groups resume wallet --yes")).await;
    assert_eq!(call("deposit late 1").await.trim(), "8");
    fails(&mut wallet.mosaik("call wallet __DeliverMail 0 []"), "there is no method").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn local_cluster_founds_itself_and_a_host_by_hand_takes_its_share() {
    let mut wallet = Deployment::new().await;
    let cluster =
        Process::start(&mut wallet.node("--local-cluster --http 127.0.0.1:0 --build-id one"))
            .unwrap();
    let api = address_of(&cluster);
    deposit(api).await;
    while !cluster.line_within(scaled(secs(60))).unwrap().contains("has received 100 coins") {}

    wallet.start("dora", "one");
    wallet.until_spread(4).await;
    assert_coins_add_up(api, "grown").await;

    let get = async |path| spawn_blocking(move || http_get(api, path)).await.unwrap().unwrap().1;
    let accounts = |body: String| serde_json::from_str::<Vec<(String, u64)>>(&body).unwrap();
    let page = accounts(get("/accounts?after=p7").await);
    assert_eq!(Vec::from_iter(page.iter().map(|(name, _)| name)), ["p8", "p9"]);
    assert_eq!(accounts(get("/top").await).len(), 10);
}
