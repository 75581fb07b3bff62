//! The guide's files for Kubernetes and Compose, as processes on hosts with a DNS server.

use std::{fs, process::Command};

use mosaik_tests::{Process, secs};

use super::Outcome;
use crate::{
    hosts::{Host, Ip, Lan},
    machine::Case,
    servers::{Server, ZONE},
};

pub const CASES: &[Case] = &[
    Case::new("containers::pods_meet_and_resume", pods),
    Case::new("containers::compose_services_meet_and_resume", services),
];

const MANIFEST: &str = include_str!("../../../mosaik/docs/kubernetes.yaml");
const COMPOSE: &str = include_str!("../../../mosaik/docs/compose.yaml");
const GUIDE: &str = include_str!("../../../mosaik/docs/operating.md");
const PROGRAM: &str = env!("CARGO_BIN_EXE_stored-node");

/// Returns the values of all fields with this name.
fn values(file: &'static str, field: &str) -> impl Iterator<Item = &'static str> {
    file.lines().filter_map(move |line| line.trim().strip_prefix(field)?.strip_prefix(": "))
}

fn pods() -> Outcome {
    let names = values(MANIFEST, "- name").filter(|it| it.starts_with("MOSAIK_"));
    let variables = Vec::from_iter(names.zip(values(MANIFEST, "value")));
    for (_, path) in variables.iter().filter(|it| it.1.starts_with('/')) {
        assert!(values(MANIFEST, "mountPath").any(|mount| path.starts_with(mount)), "{path}");
    }
    // A rolling update of parallel pods would replace one while another is down.
    assert_eq!(Vec::from_iter(values(MANIFEST, "type")), ["OnDelete"]);
    run(MANIFEST, values(MANIFEST, "serviceName").next().unwrap(), "/keys", &variables)
}

fn services() -> Outcome {
    let fields = COMPOSE.lines().filter_map(|line| line.trim().split_once(": "));
    let variables = Vec::from_iter(fields.filter(|it| it.0.starts_with("MOSAIK_")));
    let name = values(COMPOSE, "aliases").next().unwrap().trim_matches(['[', ']']);
    run(COMPOSE, name, "/run/secrets", &variables)
}

/// Returns a command with a container's variables. Its paths are in the host's directory.
fn container(host: &Host, program: &str, variables: &[(&str, &str)]) -> Command {
    let mut command = host.command(program);
    command
        .env_clear()
        .envs(std::env::vars().filter(|it| it.0 == "PATH"))
        .env("TMPDIR", host.temp_dir());
    for (name, value) in variables {
        let root = if value.starts_with('/') { host.temp_dir() } else { String::new() };
        command.env(name, root + value.trim_matches('"'));
    }
    command
}

fn shell(host: &Host, script: &str) {
    assert!(
        host.command("bash").args(["-ec", script]).current_dir("/run").status().unwrap().success(),
        "{script}"
    );
}

fn await_response(host: &Host, path: &str, status: u16) {
    let port = values(MANIFEST, "containerPort").last().unwrap();
    let request =
        format!(r"exec 3<>/dev/tcp/127.0.0.1/{port}; printf 'GET {path} HTTP/1.0\r\n\r\n' >&3");
    shell(
        host,
        &format!("until ({request}; head -1 <&3) 2>&1 | grep -q ' {status} '; do sleep 0.1; done"),
    );
}

fn request(node: &mut Process, line: &str) -> String {
    node.send_line(line).unwrap();
    node.line_within(secs(20)).unwrap()
}

fn run(file: &str, name: &str, secrets: &str, variables: &[(&str, &str)]) -> Outcome {
    // A program only warns of a variable that it does not know.
    let help =
        String::from_utf8(Command::new(PROGRAM).arg("--help").output().unwrap().stdout).unwrap();
    for (name, _) in variables {
        assert!(
            help.split(|it: char| !it.is_alphabetic() && it != '_').any(|it| it == *name),
            "{name}"
        );
    }
    let router = Host::new("router");
    let lan = Lan::new(&router, 1, Ip::V4);
    let dns = Server::start("zone", &lan);
    dns.answer_dns();
    let hosts = ["ada", "ben", "cleo"].map(Host::new);
    shell(&router, file.lines().find_map(|line| line.strip_prefix("#   ")).unwrap());
    for host in hosts.iter().chain([&router]) {
        shell(host, &format!("install -D -m 440 -t {}{secrets} network-secret", host.temp_dir()));
    }
    let plug = || hosts.each_ref().map(|host| format!("{name}. {}\n", lan.plug(host)[0])).concat();
    let start =
        |host| Process::start(container(host, PROGRAM, variables).args(["list", "3"])).unwrap();

    // The name resolves only after all have started.
    let zone = plug();
    let mut nodes = hosts.each_ref().map(start);
    hosts.iter().for_each(|host| await_response(host, "/readyz", 503));
    fs::write(ZONE, zone).unwrap();
    for path in values(MANIFEST, "path") {
        hosts.iter().for_each(|host| await_response(host, path, 200));
    }
    assert_eq!(request(&mut nodes[0], "push"), "pushed");

    let words = GUIDE
        .split_once("### Joining by a DNS name")
        .unwrap()
        .1
        .lines()
        .find_map(|it| it.strip_prefix("mosaik "));
    let mut status = container(&router, env!("CARGO_BIN_EXE_mosaik-command"), variables);
    let status = status
        .env("MOSAIK_NETWORK", "stored-node")
        .args(words.unwrap().split(' '))
        .output()
        .unwrap();
    assert!(String::from_utf8_lossy(&status.stdout).contains("3 of 3 nodes report"), "{status:?}");
    drop(nodes);

    // Containers return with other addresses, and Kubernetes changes a volume's modes for `fsGroup`.
    hosts.iter().for_each(Lan::unplug);
    shell(&router, "chmod -R g+rwX hosts/*/data");
    fs::write(ZONE, plug()).unwrap();
    let mut nodes = hosts.each_ref().map(start);
    assert_eq!(request(&mut nodes[2], "length"), "1");
    Ok(())
}
