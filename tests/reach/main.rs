//! Nodes on machines of their own: hosts, LANs and routers made of network namespaces, with a relay and
//! an address server where a case needs them. Nothing of it reaches the networks of this machine.
//!
//! Each case runs as the first process of a namespace of processes. When it ends, however it does, the
//! kernel ends what it has started, and with that the networks are gone.
//!
//! Cases that this machine cannot run are reported as ignored, with the reason; libtest cannot do
//! that once a test has started. `MOSAIK_REQUIRE_NETNS=1` turns them into failures.

#![allow(clippy::unwrap_used, reason = "helpers of tests fail as tests do")]

mod cases;
mod hosts;
mod machine;
mod node;
mod programs;
mod servers;
mod service;

use std::{env, process::ExitCode};

/// The environment variable that selects this process's role. Unset for the harness.
const ROLE: &str = "MOSAIK_REACH";

fn main() -> ExitCode {
    let role = env::var(ROLE).unwrap_or_default();
    match role.split_once(' ').unwrap_or((&role, "")) {
        ("", _) => machine::harness(&cases::all(), programs::ALL),
        ("case", name) => machine::run(&cases::all(), name),
        ("names", _) => servers::names(),
        ("zone", _) => servers::zone(),
        ("node", _) => node::main(),
        ("service", _) => service::main(),
        ("dht", _) => servers::dht(),
        ("relay", _) => servers::relay(),
        ("addresses", _) => servers::addresses(),
        _ => panic!("{ROLE} is `{role}`, which this program does not know"),
    }
}
